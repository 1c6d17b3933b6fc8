package core

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file decides which messages of an arbitrator (witness in identifiers) the machine handles
// (R59 in docs/internals/quorum.md). Raft trusts every member, but the arbitrator is the least guarded
// machine of a site. The gate runs inside Machine.Step. It only drops messages, as the network
// may, so it cannot affect Raft's safety.
//
// Invariant: an arbitrator only responds, and only as its own replica. It cannot keep the data
// replicas from having a leader while they form a quorum.
//
// The hard case is a later term. Raft makes every replica that sees one forget its leader, so a liar
// could depose each leader at once. But an honest arbitrator can also be the only member that knows the
// latest term, if the candidate of that term has since lost its log. A leader that ignored it for ever
// could never update the arbitrator's record, and the next failover would fail. So the gate decides by the replica's state:
//
//	the replica                                             a later term is admitted
//	knows no leader, or leads with the arbitrator engaged   at most once in termPauseElections
//	leads, and the arbitrator has not confirmed its term    at most once in depositionPause
//	leads with a confirmed term, or follows a leader        never
//
// The arbitrator confirms a term by any response in that term, such as its vote. From then on no other
// replica can be elected while the leader keeps its data quorum, so a later term is a lie.

const (
	// termPauseElections is the number of election timeouts in which the data replicas can elect a leader undisturbed.
	termPauseElections = 4
	// depositionPause limits the cost of an arbitrator that confirms no term: one election in that time.
	depositionPause = 10 * time.Minute
	// maxTermJump keeps terms from overflowing. An honest arbitrator is ahead only by the elections that a replica has missed.
	maxTermJump = 1 << 20
)

// gate is a replica's record of what it has admitted from arbitrators.
type gate struct {
	confirmed        id.Term       // the last term that an arbitrator has confirmed; zero once the data quorum is lost
	nextTermAt       time.Duration // no later term is admitted before this time
	nextDepositionAt time.Duration // the same, while the data quorum keeps this leader
}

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
		return m.witnessedGroup(from, msg) != nil
	case peer.KindAnswer:
		g := m.witnessedGroup(from, msg)
		return g != nil && m.admitsTerm(g, msg.Answer.Term)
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

// admitsTerm reports whether the library may see a response with the given term. See the table above.
func (m *Machine) admitsTerm(g *group, term id.Term) bool {
	own := g.raftTerm()
	if term == own {
		g.gate.confirmed = own
	}
	if term <= own {
		return true
	}
	if term-own > maxTermJump || m.now < g.gate.nextTermAt {
		return false
	}

	needsArbitrator := g.leader == 0 || g.leading() && g.engagement.state == ArbitratorEngaged
	if !needsArbitrator {
		if !g.leading() || g.gate.confirmed == own || m.now < g.gate.nextDepositionAt {
			return false
		}
		g.gate.nextDepositionAt = m.now + depositionPause
	}

	g.gate.nextTermAt = m.now + termPauseElections*m.conf.election()
	return true
}
