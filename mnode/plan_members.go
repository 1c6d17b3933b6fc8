package mnode

import (
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// members reconciles the voters of a formed group. They should be the data replicas in the View,
// plus the witness if their number is even (R7). All differences are applied in one joint consensus
// change (R22). It waits until learners have caught up (R23), the witness is enrolled (R39) and the
// leader is a member that stays (R21).
func (p *planner) members(g Group) {
	line, host, led := p.f.leader(p.now, p.v, g)
	if !led {
		p.leaderless(g)
		return
	}
	t := p.target(g)
	if p.syncVoters(g, line) || p.cancelJoin(g, line, host, t) || p.forgetLeavers(g) || p.fill(g, t) {
		return
	}
	want, ready := p.voters(g, line, host, t)
	if !ready {
		return
	}
	change, differs := difference(line, want)
	switch {
	case !differs && len(want)%2 == 1:
		p.unneeded(g, line)
	case !differs:
	case !p.quorumReachable(want):
		p.task(g, "change members", "too few voters of the new configuration are reachable")
	default:
		p.task(g, "change members", "")
		p.do(Change{Group: g.ID, Leader: host.UUID, Change: change})
	}
}

// unneeded removes a joining witness from a group whose voter count is odd and will stay odd.
func (p *planner) unneeded(g Group, line GroupReport) {
	if slices.ContainsFunc(g.Data(), func(m Member) bool { return m.Joining || p.v.departs(m) }) {
		return
	}
	for _, m := range g.Members {
		if _, known := line.member(m.Replica); !m.Witness || !m.Joining || known {
			continue
		}
		if !p.noChangeInFlight(g) || !p.retired(g, m) {
			p.task(g, "remove replica", "waiting for the arbitrator %s to remove its record", p.v.arbitratorEndPoint(m.UUID))
			return
		}
		p.do(Propose{ForgetMember{Group: g.ID, Replica: m.Replica}})
	}
}

// noChangeInFlight reports whether all membership changes of g that this master or its predecessor
// requested have finished or timed out.
func (p *planner) noChangeInFlight(g Group) bool {
	return p.now.Sub(p.f.Began) > actionTimeout && p.now.Sub(p.f.Changing[g.ID]) > actionTimeout
}

// quorumReachable reports whether a majority of want is reachable. Otherwise a change to want
// could not complete and would stall the group.
func (p *planner) quorumReachable(want []Member) bool {
	n := 0
	for _, m := range want {
		if m.Witness && p.arbitratorAnswers(m) || !m.Witness && p.answers(m) {
			n++
		}
	}
	return n > len(want)/2
}

// arbitratorAnswers reports whether the arbitrator that holds witness m is reachable. It compares
// UUIDs, because a different directory at the same address cannot vote for m.
func (p *planner) arbitratorAnswers(m Member) bool {
	return p.f.Linked[m.UUID] || m.UUID == p.f.Arbitrator.UUID && p.now.Sub(p.f.Arbitrator.At) <= quietIntervals*p.f.Interval
}

// leaderless adds a task for a leaderless group that has pending changes or has lost all replicas.
func (p *planner) leaderless(g Group) {
	data := g.Data()
	switch {
	case !p.v.InTrash(g.ID) && !slices.ContainsFunc(data, func(m Member) bool { return !m.Joining && !p.v.gone(m) }):
		p.task(g, "change members", "every replica of vgroup %d was in an abandoned data directory: keep that directory, it has the only copy of the rows. The other vgroups of %s are still available: copy their rows before you run DROP DATABASE", g.ID, g.Database)
	case slices.ContainsFunc(g.Members, func(m Member) bool { return m.Joining || m.Leaving || p.v.departs(m) }):
		p.task(g, "change members", "%s", p.v.masterless(g.ID))
	}
}

// syncVoters updates the View to match the configuration that Raft has applied. It reports whether
// it proposed a command.
func (p *planner) syncVoters(g Group, line GroupReport) bool {
	voters := line.voters()
	var noted []id.Replica
	for _, m := range g.Members {
		if !m.Joining && !m.Leaving {
			noted = append(noted, m.Replica)
		}
	}
	for _, m := range g.Members {
		if m.Leaving && slices.Contains(voters, m.Replica) {
			return false // the report is older than the View
		}
	}
	// Ignore a voter whose join was cancelled too late. A later change removes it.
	voters = slices.DeleteFunc(voters, func(r id.Replica) bool {
		return !slices.ContainsFunc(g.Members, func(m Member) bool { return m.Replica == r })
	})
	slices.Sort(noted)
	slices.Sort(voters)
	if slices.Equal(noted, voters) || len(voters) == 0 {
		return false
	}
	p.do(Propose{SetVoters{Group: g.ID, Voters: voters}})
	return true
}

// cancelJoin cancels a join that is no longer wanted, and reports whether it found one. That is
// the case if the dnode is being dropped or has lost its directory again, the arbitrator was
// replaced, the replica count was lowered, the move was cancelled, or the host is offline and
// another is available. It first waits until no pending change can still promote the member (see
// noChangeInFlight).
func (p *planner) cancelJoin(g Group, line GroupReport, leader Dnode, t int) bool {
	extra := len(p.staying(g)) - t
	for i := len(g.Members) - 1; i >= 0; i-- { // the newest first
		m := g.Members[i]
		switch {
		case !m.Joining:
			continue
		case m.Witness && m.UUID != p.v.Arbitrator.UUID, p.v.departs(m):
		case m.Witness, g.Move.to(m):
			continue
		case extra > 0, p.replaceable(g, m):
		default:
			continue
		}
		if !p.noChangeInFlight(g) {
			p.task(g, "remove replica", "canceling the addition of replica %d", m.Replica)
			return true
		}
		if _, known := line.member(m.Replica); known {
			p.do(Change{Group: g.ID, Leader: leader.UUID, Change: consensus.Change{Remove: []id.Replica{m.Replica}, Voters: line.voters()}})
		} else if !m.Witness || p.retired(g, m) {
			p.do(Propose{ForgetMember{Group: g.ID, Replica: m.Replica}})
		}
		return true
	}
	return false
}

// replaceable reports whether the host of a joining member has been offline for newReplicaTimeout and
// another host is available. A member on a restored dnode is never replaced.
func (p *planner) replaceable(g Group, m Member) bool {
	d, _ := p.v.Dnode(m.Dnode)
	restored := slices.ContainsFunc(g.Data(), func(x Member) bool { return x.Dnode == d.ID && p.v.gone(x) })
	return !restored && p.f.silent(p.now, d) > newReplicaTimeout && slices.ContainsFunc(p.v.Live(), func(x Dnode) bool { return p.free(g, x) })
}

// deleteLeavingMembers deletes a former member once every remaining data replica has applied its
// removal (R24). It reports whether further changes must wait. An unreachable arbitrator blocks
// nothing, because its old replica ID is no longer used.
func (p *planner) forgetLeavers(g Group) bool {
	for _, m := range g.Members {
		if !m.Leaving {
			continue
		}
		for _, other := range p.staying(g) {
			if !other.Joining && !p.appliedRemoval(g, other, m) {
				p.task(g, "remove replica", "waiting for dnode %d to apply the change", other.Dnode)
				return true
			}
		}
		if m.Witness && !p.retired(g, m) {
			p.task(g, "remove replica", "waiting for the arbitrator %s to remove its record", p.v.arbitratorEndPoint(m.UUID))
			continue
		}
		p.do(Propose{ForgetMember{Group: g.ID, Replica: m.Replica}})
		return true
	}
	return false
}

// appliedRemoval reports whether the configuration applied by member at no longer contains removed.
func (p *planner) appliedRemoval(g Group, at, removed Member) bool {
	r, ok := p.f.Fresh(p.now, at.Dnode)
	if !ok || r.UUID != at.UUID {
		return false
	}
	line, has := r.Group(g.ID)
	_, still := line.member(removed.Replica)
	return has && !still && len(line.Members) > 0
}

// difference returns the joint change from the current voters to want, and whether they differ.
func difference(line GroupReport, want []Member) (consensus.Change, bool) {
	have := line.voters()
	c := consensus.Change{Voters: have}
	for _, m := range want {
		if !slices.Contains(have, m.Replica) {
			c.AddVoter = append(c.AddVoter, consensus.Member{Replica: m.Replica, UUID: m.UUID, Witness: m.Witness})
		}
	}
	for _, r := range have {
		if !slices.ContainsFunc(want, func(m Member) bool { return m.Replica == r }) {
			c.Remove = append(c.Remove, r)
		}
	}
	return c, len(c.AddVoter)+len(c.Remove) > 0
}

// arbitrator updates the end point and the UUID of the current arbitrator. If the arbitrator was
// wiped or replaced, every even group replaces its witness (R41), starting with the mnode group.
//
// ALTER CLUSTER ARBITRATOR takes effect immediately. The configuration takes effect only when it
// changes: all hosts must agree on a value that differs from the one last adopted.
func (p *planner) arbitrator() {
	known, answers := p.v.Arbitrator, p.f.Arbitrator.UUID
	if c, agreed := p.f.configured(p.now, p.v); agreed && c != known.Configured {
		p.follow(c)
		return
	}
	if known.EndPoint != "" && p.f.Arbitrator.EndPoint == known.EndPoint && !answers.IsZero() && answers != known.UUID {
		p.do(Propose{SetArbitrator{EndPoint: known.EndPoint, UUID: answers, Configured: known.Configured}})
	}
}

// follow switches to the configured arbitrator once it has responded, so that a typo cannot remove
// a working arbitrator.
func (p *planner) follow(endPoint string) {
	set := SetArbitrator{EndPoint: endPoint, Configured: endPoint}
	if known := p.v.Arbitrator; endPoint != "" && endPoint != known.EndPoint {
		a, ok := p.f.Probed[endPoint]
		if !ok || p.now.Sub(a.At) > quietIntervals*p.f.Interval {
			p.tasks = append(p.tasks, Task{What: "change arbitrator", Waiting: "the arbitrator " + endPoint + " is unreachable"})
			p.do(ProbeArbitrator{endPoint})
			return
		}
		set.UUID = a.UUID
	}
	p.do(Propose{set})
}

// witness adds and enrolls the witness of g. It returns true once the witness may become a voter. A
// wiped arbitrator gets a new replica ID (R23, R29).
func (p *planner) witness(g Group) (Member, bool) {
	arb := p.v.Arbitrator
	if arb.UUID.IsZero() {
		p.task(g, "add arbitrator", "the arbitrator %s has never responded", arb.EndPoint)
		return Member{}, false
	}
	w, has := g.Witness()
	if !has || w.UUID != arb.UUID {
		p.do(Propose{AddMember{Group: g.ID, UUID: arb.UUID, As: g.NextReplica}})
		return Member{}, false
	}
	switch e := (Enrolment{g.ID, w.Replica, w.UUID}); {
	case w.Joining && p.f.Retired[e]: // retired before it was needed again
		p.do(Propose{ForgetMember{Group: g.ID, Replica: w.Replica}})
		return Member{}, false
	case w.Joining && !p.f.Enrolled[e]:
		p.enrol(g, "add arbitrator", e)
		return Member{}, false
	}
	return w, true
}

// enrol asks the arbitrator to enroll e and adds the task that waits for the confirmation.
func (p *planner) enrol(g Group, what string, e Enrolment) {
	p.task(g, what, "waiting for the arbitrator %s to confirm", p.v.Arbitrator.EndPoint)
	if p.f.ArbitratorFull[e] {
		t := &p.tasks[len(p.tasks)-1]
		t.NoRoom, t.Waiting = true, fmt.Sprintf("the arbitrator %s is full: run tarbitrator status on its machine for the remedy", p.v.Arbitrator.EndPoint)
	}
	p.do(Enroll{Enrolment: e})
}

// retired reports whether witness m is permanently retired, and requests that if it is not. A wiped
// arbitrator counts as retired because it has no records. So does an unreachable former arbitrator,
// whose record is never used again.
func (p *planner) retired(g Group, m Member) bool {
	e := Enrolment{g.ID, m.Replica, m.UUID}
	reached := m.UUID == p.v.Arbitrator.UUID ||
		p.f.Linked[m.UUID] && slices.ContainsFunc(p.v.Former, func(a Arbitrator) bool { return a.UUID == m.UUID })
	if m.UUID.IsZero() || p.f.Retired[e] || !reached {
		return true
	}
	p.do(Enroll{Enrolment: e, Retire: true})
	return false
}

// arbitratorEndPoint returns the end point of the arbitrator with this UUID.
func (v *View) arbitratorEndPoint(witness id.UUID) string {
	for _, a := range v.Former {
		if a.UUID == witness {
			return a.EndPoint
		}
	}
	return v.Arbitrator.EndPoint
}
