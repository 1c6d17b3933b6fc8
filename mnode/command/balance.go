package command

import (
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds the commands that start and stop load balancing. One run of the balancer is called
// a round. For example, after an empty host has joined, the log receives:
//
//	BeginRound           from the mnode master, or from an operator's BALANCE VGROUP
//	MoveGroup, EndMove   once for each replica that goes to the new host (move.go)
//	EndRound             when no useful move is left
//
// The commands only record the state, in an unpublished copy of the metadata (meta.View) that the
// caller owns. mnode/plan/balance.go chooses the moves.
//
// Invariant: the cluster has at most one round. Its Number is the log index of its BeginRound, so a
// delayed EndRound cannot end a later round.

// TooFewHosts explains why a cluster of two hosts is not balanced (invariant M6 of package
// balance).
const TooFewHosts = "there is nothing to balance with fewer than three data hosts: " +
	"with two, one is master of all vgroups, so that it can continue alone if the link between them fails"

// SetBalance turns automatic balancing on or off, and ends the pause after a cancelled round. Turning
// it off also ends a round that started automatically.
type SetBalance struct{ Switch meta.BalanceSetting }

func (c SetBalance) apply(v *meta.View, _ time.Time) meta.Result {
	v.Balance = meta.Balance{Switch: c.Switch, Round: v.Balance.Round}
	if c.Switch == meta.BalanceOff && v.Balance.Round.Automatic() {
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
	automatic := c.Reason != ""
	switch {
	case c.Database != "" && !known:
		return Reject(errcode.NoDatabase, "Database not exist: %s", c.Database)
	case c.Group != 0 && mutableGroup(v, c.Group) == nil:
		return Reject(errcode.NoVgroup, "Vgroup does not exist: %d", c.Group)
	case len(v.EligibleHosts()) < balance.MinHosts:
		return Reject(errcode.OutOfDnodes, "more dnodes are needed: %s", TooFewHosts)
	case automatic && (v.Balance.Round.InProgress() || v.Balance.Switch == meta.BalanceOff):
		return Reject(errcode.Conflict, "balancing is already in progress or is disabled")
	}

	v.Balance = meta.Balance{
		Switch: v.Balance.Switch,
		Round:  meta.BalanceRound{Number: uint64(v.Index), Since: now, Scope: c.Scope, Reason: c.Reason},
	}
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
