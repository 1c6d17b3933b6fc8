package mnode

import (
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
