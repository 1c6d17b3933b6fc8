package core

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file dispatches incoming messages inside Machine.Step, and filters Raft messages before the
// library sees them. A message for a group is dropped if its sender's replica id is bound to a data
// directory other than the one that sent it. A witness is an arbitrator. Rules such as R29 are in
// docs/internals/quorum.md.

// receive handles the messages of one frame.
func (m *Machine) receive(e Received) {
	l := m.peer(e.From)
	l.heard, l.heardAt, l.silentTicks = true, m.now, 0
	for i := range e.Messages {
		msg := &e.Messages[i]
		switch msg.Kind {
		case peer.KindPong:
			if msg.Group == 0 {
				m.recordRTT(l, msg.Ping)
			} else {
				m.recordPong(e.From, msg)
			}
		case peer.KindBeacon:
			m.heardBeacon(e.From)
		case peer.KindGoodbye:
			m.peerExited(e.From, CauseStopped)
		case peer.KindEnrolled, peer.KindRetired:
			m.enrolled(e.From, msg)
		case peer.KindRefusal:
			if msg.To == 0 { // an enrolment is sent by a host, not by a replica
				m.enrolled(e.From, msg)
			} else {
				m.receiveForGroup(e.From, msg)
			}
		default:
			m.receiveForGroup(e.From, msg)
		}
	}
}

// receiveForGroup handles a message if it is addressed to this replica and comes from the directory
// that its sender's id is bound to (R29, R31). A replica that is not formed ignores all messages
// (R40).
func (m *Machine) receiveForGroup(from id.UUID, msg *peer.Message) {
	g := m.groups[msg.Group]
	if g == nil || g.fault != nil || !g.formed || msg.To != g.self {
		return
	}
	sender, known := g.conf.members[msg.From]
	if known && sender.UUID != from {
		return
	}
	if !known {
		g.noteUnknownSender(msg.From, from)
	}
	m.guard(g, func() {
		m.touch(g)
		switch msg.Kind {
		case peer.KindRaft:
			m.receiveRaft(g, from, msg)
		case peer.KindAnswer:
			if known && sender.Witness && msg.Answer != nil {
				m.handleFeedAnswer(g, sender, msg.Answer)
			}
		case peer.KindRefusal:
			m.handleRefusal(g, sender, msg)
		case peer.KindHung:
			m.handleHung(g, msg)
		case peer.KindUnready:
			m.handleUnready(g, msg)
		case peer.KindPing:
			m.answerHealthCheck(g, from, msg)
		case peer.KindCompact:
			g.retention.allowed = max(g.retention.allowed, min(msg.Index, g.commit()))
			m.compact(g)
		}
	})
}

// maxUnknown limits the non-member senders that a replica tracks.
const maxUnknown = 16

// noteUnknownSender records the directory of a sender that is not in the configuration. This
// replica may lag far behind, and its leader may have joined later. Responses go to u until the
// configuration includes r.
func (g *group) noteUnknownSender(r id.Replica, u id.UUID) {
	if _, ok := g.conf.unknown[r]; !ok && len(g.conf.unknown) >= maxUnknown {
		clear(g.conf.unknown)
	}
	g.conf.unknown[r] = u
}

// receiveRaft records a Raft message's evidence about its sender, and then passes the message to
// the library unless a rule forbids that.
func (m *Machine) receiveRaft(g *group, from id.UUID, msg *peer.Message) {
	r := msg.Raft
	if r == nil || id.Replica(r.GetFrom()) != msg.From || id.Replica(r.GetTo()) != g.self {
		return
	}
	sender, known := g.conf.members[msg.From]
	if t := r.GetType(); (t == raftpb.MsgApp || t == raftpb.MsgHeartbeat) && g.ignores(msg.From, m.now) {
		return
	}
	switch r.GetType() {
	case raftpb.MsgApp:
		if m.full && len(r.GetEntries()) > 0 {
			return // disk full; the leader must commit with other members
		}
		g.commitSeen = max(g.commitSeen, id.Index(r.GetCommit()))
	case raftpb.MsgAppResp:
		if known && sender.Witness && id.Term(r.GetTerm()) <= g.hardTerm() {
			return // an arbitrator acknowledges feeds, not appends
		}
		if r.GetIndex() == 0 && !r.GetReject() && id.Term(r.GetTerm()) == g.hardTerm() {
			// This is not an acknowledgement but the library's reply to a leader of an older
			// term, which this replica once was. Stepping it would make the library send from
			// entry 1, which no log has, and then send nothing at all.
			return
		}
		m.answeredInTerm(g, from, r)
	case raftpb.MsgHeartbeatResp:
		m.answeredInTerm(g, from, r)
	case raftpb.MsgHeartbeat:
		g.commitSeen = max(g.commitSeen, id.Index(r.GetCommit()))
		if g.leader == msg.From && g.term == id.Term(r.GetTerm()) {
			m.clearHung(from)
		}
	case raftpb.MsgSnap:
		g.commitSeen = max(g.commitSeen, id.Index(r.GetSnapshot().GetMetadata().GetIndex()))
		m.handleOffer(g, from, r)
		return
	case raftpb.MsgVote:
		m.noteSplitVote(g, r)
	case raftpb.MsgPreVote, raftpb.MsgVoteResp, raftpb.MsgPreVoteResp:
	case raftpb.MsgTimeoutNow:
		if !g.servesSoon() || m.declinesPreference(r.GetContext()) {
			m.out.send(from, peer.Beats, peer.Message{
				Kind: peer.KindUnready, Group: g.id, From: g.self, To: msg.From, Term: id.Term(r.GetTerm()),
			})
			return
		}
		g.recordTransfer(r)
	default:
		return // hosts exchange no other message types
	}
	_ = g.node.Step(r)
}

// answeredInTerm records that a replica has responded to this leader in the current term (R15). An
// append response also proves that its disk syncs.
func (m *Machine) answeredInTerm(g *group, from id.UUID, r *raftpb.Message) {
	if !g.leading() || id.Term(r.GetTerm()) != g.term {
		return
	}
	g.heard[id.Replica(r.GetFrom())] = m.now
	if r.GetType() == raftpb.MsgAppResp {
		m.peer(from).hung = false
	}
}

// handleRefusal records and logs an arbitrator's refusal.
func (m *Machine) handleRefusal(g *group, from Member, msg *peer.Message) {
	f := findFeeder(g.feeders, from.Replica)
	if f == nil || f.refusal == msg.Refusal {
		return
	}
	f.refusal = msg.Refusal
	m.out.report(g.id, true, "request refused by the arbitrator", "reason", msg.Refusal.String(), "replica", from.Replica)
}
