package peer

import (
	"encoding/binary"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// MaxHeartbeats limits the Heartbeats of one Message. A host that leads more groups sends several.
const MaxHeartbeats = 64

// minHeartbeatBytes is the encoded length of the shortest Heartbeat.
const minHeartbeatBytes = 6

// A Heartbeat is one group's part of a host heartbeat. It stands for a Raft heartbeat that confirms
// no read (R49 in docs/internals/quorum.md).
type Heartbeat struct {
	Group id.Group
	// Idle is set if the leader only asks for a lease, and still commits without the arbitrator (R50).
	Idle            bool
	Leader, Witness id.Replica
	Term            id.Term
	Commit          id.Index // never above the index that the arbitrator has acknowledged
}

// Request returns the Raft heartbeat that h stands for. lease is its Message.Lease.
func (h Heartbeat) Request(lease bool) *Message {
	m := h.message(raftpb.MsgHeartbeat, h.Leader, h.Witness)
	m.Lease, m.Raft.Commit = lease, new(uint64(h.Commit))
	return m
}

// Response returns the Raft response that h stands for in a KindHostHeartbeatAck.
func (h Heartbeat) Response() *Message {
	return h.message(raftpb.MsgHeartbeatResp, h.Witness, h.Leader)
}

func (h Heartbeat) message(kind raftpb.MessageType, from, to id.Replica) *Message {
	return &Message{Kind: KindRaft, Group: h.Group, From: from, To: to, Raft: &raftpb.Message{
		Type: &kind, From: new(uint64(from)), To: new(uint64(to)), Term: new(uint64(h.Term)),
	}}
}

func appendHeartbeats(dst []byte, m *Message) []byte {
	dst = binary.AppendUvarint(append(dst, bits(m.Lease)), uint64(len(m.Heartbeats)))
	for _, h := range m.Heartbeats {
		dst = append(dst, bits(h.Idle))
		for _, v := range [...]uint64{uint64(h.Group), uint64(h.Leader), uint64(h.Witness), uint64(h.Term), uint64(h.Commit)} {
			dst = binary.AppendUvarint(dst, v)
		}
	}
	return dst
}

func (d *decoder) heartbeats(m *Message) {
	m.Lease = d.Flags(1) != 0
	m.Heartbeats = make([]Heartbeat, d.Count(uint64(min(MaxHeartbeats, d.heartbeatsLeft)), minHeartbeatBytes))
	d.heartbeatsLeft -= len(m.Heartbeats)
	for i := range m.Heartbeats {
		m.Heartbeats[i] = Heartbeat{
			Idle: d.Flags(1) != 0, Group: d.group(), Leader: id.Replica(d.Uvarint()), Witness: id.Replica(d.Uvarint()),
			Term: id.Term(d.Uvarint()), Commit: id.Index(d.Uvarint()),
		}
	}
}
