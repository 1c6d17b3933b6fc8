package core

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file dispatches incoming messages, and filters Raft messages before the library sees them.
// It runs inside Machine.Step, which owns all the state. A witness is an arbitrator.
//
// The messages of an arbitrator first pass the gate (gate.go).
//
// A message names its sender by replica id, but the transport authenticates only the UUID of the
// sending data directory. The group's configuration binds each member's id to one directory.
//
// Invariant: a member's messages are accepted only from that directory. A host with a wiped disk
// has a new UUID, so it cannot vote or acknowledge in the name of the replica that it lost.

// receive records that the sender is alive, and handles the messages of one network frame. A pong
// answers a latency probe or, if it names a group, a health check. An enrolment asks the arbitrator
// to create a vote record (enrolment.go).
func (m *Machine) receive(e Received) {
	l := m.peer(e.From)
	l.heard, l.heardAt, l.heardTick = true, m.now, m.ticks

	admitted := func(msg *peer.Message) bool { return e.Role == peer.Member || m.admits(e.From, msg) }
	for i := range e.Messages {
		msg := &e.Messages[i]
		if !admitted(msg) {
			continue
		}

		switch msg.Kind {
		case peer.KindPong:
			if msg.Group == 0 {
				m.recordRTT(l, msg.Ping)
			} else {
				m.recordPong(e.From, msg)
			}
		case peer.KindHostHeartbeatAck:
			l.heartbeat.unanswered = false
			for _, h := range msg.Heartbeats {
				if response := h.Response(); admitted(response) {
					m.receiveForGroup(e.From, response)
				}
			}
		case peer.KindBeacon:
			m.heardBeacon(e.From)
		case peer.KindDiskResponse:
			l.witnessSync = msg.SyncTime
		case peer.KindHostState:
			l.state = msg.State
			l.stateAt = m.now
		case peer.KindProbe:
			m.out.send(e.From, peer.Beats, peer.Message{Kind: peer.KindProbeReply, Ping: msg.Ping})
		case peer.KindProbeReply:
			m.handleProbeReply(e.From, msg)
		case peer.KindGoodbye:
			m.peerExited(e.From, CauseStopped)
		case peer.KindEnrolled, peer.KindRetired:
			m.finishEnrolments(e.From, msg)
		case peer.KindRefusal:
			if msg.To == 0 { // an enrolment is sent by a host, not by a replica
				m.finishEnrolments(e.From, msg)
			} else {
				m.receiveForGroup(e.From, msg)
			}
		default:
			m.receiveForGroup(e.From, msg)
		}
	}
}

// receiveForGroup passes a message to its handler. It drops the message if:
//
//   - this host does not have the addressed replica, or the replica has failed;
//   - the group is not formed, that is, the mnode has not yet confirmed that all members exist (but see keepEarlyPreVote);
//   - the sender's replica id is bound to another directory.
//
// guard makes a panic in the handler stop only this group. touch makes Step collect the group's
// Raft output before it returns. See also R29, R31 and R40 in docs/internals/quorum.md.
func (m *Machine) receiveForGroup(from id.UUID, msg *peer.Message) {
	g := m.groups[msg.Group]
	if g == nil || g.fault != nil || msg.To != g.self {
		return
	}
	if !g.formed {
		g.keepEarlyPreVote(from, msg)
		return
	}

	sender, known := g.conf.members[msg.From]
	if known && sender.UUID != from {
		return
	}
	if !known {
		g.recordUnknownSender(msg.From, from)
	}

	m.guard(g, func() {
		m.touch(g)
		switch msg.Kind {
		case peer.KindRaft:
			m.receiveRaft(g, from, msg)
		case peer.KindAnswer: // the arbitrator responds to log positions
			if known && sender.Witness && msg.Answer != nil {
				m.handleFeedAnswer(g, sender, msg.Answer)
			}
		case peer.KindPosition:
			if known && sender.Witness {
				m.checkWitnessCommit(g, msg.Index, msg.Term)
			}
		case peer.KindRefusal:
			m.handleRefusal(g, sender, msg)
		case peer.KindHung: // the leader's disk hangs
			m.handleHung(g, msg)
		case peer.KindUnready: // the target declines a leader transfer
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

// recordUnknownSender records the directory of a sender that is not in the configuration. This
// replica may lag far behind, and its leader may have joined later. Responses go to u until the
// configuration includes r.
func (g *group) recordUnknownSender(r id.Replica, u id.UUID) {
	if _, ok := g.conf.unknown[r]; !ok && len(g.conf.unknown) >= maxUnknown {
		clear(g.conf.unknown)
	}
	g.conf.unknown[r] = u
}

// receiveRaft records a Raft message's evidence about its sender, and then passes the message to
// the library unless a rule forbids that.
func (m *Machine) receiveRaft(g *group, from id.UUID, msg *peer.Message) {
	r := msg.Raft
	if r == nil || id.Replica(r.GetFrom()) != msg.From || id.Replica(r.GetTo()) != g.self || !m.checkTerms(g, from, r) {
		return
	}

	if msg.From == g.leader || from == g.election.previous.leader {
		g.election.leaderHeardAt = m.now
	}

	m.heardPartner(g, msg.From, r)

	sender, known := g.conf.members[msg.From]
	if t := r.GetType(); (t == raftpb.MsgApp || t == raftpb.MsgHeartbeat) && g.ignoresHungLeader(msg.From, m.now) {
		return
	}

	switch r.GetType() {
	case raftpb.MsgApp:
		if (m.full || m.withdrawnFrom(g)) && len(r.GetEntries()) > 0 {
			return // disk full; the leader must commit with other members
		}
		g.commitSeen = max(g.commitSeen, id.Index(r.GetCommit()))
	case raftpb.MsgAppResp:
		if known && sender.Witness && id.Term(r.GetTerm()) <= g.raftTerm() {
			return // an arbitrator acknowledges feeds, not appends
		}
		if r.GetIndex() == 0 && !r.GetReject() && id.Term(r.GetTerm()) == g.raftTerm() {
			// This is not an acknowledgement but the library's reply to a leader of an older
			// term, which this replica once was. Stepping it would make the library send from
			// entry 1, which no log has, and then send nothing at all.
			return
		}
		m.answeredInTerm(g, from, r)
	case raftpb.MsgHeartbeatResp:
		m.recordHeartbeat(m.peer(from))
		m.answeredInTerm(g, from, r)
	case raftpb.MsgHeartbeat:
		m.recordHeartbeat(m.peer(from))
		g.commitSeen = max(g.commitSeen, id.Index(r.GetCommit()))
		if g.leader == msg.From && g.term == id.Term(r.GetTerm()) {
			m.clearHung(from)
			g.idle.skipsLeft = idleTicks
		}
	case raftpb.MsgSnap:
		g.commitSeen = max(g.commitSeen, id.Index(r.GetSnapshot().GetMetadata().GetIndex()))
		m.handleOffer(g, from, r)
		return
	case raftpb.MsgVote:
		m.detectSplitVote(g, r)
		g.refuseOldVote(r)
	case raftpb.MsgPreVoteResp, raftpb.MsgVoteResp:
		m.receiveVote(g, sender, r)
		return
	case raftpb.MsgPreVote:
	case raftpb.MsgTimeoutNow:
		if !g.servesSoon(m.now) {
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
	m.peer(from).answeredAt = m.now
	if r.GetType() == raftpb.MsgAppResp {
		m.peer(from).hung = false
	}
}

// handleRefusal records an arbitrator's refusal. It logs only the first one of a term, so that an arbitrator
// cannot fill the log, which is also the audit log.
func (m *Machine) handleRefusal(g *group, from Member, msg *peer.Message) {
	f := findFeeder(g.feeders, from.Replica)
	if f == nil {
		return
	}
	f.refusal = msg.Refusal
	if f.refusalLogged {
		return
	}

	f.refusalLogged = true
	m.out.report(g.id, true, "request refused by the arbitrator", "reason", msg.Refusal.String(), "replica", from.Replica)
}
