package host

import (
	"context"
	"errors"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/terms"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file keeps a host from deleting the only copy of acknowledged rows after there were two
// masters (R53 in docs/internals/quorum.md). Raft compares logs only among the members of a group, so
// a replica that the other master has removed from its group is compared here.

// compareTimeout limits how long one pass of the reconciliation waits for leaders.
const compareTimeout = time.Second

// Diverged delivers an error if a removed replica conflicts with the leader of its group. The
// replica is kept, and the caller should stop the host.
func (h *Host) Diverged() <-chan *consensus.DivergedError { return h.diverged }

// removable returns the replicas that v removes and that may be deleted now. It reports false if
// another has diverged, or must wait because its group has no reachable leader.
func (h *Host) removable(ctx context.Context, v *meta.View) (list []replica, all bool) {
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	all = true
	for _, r := range h.replicas.due(doRemove, v, h.Self()) {
		var err error
		switch g, known := v.Group(r.Group); {
		case r.SetAside: // resumed after a crash; it no longer has a log, and the leader may be lost
		case !known || g.State != meta.Formed: // the rows of a dropped group are not needed
		case r.isAbandoned(v):
			r.SetAside, err = true, h.confirmOtherCopy(ctx, g)
		case g.ID != id.Mnode: // adoptRemote has compared the mnode's log
			err = h.compareWithLeader(ctx, g)
		}
		if err != nil {
			h.log.Debug("replica removal postponed", "group", r.Group, "err", err)
			all = false
			continue
		}
		list = append(list, r)
	}
	return list, all
}

// compareWithLeader returns nil if the local replica of g has no committed entry that conflicts with
// the leader's log.
func (h *Host) compareWithLeader(ctx context.Context, g meta.Group) error {
	own, _ := h.groups.Status(g.ID)
	if len(own.Terms) == 0 { // the replica is not running, or has never had a leader
		return nil
	}
	leader, theirs, err := h.leaderTerms(ctx, g, h.Self(), methodLeads)
	if err != nil {
		return err
	}
	return h.compareTerms(g.ID, leader, theirs)
}

// compareTerms returns an error if the term history of the local replica of g conflicts with that of leader.
// It also delivers that conflict to Diverged.
func (h *Host) compareTerms(g id.Group, leader id.UUID, theirs terms.History) error {
	own, err := h.ownTerms(g)
	if err != nil {
		return err
	}
	conflict := own.Compare(theirs)
	if conflict != nil {
		select {
		case h.diverged <- &consensus.DivergedError{Group: g, Leader: leader, Conflict: conflict.Error()}:
		default:
		}
	}
	return conflict
}

// leaderTerms returns the host other than except that leads g, and the term history that method returns. It does not use
// Forward, which would call the local replica if that still acts as a second master.
func (h *Host) leaderTerms(ctx context.Context, g meta.Group, except id.UUID, method string) (id.UUID, terms.History, error) {
	for _, m := range g.DataMembers() {
		if m.UUID == except {
			continue
		}
		if reply, err := h.try(ctx, m.UUID, g.ID, method, nil); err == nil {
			history, err := terms.Decode(reply)
			return m.UUID, history, err
		}
	}
	return id.UUID{}, nil, errors.New("no other host responds as an intact master")
}

// AskLeader runs method once on the other host that leads g. It fails if that host's log conflicts with
// the local replica's, so the caller may delete rows according to the response.
func (h *Host) AskLeader(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	group, _ := h.View().Group(g)
	leader, theirs, err := h.leaderTerms(ctx, group, h.Self(), methodLeads)
	if err != nil {
		return nil, err
	}
	own, _ := h.groups.Status(g)
	if own.Leader != leader {
		return nil, &consensus.NotLeaderError{Group: g, Leader: own.Leader}
	}
	if err := own.Terms.Compare(theirs); err != nil {
		return nil, err
	}
	return h.Ask(ctx, leader, g, method, body)
}
