package command

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds the commands that start, end and cancel moves and balancing rounds. A move
// transfers the replicas of one group to other hosts, and a round is a series of moves that evens
// out the load. [meta.Move] and [meta.Balance] show their states.
//
// The commands only record the goal, in View.Balance and Group.Move of an unpublished View that the
// caller owns. The planner on the mnode master (mnode/plan/balance.go) then moves the replicas.
// A round is automatic if it has a Reason. Otherwise an operator started it with BALANCE VGROUP.
//
// Invariants:
//   - The cluster has at most one round, and a group has at most one move.
//   - A round starts a move only while no group is moving.
//   - The Number of a round or move is the log index of the command that started it. A delayed
//     EndRound or EndMove therefore cannot end a later one.

// TooFewHosts explains why a cluster of two hosts is not balanced (invariant M6 of package
// balance).
const TooFewHosts = "there is nothing to balance with fewer than three data hosts: with two, one is master of all vgroups, so that it can continue alone if the link between them fails"

// SetBalance turns automatic balancing on or off, and ends the pause after a cancelled round. Turning
// it off also ends a round that started automatically.
type SetBalance struct{ Switch meta.BalanceSetting }

func (c SetBalance) apply(v *meta.View, _ time.Time) meta.Result {
	v.Balance = meta.Balance{Switch: c.Switch, Round: v.Balance.Round}
	if c.Switch == meta.BalanceOff && v.Balance.Round.Reason != "" { // an automatic round
		v.Balance.Round = meta.BalanceRound{}
	}
	return meta.Result{}
}

// BeginRound starts a round. A round started by an operator replaces the one in progress.
type BeginRound struct {
	meta.Scope        // Leaders, Database and Group restrict what may move
	Reason     string `json:",omitempty"` // why it starts automatically; empty if an operator starts it
}

func (c BeginRound) apply(v *meta.View, now time.Time) meta.Result {
	_, known := v.Database(c.Database)
	switch {
	case c.Database != "" && !known:
		return Reject(meta.CodeNoDatabase, "Database not exist: %s", c.Database)
	case c.Group != 0 && mutableGroup(v, c.Group) == nil:
		return Reject(meta.CodeNoVgroup, "Vgroup does not exist: %d", c.Group)
	case len(v.EligibleHosts()) < balance.MinHosts:
		return Reject(meta.CodeOutOfDnodes, "more dnodes are needed: %s", TooFewHosts)
	case c.Reason != "" && (v.Balance.Round.Number != 0 || v.Balance.Switch == meta.BalanceOff):
		return Reject(meta.CodeConflict, "balancing is already in progress or is disabled")
	}
	v.Balance = meta.Balance{Switch: v.Balance.Switch, Round: meta.BalanceRound{Number: uint64(v.Index), Since: now, Scope: c.Scope, Reason: c.Reason}}
	return meta.Result{Number: uint64(v.Index)}
}

// EndRound ends a round. A move in progress continues.
type EndRound struct{ Number uint64 }

func (c EndRound) apply(v *meta.View, _ time.Time) meta.Result {
	if v.Balance.Round.Number == c.Number {
		v.Balance.Round = meta.BalanceRound{}
	}
	return meta.Result{}
}

// stopRound cancels the round with this number and reports whether it was in progress.
func stopRound(b *meta.Balance, round uint64, now time.Time, why string) bool {
	if round == 0 || b.Round.Number != round {
		return false
	}
	*b = meta.Balance{Switch: b.Switch, Stopped: now, Why: why}
	return true
}

// MoveGroup starts a move, either for a round or for an operator's REDISTRIBUTE VGROUP.
type MoveGroup struct {
	Group  id.Group
	Hosts  []id.Host // all hosts of the group after the move
	Reason string    // shown to operators
	Round  uint64    `json:",omitzero"` // Number of its round; zero for an operator's move
	// As is the replica ID that the planner expects the new member to get (Group.NextReplica). If a
	// member has been added since, the plan is stale and is rejected. As is ignored if Round is zero.
	As id.Replica `json:",omitzero"`
}

// Check returns an error if the View does not allow the move.
func (c MoveGroup) Check(v *meta.View) error {
	g, ok := v.Group(c.Group)
	switch {
	case !ok || g.State == meta.Dropping:
		return meta.Errorf(meta.CodeNoVgroup, "Vgroup does not exist: %d", c.Group)
	case g.IsMoving():
		return meta.Errorf(meta.CodeConflict, "vgroup %d is being moved: wait for the move to finish, or run KILL TRANSACTION %d", g.ID, g.Move.Number)
	case !v.MembersStable(g):
		return meta.Errorf(meta.CodeConflict, "the members of vgroup %d are changing: wait until SHOW TRANSACTIONS no longer lists it", g.ID)
	case len(c.Hosts) != len(g.DataMembers()):
		return meta.Errorf(meta.CodeReplica, "vgroup %d has %d replicas: specify a DNODE for each, including those that do not move", g.ID, len(g.DataMembers()))
	case c.Round != 0 && (c.Round != v.Balance.Round.Number || c.As != g.NextReplica || v.AnyGroupMoving()):
		return meta.Errorf(meta.CodeConflict, "the plan for vgroup %d is out of date", g.ID)
	}
	for i, n := range c.Hosts {
		switch d, ok := v.Dnode(n); {
		case !ok || d.Dropped:
			return meta.Errorf(meta.CodeNoDnode, "Dnode does not exist: %d", n)
		case !d.CanHoldReplicas():
			return meta.Errorf(meta.CodeConflict, "dnode %d is a learner, is being dropped or has never joined: choose another dnode", n)
		case slices.Contains(c.Hosts[:i], n):
			return meta.Errorf(meta.CodeParameter, "Invalid parameters: dnode %d is listed twice, but can hold only one replica of a vgroup", n)
		}
	}
	return nil
}

func (c MoveGroup) apply(v *meta.View, _ time.Time) meta.Result {
	if err := c.Check(v); err != nil {
		return RejectWith(err)
	}
	mutableGroup(v, c.Group).Move = meta.Move{Number: uint64(v.Index), Hosts: c.Hosts, Reason: c.Reason, Round: c.Round}
	return meta.Result{Number: uint64(v.Index)}
}

// EndMove completes a move, or cancels it if Failure is set. A Lasting failure also stops the
// round, which would otherwise retry the same move.
type EndMove struct {
	Group   id.Group
	Number  uint64
	Failure string `json:",omitempty"`
	Lasting bool   `json:",omitzero"`
}

func (c EndMove) apply(v *meta.View, now time.Time) meta.Result {
	g := mutableGroup(v, c.Group)
	if g == nil || g.Move.Number != c.Number {
		return meta.Result{} // duplicate command
	}
	if c.Lasting {
		stopRound(&v.Balance, g.Move.Round, now, c.Failure)
	}
	g.Move = meta.Move{}
	return meta.Result{}
}

// Kill implements KILL TRANSACTION. It cancels the move, round, split or switchover with this number.
// A round and its move are cancelled together.
type Kill struct{ Number uint64 }

func (c Kill) apply(v *meta.View, now time.Time) meta.Result {
	const why = "KILL TRANSACTION was typed"
	killed := stopRound(&v.Balance, c.Number, now, why) || killSplit(v, c.Number) || endSwitchover(v, c.Number, why)
	for i := range v.Groups {
		if m := &v.Groups[i].Move; c.Number != 0 && (m.Number == c.Number || m.Round == c.Number) {
			stopRound(&v.Balance, m.Round, now, why)
			*m, killed = meta.Move{}, true
		}
	}
	if !killed {
		return Reject(meta.CodeNoTransaction, "Transaction not exist: %d has finished or never existed: SHOW TRANSACTIONS shows an id for each transaction that can be canceled", c.Number)
	}
	return meta.Result{}
}
