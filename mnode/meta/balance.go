package meta

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file defines the replicated state of load balancing. Package balance chooses the moves, and
// mnode/plan/balance.go starts them one at a time. The state is part of the View, and the commands
// in mnode/command/balance.go change it.

// Balance is the replicated state of load balancing, which runs in rounds. A round starts only at a
// large imbalance (balance.Due) and continues until little is left (balance.Plan).
//
//	from     to       when
//	idle     round    an imbalance lasts long enough, or an operator runs BALANCE VGROUP
//	round    idle     no move is left, or the round is automatic and balancing is turned off
//	round    stopped  KILL TRANSACTION, or a move fails in a way that a retry would repeat
//	stopped  idle     an hour has passed (by default), or ALTER CLUSTER SET balance
//	stopped  round    BALANCE VGROUP
//
// Invariant: while balancing is turned off (see Switch), no round starts automatically.
//
// Invariant: a round terminates even if the load changes, because a replica that moved during the
// round is pinned: the round does not move it for load again.
type Balance struct {
	Switch BalanceSetting `json:",omitzero"`
	Round  BalanceRound   `json:",omitzero"`
	// Stopped is when the last round was cancelled, or zero if it was not. Why is the reason.
	Stopped time.Time `json:",omitzero"`
	Why     string    `json:",omitempty"`
}

// BalanceSetting is the value that a statement has given to the setting balance.
type BalanceSetting uint8

// The values of BalanceSetting. Their numbers are stored in the log.
const (
	BalanceAsConfigured BalanceSetting = iota // the hosts report the value
	BalanceOff
	BalanceOn
)

// A BalanceRound is a balancing run in progress.
type BalanceRound struct {
	Number uint64 // log index of its BeginRound; zero if there is no round
	Since  time.Time
	Scope
	Reason string `json:",omitempty"` // why it started automatically; empty if started by an operator
}

// InProgress reports whether the round has begun and not ended.
func (r BalanceRound) InProgress() bool { return r.Number != 0 }

// Automatic reports whether the master started the round, and not an operator.
func (r BalanceRound) Automatic() bool { return r.Reason != "" }

// Scope restricts the moves of a round. The zero value allows all moves.
type Scope struct {
	Leaders  bool     `json:",omitzero"`  // move only leaders, not replicas
	Database string   `json:",omitempty"` // move only the leaders of this database
	Group    id.Group `json:",omitzero"`  // move only the leader of this group
}

// Includes reports whether a round with this scope may move the leader of g.
func (s Scope) Includes(g Group) bool {
	return (s.Database == "" || s.Database == g.Database) && (s.Group == 0 || s.Group == g.ID)
}
