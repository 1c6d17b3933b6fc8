package core

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file keeps a pause of this process from being blamed on other machines (R60 in docs/internals/quorum.md).
// It runs inside Machine.Step, which owns all its state.
//
// A process that resumes has yet to read what has arrived meanwhile. If a leader took that for the silence
// of its follower, it would commit with the arbitrator before it has read the heartbeat of its successor, and
// only an honest arbitrator would stop it.
//
// This file only delays decisions and requests leases, so it cannot affect Raft's safety.

// discountPause excludes a pause of this process, which has ended at now, from all measured delays. The machine
// is stepped every tick, so any interval beyond two ticks is a pause.
func (m *Machine) discountPause(now time.Duration) {
	pause := now - m.now - 2*m.conf.Tick
	if pause <= 0 || m.ticks == 0 {
		return
	}

	m.disk.discountPause(pause)
	for _, g := range m.groups {
		for _, f := range g.feeders {
			f.discountPause(pause)
		}
		m.restartSilence(g, now, pause)
		g.appliedAt = now - g.applyDelay(m.now)

		// The leader may have stepped down meanwhile, so it is asked before it counts as absent.
		for _, p := range g.election.standIn.partners {
			p.leads = false
		}
	}
	m.resumedUntilTick = m.ticks + m.conf.ElectionTick
}

// restartSilence gives the responsive followers of a leader their whole timeout after a pause. A further pause
// only counts as one tick, or a process that keeps pausing would never notice a dead follower.
func (m *Machine) restartSilence(g *group, now, pause time.Duration) {
	var responsive []id.Replica
	for r := range g.heard {
		if !m.justResumed() && m.responsive(g, r) {
			responsive = append(responsive, r)
		}
	}

	g.excuseFollowers(pause + m.conf.Tick)
	for _, r := range responsive {
		g.heard[r] = now
	}
}

// justResumed reports whether this process has paused within the last election timeout.
func (m *Machine) justResumed() bool { return m.ticks < m.resumedUntilTick }

// excuseFollowers excludes the time d from the silence of a leader's followers, and from the age of its uncommitted entries.
func (g *group) excuseFollowers(d time.Duration) {
	for r := range g.heard {
		g.heard[r] += d
	}
	for i := range g.waiting {
		g.waiting[i].since += d
	}
}

// awaitRedial runs on each tick. A long pause also breaks connections, so it lasts until they have been dialled again.
func (m *Machine) awaitRedial(g *group) {
	isRedialled := func(mem Member) bool {
		l := m.peers[mem.UUID]
		return !mem.Witness && l != nil && l.contact == contactLostInPause && m.isDialling(l)
	}
	if g.leading() && g.engagement.state != ArbitratorEngaged && slices.ContainsFunc(g.conf.ordered, isRedialled) {
		g.excuseFollowers(m.conf.Tick)
	}
}
