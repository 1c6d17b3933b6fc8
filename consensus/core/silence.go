package core

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file replaces a leader whose whole host has gone silent (R50 in docs/internals/quorum.md). It
// runs inside Machine.Step, which owns all its state.
//
// The Raft library gives each group a random timeout, so a statement that writes to many groups would
// wait for the longest. Here all groups give up on a host together, and their voters campaign in a
// fixed order (scheduleCampaign). The library's timers keep running, for a replica that fails alone.
//
// This file only starts campaigns and requests leases, so it cannot affect Raft's safety.

// watchLeader runs on each tick, and replaces a leader whose host is silent.
func (m *Machine) watchLeader(g *group) {
	if g.leader != 0 && g.canLead() && m.isSilent(m.peer(g.leaderHost())) {
		m.replaceLeader(g)
	}
}

// isSilent reports whether nothing has arrived on l for the failover timeout. The time is counted in
// ticks, so a pause of this process does not add to it.
func (m *Machine) isSilent(l *link) bool {
	return time.Duration(m.ticks-l.heardTick)*m.conf.Tick >= m.failoverTimeout()
}

// leaderHost returns the UUID of g's leader, which a lagging replica may not know as a member.
func (g *group) leaderHost() id.UUID {
	if leader, known := g.conf.members[g.leader]; known {
		return leader.UUID
	}
	return g.conf.unknown[g.leader]
}

// expectsCampaign reports whether the leader of g may be cut off from its followers. It then asks for
// a lease before they campaign, which can be before it engages the arbitrator. A vgroup in several
// sites needs none, because its followers wait for the mnode's election (awaitsMnode).
//
// A third of the shortest timeout is two ticks, and a follower campaigns after four at the earliest.
// The heartbeat must also precede the first feed, so that witnessSilent can hold that back.
func (m *Machine) expectsCampaign(g *group) bool {
	if m.sites.several && g.id != id.Mnode {
		return false
	}

	// The followers have missed the heartbeats of a pause, and a starved process often pauses again.
	if m.justResumed() {
		return true
	}

	overdue := min(m.conf.FailoverAfter, m.conf.SilentAfter) / 3
	return !g.conf.quorum(func(mem Member) bool {
		return mem.Replica == g.self || !mem.Witness && m.now-g.heard[mem.Replica] <= overdue
	})
}

// jitterWindow limits the effect of a late heartbeat: it lengthens the timeout for one to two windows.
const jitterWindow = 5 * time.Minute

// gapBounds are the inclusive upper bounds of the buckets of HeartbeatStats.
var gapBounds = [...]time.Duration{
	60 * time.Millisecond, 75 * time.Millisecond, 100 * time.Millisecond, 150 * time.Millisecond,
	200 * time.Millisecond, 250 * time.Millisecond, 500 * time.Millisecond, time.Second,
}

// HeartbeatStats is a histogram of the gaps between heartbeats, or responses to them, that have
// arrived from the same data host.
type HeartbeatStats struct {
	Count           uint64
	Sum             time.Duration
	FailoverTimeout time.Duration // the timeout that results from the recent gaps

	atMost [len(gapBounds)]uint64 // the number of gaps up to each bound
}

// Buckets returns the cumulative counts by their upper bounds in seconds.
func (s HeartbeatStats) Buckets() map[float64]uint64 {
	buckets := make(map[float64]uint64, len(gapBounds))
	for i, bound := range gapBounds {
		buckets[bound.Seconds()] = s.atMost[i]
	}
	return buckets
}

// jitter tracks the gaps between heartbeats. It is shared by all links and by both roles, so a new
// follower starts with the gaps that it saw as a leader.
type jitter struct {
	stats             HeartbeatStats
	longest, previous time.Duration // the longest gaps in this window and in the one before
	windowEnd         time.Duration
}

// recordHeartbeat records a heartbeat, or a response to one, from a data host. A gap of an election
// timeout or more is an outage and not jitter.
func (m *Machine) recordHeartbeat(l *link) {
	gap, first := m.now-l.heartbeatAt, l.heartbeatAt == 0
	l.heartbeatAt = m.now
	if first || gap == 0 || l.isWitness {
		return
	}

	j := &m.jitter
	for i, bound := range gapBounds {
		if gap <= bound {
			j.stats.atMost[i]++
		}
	}
	j.stats.Count++
	j.stats.Sum += gap

	if m.now >= j.windowEnd {
		j.longest, j.previous, j.windowEnd = 0, j.longest, m.now+jitterWindow
	}
	if gap < m.conf.election() {
		j.longest = max(j.longest, gap)
	}
}

// failoverTimeout returns Config.FailoverAfter, lengthened to tolerate twice the longest recent gap,
// but to no more than the election timeout. It adds a tick, because silence can begin just before one.
func (m *Machine) failoverTimeout() time.Duration {
	tolerant := 2*max(m.jitter.longest, m.jitter.previous) + m.conf.Tick
	return min(max(m.conf.FailoverAfter, tolerant), m.conf.election())
}

// HeartbeatStats returns the gaps between heartbeats since NewMachine.
func (m *Machine) HeartbeatStats() HeartbeatStats {
	stats := m.jitter.stats
	stats.FailoverTimeout = m.failoverTimeout()
	return stats
}
