package mnode

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Move says where a group is to be. It is only a wish: the planner gets there with the steps
// that replace any replica, and without the wish it takes back a member that does not vote yet.
//
//	                  ┌───────────── another host is missing ─────────────┐
//	                  ▼                                                   │
//	MoveGroup ──▶ one joins ── caught up ──▶ joint change ──▶ the old one is forgotten ──▶ EndMove
//	                  │
//	                  └─ Kill; EndMove, as a host is silent, dropped or full ──▶ taken back
//
// Invariant M2: a voter leaves only once one that has caught up takes its place, and while
// all that stay are in sync.
// Invariant M3: a group has one move at a time, of one replica after the other.
type Move struct {
	Number uint64    // log index of its command; zero: the group does not move
	Hosts  []id.Host // never changed
	Reason string
	Round  uint64 `json:",omitzero"` // that it belongs to; zero: it was typed
}

// Moves reports whether the group is on its way to other hosts.
func (g Group) Moves() bool { return g.Move.Number != 0 }

// to reports whether a member is where the group is to be.
func (m Move) to(x Member) bool { return slices.Contains(m.Hosts, x.Dnode) }

// The commands about moves.
type (
	// MoveGroup begins a move. The balancer gives its Round, and in As the NextReplica that
	// it saw: a plan from an older record is refused.
	MoveGroup struct {
		Group  id.Group
		Hosts  []id.Host
		Reason string
		Round  uint64     `json:",omitzero"`
		As     id.Replica `json:",omitzero"`
	}

	// EndMove says that a move has arrived, or why it is called off. A Lasting failure stops
	// its round, which would try the same again.
	EndMove struct {
		Group   id.Group
		Number  uint64
		Failure string `json:",omitempty"`
		Lasting bool   `json:",omitzero"`
	}

	// Kill calls off a move or a round, and with either the other that it belongs to; or a split.
	Kill struct{ Number uint64 }
)

// steady reports whether a group has the members that it should have, and no others.
func (v *View) steady(g Group) bool {
	return g.State == Formed && (g.ID == id.Mnode || len(g.Data()) == v.wanted(g)) &&
		!slices.ContainsFunc(g.Members, func(m Member) bool { return m.Joining || m.Leaving || v.departs(m) })
}

// check reports why the record does not allow a move.
func (c MoveGroup) check(v *View) error {
	g, ok := v.Group(c.Group)
	switch {
	case !ok || g.State == Dropping:
		return fail(CodeNoVgroup, "Vgroup does not exist: %d", c.Group)
	case g.Moves():
		return fail(CodeConflict, "vgroup %d is being moved: wait for that, or type KILL TRANSACTION %d", g.ID, g.Move.Number)
	case !v.steady(g):
		return fail(CodeConflict, "the members of vgroup %d are changing: wait until SHOW TRANSACTIONS lists it no more", g.ID)
	case len(c.Hosts) != len(g.Data()):
		return fail(CodeReplica, "vgroup %d has %d replicas: name a DNODE for each, also for one that stays", g.ID, len(g.Data()))
	case c.Round != 0 && (c.Round != v.Balance.Round.Number || c.As != g.NextReplica || v.moving()):
		return fail(CodeConflict, "the plan for vgroup %d is out of date", g.ID)
	}
	for i, n := range c.Hosts {
		switch d, ok := v.Dnode(n); {
		case !ok || d.Dropped:
			return fail(CodeNoDnode, "Dnode does not exist: %d", n)
		case !d.holds():
			return fail(CodeConflict, "dnode %d is being dropped, or has never come in: name another", n)
		case slices.Contains(c.Hosts[:i], n):
			return fail(CodeParameter, "Invalid parameters: dnode %d is named twice, and can hold one replica of a vgroup", n)
		}
	}
	return nil
}

// moving reports whether any group moves.
func (v *View) moving() bool {
	return slices.ContainsFunc(v.Groups, func(g Group) bool { return g.Moves() && g.State == Formed })
}

// advisable is check, with what only the master knows: an operator hears at once what would
// call the move off later.
func (c MoveGroup) advisable(now time.Time, v *View, f *Facts) error {
	if err := c.check(v); err != nil {
		return err
	}
	g, _ := v.Group(c.Group)
	is := f.weigh(v, g)
	for _, n := range c.Hosts {
		switch d, _ := v.Dnode(n); {
		case f.silent(now, d) > quietIntervals*f.Interval || f.Hosts[n].Reason != "":
			return fail(CodeConflict, "dnode %d is not ready: see SHOW DNODES", n)
		case slices.Contains(is.Hosts, n):
		case v.Drained(n):
			return fail(CodeConflict, "dnode %d is drained: name another, or run tnode undrain %d", n, n)
		case f.disk(n).Full(is.Bytes):
			return fail(CodeConflict, "with the %d MB of vgroup %d the disk of dnode %d would be more than %d%% full: name another", is.Bytes/1e6, g.ID, n, balance.FullPercent)
		}
	}
	if l := f.layout(v); l.Crowding(c.Hosts) > l.Crowding(is.Hosts) {
		return fail(CodeConflict, "replicas of vgroup %d would share a rack or site, and be lost together: name other dnodes, or correct their LABELS", g.ID)
	}
	return nil
}

func (c MoveGroup) apply(v *View, _ time.Time) Result {
	if err := c.check(v); err != nil {
		return refuseWith(err)
	}
	v.group(c.Group).Move = Move{Number: uint64(v.Index), Hosts: c.Hosts, Reason: c.Reason, Round: c.Round}
	return Result{Number: uint64(v.Index)}
}

func (c EndMove) apply(v *View, now time.Time) Result {
	g := v.group(c.Group)
	if g == nil || g.Move.Number != c.Number {
		return Result{} // asked twice
	}
	if c.Lasting {
		v.Balance.stop(g.Move.Round, now, c.Failure)
	}
	g.Move = Move{}
	return Result{}
}

func (c Kill) apply(v *View, now time.Time) Result {
	const why = "KILL TRANSACTION was typed"
	killed := v.Balance.stop(c.Number, now, why) || v.killSplit(c.Number)
	for i := range v.Groups {
		if m := &v.Groups[i].Move; c.Number != 0 && (m.Number == c.Number || m.Round == c.Number) {
			v.Balance.stop(m.Round, now, why)
			*m, killed = Move{}, true
		}
	}
	if !killed {
		return refuse(CodeNoTransaction, "Transaction not exist: %d is over, or never was: SHOW TRANSACTIONS gives an id to what can be called off", c.Number)
	}
	return Result{}
}
