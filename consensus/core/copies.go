package core

import (
	"errors"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file implements the database option DEGRADE: a write is acknowledged only once it has two
// copies. That means two sites, or two hosts if the cluster has no sites (S3 in
// docs/internals/sites.md).
//
// Raft commits as usual, with the arbitrator if necessary, so elections and reads are unaffected.
// The leader adds two checks, whose state lasts for its term:
//
//   - It refuses proposals while no second copy keeps up (lacksCopy). A replica keeps up if it
//     responds and has the entries that were committed a second ago. An empty entry is no write, so it
//     needs no second copy.
//   - An entry that was already in flight can still commit with one copy. The shell therefore sends
//     ConfirmCopies before it acknowledges any write.
//
// Both checks are waived once the second copy has been missing for the option's duration
// (acceptsOneCopy).

// ErrOneCopy means that a group requires two copies of each write, and can store only one now.
var ErrOneCopy = errors.New("no second copy can be stored, and the database's DEGRADE option requires one: " +
	"bring back the other site or host, or accept a single copy with ALTER DATABASE ... DEGRADE DEFAULT")

// ConfirmCopies is the event that asks whether all committed entries of Group may be acknowledged.
// The ticket gets exactly one CopiesConfirmed or Refused.
type ConfirmCopies struct {
	Group  id.Group
	Ticket uint64
}

// CopiesConfirmed is the effect that reports the success of ConfirmCopies.
type CopiesConfirmed struct{ Ticket uint64 }

func (ConfirmCopies) event()    {}
func (CopiesConfirmed) effect() {}

// copyWaiter is a ConfirmCopies that waits for a second copy of the entries up to index. The wait
// ends within two seconds, because by then a replica that lacks them no longer keeps up.
type copyWaiter struct {
	ticket uint64
	index  id.Index
}

// confirmCopies queues e for checkCopies, or refuses it.
func (m *Machine) confirmCopies(e ConfirmCopies) {
	switch g := m.groups[e.Group]; {
	case g == nil:
		m.out.refuse(e.Ticket, ErrNoGroup)
	case g.fault != nil:
		m.out.refuse(e.Ticket, ErrStopped)
	case !g.ready():
		m.out.refuse(e.Ticket, g.notLeader())
	default:
		g.copyWaiters = append(g.copyWaiters, copyWaiter{e.Ticket, g.commit()})
		m.touch(g)
	}
}

// checkCopies runs whenever a leader may have made progress, and responds to ConfirmCopies.
func (m *Machine) checkCopies(g *group) {
	if m.sites.DegradeAfter[g.id] == 0 || m.twoKeepUp(g) {
		g.oneCopySince = 0
	} else if g.oneCopySince == 0 {
		g.oneCopySince = m.now
	}

	g.copyWaiters = slices.DeleteFunc(g.copyWaiters, func(w copyWaiter) bool {
		switch {
		case m.acceptsOneCopy(g) || m.twoCopies(g, func(r id.Replica) bool { return g.match(r) >= w.index }):
			m.out.responses = append(m.out.responses, CopiesConfirmed{w.ticket})
		case m.lacksCopy(g):
			m.out.refuse(w.ticket, ErrOneCopy)
		default:
			return false
		}
		return true
	})
}

// lacksCopy reports whether the leader of g must refuse writes with ErrOneCopy.
func (m *Machine) lacksCopy(g *group) bool { return !m.acceptsOneCopy(g) && !m.twoKeepUp(g) }

// acceptsOneCopy reports whether g has no DEGRADE option, or has waited for as long as it requires.
func (m *Machine) acceptsOneCopy(g *group) bool {
	wait := m.sites.DegradeAfter[g.id]
	return wait == 0 || g.oneCopySince != 0 && m.now-g.oneCopySince >= wait
}

func (m *Machine) twoKeepUp(g *group) bool {
	return m.twoCopies(g, func(r id.Replica) bool { return m.keepsUp(g, r) })
}

// twoCopies reports whether ok holds for two data voters that count as separate copies.
func (m *Machine) twoCopies(g *group, ok func(id.Replica) bool) bool {
	var firstSite string
	found := false
	for _, r := range g.conf.dataVoters() {
		switch site := m.hostOf(g, r).Site; {
		case !ok(r), m.sites.several && site == "": // a host in no site protects against no site's loss
		case !found:
			firstSite, found = site, true
		case !m.sites.several || site != firstSite:
			return true
		}
	}
	return false
}
