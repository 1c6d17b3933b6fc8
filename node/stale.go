package node

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host"
)

// A stale data directory is an outdated one, such as one restored from a disk image, or one whose disk has
// lost synced writes in a power cut. Its host has forgotten acknowledgements and votes, so its vote or
// its log could undo committed writes (R42).
// The whole host therefore permanently stops participating in the cluster. The process keeps
// running so that an operator can read the reason. R35 and R42 are in docs/internals/quorum.md.
//
//	          rejected by a host, or at startup by the arbitrator
//	serving ──────────────────────────────────────────────────────▶ stale
//	   ▲                                                             │ ▲
//	   └── tnode start --trust-directory, if only an arbitrator ─────┘ │
//	       has rejected it                                             │
//	                 start with a directory that is marked as stale ───┘
//
// onRejected only queues a rejection, and the goroutine of Run makes the transition. The network's
// other callbacks (receive, onLinkChange and verify) are here too, because they detect stale
// directories or keep a stale host out of Raft.

// onRejected is called when a peer rejects this directory as stale. It does not block; only
// the first rejection is needed. view is the host's current one.
func (n *Node) onRejected(view *meta.View, by peer.Remote, cause peer.StaleCause, why string) {
	if n.record.IgnoresRejection(by.UUID) {
		return
	}

	// A replaced arbitrator stays a peer until it confirms its retirement, which a hostile one never does.
	if view.HasReplaced(by.UUID) {
		return
	}

	r := staleRejection{cause: cause, reason: "found by the arbitrator: " + why, arbitrator: by.UUID}
	switch {
	case by.Role == peer.Member:
		r = staleRejection{cause: cause, reason: fmt.Sprintf("found by dnode %d (%s): %s", by.Host, by.Addr, why)}
	case n.refutes(by.UUID, cause):
		n.ignoredOnce.Do(func() {
			n.log.Error("ignoring the arbitrator's report of a stale data directory, because this process was admitted earlier; "+
				"replace the arbitrator if you do not control it", "arbitrator", by.UUID.Short(), "reason", why)
		})
		return
	}

	select {
	case n.rejections <- r:
	default:
	}
}

// onAdmitted is called when a peer accepts this directory.
func (n *Node) onAdmitted(view *meta.View, by peer.Remote) {
	if by.Role == peer.Arbitrator {
		n.admissions.add(view, by.UUID)
	}
}

// admissions records which arbitrators have yet to judge this process. The zero value is ready, and is safe for concurrent use.
//
// One arbitrator's admission cannot speak for another: a spare that was reverted with the hosts has forgotten as much as they have.
//
// Invariant: after the first admission, only a directory that has been the arbitrator or the spare ever since can be awaited.
// The status shows such a directory as offline. A hostile arbitrator therefore cannot look healthy with one directory,
// and save the verdict of another for later.
type admissions struct {
	mu      sync.Mutex
	awaited []id.UUID // nil until the first admission; after that it only shrinks
}

// add records that an arbitrator has accepted this process. view is the host's current one.
func (a *admissions) add(view *meta.View, arbitrator id.UUID) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if a.awaited == nil {
		a.awaited = []id.UUID{view.Arbitrator.UUID, view.Spare.UUID}
	}
	a.awaited = slices.DeleteFunc(a.awaited, func(u id.UUID) bool { return u == arbitrator })
}

// follow stops awaiting each directory that the view no longer lists as the arbitrator or the spare, until ctx ends.
func (a *admissions) follow(ctx context.Context, view func() *meta.View, watch func() <-chan struct{}) error {
	for {
		changed := watch()
		v := view()

		a.mu.Lock()
		a.awaited = slices.DeleteFunc(a.awaited, func(u id.UUID) bool { return u != v.Arbitrator.UUID && u != v.Spare.UUID })
		a.mu.Unlock()

		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

// awaits reports whether this process is still starting, as far as that arbitrator is concerned.
func (a *admissions) awaits(arbitrator id.UUID) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.awaited == nil || slices.Contains(a.awaited, arbitrator)
}

// refutes reports whether this host knows that an arbitrator's rejection is false. That keeps an arbitrator
// from stopping hosts that serve.
//
// At a start the rejection counts, even if the other host is connected: both may have been reverted, and
// the arbitrator is then the only machine that remembers their later state.
func (n *Node) refutes(arbitrator id.UUID, cause peer.StaleCause) bool {
	if n.admissions.awaits(arbitrator) {
		return false
	}

	// A directory can be replaced only while no process uses it.
	if cause != peer.Abandoned {
		return true
	}

	// A host that has continued without this one would reject it. A single host has no such evidence.
	others := len(n.host.View().CurrentDnodes()) - 1
	return others > 0 && len(n.host.Others()) == others
}

// staleRejection is a peer's claim that this directory is stale.
type staleRejection struct {
	cause        peer.StaleCause
	reason       string
	arbitrator   id.UUID // the arbitrator that made the claim; zero for a data host
	divergedFrom id.UUID // set if this host itself found a conflict with that directory (diverged.go)
}

// markStale stops all components that serve or vote, and marks the directory as stale for
// later starts.
func (n *Node) markStale(r staleRejection) {
	if n.isStale() {
		return
	}
	n.refuseClients(r)
	n.announceStale(r)
	n.net.SetPeers(nil)
	if err := n.saveStaleMark(r); err != nil {
		n.log.Error("marking the data directory as stale failed; the mark will be missing at the next start", "err", err)
	}
	n.log.Error("stopped serving: stale data directory", "text", n.host.Readiness().Err().Error())
	n.components.stopOnly("gossip", "host", "groups")
}

// refuseClients makes the host answer all clients with the reason for r.
func (n *Node) refuseClients(r staleRejection) {
	n.diverged.Store(!r.divergedFrom.IsZero())
	n.host.MarkStale(staleTexts(n.host.Dnode(), r))
}

func (n *Node) saveStaleMark(r staleRejection) error {
	if r.divergedFrom.IsZero() {
		return n.record.MarkStale(r.reason, r.arbitrator)
	}
	return n.record.MarkDiverged(r.reason, r.divergedFrom)
}

// announceStale makes all peers reject this directory. A diverged host stays reachable instead, to
// inform the other host, and because it may survive a tnode recover of its site.
func (n *Node) announceStale(r staleRejection) {
	if r.divergedFrom.IsZero() {
		n.net.MarkStale()
		return
	}
	n.components.start("divergence", func(ctx context.Context) error { return n.announceDivergence(ctx, r.divergedFrom) })
}

// isStale reports whether the data directory is known to be stale.
func (n *Node) isStale() bool { return n.host.Readiness().State == host.Stale }

// staleTexts returns the description and the remedy for a stale directory. The remedy never
// suggests deleting anything: the host cannot determine which of two directories is current, or
// whether the current one is lost.
func staleTexts(d id.Host, r staleRejection) (description, action string) {
	if !r.divergedFrom.IsZero() {
		return fmt.Sprintf("dnode %d has %s; it does not serve or vote", d, r.reason), divergedAction
	}
	if r.cause == peer.Cloned {
		return fmt.Sprintf("dnode %d runs on two machines, and this is the second (%s): it does not serve or vote", d, r.reason),
			fmt.Sprintf("stop tnode here; if dnode %d should run on this machine, stop the other one first, "+
				"move the contents of dataDir here aside and copy the directory from there", d)
	}
	if r.cause == peer.Abandoned {
		return fmt.Sprintf("this is a stale data directory of dnode %d (%s): it does not serve or vote", d, r.reason),
			"the cluster has continued without this host: " +
				"stop tnode here, keep its data directory, and see tnode help repair/disaster-recovery"
	}
	return fmt.Sprintf("this is a stale data directory of dnode %d (%s), so it does not serve or vote: %s", d, r.reason, alarm.StaleCauses),
		"keep this data directory, which may have the only copy of some rows; " + alarm.AskOtherHost
}

// receive handles a frame from the network. A stale host passes nothing to Raft.
func (n *Node) receive(from peer.Remote, _ peer.Class, msgs []peer.Message) {
	if n.isStale() {
		return
	}
	if from.Role == peer.Arbitrator {
		n.lineages.ObserveGeneration(from, msgs)
	}
	n.groups.Receive(from, msgs)
}

// onLinkChange handles a change of a connection's state.
func (n *Node) onLinkChange(r peer.Remote, s peer.LinkState) {
	if s != peer.LinkUp {
		n.lineages.LinkLost()
	} else {
		n.onAdmitted(n.host.View(), r)
	}
	n.gossip.OnLinkChange(r, s)
	if !n.isStale() {
		n.groups.LinkChanged(r, s)
	}
}

// startStale starts the components that run with a stale directory. The HTTP server and the
// network report the condition to clients and peers, and the alarms to the operator.
func (n *Node) startStale(r staleRejection) {
	n.refuseClients(r)
	n.announceStale(r)
	n.log.Error("not serving: stale data directory", "text", n.host.Readiness().Err().Error())
	n.components.start("network", n.runNet)
	n.components.start("clock", n.clock.Run)
	n.components.start("alarms", n.alarms.Run)
	n.components.start("notifier", n.alerts.Run)
	n.components.start("http", n.runHTTP)
	n.config.Ready() // there is nothing to wait for, and a restart would not help
}

// verify rejects directories that a recovery on this host abandoned (R35), and stale ones (R42).
func (n *Node) verify(c id.Cluster, u id.UUID, l peer.Lineage) error {
	if err := n.record.CheckAbandoned(u); err != nil {
		return err
	}
	return n.lineages.Verify(c, u, l)
}
