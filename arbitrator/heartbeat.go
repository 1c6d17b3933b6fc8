package arbitrator

import (
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
)

// handleHostHeartbeat handles the heartbeats of all groups that a host leads (R49 in
// docs/internals/quorum.md). Those that agree with their record need no Raft node, and share one
// response. Any other is handled as a Raft message of its own.
func (m *Machine) handleHostHeartbeat(now time.Duration, r *Received, msg *peer.Message) {
	m.counts.Heartbeats++
	lease := m.leaseDuration(r.Cluster)
	accepted := make([]peer.Heartbeat, 0, len(msg.Heartbeats))

	for _, h := range msg.Heartbeats {
		rep := m.lookup(Key{r.Cluster, h.Group, h.Witness})
		if rep == nil || r.To != m.self || !m.answersAtOnce(now, rep) || !rep.agreesWith(h) {
			m.receive(now, r, h.Request(msg.Lease))
			continue
		}

		rep.setLease(now, lease, r.From, msg.Lease)
		rep.activity.recordLeader(now, !h.Idle)
		h.Commit = 0
		accepted = append(accepted, h)
	}

	m.send(r.Cluster, r.From, peer.Message{Kind: peer.KindHostHeartbeatAck, Heartbeats: accepted})
}

// agreesWith reports whether Raft would accept h and leave the record unchanged.
func (r *replica) agreesWith(h peer.Heartbeat) bool {
	return !r.Tainted && !r.Retired && h.Term == r.Term && h.Commit <= r.Commit
}
