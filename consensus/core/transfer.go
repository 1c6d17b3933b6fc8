package core

import (
	"time"

	"go.etcd.io/raft/v3"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file starts and cancels leader transfers inside Step, on request or for preference.go. The
// target refuses if it could not serve at once (R33 in docs/internals/quorum.md). The Machine owns
// all the state.

// hasQuorumWithoutSelf reports whether the responsive members of g, including the arbitrator, form a quorum
// without this host.
func (m *Machine) hasQuorumWithoutSelf(g *group) bool {
	return g.conf.quorum(func(mem Member) bool {
		if mem.Witness {
			l := m.peer(mem.UUID)
			return l.heard && !l.exited && m.now-l.heardAt < 2*m.conf.PulseInterval
		}
		return mem.Replica != g.self && m.responsive(g, mem.Replica)
	})
}

// transfer starts a leader transfer and records its cause.
func (m *Machine) transfer(g *group, to id.Replica, why Cause) {
	g.transfer = transfer{cause: why, at: m.now}
	g.node.TransferLeader(uint64(to))
	m.touch(g)
}

// transferTimeout is the timeout for a leader transfer. The library refuses proposals during a
// transfer, and would otherwise wait for a full election timeout.
const transferTimeout = 500 * time.Millisecond

// expireTransfer cancels a leader transfer that has timed out.
func (m *Machine) expireTransfer(g *group) {
	if g.leading() && g.transfer.cause != CauseUnknown && m.now-g.transfer.at >= transferTimeout && g.transferring() {
		g.node.TransferLeader(uint64(g.self))
	}
}

// transferring reports whether a leader transfer is in progress.
func (g *group) transferring() bool { return g.node.BasicStatus().LeadTransferee != raft.None }

// maxBehind is the number of committed entries that a replica may still have to apply when it
// accepts a leader transfer. That takes a few milliseconds; R33 allows less than 100 ms in total.
const maxBehind = 1024

// maxApplyDelay is the time after which a state machine that has not applied an entry counts as stuck.
const maxApplyDelay = 5 * time.Second

// applyStuck reports whether the state machine is stuck.
func (g *group) applyStuck(now time.Duration) bool {
	return len(g.batches) > 0 && now-g.batches[0].since > maxApplyDelay
}

// servesSoon reports whether this replica could serve at once if it led.
func (g *group) servesSoon(now time.Duration) bool {
	return !g.applyStuck(now) && !g.installingSnapshot() && g.commit() <= g.applied+maxBehind
}

// transferRetryDelay is the delay before retrying a transfer to a replica that was not ready.
const transferRetryDelay = 200 * time.Millisecond

// handleUnready cancels a leader transfer whose target has responded that it could not serve at once.
// The library then accepts proposals again.
func (m *Machine) handleUnready(g *group, msg *peer.Message) {
	if !g.leading() || msg.Term != g.term || g.node.BasicStatus().LeadTransferee != uint64(msg.From) {
		return
	}
	g.node.TransferLeader(uint64(g.self)) // a transfer to the leader itself cancels the pending one
	g.notReady[msg.From] = m.now
	g.transfer = transfer{}
	m.out.report(g.id, false, "leader transfer refused: the target replica is not ready", "to", g.conf.members[msg.From].UUID.Short())
}

// refusedRecently reports whether r refused a transfer less than transferRetryDelay ago.
func (m *Machine) refusedRecently(g *group, r id.Replica) bool {
	at, refused := g.notReady[r]
	return refused && m.now-at < transferRetryDelay
}
