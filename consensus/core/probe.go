package core

import (
	"cmp"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/rate"
)

// This file exercises each link in the background, in the way that a failover would use it (R48 in
// docs/internals/quorum.md). Heartbeats are small and touch no disk, so they pass where rows or votes
// would not. A probe to a data host is a large frame on the connection for entries. A probe to an
// arbitrator is answered only after a sync. The Machine owns the state.
//
//	         answered         unanswered for ProbeTimeout
//	untested ────────▶ passed ───────────────────────────▶ failed
//	    ▲                │ ▲                                  │
//	    └─ disconnected ─┘ └──────────── answered ────────────┘
//
// An untested link also fails after ProbeTimeout, however often it reconnects.

const (
	// ProbeTimeout covers two syncs of 2 s, one of them already in progress, and a round trip of 1 s.
	ProbeTimeout      = 5 * time.Second
	linkProbeInterval = 5 * time.Second

	hostProbeBytes    = 9000 // with its headers, more than a jumbo frame
	witnessProbeBytes = 1500 // with its headers, more than an Ethernet frame
	// largeWitnessProbeInterval saves traffic, because the line to an arbitrator is often metered.
	largeWitnessProbeInterval = 2 * linkProbeInterval
)

// ProbeResult is the result of the probes on one link. The values are part of the wire format.
type ProbeResult uint8

// The results.
const (
	ProbeUntested ProbeResult = iota
	ProbePassed
	ProbeFailed
)

// LinkHealth describes the link from the reporting host to another machine.
type LinkHealth struct {
	Result ProbeResult
	// ShutDown means that the host has sent a goodbye (R32), and has not connected since.
	ShutDown bool `json:"-"`
	// TooFar means that the round-trip time is too long for an election (R47).
	TooFar bool `json:",omitzero"`
	// The remaining fields are set only for an arbitrator.
	SyncTime time.Duration `json:",omitzero"` // of its last sync, or of slower ones that recur
	Stalls   bool          `json:",omitzero"` // its responses are repeatedly late, and not because of its disk
	RTT      time.Duration `json:",omitzero"` // the shortest recent round-trip time
}

// prober is the state of the probes on one link.
type prober struct {
	arbitrator   bool // also set for a spare, which is a member of no group
	result       ProbeResult
	dueAt        time.Duration // of the next probe
	largeDueAt   time.Duration // of the next large probe to an arbitrator
	unanswered   int           // probes since the last response
	waitingSince time.Duration // when the first of them was sent
	echoedAt     time.Duration // when the newest answered probe was sent

	hostRTT   rttSamples  // of the probes to a data host
	syncTimes recentTimes // as reported by an arbitrator
	stalls    recentTimes // the parts of its response times that neither distance nor syncs explain
}

// minStall exceeds the time for which an arbitrator defers the sync for a probe.
const minStall = time.Second

// recentTimes holds one measurement from each of the last probes, the newest first.
type recentTimes [8]time.Duration

func (t *recentTimes) add(d time.Duration) {
	copy(t[1:], t[:])
	t[0] = d
}

// recurring returns the longest time that was reached twice.
func (t *recentTimes) recurring() time.Duration {
	sorted := *t
	slices.Sort(sorted[:])
	return sorted[len(sorted)-2]
}

// probeLinks runs on each tick. It sends the probes that are due, and fails those that are overdue.
func (m *Machine) probeLinks() {
	for _, u := range m.probed {
		l := m.peer(u)
		if m.now >= l.probe.dueAt {
			m.sendProbe(u, l)
		}
		if l.probe.unanswered > 0 && m.now-l.probe.waitingSince >= ProbeTimeout {
			m.setProbeResult(u, ProbeFailed)
		}
	}
}

// sendProbe sends one probe, and schedules its repetition.
func (m *Machine) sendProbe(u id.UUID, l *link) {
	p := &l.probe
	msg := peer.Message{Kind: peer.KindProbe, Ping: peer.Ping{At: m.now}}
	class := peer.Beats
	retry := rate.Backoff{Min: time.Second, Max: 2 * time.Second}
	if !p.arbitrator {
		class = peer.Bulk
		msg.PaddingBytes = hostProbeBytes
		retry.Min = 2 * maxTick // the connection for entries may be established a little later
	} else if m.now >= p.largeDueAt && !m.needsWitness() {
		msg.PaddingBytes = witnessProbeBytes
	}

	if p.unanswered == 0 {
		p.waitingSince = m.now
	}
	p.dueAt = m.now + retry.Delay(p.unanswered) + l.rtt.min()
	p.unanswered++
	if l.connected {
		m.out.send(u, class, msg)
	}
}

// needsWitness reports whether any group depends on an arbitrator now. A large frame that does not
// pass would then block the connection for the small ones that do. The first moments of a new group
// do not count, because they raise no alarm.
func (m *Machine) needsWitness() bool {
	for _, g := range m.groups {
		engaged := g.engagement.state == ArbitratorEngaged
		if !g.formed || g.fault != nil || g.leader != 0 && !engaged {
			continue
		}
		silent := func(r id.Replica) bool { return r != g.self && m.isSilent(m.peer(g.conf.members[r].UUID)) }
		if engaged && m.now-g.engagement.since >= ProbeTimeout || slices.ContainsFunc(g.conf.dataVoters(), silent) {
			return true
		}
	}
	return false
}

// handleProbeReply records that the link to a machine works.
func (m *Machine) handleProbeReply(from id.UUID, reply *peer.Message) {
	l := m.peer(from)
	sentAt := reply.Ping.At
	if !l.connected || m.now-sentAt >= ProbeTimeout {
		return
	}

	if l.probe.arbitrator {
		l.witnessSync = reply.SyncTime
	}
	switch {
	case l.probe.unanswered == 0: // a repetition is no new measurement
	case l.probe.arbitrator:
		l.probe.syncTimes.add(reply.SyncTime)
		l.probe.stalls.add(m.now - sentAt - l.rtt.min() - 2*reply.SyncTime)
	default:
		l.probe.hostRTT.add(m.now - sentAt)
	}

	if reply.PaddingBytes > 0 {
		l.probe.largeDueAt = sentAt + largeWitnessProbeInterval
	}
	l.probe.unanswered = 0
	l.probe.echoedAt = max(l.probe.echoedAt, sentAt)
	l.probe.dueAt = l.probe.echoedAt + linkProbeInterval
	m.setProbeResult(from, ProbePassed)
}

func (m *Machine) setProbeResult(u id.UUID, result ProbeResult) {
	if p := &m.peer(u).probe; p.result != result {
		p.result = result
		m.out.reports = append(m.out.reports, ProbeChange{Peer: u, Result: result})
	}
}

// ProbeChange is the effect that reports a new result of the probes to Peer.
type ProbeChange struct {
	Peer   id.UUID
	Result ProbeResult
}

func (ProbeChange) effect() {}

// HostHealth is the part of a health check that concerns a whole host. Hosts exchange it as JSON.
type HostHealth struct {
	// Unfit is the reason why this host cannot be relied on, phrased to follow the host's
	// name. It is empty if the host is healthy.
	Unfit string `json:",omitempty"`
	// Links describes the links to other machines.
	Links map[id.UUID]LinkHealth `json:",omitzero"`

	// The shell sets these fields.
	ServiceAddress string  `json:",omitempty"` // the virtual IP address that this host competes for, with its port
	AddressProblem string  `json:",omitempty"` // why it could not take that address now
	LeaseProblem   string  `json:",omitempty"` // why it could not keep that address without the other host
	Diverged       id.UUID `json:",omitzero"`  // a host whose log conflicts with that of this one (R53)
	// ClosedPorts lists the client ports (host:port) of other hosts that it cannot connect to.
	ClosedPorts map[id.UUID]string `json:",omitempty"`
}

// Health returns the state of this host's disk, and the results of the last probes. The caller owns it.
func (m *Machine) Health() HostHealth {
	h := HostHealth{Links: make(map[id.UUID]LinkHealth, len(m.probed))}
	switch {
	case m.disk.hung:
		h.Unfit = unfitHung
	case m.stopping:
		h.Unfit = "is stopping"
	}
	h.Unfit = cmp.Or(h.Unfit, unfitDisk[m.diskCondition()])

	for _, u := range m.probed {
		l := m.peer(u)
		h.Links[u] = LinkHealth{
			Result:   l.probe.result,
			ShutDown: l.goodbye,
			SyncTime: max(l.witnessSync, l.probe.syncTimes.recurring()),
			Stalls:   l.probe.stalls.recurring() >= minStall,
			RTT:      l.rtt.min(),
			TooFar:   l.rtt.min() > maxWitnessRTT || l.probe.hostRTT.min() > m.maxHostRTT(),
		}
	}
	return h
}

const unfitHung = "has a hung disk"

var unfitDisk = map[peer.DiskCondition]string{
	peer.DiskDamaged: "has a damaged disk",
	peer.DiskNoRows:  "has a full disk",
	peer.DiskFull:    "has a full disk",
}
