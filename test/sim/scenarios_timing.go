package main

import (
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
)

// timeoutScenarios uses the shortest and longest timeouts that operators can set. A healthy host
// must never appear offline, and an outage must be bounded by the configured timeout.
func timeoutScenarios() []scenario {
	timed := func(election, silence time.Duration) func(*cluster) {
		return func(cl *cluster) {
			cl.conf = cl.conf.WithTimeouts(election, silence)
			cl.setUp(2, 1)
			cl.load.interval = max(cl.load.interval, election/600) // limits the writes of a long run
			allowedGap := noiseGap + 2*cl.load.interval
			l, f := cl.leader(), cl.follower()
			cl.markFault()
			cl.wantNoneOffline(4 * sec)
			cl.wantGap(allowedGap)

			cl.markFault()
			f.powerOff()
			if cl.chance(0.5) { // transfer to a host that cannot take over
				l.post(core.Transfer{Group: 1, To: f.replicas[1].id})
			}
			cl.run(silence + 2*sec)
			cl.wantGap(max(silence, 500*ms) + 50*ms + allowedGap)
			cl.wantLeaderChanges(0)
			f.start()
			cl.wantArbitratorIdle(6*sec + silence)

			cl.markFault()
			l.powerOff()
			cl.run(2*election + 2*sec)
			cl.wantGap(2*election + 50*ms + allowedGap)
			cl.wantLeaderChanges(1)
			l.start()
			cl.wantArbitratorIdle(6*sec + silence)
			cl.wantNoneOffline(2 * sec)
		}
	}
	return []scenario{
		{"timeouts-shortest", timed(100*ms, 50*ms)},
		{"timeouts-longest", timed(60*sec, 250*ms)},
		{"timeouts-longest-patient", timed(60*sec, 50*sec)},
	}
}

// wantNoneOffline checks for d that the leader reports no healthy data host as offline (R15).
func (cl *cluster) wantNoneOffline(d time.Duration) {
	for end := cl.now + d; cl.now < end; cl.run(7 * ms) {
		for _, s := range cl.leader().machine.Status() {
			for _, m := range s.Members {
				if !m.Witness && m.Role == core.RoleOffline {
					cl.fail("R15", "group %d: the leader reports the healthy replica %d as offline", s.Group, m.Replica)
				}
			}
		}
	}
}
