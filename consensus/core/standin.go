package core

import (
	"bytes"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file decides when the vote of an arbitrator (witness in identifiers) counts: R58 and R60 in
// docs/internals/quorum.md. It runs inside Machine.Step, which owns all its state. It only drops or
// delays votes, as the network may, so it cannot affect Raft's safety.
//
// Invariant: the arbitrator's vote only stands in for a data voter that is absent. Two replicas that
// respond to each other therefore elect their leader alone, whatever the arbitrator says.
//
// The partners of a replica are the other data voters. A pair has one, or two while a replica is replaced.
// The arbitrator's vote or pre-vote is held until each partner has granted its own, or is absent:
//
//	the partner                                     is absent
//	has exited (R32) or reported a hung disk (R43)  at once
//	leads, as far as this replica knows             after the failover timeout without a heartbeat
//	was asked for its vote                          after the failover timeout without a response
//	is being dialled (link.go)                      not before that dial has failed
//
// After a boot, a host also ignores the arbitrator's pre-votes for minutes; powercut.go has the reason.
//
// The silence of the replica counts, and not that of its host: a replica can stop on a running host, and two
// hosts without a leader exchange no heartbeats. A group with four data voters is exempt.

// partner is what a replica knows about another data voter. Times are values of Machine.ticks, so a pause
// of this process does not add to them.
type partner struct {
	leads         bool // it has sent a heartbeat, and no sign since that it has stepped down
	heartbeatTick int
	asked         bool // it has not responded since a request for its vote
	askedTick     int  // of the first such request

	grant *raftpb.Message // the last vote or pre-vote that it has granted
}

// standIn is a replica's state for R60.
type standIn struct {
	partners map[id.Replica]*partner // voters only
	held     []*raftpb.Message       // at most one vote of each arbitrator, for the current request
}

// partner returns the state of r, or nil unless r is a data voter.
func (g *group) partner(r id.Replica) *partner {
	s := &g.election.standIn
	if !g.conf.isVoter(r) || g.conf.members[r].Witness {
		return nil
	}
	if s.partners == nil {
		s.partners = map[id.Replica]*partner{}
	}
	if s.partners[r] == nil {
		s.partners[r] = &partner{}
	}
	return s.partners[r]
}

func isVoteRequest(r *raftpb.Message) bool {
	return r.GetType() == raftpb.MsgPreVote || r.GetType() == raftpb.MsgVote
}

func isVoteResponse(r *raftpb.Message) bool {
	return r.GetType() == raftpb.MsgPreVoteResp || r.GetType() == raftpb.MsgVoteResp
}

// cannotLead is the Context of a refused vote whose sender will not campaign itself. Such a refusal counts as
// silence, because the group would otherwise stay without a leader. It is not dropped, because it may carry a later term.
var cannotLead = []byte("CannotLead")

// sendingRaft records a Raft message to the member to, and marks a refusal with cannotLead.
func (m *Machine) sendingRaft(g *group, to Member, r *raftpb.Message) {
	switch {
	case isVoteRequest(r):
		g.election.standIn.held = nil // the leader may have taken a lease since that vote (R26)
		if p := g.partner(to.Replica); p != nil && !p.asked {
			p.asked, p.askedTick = true, m.ticks
		}
	case isVoteResponse(r) && r.GetReject():
		if !g.conf.isVoter(g.self) || g.installingSnapshot() || g.applyStuck(m.now) {
			r.Context = cannotLead
		}
	}
}

// heardPartner records a Raft message of the member from.
func (m *Machine) heardPartner(g *group, from id.Replica, r *raftpb.Message) {
	p := g.partner(from)
	if p == nil {
		return
	}

	switch {
	case r.GetType() == raftpb.MsgHeartbeat:
		// A heartbeat that was queued during a pause of this process may be from a leadership that has ended since.
		isCurrent := id.Term(r.GetTerm()) >= g.raftTerm() && !m.justResumed()
		*p = partner{leads: isCurrent, heartbeatTick: m.ticks}
	case r.GetType() == raftpb.MsgHeartbeatResp:
		*p = partner{}
	case isVoteRequest(r), isVoteResponse(r) && bytes.Equal(r.GetContext(), cannotLead):
		// A request is no response. The link may work in one direction only, or the partner's disk may hang.
		p.leads = false
	case isVoteResponse(r):
		*p = partner{}
		if !r.GetReject() {
			p.grant = r
		}
	}
}

// announceStepDown tells the partners that a leader has stepped down without a successor. They would otherwise
// take the end of its heartbeats for its absence. The library ignores this message unless it leads in that term.
func (m *Machine) announceStepDown(g *group) {
	votedForSuccessor := !slices.Contains([]uint64{raft.None, uint64(g.self)}, g.node.BasicStatus().GetVote())
	if g.leader != 0 || votedForSuccessor || !g.conf.pairsOnly() {
		return
	}
	for _, r := range g.conf.dataVoters() {
		if r != g.self {
			m.route(g, &raftpb.Message{
				Type: raftpb.MsgHeartbeatResp.Enum(), From: new(uint64(g.self)), To: new(uint64(r)), Term: new(uint64(g.term)),
			})
		}
	}
}

// refuseOldVote responds to a request for a vote in an earlier term, which the library would ignore. An arbitrator could
// otherwise make this replica seem absent by naming a later term. The library does refuse a pre-vote for such a term.
func (g *group) refuseOldVote(r *raftpb.Message) {
	if id.Term(r.GetTerm()) < g.raftTerm() && g.conf.pairsOnly() {
		_ = g.node.Step(&raftpb.Message{Type: raftpb.MsgPreVote.Enum(), From: r.From, To: r.To, Term: r.Term})
	}
}

// forgetPartners discards what is known about the replicas on host u. The messages before a connection were lost.
func (m *Machine) forgetPartners(u id.UUID) {
	for _, g := range m.groups {
		for r, p := range g.election.standIn.partners {
			if g.conf.members[r].UUID == u {
				*p = partner{}
			}
		}
	}
}

// isAbsent reports whether the data voter r is absent. See the table above.
func (m *Machine) isAbsent(g *group, r id.Replica) bool {
	l, p := m.peer(g.conf.members[r].UUID), g.partner(r)
	overdue := func(since int) bool { return time.Duration(m.ticks-since)*m.conf.Tick >= m.failoverTimeout() }
	switch {
	case l.exited, l.hung:
		return true
	case m.isDialling(l):
		return false
	}
	return p.leads && overdue(p.heartbeatTick) || p.asked && overdue(p.askedTick)
}

// countsWitnessVote reports whether the library may see a vote or pre-vote that an arbitrator has granted.
func (m *Machine) countsWitnessVote(g *group, vote *raftpb.Message) bool {
	mayObject := func(r id.Replica) bool {
		if r == g.self {
			return false
		}
		grant := g.partner(r).grant
		agrees := grant != nil && grant.GetType() == vote.GetType() && grant.GetTerm() == vote.GetTerm()
		return !agrees && !m.isAbsent(g, r)
	}
	return !g.conf.pairsOnly() || !slices.ContainsFunc(g.conf.dataVoters(), mayObject)
}

// waitsAfterBoot reports whether to drop a pre-vote that the arbitrator has granted (R58). The first one
// that it drops starts the time of the wait.
func (m *Machine) waitsAfterBoot(g *group) bool {
	w := &m.peerWait
	if !w.groups[g.id] {
		return false
	}

	if w.until == 0 {
		w.until = m.now + w.length
	}
	return m.now < w.until
}

// receiveVote handles a response to a request for a vote or a pre-vote. The arbitrator's refusal is never
// withheld, because it may carry a term that this replica has forgotten.
func (m *Machine) receiveVote(g *group, sender Member, r *raftpb.Message) {
	s := &g.election.standIn
	switch {
	case !sender.Witness || r.GetReject():
		_ = g.node.Step(r)
	case r.GetType() == raftpb.MsgPreVoteResp && m.waitsAfterBoot(g):
	default:
		s.held = slices.DeleteFunc(s.held, func(old *raftpb.Message) bool { return old.GetFrom() == r.GetFrom() })
		s.held = append(s.held, r)
	}
	m.releaseVotes(g)
}

// releaseVotes passes the held votes that count to the library. It runs after each vote and on each tick.
func (m *Machine) releaseVotes(g *group) {
	s := &g.election.standIn
	s.held = slices.DeleteFunc(s.held, func(vote *raftpb.Message) bool {
		// Once the election has ended, a vote with a false term could only depose its winner.
		if role := g.node.BasicStatus().RaftState; role != raft.StatePreCandidate && role != raft.StateCandidate {
			return true
		}
		if !m.countsWitnessVote(g, vote) {
			return false
		}
		_ = g.node.Step(vote)
		return true
	})
}
