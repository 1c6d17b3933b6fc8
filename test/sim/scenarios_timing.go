package main

import (
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
)

// timeoutScenarios uses the shortest and longest timeouts that operators can set. A healthy host
// must never appear offline, and an outage must be bounded by the configured timeout.
func timings() []scenario {
	timed := func(election, silence time.Duration) func(*cluster) {
		return func(cl *cluster) {
			cl.conf = cl.conf.Timed(election, silence)
			cl.cell(2, 1)
			cl.load.every = max(cl.load.every, election/600) // limits the writes of a long run
			noise := noise + 2*cl.load.every
			l, f := cl.lead(), cl.follow()
			cl.fault()
			cl.wantSeen(4 * sec)
			cl.wantGap(noise)

			cl.fault()
			f.powerOff()
			if cl.chance(0.5) { // transfer to a host that cannot take over
				l.post(core.Transfer{Group: 1, To: f.replicas[1].id})
			}
			cl.run(silence + 2*sec)
			cl.wantGap(max(silence, 500*ms) + 50*ms + noise)
			cl.wantChanges(0)
			f.start()
			cl.wantShut(6*sec + silence)

			cl.fault()
			l.powerOff()
			cl.run(2*election + 2*sec)
			cl.wantGap(2*election + 50*ms + noise)
			cl.wantChanges(1)
			l.start()
			cl.wantShut(6*sec + silence)
			cl.wantSeen(2 * sec)
		}
	}
	return []scenario{
		{"timeouts-shortest", timed(100*ms, 50*ms)},
		{"timeouts-longest", timed(60*sec, 250*ms)},
		{"timeouts-longest-patient", timed(60*sec, 50*sec)},
	}
}

// wantNoneOffline checks for d that the leader reports no healthy data host as offline (R15).
func (cl *cluster) wantSeen(d time.Duration) {
	for end := cl.now + d; cl.now < end; cl.run(7 * ms) {
		for _, s := range cl.lead().machine.Status() {
			for _, m := range s.Members {
				if !m.Witness && m.Role == core.RoleOffline {
					cl.fail("R15", "group %d: the leader reports the healthy replica %d as offline", s.Group, m.Replica)
				}
			}
		}
	}
}
