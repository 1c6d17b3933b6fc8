package main

import (
	"github.com/tarbitrator/tarbitrator/consensus/core"
)

// This file has the scenarios in which idle groups share their heartbeats (R45).

// setUpIdleSites starts two sites with several vgroups, and stops the load.
func (cl *cluster) setUpIdleSites() {
	cl.shareHeartbeats = true
	cl.setUpSites("", 0, 0, 0, 0)
	cl.load.on = false
	cl.run(300 * ms)
}

// idleGroups checks that idle groups keep their leaders and leave the arbitrator idle. After a fault,
// they must be ready in the usual time, although no write has made them tick.
func idleGroups(cl *cluster) {
	cl.setUpIdleSites()
	if len(cl.hosts) == 2 {
		cl.run(quietPeriod + sec) // the leaders move to the mnode's host (R44)
	}
	cl.markFault()
	for _, g := range cl.groups {
		if cl.until(cl.between(100*ms, 400*ms), func() bool { return !g.arbitratorIdle() }) {
			cl.fail("R45", "the idle group %d engages the arbitrator without a fault", g.id)
		}
	}
	cl.wantLeaderChanges(0)
	cl.load.interval = 20 * ms
	switch s := cl.randomSite(); cl.pick(3) {
	case 0:
		cl.loseSite(s.other())
		cl.run(sec - noiseGap)
		cl.startLoad()
		cl.wantServedFrom("R45", s, noiseGap)
	case 1:
		cl.setPrimary(s)
		cl.run(maxPlacementDelay + 2*noiseGap)
		cl.startLoad()
		cl.wantServedFrom("R45", s, 2*noiseGap)
	default: // one replica stops, while its host keeps sending the heartbeats of other groups
		g := cl.groups[len(cl.groups)-1]
		h := g.host(g.initial[0].Replica)
		h.mayFail = true
		h.post(core.Failed{Group: g.id, Err: constError("injected fault")})
		cl.run(400*ms + electionGap)
		cl.startLoad()
		cl.wantService(noiseGap)
	}
}

// idlePair checks that shared heartbeats do not delay the failover of a pair without sites.
func idlePair(cl *cluster) {
	cl.setUp(2, 5)
	for _, h := range cl.hosts {
		h.post(core.Placement{ShareHeartbeats: true})
	}
	cl.load.on = false
	cl.run(cl.between(500*ms, sec))
	cl.leader().pause()
	cl.run(electionGap - noiseGap)
	cl.startLoad()
	cl.wantService(noiseGap)
}

// idleChaos injects random faults while the groups alternate between writes and idle periods.
func idleChaos(cl *cluster) {
	cl.setUpIdleSites()
	cl.load.interval = 500 * ms
	cl.startLoad()
	c, d := &chaos{cluster: cl}, cl.between(2*sec, 4*sec)
	for range 2 {
		c.later(cl.between(0, d), c.injectSiteFault)
	}
	c.injectFaults(d)
	cl.heal()
	cl.load.interval = 150 * ms
	cl.wantService(3 * sec)
	cl.wantArbitratorIdle(6 * sec)
}
