package core

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file lets idle groups share their heartbeats, in a cluster with many groups
// (Placement.ShareHeartbeats; R45 in docs/internals/quorum.md). The Machine owns all the state.
//
// An idle group runs only one tick in idleTicks. In between, another group's heartbeats between
// the same two hosts show that both are alive. When those stop, all groups tick again, so the
// failure of a host or a link is detected as fast as without sharing. The failure of a single
// replica is detected up to idleTicks later.
//
// Skipping a tick only slows a replica's clock, on which Raft's safety does not depend.

// idleTicks is the heartbeat interval of an idle group. It is below electionTicks, so a follower
// that does not share heartbeats yet keeps its leader.
const idleTicks = 8

// idleState decides whether a replica may skip a tick.
type idleState struct {
	// On a leader:
	settled      bool          // the last result of isSettled
	tickedAt     time.Duration // time of the last tick that was not skipped
	tickedCommit id.Index      // the commit index that its heartbeats carried

	// On a follower:
	skipsLeft int // ticks that may be skipped until the leader's next heartbeat
}

// isSettled reports whether g is led here and has nothing to send or to wait for: every replica has
// the whole log, and has answered a heartbeat with the current commit index.
func (m *Machine) isSettled(g *group) bool {
	if !g.ready() || g.lastIndex != g.idle.tickedCommit || g.transferring() || !m.inSync(g) || len(g.reads.inflight) > 0 {
		return false
	}
	for _, mem := range g.conf.ordered {
		if r := mem.Replica; !mem.Witness && r != g.self && (g.match(r) < g.lastIndex || g.heard[r] <= g.idle.tickedAt) {
			return false
		}
	}
	return true
}

// trySkipTick decides whether g skips the current tick, and records that. position is its index
// among this host's groups, which spreads the heartbeats of idle groups over the ticks.
func (m *Machine) trySkipTick(g *group, position int) bool {
	if !m.sites.ShareHeartbeats || g.id == id.Mnode {
		return false
	}

	if !g.leading() {
		if g.leader == 0 || g.idle.skipsLeft == 0 {
			g.idle.skipsLeft = 0
			return false
		}
		g.idle.skipsLeft--
		return true
	}

	due := (m.ticks+position)%idleTicks == 0 || m.now-g.idle.tickedAt >= idleTicks*m.conf.Tick
	if g.idle.settled && m.borrowResponses(g) && !g.dirty && !due {
		return true
	}

	g.idle.tickedAt, g.idle.tickedCommit = m.now, g.commit()
	if g.idle.settled { // only a group whose replicas answer can stand in for others
		for _, mem := range g.conf.ordered {
			m.peer(mem.UUID).probedTick = m.ticks
		}
	}
	return false
}

// borrowResponses counts the newest response from each follower's host as a response in g. It
// reports whether all followers are then responsive, and another group has already sent their
// hosts a heartbeat in this tick.
func (m *Machine) borrowResponses(g *group) bool {
	covered := true
	for _, mem := range g.conf.ordered {
		if r := mem.Replica; !mem.Witness && r != g.self {
			l := m.peer(mem.UUID)
			g.heard[r] = max(g.heard[r], l.answeredAt)
			covered = covered && l.probedTick == m.ticks && m.responsive(g, r)
		}
	}
	return covered
}
