package mnode

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file holds the replicated state and the commands of balancing rounds (Balance) and of moves
// between hosts (Move). Package balance chooses the moves, and plan_balance.go executes them.

// Balance is the replicated state of load balancing, which runs in rounds. A round starts only at a
// large imbalance (balance.Due) and continues until little is left (balance.Plan).
//
//	        due for long enough; BALANCE VGROUP
//	idle ───────────────────────────────────────▶ round ─┐ the first move
//	 ▲ ▲                                           │ │ ▲──┘ of the plan
//	 │ └──────── the plan is empty; balance 0 ─────┘ │
//	 └── an hour ── stopped ◀── Kill; a move fails ──┘
//
// Invariant M5: with balance 0, no round starts automatically.
//
// Invariant: a round terminates even if the load changes, because a replica that moved during the
// round is pinned.
type Balance struct {
	Switch Switch `json:",omitzero"`
	Round  Round  `json:",omitzero"`
	// Stopped is when the last round was cancelled, or zero if it was not. Why is the reason.
	Stopped time.Time `json:",omitzero"`
	Why     string    `json:",omitempty"`
}

// Switch is the setting of ALTER CLUSTER BALANCE.
type Switch uint8

// The values of Switch. Their numbers are stored in the log.
const (
	BalanceAsConfigured Switch = iota // on, unless any host is configured with balance 0
	BalanceOff
	BalanceOn
)

// A Round is a balancing run in progress.
type Round struct {
	Number uint64 // log index of its BeginRound; zero if there is no round
	Since  time.Time
	Scope
	Reason string `json:",omitempty"` // why it started automatically; empty if started by an operator
}

// Scope restricts the moves of a round. The zero value allows all moves.
type Scope struct {
	Leaders  bool     `json:",omitzero"`  // move only leaders, not replicas
	Database string   `json:",omitempty"` // move only the leaders of this database
	Group    id.Group `json:",omitzero"`  // move only the leader of this group
}

func (s Scope) includes(g Group) bool {
	return (s.Database == "" || s.Database == g.Database) && (s.Group == 0 || s.Group == g.ID)
}

// BalanceConfig holds the configuration keys balance and balanceInterval of one host.
type BalanceConfig struct {
	On       bool
	Interval time.Duration // unit of all balancing delays; default 5 min
}

// Balancing delays, as multiples or fractions of BalanceConfig.Interval. The durations given are
// for the default, at which they outlast a restart, a batch of late rows and a work shift's peak
// load.
const (
	imbalanceIntervals = 2  // 10 min of imbalance, under one master, before a round starts
	averagingIntervals = 6  // 30 min over which writes are averaged
	cooldownIntervals  = 12 // 1 h before a moved replica moves again or a stopped round restarts
	emptyHostDivisor   = 5  // 1 min for an empty or drained host: time to label it or add another
	// movePauseDivisor gives 30 s between the moves of a round or an evacuation. Only the snapshot
	// transfer is rate limited. Membership and leader changes cause a burst of work, and the rate
	// limiter needs a quiet period as its baseline.
	movePauseDivisor = 10
)

// Window returns the period over which write rates are averaged.
func (c BalanceConfig) Window() time.Duration { return averagingIntervals * c.Interval }

// The commands about balancing.
type (
	// SetBalance sets the Switch and clears Balance.Stopped.
	SetBalance struct{ Switch Switch }

	// BeginRound starts a round; see Round for the fields. A round started by an operator
	// replaces the one in progress.
	BeginRound struct {
		Scope
		Reason string `json:",omitempty"`
	}

	// EndRound ends a round. A move in progress continues.
	EndRound struct{ Number uint64 }
)

// tooFewHosts explains why a cluster of two hosts is not balanced (M6).
const tooFewHosts = "there is nothing to balance with fewer than three data hosts: with two, one is master of all vgroups, so that it can continue alone if the link between them fails"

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
		return reject(CodeNoDatabase, "Database not exist: %s", c.Database)
	case c.Group != 0 && mutableGroup(v, c.Group) == nil:
		return reject(CodeNoVgroup, "Vgroup does not exist: %d", c.Group)
	case len(v.eligibleHosts()) < balance.MinHosts:
		return reject(CodeOutOfDnodes, "more dnodes are needed: %s", tooFewHosts)
	case c.Reason != "" && (v.Balance.Round.Number != 0 || v.Balance.Switch == BalanceOff):
		return reject(CodeConflict, "balancing is already in progress or is disabled")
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

// stopRound cancels the round with this number and reports whether it was in progress.
func stopRound(b *Balance, round uint64, now time.Time, why string) bool {
	if round == 0 || b.Round.Number != round {
		return false
	}
	*b = Balance{Switch: b.Switch, Stopped: now, Why: why}
	return true
}

// A Move holds the target hosts of a group. The planner reaches them with the usual steps for
// replacing a replica. If the Move is cleared, the planner removes a member that is still joining.
//
//	                  ┌───────────── another host is missing ─────────────┐
//	                  ▼                                                   │
//	MoveGroup ──▶ one joins ── caught up ──▶ joint change ──▶ the old one is removed ──▶ EndMove
//	                  │
//	                  └─ Kill; EndMove if a host is offline, dropped or full ──▶ join cancelled
//
// Invariant M2: a voter leaves only after its replacement has caught up, and only while all
// remaining voters are in sync.
//
// Invariant M3: a group has one move at a time, which replaces one replica at a time.
type Move struct {
	Number uint64    // log index of its MoveGroup; zero if the group is not moving
	Hosts  []id.Host // immutable
	Reason string
	Round  uint64 `json:",omitzero"` // its balancing round; zero if started by an operator
}

// IsMoving reports whether the group has a move in progress.
func (g Group) IsMoving() bool { return g.Move.Number != 0 }

// hasTarget reports whether x is on one of the target hosts.
func (m Move) hasTarget(x Member) bool { return slices.Contains(m.Hosts, x.Dnode) }

// The commands about moves.
type (
	// MoveGroup starts a move. The balancer sets Round, and sets As to the group's NextReplica, so
	// that a move planned from a stale View is rejected.
	MoveGroup struct {
		Group  id.Group
		Hosts  []id.Host
		Reason string
		Round  uint64     `json:",omitzero"`
		As     id.Replica `json:",omitzero"`
	}

	// EndMove completes a move, or cancels it if Failure is set. A Lasting failure also stops the
	// round, which would otherwise retry the same move.
	EndMove struct {
		Group   id.Group
		Number  uint64
		Failure string `json:",omitempty"`
		Lasting bool   `json:",omitzero"`
	}

	// Kill cancels a move, a round or a split. A round and its move are cancelled together.
	Kill struct{ Number uint64 }
)

// membersStable reports whether g has the desired number of replicas and no pending membership changes.
func (v *View) membersStable(g Group) bool {
	return g.State == Formed && (g.ID == id.Mnode || len(g.Data()) == v.desiredReplicas(g)) &&
		!slices.ContainsFunc(g.Members, func(m Member) bool { return m.Joining || m.Leaving || v.mustLeave(m) })
}

// check returns an error if the View does not allow the move.
func (c MoveGroup) check(v *View) error {
	g, ok := v.Group(c.Group)
	switch {
	case !ok || g.State == Dropping:
		return fail(CodeNoVgroup, "Vgroup does not exist: %d", c.Group)
	case g.IsMoving():
		return fail(CodeConflict, "vgroup %d is being moved: wait for the move to finish, or run KILL TRANSACTION %d", g.ID, g.Move.Number)
	case !v.membersStable(g):
		return fail(CodeConflict, "the members of vgroup %d are changing: wait until SHOW TRANSACTIONS no longer lists it", g.ID)
	case len(c.Hosts) != len(g.Data()):
		return fail(CodeReplica, "vgroup %d has %d replicas: specify a DNODE for each, including those that do not move", g.ID, len(g.Data()))
	case c.Round != 0 && (c.Round != v.Balance.Round.Number || c.As != g.NextReplica || v.anyGroupMoving()):
		return fail(CodeConflict, "the plan for vgroup %d is out of date", g.ID)
	}
	for i, n := range c.Hosts {
		switch d, ok := v.Dnode(n); {
		case !ok || d.Dropped:
			return fail(CodeNoDnode, "Dnode does not exist: %d", n)
		case !d.canHoldReplicas():
			return fail(CodeConflict, "dnode %d is being dropped or has never joined: choose another dnode", n)
		case slices.Contains(c.Hosts[:i], n):
			return fail(CodeParameter, "Invalid parameters: dnode %d is listed twice, but can hold only one replica of a vgroup", n)
		}
	}
	return nil
}

// anyGroupMoving reports whether any group moves.
func (v *View) anyGroupMoving() bool {
	return slices.ContainsFunc(v.Groups, func(g Group) bool { return g.IsMoving() && g.State == Formed })
}

// checkMoveFeasible extends check with the master's facts, so that a move that would be cancelled
// later is rejected immediately.
func checkMoveFeasible(c MoveGroup, now time.Time, v *View, f *Facts) error {
	if err := c.check(v); err != nil {
		return err
	}
	g, _ := v.Group(c.Group)
	current := f.balanceGroup(v, g)
	for _, n := range c.Hosts {
		switch d, _ := v.Dnode(n); {
		case f.silenceOf(now, d) > maxMissedReports*f.Interval || f.Hosts[n].Reason != "":
			return fail(CodeConflict, "dnode %d is not ready: see SHOW DNODES", n)
		case slices.Contains(current.Hosts, n):
		case v.Drained(n):
			return fail(CodeConflict, "dnode %d is drained: choose another dnode, or run tnode undrain %d", n, n)
		case f.disk(n).Full(current.Bytes):
			return fail(CodeConflict, "with the %d MB of vgroup %d the disk of dnode %d would be more than %d%% full: choose another dnode", current.Bytes/1e6, g.ID, n, balance.FullPercent)
		}
	}
	if l := f.layout(v); l.Crowding(c.Hosts) > l.Crowding(current.Hosts) {
		return fail(CodeConflict, "replicas of vgroup %d would share a rack or site and could be lost together: choose other dnodes, or correct their LABELS", g.ID)
	}
	return nil
}

func (c MoveGroup) apply(v *View, _ time.Time) Result {
	if err := c.check(v); err != nil {
		return rejectWith(err)
	}
	mutableGroup(v, c.Group).Move = Move{Number: uint64(v.Index), Hosts: c.Hosts, Reason: c.Reason, Round: c.Round}
	return Result{Number: uint64(v.Index)}
}

func (c EndMove) apply(v *View, now time.Time) Result {
	g := mutableGroup(v, c.Group)
	if g == nil || g.Move.Number != c.Number {
		return Result{} // duplicate command
	}
	if c.Lasting {
		stopRound(&v.Balance, g.Move.Round, now, c.Failure)
	}
	g.Move = Move{}
	return Result{}
}

func (c Kill) apply(v *View, now time.Time) Result {
	const why = "KILL TRANSACTION was typed"
	killed := stopRound(&v.Balance, c.Number, now, why) || killSplit(v, c.Number)
	for i := range v.Groups {
		if m := &v.Groups[i].Move; c.Number != 0 && (m.Number == c.Number || m.Round == c.Number) {
			stopRound(&v.Balance, m.Round, now, why)
			*m, killed = Move{}, true
		}
	}
	if !killed {
		return reject(CodeNoTransaction, "Transaction not exist: %d has finished or never existed: SHOW TRANSACTIONS shows an id for each transaction that can be canceled", c.Number)
	}
	return Result{}
}
