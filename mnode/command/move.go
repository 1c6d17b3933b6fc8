package command

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds the commands that start and end a move, which takes the replicas of one group to
// other hosts. For example, REDISTRIBUTE VGROUP 5 DNODE 1 DNODE 3 stores the hosts {1, 3} in
// Group.Move. The planner (mnode/plan/move.go) then replaces replicas until the group is on those
// hosts, and proposes EndMove. The commands change only an unpublished copy of the metadata
// (meta.View), which the caller owns.
//
// Invariants:
//   - A group has at most one move.
//   - A balancing round (balance.go) starts a move only while no group is moving.
//   - The Number of a move is the log index of its MoveGroup, so a delayed EndMove cannot end a
//     later move.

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
		return meta.Errorf(errcode.NoVgroup, "Vgroup does not exist: %d", c.Group)
	case g.IsMoving():
		return meta.Errorf(errcode.Conflict, "vgroup %d is being moved: wait for the move to finish, or run KILL TRANSACTION %d",
			g.ID, g.Move.Number)
	case !v.MembersStable(g):
		return meta.Errorf(errcode.Conflict, "the members of vgroup %d are changing: wait until SHOW TRANSACTIONS no longer lists it", g.ID)
	case len(c.Hosts) != len(g.DataMembers()):
		return meta.Errorf(errcode.Replica, "vgroup %d has %d replicas: specify a DNODE for each, including those that do not move",
			g.ID, len(g.DataMembers()))
	case c.Round != 0 && c.planOutdated(v, g):
		return meta.Errorf(errcode.Conflict, "the plan for vgroup %d is out of date", g.ID)
	}

	for i, n := range c.Hosts {
		switch d, ok := v.Dnode(n); {
		case !ok || d.Dropped:
			return meta.Errorf(errcode.NoDnode, "Dnode does not exist: %d", n)
		case !d.CanHoldReplicas():
			return meta.Errorf(errcode.Conflict, "dnode %d is a learner, is being dropped or has never joined: choose another dnode", n)
		case slices.Contains(c.Hosts[:i], n):
			return meta.Errorf(errcode.Invalid,
				"Invalid parameters: dnode %d is listed twice, but can hold only one replica of a vgroup", n)
		}
	}
	return nil
}

// planOutdated reports whether the cluster has changed since a balancing round planned this move of g.
func (c MoveGroup) planOutdated(v *meta.View, g meta.Group) bool {
	roundEnded := c.Round != v.Balance.Round.Number
	memberAdded := c.As != g.NextReplica
	return roundEnded || memberAdded || v.AnyGroupMoving()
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
