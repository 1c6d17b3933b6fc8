package core

import (
	"slices"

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
//   - Until then, a host asks the arbitrator for all its votes in one frame (campaignsInStep).
//
// This file only proposes empty entries and times campaigns, so it cannot affect Raft's safety.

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
	if _, answering := m.heldByQuorum(g); answering || m.mayPropose(g) != nil {
		return
	}
	ahead := m.state.Ahead
	for _, l := range m.peers {
		if l.hostState(m.now).Ahead && !m.isSilent(l) {
			ahead = true
		}
	}
	if ahead && g.node.Propose(nil) == nil { // after an error, the next tick tries again
		m.touch(g)
		m.drain(g)
	}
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
	return slices.ContainsFunc(g.conf.ordered, func(mem Member) bool { return mem.Witness })
}

// campaignInStep replaces the library's election timer while campaignsInStep holds.
func (m *Machine) campaignInStep(g *group) {
	awaitsVote := g.role == raft.StateCandidate && m.now-g.election.requestedAt < m.extendedTimeout(g)
	if m.ticks%m.conf.ElectionTick == 0 && !awaitsVote {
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
