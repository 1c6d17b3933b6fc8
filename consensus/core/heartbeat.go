package core

import (
	"bytes"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
)

// This file sends the host heartbeat: one message to the arbitrator for all groups that this host
// leads and that need it. It runs inside Machine.Step, which owns all its state. Rules such as R49
// are in docs/internals/quorum.md.
//
// The host heartbeat renews the leader leases (R26), and its response satisfies the quorum checks.
// Identifiers call the arbitrator a witness, and its messages with log positions feeds.
//
// Invariant: it neither commits an entry nor confirms a read. A read is confirmed only by a Raft
// heartbeat of its own group, which carries the read's context (R2).

// hostHeartbeatTicks is the usual interval between host heartbeats. A lease lasts at least eight
// ticks, which leaves five for delays and repetitions.
const hostHeartbeatTicks = 3

// heartbeatTicks returns the interval between host heartbeats on l. It is doubled if the round trip
// exceeds 300 ms, because such a line is often slow, and heartbeats would take half of 64 kbit/s (R47).
func (l *link) heartbeatTicks() int {
	const distant = 2 * hostHeartbeatTicks
	if l.rtt.min() > distant*maxTick {
		return distant
	}
	return hostHeartbeatTicks
}

// hostHeartbeat is the state of the host heartbeats to one arbitrator.
type hostHeartbeat struct {
	groups     []peer.Heartbeat // collected in the current tick
	hasNew     bool             // one of them was not listed in the previous tick
	sentTick   int              // Machine.ticks at the last heartbeat
	lease      bool             // the last heartbeat asked for leases
	unanswered bool             // no response has arrived since
}

// collectHeartbeat adds g to this tick's host heartbeat, if it is led here and needs its arbitrator.
func (m *Machine) collectHeartbeat(g *group) {
	idle := g.engagement.state == ArbitratorIdle
	for _, f := range g.feeders { // only a leader has feeders
		wasListed := f.listed
		f.listed = (!idle || m.expectsCampaign(g)) && !m.avoidsWitness(g) && g.raftTerm() == g.term
		if !f.listed {
			continue
		}

		h := &m.peer(f.to.UUID).heartbeat
		if len(h.groups) == 0 {
			m.heartbeatsTo = append(m.heartbeatsTo, f.to.UUID)
		}
		h.hasNew = h.hasNew || !wasListed
		h.groups = append(h.groups, peer.Heartbeat{
			Group: g.id, Idle: idle, Leader: g.self, Witness: f.to.Replica, Term: g.term, Commit: min(g.match(f.to.Replica), g.commit()),
		})
	}
}

// sendHostHeartbeats sends the collected heartbeats if they are due, and otherwise discards them.
func (m *Machine) sendHostHeartbeats() {
	lease := !m.disk.hung
	for _, to := range m.heartbeatsTo {
		l := m.peer(to)
		h := &l.heartbeat

		// A nearby arbitrator responds within a tick, so the heartbeat or its response was lost. Waiting for the
		// next regular one could let the lease expire.
		overdue := h.unanswered && l.rtt.min() < m.conf.Tick
		if h.hasNew || h.lease != lease || overdue || m.ticks-h.sentTick >= l.heartbeatTicks() {
			for groups := range slices.Chunk(h.groups, peer.MaxHeartbeats) {
				m.out.send(to, peer.Beats, peer.Message{Kind: peer.KindHostHeartbeat, Lease: lease, Heartbeats: groups})
			}
			*h = hostHeartbeat{sentTick: m.ticks, lease: lease, unanswered: true}
			if l.awaitedSince <= l.heardAt {
				l.awaitedSince = m.now
			}
		}

		h.groups = h.groups[:0]
	}
	m.heartbeatsTo = m.heartbeatsTo[:0]
}

// witnessSilent reports whether a nearby arbitrator has sent nothing for a tick after a host heartbeat.
// It then gets no feeds (R12). If only its responses are lost, a feed would commit nothing, but would
// make it refuse its vote to the other replica.
func (m *Machine) witnessSilent(l *link) bool {
	return l.awaitedSince > l.heardAt && m.now-l.awaitedSince >= m.conf.Tick && l.rtt.min() < m.conf.Tick
}

// shouldConfirmRead reports whether to send the arbitrator a Raft heartbeat with the given context,
// and records that. The library repeats an unconfirmed read on every tick, which would fill a slow link.
func (m *Machine) shouldConfirmRead(f *feeder, context []byte) bool {
	if len(context) == 0 || bytes.Equal(context, f.readContext) && m.now-f.readSentAt < 2*m.peer(f.to.UUID).rtt.min() {
		return false
	}
	f.readContext, f.readSentAt = context, m.now
	return true
}
