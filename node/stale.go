package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host"
	"github.com/tarbitrator/tarbitrator/node/host/verdict"
)

// A stale data directory is an outdated one, such as one restored from a disk image, or one whose disk has
// lost synced writes in a power cut. Its host has forgotten acknowledgements and votes, so its vote or
// its log could undo committed writes (R42).
// The whole host therefore stops participating in the cluster under that identity. The process keeps running, so that
// an operator can read the reason, and asks for a successor (R62). R35, R42 and R62 are in docs/internals/quorum.md.
//
//	          rejected by a host, or at startup by the arbitrator
//	serving ──────────────────────────────────────────────────────▶ stale
//	   ▲                                                             │ ▲
//	   └── tnode start --trust-directory, if only an arbitrator ─────┘ │
//	       has rejected it                                             │
//	                 start with a directory that is marked as stale ───┘
//
// Package verdict decides whether a rejection counts. onRejected only queues one that does, and the goroutine
// of Run makes the transition. The network's other callbacks (receive, onLinkChange and verify) are here too,
// because they detect stale directories or keep a stale host out of Raft.

// sharedJudge lets the goroutines of the network and the host use one verdict.Judge.
type sharedJudge struct {
	sync.Mutex
	verdict.Judge
}

// onView is called with each View of the host.
func (n *Node) onView(v *meta.View) {
	_, recovered := n.record.Recovery()

	n.judge.Lock()
	defer n.judge.Unlock()
	n.judge.Observe(v, recovered)
}

// onAdmitted is called when a peer accepts this directory.
func (n *Node) onAdmitted(by peer.Remote) {
	n.judge.Lock()
	defer n.judge.Unlock()
	n.judge.Admit(n.host.View(), by)
}

// onRejected is called when a peer rejects this directory as stale. It does not block; only
// the first rejection is needed.
func (n *Node) onRejected(by peer.Remote, cause peer.StaleCause, why string) {
	x := verdict.Verdict{
		By: by, Cause: cause, Overridden: n.record.IgnoresRejection(by.UUID),
		Self: n.host.Self(), Connected: n.host.Others(),
	}
	n.judge.Lock()
	decision := n.judge.Decide(n.host.View(), x)
	n.judge.Unlock()

	if decision == verdict.Refuted {
		n.ignoredOnce.Do(func() {
			n.log.Error("ignoring the arbitrator's report of a stale data directory, because this process was admitted earlier "+
				"or has served without an arbitrator; replace the arbitrator if you do not control it",
				"arbitrator", by.UUID.Short(), "reason", why)
		})
	}
	if decision != verdict.Stop {
		return
	}

	r := staleRejection{cause: cause, reason: "found by the arbitrator: " + why, arbitrator: by.UUID}
	if by.Role == peer.Member {
		r = staleRejection{cause: cause, reason: fmt.Sprintf("found by dnode %d (%s): %s", by.Host, by.Addr, why)}
	}
	select {
	case n.rejections <- r:
	default:
	}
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
	n.components.stopOnly("gossip", "hand-back", "host", "groups")
	n.seekSuccession(r)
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

// errSucceeded makes Run start a new Node, which sets the stale files aside.
var errSucceeded = errors.New("the cluster has approved a successor of this data directory")

// seekSuccession begins to ask for a successor, unless this is a running clone, or may have rows that the cluster lacks.
func (n *Node) seekSuccession(r staleRejection) {
	if r.cause != peer.Outdated || !r.divergedFrom.IsZero() {
		return
	}
	n.components.start("succession", func(ctx context.Context) error {
		if n.host.SeekSuccession(ctx) {
			n.succeeded.Wake()
		}
		<-ctx.Done()
		return nil
	})
}

// succeed completes an approved succession. The successor hands back the last writes that the stale directory has saved (R61).
func (n *Node) succeed() error {
	if n.record.SuccessorApproved().IsZero() {
		return nil
	}
	n.log.Warn("replacing the stale data directory; this host copies all rows again, and nothing is left to do",
		"old_files", filepath.Join(n.config.DataDir, "replaced"))
	return host.Succeed(n.config.DataDir, n.record)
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
		"keep this data directory, which replaces itself unless it may have the only copy of some rows; " + alarm.AskOtherHost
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
		n.onAdmitted(r)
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
	n.seekSuccession(r)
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
