package core

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file decides which messages of an arbitrator (witness in identifiers) the machine handles
// (R59 in docs/internals/quorum.md). Raft trusts every member, but the arbitrator is the least guarded
// machine of a site. The gate runs inside Machine.Step. It only drops messages, as the network
// may, so it cannot affect Raft's safety.
//
// Invariant: an arbitrator only responds, and only as its own replica. It cannot end a leadership
// that the data replicas can keep without it. standin.go decides whether its vote counts.
//
// The hard case is a later term, because Raft makes a replica that sees one forget its leader.
// An honest arbitrator can be the only member that knows the latest term, if the candidate of that
// term has since lost its log. It then accepts no feed, so its record would stay useless if the leader
// only ignored it. The replica's state therefore decides:
//
//	the replica                             a later term
//	knows no leader                         is admitted, at most once in termPauseElections
//	leads, but its data quorum does not     the same
//	  respond or does not commit
//	leads with a data quorum                is dropped; if it persists, the mnode replaces the record
//	follows a leader                        is dropped

const (
	// termPauseElections is the number of election timeouts in which the data replicas can elect a leader undisturbed.
	termPauseElections = 4
	// maxTermJump keeps terms from overflowing. An honest arbitrator is ahead only by the elections that a replica has missed.
	maxTermJump = 1 << 20
)

// admits reports whether to handle msg, which is from the arbitrator in directory from.
func (m *Machine) admits(from id.UUID, msg *peer.Message) bool {
	switch msg.Kind {
	case peer.KindPong, peer.KindProbeReply, peer.KindDiskResponse, peer.KindEnrolled, peer.KindRetired:
		return true // these change only what is known about the arbitrator itself
	case peer.KindHostHeartbeatAck:
		return true // each response in it passes the gate by itself
	case peer.KindRefusal:
		return msg.To == 0 || m.witnessedGroup(from, msg) != nil // the refusal of an enrolment has no recipient
	case peer.KindPosition:
		g := m.witnessedGroup(from, msg)
		return g != nil && g.admitsPosition(msg)
	case peer.KindAnswer:
		g := m.witnessedGroup(from, msg)
		return g != nil && m.admitsAnswer(g, msg)
	case peer.KindRaft:
		g := m.witnessedGroup(from, msg)
		return g != nil && m.admitsRaft(g, msg.Raft)
	}
	return false
}

// witnessedGroup returns the group of msg, or nil unless msg is from an arbitrator's own replica to the running one here.
func (m *Machine) witnessedGroup(from id.UUID, msg *peer.Message) *group {
	g := m.groups[msg.Group]
	if g == nil || g.fault != nil || msg.To != g.self {
		return nil
	}
	if sender := g.conf.members[msg.From]; !sender.Witness || sender.UUID != from {
		return nil
	}
	return g
}

// admitsRaft reports whether r is a response that an arbitrator may send.
func (m *Machine) admitsRaft(g *group, r *raftpb.Message) bool {
	term := id.Term(r.GetTerm())
	switch r.GetType() {
	case raftpb.MsgPreVoteResp:
		// A granted pre-vote echoes the term that the candidate would take, and changes none.
		return !r.GetReject() || m.admitsTerm(g, term)
	case raftpb.MsgVoteResp, raftpb.MsgAppResp:
		return m.admitsTerm(g, term)
	case raftpb.MsgHeartbeatResp:
		return m.admitsHeartbeatResponse(g, r) && m.admitsTerm(g, term)
	}
	return false
}

// admitsHeartbeatResponse drops the responses that no heartbeat can have caused. Each one makes the library
// read entries for an append, so a flood would stall all groups.
func (m *Machine) admitsHeartbeatResponse(g *group, r *raftpb.Message) bool {
	f := findFeeder(g.feeders, id.Replica(r.GetFrom()))
	if f == nil {
		return false // this replica does not lead
	}

	// An idle arbitrator confirms no read. The library panics if a context is shorter than its own.
	if context := r.GetContext(); len(context) > 0 {
		return g.engagement.state != ArbitratorIdle && len(context) == len(f.readContext)
	}

	// A second response within a tick would tell the library nothing new.
	if m.ticks < f.nextResponseTick {
		return false
	}
	f.nextResponseTick = m.ticks + 1
	return true
}

// admitsAnswer is admitsTerm for the answer to a feed. It also notices a later term that persists.
func (m *Machine) admitsAnswer(g *group, msg *peer.Message) bool {
	if m.admitsTerm(g, msg.Answer.Term) {
		return true
	}
	f := findFeeder(g.feeders, msg.From)
	if f == nil || m.needsArbitrator(g) {
		return false
	}

	// One answer proves nothing: this leader may just have been deposed, and still receive old responses of
	// its followers. By the next pulse, it would know that.
	switch {
	case f.laterTermAt == 0:
		f.laterTermAt = m.now
	case m.now-f.laterTermAt >= m.conf.PulseInterval/2:
		f.refusal = peer.Tainted
	}
	return false
}

// admitsPosition reports whether to compare the arbitrator's committed position with the log (R58). A position of a later
// term is no evidence of a loss for a leader that was deposed, so it counts only once that term has persisted.
func (g *group) admitsPosition(msg *peer.Message) bool {
	f := findFeeder(g.feeders, msg.From)
	return f != nil && (msg.Term <= g.raftTerm() || f.refusal == peer.Tainted)
}

// admitsTerm reports whether the library may see a response with the given term. See the table above.
func (m *Machine) admitsTerm(g *group, term id.Term) bool {
	own := g.raftTerm()
	if term <= own {
		return true
	}
	if !m.needsArbitrator(g) || term-own > maxTermJump || m.now < g.election.nextTermAt {
		return false
	}

	g.election.nextTermAt = m.now + termPauseElections*m.conf.election()
	return true
}

// needsArbitrator reports whether g has no leader, or is led here and cannot commit without the arbitrator.
func (m *Machine) needsArbitrator(g *group) bool {
	if !g.leading() {
		return g.leader == 0
	}
	view := m.quorumView(g, g.commit())
	return !view.answering || view.stalled
}
