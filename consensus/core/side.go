package core

import (
	"go.etcd.io/raft/v3"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file keeps all groups on one side while a pair, or two sites, cannot reach each other (R44 in
// docs/internals/quorum.md). It runs inside Machine.Step, which owns all its state.
//
// The groups elect their leaders independently. If the sides won different groups, neither could
// serve a client completely. That cannot be repaired while the cut lasts, because each new leader
// commits an entry that the other side lacks. So a side must win all groups or none:
//
//   - Once the other side lacks entries of one group, it is made to lack one of each (claim).
//     In a pair, the arbitrator learns of all those entries in one frame (advanceClaim).
//   - Until then, a host asks the arbitrator for all its votes in one frame (campaignsInStep).
//
// This file only proposes empty entries and times feeds and campaigns, so it cannot affect Raft's safety.

// isPair reports whether the cluster has no third data host.
func (m *Machine) isPair() bool { return len(m.sites.Hosts) <= 2 }

// isAhead reports whether this host has sent the arbitrator positions that no data quorum holds.
func (m *Machine) isAhead() bool {
	for _, g := range m.groups {
		if g.fault == nil && g.engagement.state == ArbitratorEngaged && g.maxFeedSent() > g.heldByVoters() {
			return true
		}
	}
	return false
}

// claim runs on each tick. If the unreachable side could still win g, but not every other group,
// the leader appends an empty entry.
func (m *Machine) claim(g *group) {
	twoSides := m.isPair() || m.sites.several
	if !twoSides || g.engagement.state != ArbitratorEngaged || g.heldByVoters() < g.lastIndex {
		return
	}

	if _, answering := m.heldByQuorum(g); answering {
		return
	}

	ahead := m.state.Ahead
	for _, l := range m.peers {
		if l.hostState(m.now).Ahead && !m.isSilent(l) {
			ahead = true
		}
	}
	if ahead {
		m.appendEmpty(g) // after a failure, the next tick tries again
	}
}

// appendEmpty proposes an empty entry, and reports whether g has accepted it.
func (m *Machine) appendEmpty(g *group) bool {
	if m.mayPropose(g) != nil || g.node.Propose(nil) != nil {
		return false
	}
	m.touch(g)
	m.drain(g)
	return true
}

// sideClaim delays the first feed after a cut by one sync, so that it covers all groups.
//
//	unclaimed ── a feed is due ──▶ wanted ── entries appended ──▶ syncing ── durable ──▶ claimed
//	    ▲                                                                                  │
//	    └───────────────────────────── the other host is heard ────────────────────────────┘
type sideClaim struct {
	state claimState
	seq   uint64 // of the Write with the entries
}

type claimState uint8

const (
	unclaimed claimState = iota
	claimWanted
	claimSyncing
	claimed
)

// cutFollower returns the other data voter of a pair, if its host has fallen quiet but may still be running.
func (m *Machine) cutFollower(g *group) (_ id.Replica, ok bool) {
	if !m.isPair() {
		return 0, false
	}
	for _, r := range g.conf.dataVoters() {
		if r == g.self {
			continue
		}
		if l := m.peer(g.conf.members[r].UUID); !l.exited && m.now-l.heardAt > m.conf.SilentAfter/2 {
			return r, true
		}
	}
	return 0, false
}

// awaitClaim reports whether a feed up to limit must wait for the claim, and requests that claim if the
// feed would commit anything. Other feeds wait too, because a group has only one in flight (R12).
func (m *Machine) awaitClaim(g *group, limit id.Index) bool {
	if m.side.state == claimed || len(m.groups) == 1 {
		return false
	}
	_, cut := m.cutFollower(g)
	if cut && m.side.state == unclaimed && limit > g.heldByVoters() {
		m.side.state = claimWanted
	}
	return cut
}

// advanceClaim runs at the end of each Step. The groups that it touches must be settled again.
func (m *Machine) advanceClaim() {
	if m.side.state == claimWanted {
		for _, g := range m.sorted() {
			if g.fault == nil && g.leading() {
				m.guard(g, func() { m.joinClaim(g) })
			}
		}
		m.side.state = claimSyncing
	}

	if m.side.state == claimSyncing && !m.disk.pending(m.side.seq, m.seq) {
		m.side.state = claimed
		for _, g := range m.sorted() {
			m.touch(g)
		}
	}
}

// joinClaim engages the arbitrator of g, and makes the claim wait for an entry that the follower lacks.
func (m *Machine) joinClaim(g *group) {
	r, cut := m.cutFollower(g)
	if !cut || len(g.feeders) == 0 {
		return
	}

	g.heard[r] = min(g.heard[r], m.now-m.conf.SilentAfter) // its own timeout may end a little later
	m.lead(g)

	// The follower may have entries that it could not acknowledge. If it has never responded in this
	// term, the entry that began the term suffices.
	if g.match(r) > 0 && m.appendEmpty(g) {
		m.out.mustSync = true
		m.side.seq = m.seq + 1
	}
}

// expireClaim runs on each tick.
func (m *Machine) expireClaim() {
	if m.side.state != claimed {
		return
	}
	for _, g := range m.groups {
		if _, cut := m.cutFollower(g); cut {
			return
		}
	}
	m.side.state = unclaimed
}

// campaignsInStep reports whether g has no leader, and only the arbitrator could elect it. All such
// groups campaign on the same ticks, instead of after random timeouts.
func (m *Machine) campaignsInStep(g *group) bool {
	if g.leader != 0 || !m.isPair() {
		return false
	}
	for _, r := range g.conf.dataVoters() {
		if r != g.self && !m.isSilent(m.peer(g.conf.members[r].UUID)) {
			return false
		}
	}
	return g.conf.hasWitness()
}

// campaignInStep replaces the library's election timer while campaignsInStep holds.
func (m *Machine) campaignInStep(g *group) {
	g.election.waited += m.conf.Tick
	patience := m.extendedTimeout(g) + 2*m.electionExtension(g) // a distant response may be retransmitted
	awaitsVote := g.role == raft.StateCandidate && g.election.waited <= patience
	// The turn is not a fixed tick: the other host's own campaigns could hide its silence on each.
	due := m.ticks == m.campaignTick || m.ticks-m.campaignTick >= m.conf.ElectionTick
	if due && !awaitsVote && !m.disk.pending(g.writes.seq, m.seq) {
		m.campaignTick = m.ticks
		g.campaign()
	}
}

// onServingSide reports whether the host of a pair should lead g because it leads other groups. The
// vgroups follow the mnode. The mnode follows a host that is ahead, whose vgroups cannot move.
func (m *Machine) onServingSide(g *group, host id.UUID, ahead bool) bool {
	mn := m.groups[id.Mnode]
	switch {
	case !m.isPair() || mn == nil:
		return false
	case g == mn:
		return ahead
	}
	return mn.fault == nil && mn.conf.members[mn.leader].UUID == host
}
