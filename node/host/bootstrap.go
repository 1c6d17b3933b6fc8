package host

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loglimit"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// This file creates a new cluster, on the host whose setting firstEp is its own endpoint. An empty
// data directory may also mean a lost disk, and a second cluster would then split the data. So the
// host first asks the host named by secondEp, and then each arbitrator. The first matching row decides:
//
//	secondEp is in a cluster                                join that cluster
//	--new-cluster is set                                    bootstrap
//	secondEp also wants to bootstrap                        wait
//	no arbitrator, or it does not know this endpoint        bootstrap
//	another running machine uses the same address           bootstrap
//	otherwise, or if the arbitrator is unreachable          wait: this host may have lost its disk
//
// Invariant: the arbitrator can block a bootstrap, but never makes this host join a cluster, because
// any machine may have registered the endpoint there.
//
// The goroutine of Host.Run performs the checks before any replica starts. It saves the new identity
// with Identity.Bootstrapping set, so that finishBootstrap resumes after a crash.

// beginBootstrap checks that no existing cluster has this endpoint, and then records this host
// as the first member of a new cluster. If secondEp is in a cluster, it instead returns the
// endpoints to send join requests to.
func (h *Host) beginBootstrap(ctx context.Context) (seeds []string, err error) {
	for next := askSecondAgain; next != bootstrapNow; {
		if seeds, err = h.askSecondEP(ctx); err != nil || len(seeds) > 0 {
			return seeds, err
		}
		if next, err = h.awaitArbitrators(ctx); err != nil {
			return nil, err
		}
	}
	var secret peer.Secret
	rand.Read(secret[:]) // never fails (crypto/rand, Go 1.24)
	cluster := record.NewClusterID()
	h.log.Info("bootstrapping a new cluster", "cluster", cluster, "end_point", h.cfg.EndPoint)
	return nil, h.record.BeginBootstrap(cluster, secret)
}

// askSecondEP returns secondEp if that host is in a cluster. It blocks while that host is also
// configured to bootstrap a cluster.
func (h *Host) askSecondEP(ctx context.Context) (seeds []string, err error) {
	if h.cfg.SecondEP == "" || h.cfg.SecondEP == h.cfg.EndPoint {
		return nil, nil
	}
	for logged := false; ; logged = true {
		answer, err := h.lookup(ctx, h.cfg.SecondEP)
		switch conflict := h.bootstrapConflict(answer); {
		case err != nil:
			return nil, nil //nolint:nilerr // secondEp is unreachable
		case answer.Known: // secondEp's cluster already has a member with this host's endpoint
			h.logLostDirectory(answer)
			return []string{h.cfg.SecondEP}, nil
		case answer.Cluster != 0: // secondEp is in a cluster without this endpoint, as after DROP DNODE
			return []string{h.cfg.SecondEP}, nil
		case conflict == "" || h.cfg.NewCluster:
			return nil, nil
		case !logged:
			h.setWaiting(Unadmitted, conflict)
			h.log.Error("not bootstrapping a cluster: another host is also configured to bootstrap one", "text", conflict)
		}
		if err := loop.Pause(ctx, bootstrapRetryInterval); err != nil {
			return nil, err
		}
	}
}

// logLostDirectory reports that this first host is already a member but has lost
// its directory. --new-cluster has no effect while another member of that cluster answers.
func (h *Host) logLostDirectory(a lookupResponse) {
	text := meta.MissingDirectoryMessage(a.Dnode, a.Cluster)
	if a.Taken { // a running host has this endpoint
		text = mnode.EndPointTakenMessage(a.Dnode, h.cfg.EndPoint)
	}
	h.setWaiting(Unadmitted, text)
	h.log.Error("not bootstrapping a second cluster: this host is already a member of one, but its data directory is missing", "text", text)
}

// nextStep is the result of awaitArbitrator.
type nextStep int

const (
	askSecondAgain nextStep = iota
	bootstrapNow
)

// awaitArbitrators calls awaitArbitrator for the arbitrator and its spare. Both must allow the
// bootstrap, because either may be the only one that knows the cluster (R55).
func (h *Host) awaitArbitrators(ctx context.Context) (nextStep, error) {
	for _, addr := range conf.Arbitrators(h.cfg.Arbitrator) {
		if next, err := h.awaitArbitrator(ctx, addr); err != nil || next != bootstrapNow {
			return next, err
		}
	}
	return bootstrapNow, nil
}

// awaitArbitrator blocks until the arbitrator at addr allows a bootstrap, or secondEp is in a
// cluster.
func (h *Host) awaitArbitrator(ctx context.Context, addr string) (nextStep, error) {
	onceUnknown := bootstrapNow // what to do when the arbitrator does not know the endpoint
	log := loglimit.New(h.log)
	lastLogKey := ""              // suppresses repeats of the same warning
	var registered lookupResponse // the cluster and dnode that have this endpoint
	var firstSeen time.Time       // when the arbitrator first named them
	for {
		answer, err := h.lookupArbitrator(ctx, addr)
		if err == nil && (answer.Cluster != registered.Cluster || answer.Dnode != registered.Dnode) {
			registered, firstSeen = answer, time.Now()
		}

		switch {
		case err == nil && !answer.Known:
			return onceUnknown, nil
		case h.cfg.NewCluster:
			h.log.Warn("skipping the arbitrator check because of the new-cluster flag",
				"arbitrator", addr, "known", answer.Known, "err", err)
			return bootstrapNow, nil
		case err == nil && answer.isOtherMachine(time.Since(firstSeen)):
			h.log.Info("another running machine has the same endpoint; assuming that it belongs to another site",
				"end_point", h.cfg.EndPoint, "cluster", answer.Cluster)
			return bootstrapNow, nil
		}

		onceUnknown = askSecondAgain // it may start during the wait
		state, text := h.explainBootstrapWait(addr, answer, err)
		h.setWaiting(state, text)
		logKey := text
		if state == Outside { // the arbitrator is unreachable
			logKey = "silence" // the error text varies between attempts
		}
		if logKey != lastLogKey {
			lastLogKey = logKey
			log.Warn("waiting for the arbitrator before bootstrapping a cluster", "text", text)
		}

		if h.secondIsMember(ctx) {
			return askSecondAgain, nil
		}
		if err := loop.Pause(ctx, bootstrapRetryInterval); err != nil {
			return askSecondAgain, err
		}
	}
}

// secondIsMember reports whether the host at secondEp is in a cluster.
func (h *Host) secondIsMember(ctx context.Context) bool {
	if h.cfg.SecondEP == "" || h.cfg.SecondEP == h.cfg.EndPoint {
		return false
	}
	a, err := h.lookup(ctx, h.cfg.SecondEP)
	return err == nil && a.Cluster != 0
}

// maxInFlightDelay is longer than a message from a dead host can be in flight to the arbitrator.
const maxInFlightDelay = 2 * time.Second

// isOtherMachine reports whether the arbitrator heard from the endpoint's registered host well
// after this host began to ask. If so, that host is another running machine. elapsed is the time
// since the first request.
func (a *lookupResponse) isOtherMachine(elapsed time.Duration) bool {
	return a.LastContact > 0 && a.LastContact+maxInFlightDelay < elapsed
}

// explainBootstrapWait returns the state and a message that explains why no cluster is bootstrapped, with
// remedies. err is the error of the lookup call; if it is nil, a is the arbitrator's response.
func (h *Host) explainBootstrapWait(addr string, a lookupResponse, err error) (s ReadyState, text string) {
	if description, action, rejected := peer.ExplainRejection(err); rejected {
		text = fmt.Sprintf("this host is waiting for the arbitrator: %s %s; %s. "+
			"Only for a new cluster: tnode start --new-cluster proceeds without the arbitrator",
			addr, description, action)
		return Unadmitted, text
	}
	if err != nil {
		return Outside, fmt.Sprintf("this host is waiting for the arbitrator at %s, "+
			"which may have a record of a cluster with this endpoint (%v): "+
			"start tarbitrator there. If this host was in a cluster, is the disk of its dataDir mounted? "+
			"Only for a new cluster: tnode start --new-cluster proceeds without the arbitrator",
			addr, err)
	}
	text = fmt.Sprintf("the arbitrator at %s reports: %s", addr, meta.MissingDirectoryMessage(a.Dnode, a.Cluster))
	text += fmt.Sprintf(". Only if all data hosts are lost: "+
		"stop tnode, run tarbitrator forget --force %d on the arbitrator, and then tnode init --from DIR here", uint64(a.Cluster))
	text += ". Only if that is another site with the same addresses, or a permanently abandoned cluster: tnode start --new-cluster"
	return Unadmitted, text
}

// bootstrapConflict returns a message if secondEp, which sent a, is also configured to bootstrap a cluster.
// Otherwise it returns "".
func (h *Host) bootstrapConflict(a lookupResponse) string {
	if a.Cluster != 0 || a.First != h.cfg.SecondEP {
		return ""
	}
	return fmt.Sprintf("this host (%s) and %s both have themselves as firstEp, and would bootstrap two clusters: "+
		"set the same firstEp on both, and restart tnode", h.cfg.EndPoint, h.cfg.SecondEP)
}

// finishBootstrap proposes the cluster's first command once this host leads the mnode.
func (h *Host) finishBootstrap(ctx context.Context) error {
	self := h.record.Identity()
	cmd := command.BootstrapCluster{
		Cluster: self.Cluster, Name: h.cfg.ClusterName, Secret: self.Secret,
		EndPoint: h.cfg.EndPoint, UUID: self.UUID, Arbitrator: h.cfg.Arbitrator,
		NoRootPassword: h.cfg.NoRootPassword, File: h.cfg.File,
	}
	if list := conf.Arbitrators(h.cfg.Arbitrator); len(list) > 0 {
		if a, err := h.lookupArbitrator(ctx, list[0]); err == nil {
			cmd.Witness, _ = id.ParseUUID(a.Witness) // if zero, it is learned from a later response
		}
	}

	for logged := ""; ; {
		// Take the channel before the attempt, or an election that ends during the attempt would not end the wait.
		changed := h.groups.Changed()
		err := mnode.Bootstrap(ctx, h.groups, cmd)
		if err == nil {
			return h.record.EndBootstrap()
		}
		// NotLeaderError is expected until this host has won the first election.
		if text := err.Error(); !errors.As(err, new(*consensus.NotLeaderError)) && text != logged {
			logged = text
			h.log.Warn("committing the new cluster's first entry failed; retrying", "err", err)
		}

		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-time.After(bootstrapRetryInterval):
		}
	}
}
