package core

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file pings the arbitrators (witnesses in identifiers) and tracks their round-trip times. The
// samples belong to the Machine. Rules such as R47 are in docs/internals/quorum.md.
//
// An arbitrator may have a high latency, for example in another city or over a satellite link. A
// candidate must wait for its vote, and a new leader needs one response from it before the Raft
// library's quorum check. The library's clock therefore runs slower on leaders and candidates, in
// proportion to the arbitrator's round-trip time (R47). Safety does not depend on this, and a
// nearby arbitrator causes no slowdown. A follower's clock is never slowed, so it detects a failed
// leader as quickly as usual.

// rttSamples holds the round-trip times of the last few pings to an arbitrator, or probes to a host. They are at
// least a second apart and involve no disk I/O. The minimum is used, because the other samples may
// include a process pause or a network partition.
type rttSamples struct {
	last [3]time.Duration
	n    int // number of samples so far
}

func (s *rttSamples) add(took time.Duration) {
	s.last[s.n%len(s.last)] = took
	s.n++
}

func (s *rttSamples) known() bool { return s.n >= len(s.last) }

// near reports whether there are enough samples and all are shorter than a tick.
func (s *rttSamples) near(tick time.Duration) bool { return s.known() && slices.Max(s.last[:]) < tick }

// min returns the minimum round-trip time, or zero until there are enough samples.
func (s *rttSamples) min() time.Duration {
	if !s.known() {
		return 0
	}
	return slices.Min(s.last[:])
}

// maxWitnessRTT is the longest round-trip time at which an arbitrator is still useful: one second,
// plus half a second of margin. Timeouts are not extended for longer round trips.
const maxWitnessRTT = 1500 * time.Millisecond

// maxHostRTT returns the longest round-trip time at which data hosts can keep a new leader without
// the arbitrator. The leader needs a response before its first quorum check, which can come a tick
// before the election timeout. Another tick is margin.
func (m *Machine) maxHostRTT() time.Duration { return m.conf.election() - 2*m.conf.Tick }

// witnessRTT returns the round-trip time of g's slowest arbitrator, capped at maxWitnessRTT.
func (m *Machine) witnessRTT(g *group) time.Duration {
	rtt := time.Duration(0)
	for _, mem := range g.conf.ordered {
		if mem.Witness {
			rtt = max(rtt, m.peer(mem.UUID).rtt.min())
		}
	}
	return min(rtt, maxWitnessRTT)
}

// A stalled connection is given stallRoundTrips, but at most maxStall. That covers three consecutive
// retransmissions by TCP.
const (
	stallRoundTrips = 16
	maxStall        = 10 * time.Second
)

// awaitsRetransmission reports whether g, as a leader or candidate, depends on a distant arbitrator
// whose response may still be in transit. One lost packet stalls a whole TCP connection,
// so the messages of a new election could only queue behind it (R47).
func (m *Machine) awaitsRetransmission(g *group) bool {
	needsResponse := g.leading() || g.role == raft.StateCandidate
	if !needsResponse || m.electionExtension(g) == 0 {
		return false
	}

	rtt := m.witnessRTT(g)
	stalled := slices.ContainsFunc(g.conf.ordered, func(mem Member) bool {
		l := m.peer(mem.UUID)
		silence := m.now - l.heardAt
		// The connection is ordered, so only the pong to a later ping shows that a request has arrived.
		unconfirmed := l.echoedAt <= max(g.election.requestedAt, g.engagement.since)
		overdue := g.leading() && silence > rtt
		inTransit := unconfirmed || overdue
		return mem.Witness && inTransit && silence < min(stallRoundTrips*rtt, maxStall)
	})

	return stalled && !g.conf.quorum(func(mem Member) bool {
		return mem.Replica == g.self || !mem.Witness && m.now-m.peer(mem.UUID).heardAt <= m.conf.SilentAfter
	})
}

// voteDelay returns how long a vote of g's arbitrator may wait for its disk: for the sync in progress,
// and for its own.
func (m *Machine) voteDelay(g *group) time.Duration {
	var syncTime time.Duration
	for _, mem := range g.conf.ordered {
		if mem.Witness {
			syncTime = max(syncTime, m.peer(mem.UUID).witnessSync)
		}
	}
	return 2 * min(syncTime, ProbeTimeout/2)
}

// markWitnessLinks marks the links to g's arbitrators, so that pingWitnesses pings them.
func (m *Machine) markWitnessLinks(g *group) {
	for _, mem := range g.conf.ordered {
		if mem.Witness {
			m.peer(mem.UUID).isWitness = true
		}
	}
}

// pingWitnesses checks that the arbitrators are alive and measures their round-trip times (R19).
// Leaders also send an idle arbitrator new commit indexes (a pulse) every Config.PulseInterval, so
// few pings are needed. The first matching line gives the interval between them:
//
//	a data host is silent, so a vote may be needed soon        fastPingInterval
//	no pong on this connection, or not known to be near        fastPingInterval
//	the last probe was late, so the distance may have changed  fastPingInterval
//	nothing has arrived from the arbitrator for PulseInterval  PulseInterval
//	otherwise                                                  3 * PulseInterval
func (m *Machine) pingWitnesses() {
	var witnesses []id.UUID
	silent := false // some data host is silent
	for u, l := range m.peers {
		if l.isWitness {
			witnesses = append(witnesses, u)
		} else if l.heard && m.now-l.heardAt > m.conf.SilentAfter {
			silent = true
		}
	}

	// The order of a map varies, and the effects must be deterministic.
	slices.SortFunc(witnesses, func(a, b id.UUID) int { return slices.Compare(a[:], b[:]) })
	for _, u := range witnesses {
		l := m.peer(u)
		interval := 3 * m.conf.PulseInterval // responses to pulses already show that it is alive
		switch {
		case silent || !l.ponged || !l.rtt.near(m.conf.Tick), l.probe.stalls[0] >= minStall:
			interval = fastPingInterval
		case m.now-l.heardAt >= m.conf.PulseInterval:
			interval = m.conf.PulseInterval
		}

		if m.now-l.pingedAt >= interval {
			l.pingedAt = m.now
			m.out.send(u, peer.Beats, peer.Message{Kind: peer.KindPing, Ping: peer.Ping{At: m.now, Election: m.conf.election()}})
		}
	}
}

// fastPingInterval is the ping interval while a data host is silent or an arbitrator is not known to be
// near.
const fastPingInterval = time.Second

// recordRTT records an arbitrator's round-trip time.
func (m *Machine) recordRTT(l *link, p peer.Ping) {
	if took := m.now - p.At; took >= 0 && l.isWitness {
		l.ponged, l.echoedAt = true, p.At
		l.rtt.add(took)
	}
}
