package mnode

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Balance is what the cluster has recorded of balancing. That happens in rounds: it takes much
// to begin one (balance.Due), and one goes on until little is left (balance.Plan).
//
//	        due for long enough; BALANCE VGROUP
//	idle ───────────────────────────────────────▶ round ─┐ the first move
//	 ▲ ▲                                           │ │ ▲──┘ of the plan
//	 │ └──────── the plan is empty; balance 0 ─────┘ │
//	 └── an hour ── stopped ◀── Kill; a move fails ──┘
//
// Invariant M5: with balance 0 no round begins unasked.
// Invariant: a round ends, however load changes: a replica that came in it stays.
type Balance struct {
	Switch Switch `json:",omitzero"`
	Round  Round  `json:",omitzero"`
	// Stopped is when the last round was called off, and Why; zero: it was not.
	Stopped time.Time `json:",omitzero"`
	Why     string    `json:",omitempty"`
}

// Switch is what ALTER CLUSTER BALANCE has said.
type Switch uint8

// Its positions; their numbers are in the log.
const (
	BalanceAsConfigured Switch = iota // on, unless the key balance of any host is 0
	BalanceOff
	BalanceOn
)

// Round is balancing that is under way.
type Round struct {
	Number uint64 // log index of its command; zero: there is none
	Since  time.Time
	Scope
	Reason string `json:",omitempty"` // why it began by itself; empty: it was typed
}

// Scope is what a round may move. Zero: everything.
type Scope struct {
	Leaders  bool     `json:",omitzero"`  // no replicas
	Database string   `json:",omitempty"` // the leaders of this one alone
	Group    id.Group `json:",omitzero"`  // the leader of this one alone
}

func (s Scope) has(g Group) bool {
	return (s.Database == "" || s.Database == g.Database) && (s.Group == 0 || s.Group == g.ID)
}

// BalanceConfig is the keys balance and balanceInterval of one host.
type BalanceConfig struct {
	On       bool
	Interval time.Duration // the unit of all patience; default 5 min
}

// The patience of balancing, in intervals. With the default it outlasts a restart, a batch of
// late rows, and a shift's peak.
const (
	unevenIntervals = 2  // 10 min of being due, and of one master, until a round begins
	meanIntervals   = 6  // 30 min over which writes are averaged
	restIntervals   = 12 // 1 h for which a replica stays where it came, and a stopped round stays so
	promptPart      = 5  // 1 min for an empty or drained host: time to give it labels, or to add another
	// pausePart makes 30 s between two moves of a round or of a dropped dnode. Only the copy is paced:
	// to change members and master takes a burst of work, and the pace needs calm to compare with.
	pausePart = 10
)

// Window is the time over which writes are averaged.
func (c BalanceConfig) Window() time.Duration { return meanIntervals * c.Interval }

// The commands about balancing.
type (
	// SetBalance sets the switch, and lifts a stop.
	SetBalance struct{ Switch Switch }

	// BeginRound begins a round; the fields are those of Round. One that was typed takes
	// the place of one that is under way.
	BeginRound struct {
		Scope
		Reason string `json:",omitempty"`
	}

	// EndRound ends one. A move that has begun goes on.
	EndRound struct{ Number uint64 }
)

// tooFewHosts is why a pair has no plan (M6).
const tooFewHosts = "there is nothing to balance with fewer than three data hosts: of two, one leads everything, so that it goes on alone when the cable between them is cut"

func (c SetBalance) apply(v *View, _ time.Time) Result {
	v.Balance = Balance{Switch: c.Switch, Round: v.Balance.Round}
	if c.Switch == BalanceOff && v.Balance.Round.Reason != "" {
		v.Balance.Round = Round{}
	}
	return Result{}
}

func (c BeginRound) apply(v *View, now time.Time) Result {
	_, known := v.Database(c.Database)
	switch {
	case c.Database != "" && !known:
		return refuse(CodeNoDatabase, "Database not exist: %s", c.Database)
	case c.Group != 0 && v.group(c.Group) == nil:
		return refuse(CodeNoVgroup, "Vgroup does not exist: %d", c.Group)
	case len(v.holders()) < balance.LeastHosts:
		return refuse(CodeOutOfDnodes, "more dnodes are needed: %s", tooFewHosts)
	case c.Reason != "" && (v.Balance.Round.Number != 0 || v.Balance.Switch == BalanceOff):
		return refuse(CodeConflict, "balancing has just begun, or was switched off")
	}
	v.Balance = Balance{Switch: v.Balance.Switch, Round: Round{Number: uint64(v.Index), Since: now, Scope: c.Scope, Reason: c.Reason}}
	return Result{Number: uint64(v.Index)}
}

func (c EndRound) apply(v *View, _ time.Time) Result {
	if v.Balance.Round.Number == c.Number {
		v.Balance.Round = Round{}
	}
	return Result{}
}

// stop calls off the round with this number, and reports whether it was under way.
func (b *Balance) stop(round uint64, now time.Time, why string) bool {
	if round == 0 || b.Round.Number != round {
		return false
	}
	*b = Balance{Switch: b.Switch, Stopped: now, Why: why}
	return true
}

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
