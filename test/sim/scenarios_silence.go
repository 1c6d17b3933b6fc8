package main

import (
	"time"
)

// silenceScenarios tests the host heartbeat (R49), and the failover from a silent host (R50).
func silenceScenarios() []scenario {
	return []scenario{
		{"silent-leader", func(cl *cluster) { silentLeader(cl, 2, 0) }},
		// A candidate can lack entries or be ahead of the other voters' ticks, and lose its turn.
		{"silent-leader-four", func(cl *cluster) { silentLeader(cl, 4, 3*cl.conf.Tick) }},
		{"jittery-leader", pair(jitteryLeader)},
		{"alone-traffic", aloneTraffic},
	}
}

// silentLeader freezes or isolates a host, and checks that no group waits for a random timeout.
func silentLeader(cl *cluster, hosts int, turns time.Duration) {
	cl.conf.FailoverAfter = 250 * ms
	cl.setUp(hosts, 3)
	l := cl.leader()
	cl.markFault()
	if cl.chance(0.5) {
		l.pause()
	} else {
		cl.isolate(&l.box)
	}
	cl.run(sec)
	cl.wantGap(250*ms + turns + noiseGap)
	cl.wantLeaderChanges(1)
	cl.heal()
	cl.wantArbitratorIdle(6 * sec)
}

// jitteryLeader checks that a host whose pauses grow gradually keeps its leadership.
func jitteryLeader(cl *cluster) {
	l := cl.leader()
	cl.markFault()
	for _, pause := range []time.Duration{140 * ms, 220 * ms, 350 * ms} {
		l.pause()
		cl.run(pause)
		l.resume()
		cl.run(sec)
	}
	cl.wantLeaderChanges(0)
}

// aloneTraffic checks that the messages of a surviving host do not grow with its groups.
func aloneTraffic(cl *cluster) {
	cl.setUp(2, 6)
	cl.load.on = false
	f := cl.follower()
	f.kill()
	cl.run(2 * sec)
	cl.markFault()
	before := cl.arb().incoming
	cl.run(4 * sec)
	if n := cl.arb().incoming - before; n > 4*10 {
		cl.fail("R49", "a host with 6 idle groups sent its witness %d messages in 4 s", n)
	}
	cl.wantLeaderChanges(0)
	cl.startLoad()
	cl.wantService(noiseGap)
	f.start()
}
