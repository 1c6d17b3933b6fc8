// Package recovery implements tnode recover. It modifies the data directories of the surviving
// hosts so that they can serve again, after the other hosts are permanently lost.
// It also implements tnode salvage, which saves the rows of a host that cannot serve again.
//
// It never modifies a host that is serving, and acts only on an operator's explicit decisions.
// R30 and R35 are rules of docs/internals/quorum.md.
package recovery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/network"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// This file opens the data directory of a stopped host and rewrites it for tnode recover, so that
// the host can continue without the others. StoppedHost lists the steps. One goroutine calls its
// methods; the transport's goroutines only send to StoppedHost.frames.

// A StoppedHost is a data host that recovers its cluster (R35), alone or with the other hosts that
// it can reach. Writes that the lost hosts accepted without these survivors are lost. It locks the
// data directory from Open to Close.
//
// The following steps, in this order, ensure that there are never two leaders:
//
//  1. Connect finds the survivors.
//  2. Fence pauses them, and gets the arbitrator's permission. The arbitrator grants it to one host
//     only and retires its replicas of every group, so a host that returns gets no vote.
//  3. Rewrite saves the decision in the Record of every survivor. None of them runs a replica again
//     before step 4. Rewrite then chooses one replica of each group, and saves that plan.
//  4. Each survivor updates its WAL in one write, this host last. A chosen replica becomes the only
//     member of its group, under a new ID, so messages to the old replica are ignored. The Record
//     then rejects the abandoned directories.
//
// A crash after step 2 leaves the cluster without a leader; the operator must run the tool again.
type StoppedHost struct {
	config conf.Config
	record *record.Record // the host's identity on disk; holds the directory lock
	wal    *wal.Log
	view   *meta.View                // as of the end of the log; on the other survivors (Participate), the cached View
	groups []consensus.RecoveryState // members and last entry of each group in the WAL that is read
	net    *peer.Net                 // nil until Connect
	frames chan frame                // responses of the arbitrators
	log    *slog.Logger
	enrol  peer.Secret // the enrolment key; zero if there is none

	oldLog    *wal.Log // the WAL that was set aside, if it is read in place of wal (setaside.go)
	oldLogDir string

	survivors       []survivor       // this host, followed by those that Connect has found
	arbitrators     []arbitrator     // found by Connect, in the order in which Fence asks them
	responded       map[id.UUID]bool // directories that have responded during this run
	replacesEarlier bool             // this recovery replaces that of another host, which is now lost too
}

// frame is a batch of messages from an arbitrator.
type frame struct {
	from     id.UUID
	messages []peer.Message
}

// ErrNoArbitrator means that an arbitrator did not answer, so it could still vote for an
// abandoned host.
var ErrNoArbitrator = errors.New("the arbitrator is unreachable")

// Open locks and reads the data directory of a stopped host. enrol is the key in the enrolKey file.
func Open(config conf.Config, enrol peer.Secret, log *slog.Logger) (h *StoppedHost, err error) {
	h = &StoppedHost{config: config, log: log, frames: make(chan frame, 16), responded: map[id.UUID]bool{}}
	defer func() {
		if err != nil {
			err = errors.Join(err, h.Close())
		}
	}()
	if err = h.open(); err != nil {
		return h, err
	}
	if err = h.useSetAsideLog(); err != nil {
		return h, h.adviseSalvage(err)
	}
	if h.view, err = h.readView(); err != nil {
		return h, h.adviseSalvage(err)
	}
	h.enrol = h.view.EnrolKey(enrol)
	self, ok := h.view.DnodeOf(h.record.Identity().UUID)
	if !ok || self.Dropped {
		return h, h.adviseSalvage(fmt.Errorf("the metadata has no dnode with this data directory (%s)", h.record.Identity().UUID.Short()))
	}
	h.survivors = []survivor{{self, newInventory(h.record, h.groups)}}
	return h, nil
}

// adviseSalvage adds the way to the rows of old files, if there are any, to an error that prevents the recovery.
func (h *StoppedHost) adviseSalvage(cause error) error {
	old, err := h.OldFiles()
	if len(old) == 0 {
		return errors.Join(cause, err)
	}
	return fmt.Errorf("%w. This host has old files with rows, such as %s: keep them, and "+
		"see tnode help reference/rare-failures#rows-in-old-files", cause, old[0].Dir)
}

// open opens the Record and the WAL for a recovery. It refuses a stale directory (R42).
// The caller must call Close, even after an error.
func (h *StoppedHost) open() error {
	if err := h.openRecord(); err != nil {
		return err
	}
	if err := h.record.CheckRecoverable(); err != nil {
		return err
	}
	return h.openLog()
}

// openRecord locks the data directory, and reads its Record.
func (h *StoppedHost) openRecord() (err error) {
	dir := h.config.DataDir
	if _, err = os.Stat(dir); errors.Is(err, fs.ErrNotExist) { // do not create it, especially as root
		return fmt.Errorf("there is no data directory %s: this host has never been in a cluster", dir)
	}
	if h.record, err = record.Open(dir); err != nil {
		return err
	}
	if h.record.Identity().Cluster == 0 {
		return errors.New("this host has never been in a cluster: there is nothing to recover")
	}
	return host.Succeed(dir, h.record) // the tools need not know its intermediate states
}

// openLog opens the WAL, and records this start. Call openRecord first.
func (h *StoppedHost) openLog() (err error) {
	dir := h.config.DataDir
	if h.wal, err = consensus.OpenLog(dir, wal.OptionsFor(dir)); err != nil {
		return fmt.Errorf("open WAL: %w", err)
	}
	if err = h.record.Begin(h.wal.StartSequence()); err != nil {
		return err
	}
	h.groups, err = consensus.ReadRecoveryStates(h.wal)
	return err
}

// Close closes the WAL and unlocks the data directory.
func (h *StoppedHost) Close() error {
	var errs []error
	if h.oldLog != nil {
		errs = append(errs, h.oldLog.Close())
	}
	if h.wal != nil {
		errs = append(errs, h.wal.Close())
	}
	if h.record != nil {
		errs = append(errs, h.record.Close())
	}
	return errors.Join(errs...)
}

// readView returns the metadata after applying all mnode entries in the WAL.
func (h *StoppedHost) readView() (*meta.View, error) {
	g, ok := newInventory(h.record, h.groups).Replicas[id.Mnode]
	if !ok {
		return nil, errors.New("this host has no replica of the metadata: start tnode here, and run tnode recover on a host that has one")
	}
	m, err := mnode.Open(filepath.Join(h.config.DataDir, "mnode"), g.Checkpoint)
	if err != nil {
		return nil, err
	}
	if err := h.replay(m, id.Mnode, max(m.Applied(), g.Checkpoint), g.Last.Index); err != nil {
		return nil, fmt.Errorf("read metadata: %w", err)
	}
	return m.View(), nil
}

// replay applies the entries of group g in (after, last] to sm, whether or not they are committed.
func (h *StoppedHost) replay(sm consensus.StateMachine, g id.Group, after, last id.Index) error {
	for after < last {
		stored, err := h.source().Entries(g, after+1, last+1, 1<<20)
		if err != nil {
			return err
		}
		if err := applyStored(sm, stored); err != nil {
			return err
		}
		after += id.Index(len(stored))
	}
	return nil
}

// applyStored applies entries of the WAL to sm, except for membership changes and empty entries.
func applyStored(sm consensus.StateMachine, stored []wal.Entry) error {
	var entries []consensus.Entry
	for _, e := range stored {
		if e.Type == 0 && len(e.Data) > 0 {
			entries = append(entries, consensus.Entry{Index: e.Index, Term: e.Term, Data: e.Data})
		}
	}
	_, err := sm.Apply(entries)
	return err
}

// groupState returns the state of group g in this host's WAL.
func (h *StoppedHost) groupState(g id.Group) (consensus.RecoveryState, bool) {
	i := slices.IndexFunc(h.groups, func(x consensus.RecoveryState) bool { return x.Group == g })
	if i < 0 {
		return consensus.RecoveryState{}, false
	}
	return h.groups[i], true
}

// Lost returns the data hosts that the recovery abandons.
func (h *StoppedHost) Lost() []meta.Dnode {
	return slices.DeleteFunc(h.view.CurrentDnodes(), func(d meta.Dnode) bool { return h.survives(d.UUID) })
}

// Dnode returns this host's dnode ID.
func (h *StoppedHost) Dnode() id.Host { return h.record.Identity().Dnode }

// Connect connects to the other survivors and the arbitrators, and stays connected until ctx ends.
// declaredLost lists hosts that may be abandoned although their site survives. If done is not nil,
// the caller must wait for it after ctx ends.
func (h *StoppedHost) Connect(ctx context.Context, declaredLost []id.Host) (done <-chan struct{}, err error) {
	done, err = h.listen(ctx, func(context.Context, id.UUID, []byte) ([]byte, error) {
		return nil, errors.New("tnode recover is running there too: run it on one host only")
	})
	if err != nil {
		return nil, err
	}
	if err := h.findSurvivors(ctx, declaredLost); err != nil {
		return done, err
	}
	var peers []peer.Peer
	for _, s := range h.others() {
		peers = append(peers, peer.Peer{UUID: s.UUID, Addrs: []string{s.EndPoint}})
	}
	h.net.SetPeers(slices.Clone(peers))
	if err := h.callOthers(ctx, request{Step: stepInspect}); err != nil {
		return done, err
	}
	h.arbitrators = h.findArbitrators(ctx)
	for _, a := range h.arbitrators {
		if a.addr != "" {
			peers = append(peers, peer.Peer{UUID: a.uuid, Addrs: []string{a.addr}, Arbitrator: true, AdmissionKey: h.enrol})
		}
	}
	h.net.SetPeers(peers)
	return done, nil
}

// listen runs h.net, with handler for Method, until ctx ends. It then closes done.
func (h *StoppedHost) listen(ctx context.Context, handler peer.Handler) (done <-chan struct{}, err error) {
	identity := h.record.Identity()
	lineages := record.OpenLineages(h.config.DataDir, h.log)
	h.net = peer.NewNet(peer.Config{
		Key: identity.Key, Addr: h.config.EndPoint(), Lineage: h.record.Lineage(),
		// An arbitrator with a stale directory may have forgotten an earlier permission (R30).
		Verify: lineages.Verify, OnSequence: lineages.ObserveSequence,
		OnFrame: func(from peer.Remote, _ peer.Class, msgs []peer.Message) {
			if from.Role != peer.Arbitrator {
				return // Raft messages of a running data host
			}
			select {
			case h.frames <- frame{from.UUID, msgs}:
			case <-ctx.Done():
			}
		},
	}, identity.Peer(), h.log)
	h.net.Handle(Method, handler)

	l, err := network.Listen("tcp", h.config.Listen(h.config.ServerPort))
	if err != nil {
		return nil, fmt.Errorf("listen on this host's port (is tnode still running?): %w", err)
	}

	ended := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() { _ = h.net.Run(ctx, l) }) // both end with ctx
	running.Go(func() { _ = lineages.Run(ctx, func() uint64 { return 0 }, nil) })
	go func() {
		running.Wait()
		close(ended)
	}()
	return ended, nil
}

// hostTimeout and arbitratorTimeout are the timeouts for a data host and for an arbitrator. The arbitrator
// may have a latency of a second, and connecting takes several trips.
const hostTimeout, arbitratorTimeout = 3 * time.Second, 8 * time.Second

// retryInterval is the retry interval for requests to an arbitrator or a survivor.
const retryInterval = 300 * time.Millisecond

// isReachable reports whether a process responds at d's endpoint.
func (h *StoppedHost) isReachable(ctx context.Context, d meta.Dnode) bool {
	ctx, cancel := context.WithTimeout(ctx, hostTimeout)
	defer cancel()
	body, _ := json.Marshal(map[string]string{"end_point": h.config.EndPoint()}) // cannot fail for a map of strings
	_, err := h.net.CallAddr(ctx, d.EndPoint, peer.Secret{}, peer.CallLookup, body)
	return err == nil || errors.As(err, new(*peer.CallError)) || errors.Is(err, peer.ErrNoMethod) // a paused host lacks this call
}

// Rewrite makes one survivor the only member of each group. If an earlier run was interrupted, it
// completes that run's plan. Call Fence first.
func (h *StoppedHost) Rewrite(ctx context.Context, now time.Time) error {
	plan, err := h.decide(ctx, now)
	if err != nil {
		return err
	}
	plan.Overrides = h.replacesEarlier
	if err := h.callOthers(ctx, request{Step: stepExecute, Plan: plan}); err != nil {
		return err
	}
	return h.execute(plan)
}

// execute performs this host's share of a plan that it has saved. It is idempotent.
func (h *StoppedHost) execute(plan record.Recovery) error {
	if err := h.copyChosenReplicas(plan); err != nil {
		return err
	}
	if err := h.rewriteLog(plan); err != nil {
		return err
	}
	return h.record.EndRecovery(plan.Overrides)
}

// rewriteLog applies plan to the WAL in one write. It is idempotent.
func (h *StoppedHost) rewriteLog(plan record.Recovery) error {
	recoverEntry, err := command.Envelope{
		At:      plan.At,
		Command: command.Recover{MetadataHost: plan.Self, Survivors: plan.Survivors, Replicas: plan.Replicas, History: plan.History},
	}.Encode()
	if err != nil {
		return err
	}

	var ops []wal.Op
	for _, n := range plan.Replicas {
		g, ok := h.groupState(n.Group)
		switch {
		case !plan.Local(n): // another survivor has the chosen replica
		case !ok:
			return fmt.Errorf("cannot recover group %d: its replica is missing from the WAL", n.Group)
		case g.Replica == n.To:
			continue // the interrupted run has already rewritten it
		case n.Group == id.Mnode:
			ops = append(ops, g.ForceSingleMember(n.To, h.record.Identity().UUID, recoverEntry))
		default:
			ops = append(ops, g.ForceSingleMember(n.To, h.record.Identity().UUID))
		}
	}

	err = h.wal.Append(ops)
	if err == nil {
		err = h.wal.Flush()
	}
	if err == nil {
		err = h.wal.Sync()
	}
	if err != nil {
		return fmt.Errorf("rewrite the WAL: %w", err)
	}
	return nil
}
