package main

import (
	"errors"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// This file checks messages as they are sent: a promise must be durable on the sender, a vote is
// cast only once per term, and a witness receives only the messages that the rules allow.

// checkSent checks one outgoing message of a data host.
func (h *host) checkSent(to *box, m *peer.Message) {
	for _, beat := range m.Heartbeats {
		if beat.Idle { // a request for a lease, whose number the scenario "quiet" limits
			h.cluster.group(beat.Group).recordLeader(h, beat.Leader, beat.Term)
		} else {
			h.checkSent(to, beat.Request(m.Lease))
		}
	}
	g := h.cluster.group(m.Group)
	if g == nil {
		return
	}
	switch m.Kind {
	case peer.KindRaft:
		h.checkSentRaft(g, to, m)
	case peer.KindFeed:
		h.checkSentFeed(g, m)
	}
}

func (h *host) checkSentRaft(g *group, to *box, m *peer.Message) {
	cl, r := h.cluster, m.Raft
	term, s := id.Term(r.GetTerm()), h.store.durable[g.id]
	if rep := h.replicas[g.id]; rep == nil || rep.id != m.From {
		cl.fail("R38", "%s sends as replica %d of group %d, which it does not host", h.name, m.From, g.id)
	}
	if cl.trace != nil {
		cl.tracef("%s>%s group %d %v", h.name, to.name, g.id, formatMessage(r))
	}
	switch r.GetType() {
	case raftpb.MsgApp, raftpb.MsgSnap, raftpb.MsgHeartbeat:
		g.recordLeader(h, m.From, term)
		if r.GetType() == raftpb.MsgSnap {
			cl.snapshotsOffered++
		}
		if to.witness && r.GetType() != raftpb.MsgHeartbeat {
			cl.fail("R9", "%s sends %v to the witness", h.name, r.GetType())
		}
		if rep := h.replicas[g.id]; to.witness && rep.idleTerm == term && g.arbitratorState(h) == core.ArbitratorIdle {
			cl.fail("R9", "%s sends heartbeats of group %d to the idle witness", h.name, g.id)
		}
	case raftpb.MsgTimeoutNow:
		if to.witness {
			cl.fail("R6", "%s wants the witness to lead", h.name)
		}
	case raftpb.MsgVoteResp:
		if r.GetReject() {
			return
		}
		g.voted(m.From, term, m.To)
		if s == nil || s.hard.Term < term || s.hard.Term == term && s.hard.Vote != m.To {
			cl.fail("promise", "%s gives its vote of term %d in group %d to replica %d, which is not on its disk", h.name, term, g.id, m.To)
		}
	case raftpb.MsgAppResp:
		if r.GetReject() || r.GetIndex() == 0 {
			return
		}
		// If a newer leader has truncated the entry since, it was still durable in its own term.
		if s == nil || s.hard.Term < term || s.hard.Term == term && s.last().Index < id.Index(r.GetIndex()) {
			cl.fail("promise", "%s acknowledges entry %d of group %d in term %d, which is not on its disk", h.name, r.GetIndex(), g.id, term)
		}
	}
}

// voted checks that replica r votes once in a term.
func (g *group) voted(r id.Replica, term id.Term, candidate id.Replica) {
	b := ballot{r, term}
	if was, ok := g.votes[b]; ok && was != candidate {
		g.cluster.fail("vote", "replica %d of group %d votes for %d and for %d in term %d", r, g.id, was, candidate, term)
	}
	g.votes[b] = candidate
}

// checkSentFeed checks a feed message against R10, R10b, R11 and R11b.
func (h *host) checkSentFeed(g *group, m *peer.Message) {
	cl, f := h.cluster, m.Feed
	g.recordLeader(h, m.From, f.Term)
	if cl.trace != nil {
		cl.tracef("%s feeds group %d: seq %d term %d base %d/%d last %d commit %d", h.name, g.id, f.Seq, f.Term, f.Base, f.BaseTerm, f.Last, f.Commit)
	}
	if err := f.Check(); err != nil {
		cl.fail("R11", "%s: %v", h.name, err)
	}
	s := h.store.durable[g.id]
	if s == nil {
		cl.fail("R10", "%s feeds group %d, of which nothing is durable", h.name, g.id)
	} else if f.Last > s.last().Index {
		cl.fail("R10", "%s sends the witness entry %d of group %d, but only %v is durable", h.name, f.Last, g.id, s.last())
	}
	term := f.BaseTerm
	for i, next := f.Base, 0; i <= f.Last; i++ {
		if next < len(f.Runs) && f.Runs[next].First == i {
			term = f.Runs[next].Term
			next++
		}
		if i > 0 && !s.has(i, term) {
			cl.fail("R11", "%s reports to the witness that entry %d of group %d is of term %d", h.name, i, g.id, term)
		}
	}
	rep := h.replicas[g.id]
	c := g.config(rep.dispatched)
	if slices.Contains(c.in, rep.id) {
		return
	}
	for _, r := range c.in {
		if !g.assignments[r].witness && g.holdsDurably(r, f.Last, term) {
			return
		}
	}
	cl.fail("R10b", "the outgoing leader %s reports entry %d of group %d to the witness, but no remaining replica has it", h.name, f.Last, g.id)
}

// checkSent checks I10 for one answer of a witness, and that its promises are durable.
func (a *witness) checkSent(m *peer.Message) {
	cl := a.cluster
	for _, beat := range m.Heartbeats {
		a.checkSent(beat.Response())
		if rec := a.durable[arbitrator.Key{Cluster: clusterID, Group: beat.Group, Replica: beat.Witness}]; rec.Term < beat.Term {
			cl.fail("promise", "%s accepts a heartbeat of term %d in group %d, its disk has term %d", a.name, beat.Term, beat.Group, rec.Term)
		}
	}
	if m.Kind != peer.KindRaft && m.Kind != peer.KindAnswer {
		return
	}
	key := arbitrator.Key{Cluster: clusterID, Group: m.Group, Replica: m.From}
	g, rec := cl.group(m.Group), a.durable[key]
	s, assigned := g.assignments[m.From]
	if !a.enrolled[key] || assigned && s.uuid != a.uuid {
		cl.fail("I10", "%s answers as replica %d of group %d, which is not enrolled in its directory", a.name, m.From, m.Group)
	}
	switch {
	case m.Kind == peer.KindAnswer && !m.Answer.Reject && m.Answer.Last > rec.Last:
		cl.fail("promise", "%s acknowledges entry %d of group %d, its disk has %d", a.name, m.Answer.Last, m.Group, rec.Last)
	case m.Kind == peer.KindRaft && m.Raft.GetType() == raftpb.MsgVoteResp && !m.Raft.GetReject():
		term := id.Term(m.Raft.GetTerm())
		g.voted(m.From, term, m.To)
		if rec.Term < term || rec.Term == term && rec.Vote != m.To {
			cl.fail("promise", "%s gives its vote of term %d in group %d to replica %d, which is not on its disk", a.name, term, m.Group, m.To)
		}
	}
	switch {
	case cl.trace == nil:
	case m.Raft != nil:
		cl.tracef("%s>%d group %d %v", a.name, m.To, m.Group, formatMessage(m.Raft))
	default:
		cl.tracef("%s>%d group %d answer %+v", a.name, m.To, m.Group, *m.Answer)
	}
}

// checkOp checks an operation appended to the log: the term and the commit index never decrease,
// and the vote does not change within a term (R4).
func (cl *cluster) checkOp(h *host, s *shadow, op *wal.Op) {
	if s == nil || op.Hard == nil || op.Drop {
		return
	}
	was, now := s.hard, *op.Hard
	was.Commit = min(was.Commit, s.last().Index) // a crash may have truncated the write
	if now.Term < was.Term || now.Term == was.Term && was.Vote != 0 && now.Vote != was.Vote || now.Commit < was.Commit {
		cl.fail("R4", "%s: hard state of group %d goes from %+v to %+v", h.name, op.Group, was, now)
	}
}

// ---- the checker's model of a leader's view ----

// recordAnswer records a response that reaches a leader, for I7.
func (h *host) recordAnswer(from *box, m *peer.Message) {
	if m.Kind != peer.KindRaft {
		return
	}
	if t := m.Raft.GetType(); t != raftpb.MsgAppResp && t != raftpb.MsgHeartbeatResp {
		return
	}
	if r := h.replicas[m.Group]; r != nil {
		r.answers[m.From] = answer{h.cluster.now, h.cluster.now - h.frozen, id.Term(m.Raft.GetTerm())}
	}
}

// answer is the time and term of a member's last response.
type answer struct {
	at   time.Duration
	run  time.Duration // at, minus the time for which the leader was frozen
	term id.Term
}

// responsive reports whether member m has certainly answered the leader h within
// Config.SilentAfter, in the newest term (R15).
func (h *host) responsive(g *group, m id.Replica) bool {
	a := h.replicas[g.id].answers[m]
	return g.recent(a, h.cluster.now-a.at)
}

// responsiveIgnoringPause is like responsive, but does not count the time for which h was frozen.
// The last response of m may still be queued behind an older one from another member.
func (h *host) responsiveIgnoringPause(g *group, m id.Replica) bool {
	a := h.replicas[g.id].answers[m]
	return g.recent(a, h.cluster.now-h.frozen-a.run)
}

// recent reports whether a response of this age keeps a member from counting as silent.
func (g *group) recent(a answer, age time.Duration) bool {
	return a.term == g.newestTerm && age < g.cluster.conf.SilentAfter-10*time.Millisecond
}

// arbitratorState returns the state of a group's arbitrator as its leader reports it.
func (g *group) arbitratorState(h *host) core.ArbitratorState {
	s, _ := h.view(g.id)
	return s.Arbitrator
}

func (h *host) view(g id.Group) (core.View, bool) {
	if h.machine == nil {
		return core.View{}, false
	}
	return h.machine.View(g)
}

func (h *host) status(g id.Group) core.Status {
	if h.machine != nil {
		for _, s := range h.machine.Status() {
			if s.Group == g {
				return s
			}
		}
	}
	return core.Status{}
}

// checkAfterStep is called after each step of a host. It checks I7 and S2 at most every 10 ms.
func (cl *cluster) checkAfterStep(h *host) {
	if cl.now < h.nextCheckAt {
		return
	}
	h.nextCheckAt = cl.now + 10*time.Millisecond
	for _, g := range cl.groups {
		cl.checkIfIdle(h, g)
		if r := h.replicas[g.id]; r != nil && g.leaders[g.newestTerm] == r.id {
			g.checkMode(h)
		}
	}
}

// checkInvariants fails the run if a state machine or a WAL of the named machine violates its own invariants.
func (cl *cluster) checkInvariants(name string, of interface{ CheckInvariants() error }) {
	if err := of.CheckInvariants(); err != nil {
		cl.fail("invariant", "%s: %T: %v", name, of, err)
	}
}

func (cl *cluster) checkIfIdle(h *host, g *group) {
	r := h.replicas[g.id]
	if !h.up || h.paused || r == nil || g.leaders[g.newestTerm] != r.id || g.arbitratorState(h) != core.ArbitratorIdle {
		return
	}
	g.checkIdle(h, r)
}

// checkHalt is called when a machine halts a group. That fails the run unless the host's disk was
// tampered with (R5), or the arbitrator was cloned (R53).
func (cl *cluster) checkHalt(h *host, e core.Halt) {
	if errors.As(e.Err, new(*core.DivergedError)) {
		if !cl.witnessCloned {
			cl.fail("R53", "%s reports a divergence although the arbitrator is honest: %v", h.name, e.Err)
		}
		cl.diverged = true
		return
	}
	if h.mayFail {
		return
	}
	cl.fail("R5", "%s: group %d is faulty: %v", h.name, e.Group, e.Err)
}

// formatMessage formats a Raft message as one line.
func formatMessage(m *raftpb.Message) string {
	s := m.GetType().String() + " term " + itoa(m.GetTerm())
	if m.GetIndex() != 0 || m.GetLogTerm() != 0 {
		s += " at " + itoa(m.GetIndex()) + "/" + itoa(m.GetLogTerm())
	}
	if n := len(m.GetEntries()); n > 0 {
		s += " +" + itoa(uint64(n))
	}
	if m.GetCommit() != 0 {
		s += " commit " + itoa(m.GetCommit())
	}
	if m.GetReject() {
		s += " reject"
	}
	return s
}
