package core

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file moves leadership to the preferred hosts, such as those of the primary site. Each host has
// a rank (PlacedHost in sites.go), and a lower rank is preferred. It runs inside Machine.Step, which
// owns all its state.
//
// The quiet period is how long a preferred host must stay in sync before it is made the leader. It is
// Config.StableFor, or longer if the group has moved repeatedly.
//
// Invariants, numbered as in docs/internals/sites.md:
//
//   - S4: a rank never moves leadership to a replica that lacks entries. The target must be nearly
//     current (keepsUp), and the Raft library sends it the rest before the transfer.
//   - S6: a flapping link moves leadership at most once per quiet period.

// noWaitWindow is how long after a change of rank a group may move without a quiet period.
const noWaitWindow = 20 * time.Second

// maxQuickTries is how many transfers a leader may try within noWaitWindow, a second apart.
const maxQuickTries = 3

// transfersPerTick limits preferLeader, because a burst of elections delays the writes of all groups.
// A host still transfers all its groups within 128 ticks, which is at most 6.4 s.
func (m *Machine) transfersPerTick() int { return max(4, len(m.groups)/128+1) }

// preferLeader runs on each tick, and transfers leadership of g to a host with a lower rank. Such a
// host must have been in sync for a whole quiet period, so a flapping link does not move leaders
// back and forth (S6). After a change of rank, the first transfer does not wait (noWaitUntil), and the
// same leader may repeat it if it fails (retryUntil).
func (m *Machine) preferLeader(g *group) {
	if !m.sites.ranked || !g.ready() {
		return
	}
	to := m.preferredVoter(g)
	if to == 0 || m.stopping || g.transferring() {
		g.unpreferredAt = m.now
		return
	}
	move := &g.election.lastMove
	quiet := m.now-max(g.unpreferredAt, g.leaderSince) >= max(move.stableFor, m.conf.StableFor)
	retry := m.now < g.retryUntil && g.preferredTries < maxQuickTries && m.now-move.at >= 2*transferTimeout
	if m.sites.transfers < m.transfersPerTick() && (quiet || retry || m.now < move.noWaitUntil) {
		g.retryUntil = max(g.retryUntil, move.noWaitUntil)
		m.sites.transfers++
		g.preferredTries++
		move.record(m.now, m.conf.StableFor)
		g.unpreferredAt = m.now
		m.transfer(g, to, CausePreferred)
	}
}

// preferredVoter returns a voter that ranks before this leader and could take over now, or zero.
// Among equals the group's id decides, which spreads the groups over the hosts of a site. After a
// failed transfer it returns the next one, because a host may keep declining.
func (m *Machine) preferredVoter(g *group) id.Replica {
	if !m.sites.outranked || g.conf.joint() {
		return 0
	}
	var best []id.Replica
	bestRank := m.hostOf(g, g.self).Rank - 1
	for _, r := range g.conf.voters[0] {
		h, placed := m.sites.byUUID[g.conf.members[r].UUID]
		if !placed || h.Rank > bestRank || !m.canTakeOver(g, r) || m.peer(h.UUID).hungOrSlow(m.now) {
			continue
		}
		if h.Rank < bestRank {
			best, bestRank = nil, h.Rank
		}
		best = append(best, r)
	}
	if len(best) == 0 {
		return 0
	}
	return best[(int(g.id)+g.preferredTries)%len(best)]
}

// canTakeOver reports whether voter r is current enough for preferLeader. Normally g must be in sync.
// After a change of rank, it is enough that r has all committed entries: a short delay can keep the
// arbitrator engaged for longer than a switchover may take (R18).
func (m *Machine) canTakeOver(g *group, r id.Replica) bool {
	switch {
	case !m.keepsUp(g, r):
		return false
	case len(g.feeders) == 0 || m.inSync(g): // no feeders: g has no arbitrator
		return true
	}
	return m.now < max(g.election.lastMove.noWaitUntil, g.retryUntil) && g.match(r) >= g.commit()
}

// keepsUp reports whether data replica r responds, has confirmed an entry of this leader, and has
// the entries that were committed a second ago.
func (m *Machine) keepsUp(g *group, r id.Replica) bool {
	return m.responsive(g, r) && g.match(r) >= max(g.commitBefore, g.termStart)
}

// declinesPreference reports whether to refuse a leader transfer with the given message context.
// A host with a bad disk refuses the optional ones.
func (m *Machine) declinesPreference(context []byte) bool {
	return m.hasBadDisk() && len(context) == 1 && slices.Contains([]Cause{CausePreferred, CauseMoved}, Cause(context[0]))
}
