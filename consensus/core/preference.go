package core

import (
	"time"

	"go.etcd.io/raft/v3/tracker"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/rate"
)

// This file chooses the leader of each group (R44 in docs/internals/quorum.md). One pure function,
// prefer, orders the voters. A leader hands over to the best voter that is preferred to itself. All
// hosts use the same order, so two reasons cannot move a group back and forth. The mnode's balancer
// moves leaders only between voters that are equal in this order. The Machine owns all the state.
//
// Invariants, numbered as in docs/internals/sites.md:
//
//   - S4: a rank never moves leadership to a replica that lacks entries. The target must be nearly
//     current (canTakeOver), and the Raft library sends it the rest before the transfer.
//   - S6: a flapping link moves leadership at most once per quiet period, which is how long the
//     preferred voter must have been in sync. It is Config.StableFor, or longer after repeated moves.

// standing holds everything that makes one data voter a better leader than another.
type standing struct {
	leaving     Cause // CauseStopped or CauseMembers if it cannot remain the leader
	lagging     bool  // it lacks entries that were committed a second ago
	disk        peer.DiskCondition
	drained     bool
	rank        int  // PlacedHost.Rank
	servingSide bool // see onServingSide
}

// prefer reports whether a should lead rather than b. The first difference decides, and gives the
// cause of a transfer from b to a. Two equal voters give CauseUnknown.
func prefer(a, b standing) (bool, Cause) {
	worseDisk := max(a.disk, b.disk)
	switch {
	case a.leaving != b.leaving:
		return a.leaving < b.leaving, max(a.leaving, b.leaving)
	case a.lagging != b.lagging:
		return b.lagging, CauseRequested
	case a.disk != b.disk && worseDisk >= peer.DiskNoRows:
		return a.disk < b.disk, CauseDiskFull
	case a.disk != b.disk && worseDisk == peer.DiskDamaged:
		return a.disk < b.disk, CauseRequested
	case a.drained != b.drained:
		return b.drained, CauseRequested
	case a.disk != b.disk:
		return a.disk < b.disk, CauseDiskSlow
	case a.rank != b.rank:
		return a.rank < b.rank, CausePreferred
	case a.servingSide != b.servingSide:
		return a.servingSide, CauseMoved
	}
	return false, CauseUnknown
}

// optional reports whether a transfer for this cause only improves the placement.
func (c Cause) optional() bool { return c == CausePreferred || c == CauseMoved }

// standingOf returns the standing of a data voter, as the leader of g sees it.
func (m *Machine) standingOf(g *group, mem Member) standing {
	placed, known := m.sites.byUUID[mem.UUID]
	if !known { // it has just joined
		placed = m.sites.byUUID[m.self]
	}
	s := standing{drained: placed.Drained, rank: placed.Rank}

	state := peer.HostState{Disk: m.diskCondition(), Ahead: m.state.Ahead}
	switch {
	case mem.Replica != g.self:
		state = m.peer(mem.UUID).hostState(m.now)
		s.lagging = !m.keepsUp(g, mem.Replica)
	case m.stopping:
		s.leaving = CauseStopped
	case !in(g.conf.voters[0], g.self):
		s.leaving = CauseMembers
	}

	s.disk = state.Disk
	s.servingSide = m.onServingSide(g, mem.UUID, state.Ahead)
	return s
}

// successor returns the best voter that is preferred to this leader and could take over, or zero.
// Among equals the group's id decides, which spreads the groups over the hosts. After a failed
// transfer it returns the next one, because a host may keep declining.
func (m *Machine) successor(g *group) (id.Replica, Cause) {
	own := m.standingOf(g, Member{Replica: g.self, UUID: m.self})
	best := own
	var equals []id.Replica

	for _, mem := range g.conf.ordered {
		if mem.Witness || mem.Replica == g.self || !in(g.conf.voters[0], mem.Replica) {
			continue
		}

		s := m.standingOf(g, mem)
		if better, why := prefer(s, own); !better || !m.canTakeOver(g, mem.Replica, why) {
			continue
		}
		if better, _ := prefer(s, best); better {
			best = s
			equals = nil
		}
		if s == best {
			equals = append(equals, mem.Replica)
		}
	}

	if len(equals) == 0 {
		return 0, CauseUnknown
	}
	_, why := prefer(best, own)
	if why == CauseRequested && m.isStuck() {
		why = CauseDiskHung
	}
	// The group's ID spreads the groups over equal voters, and each retry picks the next voter.
	return equals[(int(g.id)+g.handover.tries)%len(equals)], why
}

// canTakeOver reports whether a transfer to voter r is worth its cost: writes wait until r has the whole log.
func (m *Machine) canTakeOver(g *group, r id.Replica, why Cause) bool {
	switch {
	case !m.responsive(g, r), g.progress[r].State == tracker.StateSnapshot, m.refusedRecently(g, r):
		return false
	case why == CauseStopped, why == CauseMembers:
		return true
	case m.full: // it would accept no entries as a follower
		return m.hasQuorumWithoutSelf(g)
	case !g.ready() && !m.isStuck(), g.conf.joint():
		return false
	case len(g.feeders) == 0, m.inSync(g): // no feeders: g has no arbitrator
		return true
	}
	return !m.needsQuietPeriod(g, why) && g.match(r) >= g.commit()
}

// handover is the state of preferLeader during one term.
type handover struct {
	quietFrom   time.Duration // the last time without a successor, or with a transfer
	tries       int           // transfers started
	retryAt     time.Duration
	noWaitUntil time.Duration // keeps lastMove.noWaitUntil for the retries of this leader
}

// lastMove is the backoff of the optional transfers of a group. It outlasts terms.
type lastMove struct {
	at          time.Duration
	stableFor   time.Duration // the quiet period
	noWaitUntil time.Duration // until then, one leader may move the group without a quiet period
}

// record stores the time of a move. The quiet period doubles if the previous move was recent, and
// otherwise returns to initial.
func (l *lastMove) record(now, initial time.Duration) {
	stableFor := initial
	if l.at > 0 && now-l.at < flapWindow {
		stableFor = min(2*max(l.stableFor, initial), maxStableFor)
	}
	*l = lastMove{at: now, stableFor: stableFor}
}

const (
	maxStableFor = 60 * time.Second
	noWaitWindow = 20 * time.Second // after a change of rank, which is an operator's decision
)

// transferBackoff spaces the transfers of one leader, because each failure stalls the group's writes.
var transferBackoff = rate.Backoff{Min: 2 * transferTimeout, Max: 30 * time.Second}

func (m *Machine) needsQuietPeriod(g *group, why Cause) bool {
	return why.optional() && m.now >= max(g.election.lastMove.noWaitUntil, g.handover.noWaitUntil)
}

// transfersPerTick limits preferLeader, because a burst of elections delays the writes of all groups.
// A host still transfers all its groups within 128 ticks, which is at most 6.4 s.
func (m *Machine) transfersPerTick() int { return max(4, len(m.groups)/128+1) }

// preferLeader runs on each tick, and transfers g to its successor when that is due.
func (m *Machine) preferLeader(g *group) {
	if !g.leading() {
		return
	}

	h := &g.handover
	to, why := m.successor(g)
	if to == 0 || g.transferring() {
		h.quietFrom = m.now
		return
	}

	mustLeave := why == CauseStopped || why == CauseMembers || m.full
	mustWait := m.now < h.retryAt || m.sites.transfers >= m.transfersPerTick()
	if mustWait && !mustLeave {
		return
	}

	move := &g.election.lastMove
	quietFor := m.now - max(h.quietFrom, g.leaderSince)
	if m.needsQuietPeriod(g, why) && quietFor < max(move.stableFor, m.conf.StableFor) {
		return
	}

	if why.optional() {
		h.noWaitUntil = max(h.noWaitUntil, move.noWaitUntil)
		move.record(m.now, m.conf.StableFor)
	}

	h.quietFrom = m.now
	h.retryAt = m.now + transferBackoff.Delay(h.tries)
	h.tries++
	m.sites.transfers++
	m.transfer(g, to, why)
}

// preferLeaders runs preferLeader for all groups, after an event that cannot wait for a tick.
func (m *Machine) preferLeaders() {
	for _, gid := range m.order {
		m.withGroup(gid, m.preferLeader)
	}
}

// keepsUp reports whether data replica r responds, has confirmed an entry of this leader, and has
// the entries that were committed a second ago.
func (m *Machine) keepsUp(g *group, r id.Replica) bool {
	return m.responsive(g, r) && g.match(r) >= max(g.commitBefore, g.termStart)
}
