package core

import (
	"slices"
	"time"
)

// An arbitrator may have a high latency, for example in another city or over a satellite link. A
// candidate must wait for its vote, and a new leader needs one response from it before the Raft
// library's quorum check. The library's clock therefore runs slower on leaders and candidates, in
// proportion to the arbitrator's round-trip time (R47). Safety does not depend on this, and a
// nearby arbitrator causes no slowdown. A follower's clock is never slowed, so it detects a failed
// leader as quickly as usual.

// rttSamples holds the round-trip times of the last few pings to an arbitrator. The pings are at
// least a second apart and involve no disk I/O. The minimum is used, because the other samples may
// include a process pause or a network partition.
type rttSamples struct {
	last [3]time.Duration
	n    int // number of samples so far
}

func (d *rttSamples) add(took time.Duration) {
	d.last[d.n%len(d.last)] = took
	d.n++
}

func (d *rttSamples) known() bool { return d.n >= len(d.last) }

// near reports whether there are enough samples and all are shorter than a tick.
func (d *rttSamples) near(tick time.Duration) bool { return d.known() && slices.Max(d.last[:]) < tick }

// min returns the minimum round-trip time, or zero until there are enough samples.
func (d *rttSamples) min() time.Duration {
	if !d.known() {
		return 0
	}
	return slices.Min(d.last[:])
}

// maxWitnessRTT is the longest round-trip time at which an arbitrator is still useful: one second,
// plus half a second of margin. Timeouts are not extended for longer round trips.
const maxWitnessRTT = 1500 * time.Millisecond

// witnessRTT returns the round-trip time of g's slowest arbitrator, capped at maxWitnessRTT.
func (m *Machine) witnessRTT(g *group) time.Duration {
	rtt := time.Duration(0)
	for _, mem := range g.conf.members {
		if mem.Witness {
			rtt = max(rtt, m.peer(mem.UUID).rtt.min())
		}
	}
	return min(rtt, maxWitnessRTT)
}

// WitnessTooFar reports whether an arbitrator of one of this host's groups responds too slowly to
// be relied on.
func (m *Machine) WitnessTooFar() bool {
	for _, g := range m.groups {
		for _, mem := range g.conf.members {
			if mem.Witness && m.peer(mem.UUID).rtt.min() > maxWitnessRTT {
				return true
			}
		}
	}
	return false
}
