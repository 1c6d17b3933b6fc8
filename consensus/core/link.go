package core

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file tracks the liveness of other hosts and arbitrators, for all groups together. Each is
// identified by the UUID of its data directory. A process counts as exited only after a refused
// connection or a goodbye, the message that a host sends when it stops; silence is not enough. The
// state belongs to the Machine. Rules such as R32 are in docs/internals/quorum.md.

// link is the machine's view of one remote directory: a data host or an arbitrator.
type link struct {
	exited    bool          // its process is known to be gone (R15, R32)
	heard     bool          // at least one frame has arrived
	heardAt   time.Duration // last arrival
	hung      bool          // it reported a hung disk and has not synced since (R43)
	hungAt    time.Duration // when it last reported a hung disk
	pingedAt  time.Duration // when it was last pinged; arbitrators only
	echoedAt  time.Duration // when the last ping that it has answered was sent
	isWitness bool          // it is an arbitrator
	ponged    bool          // it has answered a ping since it was connected
	rtt       rttSamples    // round-trip time; arbitrators only
	goodbye   bool          // it sent a goodbye and has not reconnected since

	heardTick    int           // Machine.ticks at the last arrival
	heartbeatAt  time.Duration // its last heartbeat or response to one; zero: none
	heartbeat    hostHeartbeat // arbitrators only
	awaitedSince time.Duration // the first host heartbeat sent after heardAt, if it is later than that

	contact       contact
	dialUntilTick int // see isDialling

	connected   bool           // according to the last Link event
	changedAt   time.Duration  // the time of that event
	probe       prober         // see probe.go
	witnessSync time.Duration  // the sync time that an arbitrator has last reported
	state       peer.HostState // the state that a data host has last announced
	stateAt     time.Duration

	// Idle groups rely on the heartbeats of other groups (idle.go). Ticks are values of Machine.ticks.
	probedTick int           // the last tick in which a settled group sent it a heartbeat
	answeredAt time.Duration // when it last responded to a leader on this host
}

// contact says whether this process itself is the reason why a peer has had no connection.
type contact uint8

const (
	contactNone        contact = iota // the link has not been up since the start
	contactLostInPause                // nor since a pause of this process, in which the connection broke
	contactMade
)

// maxDialWait limits isDialling, in case the transport has no address or many to try. It is the timeout of a handshake.
const maxDialWait = 5 * time.Second

// dialDeadline returns link.dialUntilTick for a dial that begins now.
func (m *Machine) dialDeadline() int { return m.ticks + int(maxDialWait/m.conf.Tick) }

// isDialling reports whether the first dial after the start or a pause of this process has no result yet.
// The silence of the peer means nothing until then (R60).
func (m *Machine) isDialling(l *link) bool { return m.ticks < l.dialUntilTick }

// trackDial updates link.contact and link.dialUntilTick. It must run before link.connected is updated.
func (m *Machine) trackDial(l *link, e Link) {
	l.dialUntilTick = 0
	switch {
	case e.State == peer.LinkDown && l.connected && m.justResumed():
		l.contact, l.dialUntilTick = contactLostInPause, m.dialDeadline()
	case e.State == peer.LinkUp && l.contact != contactMade:
		// Not after every connection: a link that keeps breaking would prevent all elections.
		l.contact = contactMade
		m.forgetPartners(e.Peer)
	}
}

// peer returns the link to directory u, creating it if needed.
func (m *Machine) peer(u id.UUID) *link {
	l := m.peers[u]
	if l == nil {
		l = &link{heardAt: -time.Hour, hungAt: -time.Hour, pingedAt: -time.Hour, dialUntilTick: m.dialDeadline()}
		m.peers[u] = l
	}
	return l
}

// otherVoterHosts returns the other data hosts that vote in any of this host's groups.
func (m *Machine) otherVoterHosts() (hosts []id.UUID) {
	for _, g := range m.sorted() {
		for _, r := range g.conf.dataVoters() {
			if u := g.conf.members[r].UUID; r != g.self && !slices.Contains(hosts, u) {
				hosts = append(hosts, u)
			}
		}
	}
	return hosts
}

// sendGoodbye notifies every other data host that this host stops now (R32).
func (m *Machine) sendGoodbye() {
	for _, u := range m.otherVoterHosts() {
		m.out.send(u, peer.Beats, peer.Message{Kind: peer.KindGoodbye})
	}
}

// linkChanged handles a change of connection state reported by the transport.
func (m *Machine) linkChanged(e Link) {
	l := m.peer(e.Peer)
	m.trackDial(l, e)
	if e.State == peer.LinkUnreachable {
		return
	}

	l.connected = e.State == peer.LinkUp
	l.changedAt = m.now
	l.probe.dueAt = m.now
	if l.probe.result == ProbePassed {
		m.setProbeResult(e.Peer, ProbeUntested)
	}

	switch e.State {
	case peer.LinkUp:
		l.probe.arbitrator = e.Arbitrator
		if !slices.Contains(m.probed, e.Peer) {
			m.probed = append(m.probed, e.Peer)
		}
		l.exited, l.goodbye, l.ponged = false, false, false
		m.resumeEnrolments(e.Peer)
	case peer.LinkRefused:
		m.peerExited(e.Peer, CauseKilled)
	}
}
