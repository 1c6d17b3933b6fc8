package core

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file keeps one bad disk from holding up a cluster. A disk is bad if it still completes syncs,
// but is much slower than another host's (R51 in docs/internals/quorum.md) or too full for rows (R52).
// The Machine owns all the state.
//
// Each host judges only its own disk. While that is bad, or its syncs average minSlowSync or more, it
// sends the other hosts a report every second.
// Those with a good disk respond with their sync time. They are both the standard of
// comparison and the candidates for its leaderships.
//
//	       every sync for slowAfter exceeds slowLimit
//	good ────────────────────────────────────────────▶ slow
//	     ◀────────────────────────────────────────────
//	       that has not been true for slowCooldown
//
// This file only transfers leadership, engages the arbitrator and drops messages, so it cannot affect
// Raft's safety.

const (
	minSlowSync  = 50 * time.Millisecond // a faster sync is never slow
	slowFactor   = 4                     // relative to the average of another host
	slowAfter    = 8 * time.Second
	slowCooldown = 30 * time.Second
	syncTimeTTL  = 3 * time.Second // allows for two lost messages
)

// Withdraw is the event that lists, in ascending order, the groups that must continue without this
// host because its disk is too full for rows (R52). It replaces the previous list. A withdrawn
// follower still votes, but accepts no entries and answers no heartbeats.
type Withdraw struct{ Groups []id.Group }

func (Withdraw) event() {}

// diskSpeed holds the measurements of this host's disk.
type diskSpeed struct {
	average   time.Duration // smoothed time until a Write is durable
	slowLimit time.Duration // a longer sync is slow; zero while no fair comparison is possible
	slowSince time.Duration // start of the current series of slow syncs; zero: none
	slowUntil time.Duration // the disk counts as slow until then
}

// observe records a Write that has just become durable. One fast sync ends a series, so a disk
// that is merely busy, or has hung once, does not count as slow.
func (s *diskSpeed) observe(now, took time.Duration) {
	s.average += (took - s.average) / 4
	switch {
	case s.slowLimit == 0 || took <= s.slowLimit:
		s.slowSince = 0
	case s.slowSince == 0:
		s.slowSince = now
	case now-s.slowSince >= slowAfter:
		s.slowUntil = now + slowCooldown
	}
}

// syncTime is the time that another machine needs for a sync, and when this host learned it.
type syncTime struct{ took, at time.Duration }

// get returns the sync time, or zero if it is unknown or out of date.
func (s syncTime) get(now time.Duration) time.Duration {
	if now-s.at > syncTimeTTL {
		return 0
	}
	return s.took
}

// DiskSlow reports whether this host's disk counts as slow (R51).
func (m *Machine) DiskSlow() bool { return m.now < m.speed.slowUntil }

// withdrawnFrom reports whether the last Withdraw lists g.
func (m *Machine) withdrawnFrom(g *group) bool {
	_, found := slices.BinarySearch(m.withdrawn, g.id)
	return found
}

// hasBadDisk reports whether this host should not lead if another one can.
func (m *Machine) hasBadDisk() bool {
	return m.full || m.sites.damaged || m.DiskSlow() || len(m.withdrawn) > 0
}

// compareDisks runs once a second. It sends this host's disk reports, and derives slowLimit from
// the responses to earlier ones. Hosts with fast disks exchange no messages.
func (m *Machine) compareDisks() {
	m.speed.slowLimit = 0
	if m.speed.average < minSlowSync && !m.DiskSlow() && len(m.withdrawn) == 0 {
		return
	}
	report := peer.Message{Kind: peer.KindDiskReport}
	if m.DiskSlow() {
		report.SyncTime = max(m.speed.average, minSlowSync)
	}
	var others []time.Duration
	for _, u := range m.otherVoterHosts() {
		m.out.send(u, peer.Beats, report)
		if took := m.peer(u).goodSync.get(m.now); took > 0 {
			others = append(others, took)
		}
	}
	// A host that catches up writes more than the others. One that is already slow may lag as a result.
	if len(others) > 0 && (m.DiskSlow() || !slices.ContainsFunc(m.sorted(), (*group).lags)) {
		m.speed.slowLimit = max(minSlowSync, slowFactor*slices.Min(others))
	}
}

// lags reports whether this replica is catching up, from the log or from a snapshot.
func (g *group) lags() bool {
	return g.fault == nil && (g.log.durable < g.commitBefore || g.inbound.state != inboundNone)
}

// otherVoterHosts returns the other data hosts that vote in any of this host's groups.
func (m *Machine) otherVoterHosts() (hosts []id.UUID) {
	for _, g := range m.sorted() {
		for _, r := range g.conf.dataVoters() {
			if u := g.conf.members[r].UUID; r != g.self && !slices.Contains(hosts, u) {
				hosts = append(hosts, u)
			}
		}
	}
	return hosts
}

// handleDiskReport records whether the sender is slow, and responds if this host could replace it.
func (m *Machine) handleDiskReport(from id.UUID, msg *peer.Message) {
	m.peer(from).slowSync = syncTime{msg.SyncTime, m.now}
	if !m.hasBadDisk() && !m.disk.hung && !m.stopping {
		m.out.send(from, peer.Beats, peer.Message{Kind: peer.KindDiskResponse, SyncTime: max(m.speed.average, 1)})
	}
}

// avoidBadDisks runs once a second for each group. A leader with a bad disk hands g over. One with a
// slow follower measures whether the arbitrator would be faster.
func (m *Machine) avoidBadDisks(g *group) {
	switch {
	case !g.ready() || g.transferring():
	case len(m.withdrawn) > 0:
		m.transferToGoodDisk(g, CauseDiskFull)
	case m.DiskSlow():
		m.transferToGoodDisk(g, CauseDiskSlow)
	case m.slowQuorumSync(g) > 0:
		m.measureWitnessSync(g)
	}
}

// transferToGoodDisk transfers g to the best voter that keeps up and has a better disk, if there is one.
func (m *Machine) transferToGoodDisk(g *group, why Cause) {
	var best id.Replica
	for _, r := range g.conf.voters[0] {
		mem := g.conf.members[r]
		if r == g.self || mem.Witness || !m.keepsUp(g, r) {
			continue
		}
		took := m.peer(mem.UUID).goodSync.get(m.now)
		better := took > 0 && (why == CauseDiskFull || slowFactor*took < m.speed.average)
		if better && (best == 0 || m.betterTarget(g, r, best)) {
			best = r
		}
	}
	if best != 0 {
		m.transfer(g, best, why)
	}
}

// measureWitnessSync sends g's arbitrator the ping of a health check, which it answers after a sync.
// One ping stands for all groups.
func (m *Machine) measureWitnessSync(g *group) {
	for _, f := range g.feeders {
		if l := m.peer(f.to.UUID); l.measuredAt != m.now && f.refusal == 0 {
			l.measuredAt = m.now
			m.out.send(f.to.UUID, peer.Beats, peer.Message{
				Kind: peer.KindPing, Group: g.id, From: g.self, To: f.to.Replica, Ping: peer.Ping{At: m.now},
			})
		}
	}
}

// slowQuorumSync returns the sync time of g's slowest follower if every data quorum includes a slow
// one, and zero otherwise.
func (m *Machine) slowQuorumSync(g *group) (slowest time.Duration) {
	fastQuorum := g.conf.quorum(func(mem Member) bool {
		if mem.Witness || mem.Replica == g.self {
			return !mem.Witness
		}
		took := m.peer(mem.UUID).slowSync.get(m.now)
		slowest = max(slowest, took)
		return took == 0 && m.responsive(g, mem.Replica)
	})
	if fastQuorum {
		return 0
	}
	return slowest
}

// bypassesSlowDisk reports whether the leader of g commits with the arbitrator instead of a follower
// that needs slowSync. That gives up a copy, so DEGRADE must allow it, and the arbitrator must be at
// least twice as fast. The follower still receives every entry.
func (m *Machine) bypassesSlowDisk(g *group, slowSync time.Duration) bool {
	if slowSync == 0 || m.sites.DegradeAfter[g.id] != 0 {
		return false
	}
	return slices.ContainsFunc(g.feeders, func(f *feeder) bool {
		took := m.peer(f.to.UUID).goodSync.get(m.now)
		return took > 0 && 2*took < slowSync && f.refusal == 0
	})
}
