package plan

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file plans changes to the members of a running Raft group: its data replicas, and the
// witness, which is the arbitrator's membership. A member is first added to the View as joining,
// then becomes a voter in Raft, and is then recorded as a voter. A removal begins in Raft, and the
// View follows. The planner keeps no state: each call derives the next step from the View and the
// Facts, which hold the hosts' reports and the results of earlier actions.
//
// The parameter report is the status from the group's leader, and target is the wanted number of
// data replicas. voters.go chooses the voters. addAction adds a step to execute, and addTask only
// describes the pending work to operators.

// reconcileMembers plans the next step towards the wanted voters of a running group: the data replicas
// in the View, plus the witness if their number is even (R7 in docs/internals/quorum.md). It stops at
// the first of these steps that has work to do:
//
//  1. Record in the View the voters that Raft has applied.
//  2. Cancel a join that is no longer wanted.
//  3. Delete from the View a member that Raft has removed.
//  4. Add a joining member to the View if a replica is missing.
//  5. Choose the voters. This may first need a leader transfer (R21) or an enrolled witness (R39).
//  6. Ask the leader to switch to those voters in one joint consensus change (R22).
//
// For example, replacing a replica takes step 4, step 5 until the new replica has caught up (R23),
// and then steps 6, 1 and 3.
func (p *planner) reconcileMembers(g meta.Group) {
	report, leader, hasLeader := p.facts.leader(p.now, p.view, g)
	if !hasLeader {
		p.reportLeaderless(g)
		return
	}

	target := p.targetReplicas(g)
	if p.syncVoters(g, report) || p.cancelJoin(g, report, leader, target) || p.deleteLeavingMembers(g) || p.addMissingReplica(g, target) {
		return
	}

	want, ready := p.chooseVoters(g, report, leader, target)
	if !ready {
		return
	}

	change, differs := voterChange(report, want)
	if !differs {
		p.maintainLearners(g, report, leader)
	}
	switch {
	case !differs && len(want)%2 == 1:
		p.removeUnneededWitness(g, report)
	case !differs:
	case !p.quorumReachable(want):
		p.addTask(g, "change members", "too few voters of the new configuration are reachable")
	default:
		p.addTask(g, "change members", "")
		p.addAction(Change{Group: g.ID, Leader: leader.UUID, Change: change})
	}
}

// noChangeInFlight reports whether all membership changes of g that this master or its predecessor
// requested have finished or timed out.
func (p *planner) noChangeInFlight(g meta.Group) bool {
	return p.now.Sub(p.facts.MasterSince) > ActionTimeout && p.now.Sub(p.facts.ChangeRequestedAt[g.ID]) > ActionTimeout
}

// quorumReachable reports whether a majority of want is reachable. Otherwise a change to want
// could not complete and would stall the group.
func (p *planner) quorumReachable(want []meta.Member) bool {
	n := 0
	for _, m := range want {
		if m.Witness && p.arbitratorReachable(m) || !m.Witness && p.reachable(m) {
			n++
		}
	}
	return n > len(want)/2
}

// reportLeaderless adds a task for a leaderless group that has pending changes or has lost all replicas.
func (p *planner) reportLeaderless(g meta.Group) {
	data := g.DataMembers()
	switch {
	case !p.view.InTrash(g.ID) && !slices.ContainsFunc(data, func(m meta.Member) bool { return !m.Joining && !p.view.DirectoryLost(m) }):
		p.addTask(g, "change members",
			"every replica of vgroup %d was in an abandoned data directory: "+
				"keep that directory, it has the only copy of the rows. "+
				"The other vgroups of database %s are still available: copy their rows before you run DROP DATABASE",
			g.ID, g.Database)
	case slices.ContainsFunc(g.Members, func(m meta.Member) bool { return m.Changing() || p.view.MustLeave(m) }):
		p.addTask(g, "change members", "%s", noLeaderMessage(p.view, g.ID))
	}
}

// syncVoters updates the View to match the configuration that Raft has applied. It reports whether
// it proposed a command.
func (p *planner) syncVoters(g meta.Group, report GroupReport) bool {
	voters := report.voters()
	var recorded []id.Replica
	for _, m := range g.Members {
		if !m.Joining && !m.Leaving {
			recorded = append(recorded, m.Replica)
		}
	}

	for _, m := range g.Members {
		if m.Leaving && slices.Contains(voters, m.Replica) {
			return false // the report is older than the View
		}
	}

	// Ignore a voter whose join was cancelled too late. A later change removes it.
	voters = slices.DeleteFunc(voters, func(r id.Replica) bool {
		return !slices.ContainsFunc(g.Members, func(m meta.Member) bool { return m.Replica == r })
	})

	slices.Sort(recorded)
	slices.Sort(voters)
	if slices.Equal(recorded, voters) || len(voters) == 0 {
		return false
	}
	p.addAction(Propose{command.SetVoters{Group: g.ID, Voters: voters}})
	return true
}

// cancelJoin cancels a join that is no longer wanted, and reports whether it found one. It waits until
// no pending change can still promote the member. It then removes the member from Raft, and in a later
// plan from the View.
func (p *planner) cancelJoin(g meta.Group, report GroupReport, leader meta.Dnode, target int) bool {
	surplus := len(p.stayingMembers(g)) - target
	for i := len(g.Members) - 1; i >= 0; i-- { // the newest first
		m := g.Members[i]
		switch {
		case !m.Joining, m.Learner && !p.view.MustLeave(m):
			continue
		case m.Witness && m.UUID != p.view.Arbitrator.UUID, p.view.MustLeave(m):
			// Cancel: the arbitrator was replaced, or the dnode is being dropped or has lost its data.
		case m.Witness, g.Move.HasTarget(m):
			continue // removeUnneededWitness and moveFailure decide about these
		case surplus > 0 && !p.keepsSite(g, m), p.replaceable(g, m):
			// Cancel: REPLICA was lowered, the move was cancelled, or the host stays offline.
		default:
			continue
		}

		if !p.noChangeInFlight(g) {
			p.addTask(g, "remove replica", "canceling the addition of replica %d", m.Replica)
			return true
		}
		if _, inRaft := report.member(m.Replica); inRaft {
			p.addAction(Change{
				Group:  g.ID,
				Leader: leader.UUID,
				Change: consensus.Change{Remove: []id.Replica{m.Replica}, Voters: report.voters()},
			})
		} else if !m.Witness || p.ensureRetired(g, m) {
			p.addAction(Propose{command.ForgetMember{Group: g.ID, Replica: m.Replica}})
		}
		return true
	}
	return false
}

// replaceable reports whether the host of a joining member has been down for newReplicaTimeout and
// another host is available. A member on a restored dnode is never replaced.
func (p *planner) replaceable(g meta.Group, m meta.Member) bool {
	d, _ := p.view.Dnode(m.Dnode)
	restored := slices.ContainsFunc(g.DataMembers(), func(x meta.Member) bool { return x.Dnode == d.ID && p.view.DirectoryLost(x) })
	canReplace := func(x meta.Dnode) bool { return p.canAddReplica(g, x) }
	return !restored && p.facts.downFor(p.now, d) > newReplicaTimeout && slices.ContainsFunc(p.view.CurrentDnodes(), canReplace)
}

// deleteLeavingMembers deletes a former member once every remaining data replica has applied its
// removal (R24). It reports whether further changes must wait. An unreachable arbitrator blocks
// nothing, because its old replica ID is no longer used.
func (p *planner) deleteLeavingMembers(g meta.Group) bool {
	for _, m := range g.Members {
		if !m.Leaving {
			continue
		}

		for _, other := range p.stayingMembers(g) {
			if !other.Joining && !p.appliedRemoval(g, other, m) {
				p.addTask(g, "remove replica", "waiting for dnode %d to apply the change", other.Dnode)
				return true
			}
		}

		if m.Witness && !p.ensureRetired(g, m) {
			p.addTask(g, "remove replica", "waiting for the arbitrator %s to remove its record", arbitratorEndPoint(p.view, m.UUID))
			continue
		}
		p.addAction(Propose{command.ForgetMember{Group: g.ID, Replica: m.Replica}})
		return true
	}
	return false
}

// appliedRemoval reports whether a remaining member has applied a Raft configuration without removed.
func (p *planner) appliedRemoval(g meta.Group, remaining, removed meta.Member) bool {
	r, ok := p.facts.FreshReport(p.now, remaining.Dnode)
	if !ok || r.UUID != remaining.UUID {
		return false
	}
	report, has := r.Group(g.ID)
	_, stillMember := report.member(removed.Replica)
	return has && !stillMember && len(report.Members) > 0
}

// voterChange returns the joint change from the current voters to want, and whether they differ.
func voterChange(report GroupReport, want []meta.Member) (consensus.Change, bool) {
	have := report.voters()
	c := consensus.Change{Voters: have}
	for _, m := range want {
		if !slices.Contains(have, m.Replica) {
			c.AddVoter = append(c.AddVoter, consensus.Member{Replica: m.Replica, UUID: m.UUID, Witness: m.Witness})
		}
	}

	for _, r := range have {
		if !slices.ContainsFunc(want, func(m meta.Member) bool { return m.Replica == r }) {
			c.Remove = append(c.Remove, r)
		}
	}
	return c, len(c.AddVoter)+len(c.Remove) > 0
}
