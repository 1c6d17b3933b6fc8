package core

import (
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file turns the Raft library's messages into the sends of a Step (output.go). Dropping a
// message is safe, because Raft tolerates loss. The first matching row applies:
//
//	message                                   action
//	to a replica that has left the group      dropped
//	MsgPreVote while installing a snapshot    dropped
//	to a witness                              passed to toWitness
//	MsgHeartbeatResp while the disk hangs     dropped (R43)
//	MsgHeartbeatResp of a withdrawn replica   dropped (R52)
//	MsgApp for which isCommitOnly holds       dropped (R34)
//	MsgApp that repeats a probe too soon      dropped
//	any other MsgApp                          sent on the connection peer.Bulk
//	MsgSnap                                   extended by withLogStart, and sent on peer.Beats
//	MsgTimeoutNow                             extended by withCause, and sent on peer.Beats
//	anything else                             sent on peer.Beats
//
// MsgApp and MsgSnap also pass through attachTerms (R53), and votes through sendingRaft (R60).
// The rules are in docs/internals/quorum.md.

// route sends a message from the Raft library to its recipient, or drops it.
func (m *Machine) route(g *group, msg *raftpb.Message) {
	to, known := g.conf.members[id.Replica(msg.GetTo())]
	if !known {
		u, ok := g.conf.unknown[id.Replica(msg.GetTo())]
		if !ok {
			return // the recipient has left the group
		}
		to = Member{Replica: id.Replica(msg.GetTo()), UUID: u}
	}

	if msg.GetType() == raftpb.MsgPreVote && g.installingSnapshot() {
		return // this replica could not serve as leader yet; see campaignAfterSnapshot
	}
	m.sendingRaft(g, to, msg)
	if to.Witness {
		m.toWitness(g, to, msg)
		return
	}

	if msg.GetType() == raftpb.MsgHeartbeatResp && (m.disk.hung || m.withdrawnFrom(g)) {
		return // R43, R52: a replica that stores nothing must not appear alive
	}
	if g.isCommitOnly(msg) || !m.admitAppend(g, to, msg) {
		return
	}

	if msg.GetType() == raftpb.MsgSnap {
		msg = g.withLogStart(msg)
		g.trackCatchUp(to.Replica)
	}
	if msg.GetType() == raftpb.MsgTimeoutNow {
		msg = g.withCause(msg)
	}
	if !g.attachTerms(msg) {
		return
	}

	class := peer.Beats
	if msg.GetType() == raftpb.MsgApp {
		// Empty appends use the same class, because they also name the preceding entry. One that
		// overtook that entry would be rejected, and everything in flight would be resent.
		class = peer.Bulk
	}
	m.out.send(to.UUID, class, peer.Message{
		Kind: peer.KindRaft, Group: g.id, From: g.self, To: to.Replica, Raft: msg,
	})
}

// isCommitOnly reports whether msg only advances the commit index over proposals that the replica
// has already acknowledged. The next append or heartbeat carries the same information, and this
// message and its response would double the frames per write (R34). The mnode group is exempt,
// because hosts wait for their local metadata replica.
func (g *group) isCommitOnly(msg *raftpb.Message) bool {
	if msg.GetType() != raftpb.MsgApp || len(msg.GetEntries()) > 0 || g.id == id.Mnode {
		return false
	}
	if len(g.proposed) == 0 || g.proposed[0].last > id.Index(msg.GetCommit()) {
		return false // the commit is of an election or a membership change
	}
	p := g.currentProgress(msg.GetTo())
	return p.State == tracker.StateReplicate && p.Match == msg.GetIndex()
}

// An unanswered append is repeated at this rate, but at least every maxAppendPause.
const (
	resendBytesPerSecond = 128 << 10
	maxAppendPause       = 4 * time.Second
)

// sentAppend is the last large append to a replica in tracker.StateProbe.
type sentAppend struct {
	after uint64 // the index that precedes its entries
	at    time.Duration
}

// admitAppend reports whether msg may be sent, and records that. In tracker.StateProbe, the library
// repeats a whole append after every heartbeat response. Heartbeats have their own connection, so on a
// slow link the copies would queue faster than they leave, and no group would catch up.
func (m *Machine) admitAppend(g *group, to Member, msg *raftpb.Message) bool {
	bytes := 0
	for _, e := range msg.GetEntries() {
		bytes += len(e.GetData())
	}

	delay := min(time.Duration(bytes)*time.Second/resendBytesPerSecond, maxAppendPause)
	if delay < m.conf.Tick || !g.leading() || g.currentProgress(msg.GetTo()).State != tracker.StateProbe {
		return true
	}

	last := g.probing[to.Replica]
	mayBeInFlight := last.after == msg.GetIndex() && last.at >= m.peer(to.UUID).changedAt
	if mayBeInFlight && m.now-last.at < delay {
		return false
	}
	g.probing[to.Replica] = sentAppend{after: msg.GetIndex(), at: m.now}
	return true
}

// currentProgress returns the library's state of a replica, which may be newer than g.progress.
func (g *group) currentProgress(replica uint64) (current tracker.Progress) {
	g.node.WithProgress(func(r uint64, _ raft.ProgressType, p tracker.Progress) {
		if r == replica {
			current = p
		}
	})
	return current
}
