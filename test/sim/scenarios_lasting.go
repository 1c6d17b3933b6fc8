package main

import (
	"slices"
	"time"
)

// This file has scripted scenarios with one fault that does not end.

func lastingScenarios() []scenario {
	return []scenario{
		{"lasting-lag", lastingLag},
		{"lasting-hiccups", lastingHiccups},
		{"lasting-slow-witness", lastingSlowWitness},
		{"lasting-cut", lastingCut},
		{"lasting-cut-busy", pauseJustAfterCut},
		{"lasting-slow-disks", lastingSlowDisks},
		{"lasting-mtu", warnsOfFrameLimit},
		{"lasting-distance", warnsOfDistance},
		{"lasting-flapping", warnsOfFlapping},
		{"lasting-healthy", staysOK},
	}
}

// hiccup freezes m for d.
func (cl *cluster) hiccup(m faultTarget, d time.Duration) {
	m.pause()
	cl.run(d)
	m.resume()
}

// lastingLag pauses a follower that always responds later than the arbitrator. It must return to
// sync under steady writes, stay there, and be able to take over (R17).
func lastingLag(cl *cluster) {
	cl.conf.KeepForReplicaBytes = 1 << 30
	cl.setUp(2, 1)
	l, f, g := cl.leader(), cl.follower(), cl.groups[0]
	f.store.slow = cl.between(0, 40*ms)
	cl.net.setExtraRTT(&f.box, cl.between(20*ms, 100*ms))
	cl.net.setOrdered(&l.box, &f.box)
	cl.run(sec)
	cl.hiccup(f, 600*ms)
	cl.wantArbitratorIdle(3 * sec)
	if cl.until(3*sec, func() bool { return !g.arbitratorIdle() }) {
		cl.fail("R17", "a follower that is merely slow has lost its copy")
	}
	l.powerOff()
	cl.run(noiseGap)
	cl.wantService(2 * sec)
}

// lastingHiccups checks that the pair is soon in sync again, however often its follower pauses (R18).
func lastingHiccups(cl *cluster) {
	cl.conf.KeepForReplicaBytes = 1 << 30
	cl.setUp(2, 1)
	cl.load.interval = 100 * ms
	for n := range 8 {
		cl.hiccup(cl.follower(), 350*ms)
		if !cl.until(2500*ms, cl.groups[0].arbitratorIdle) {
			cl.fail("R18", "not in sync 2.5 s after pause %d", n+1)
		}
		cl.run(sec)
	}
}

// lastingSlowWitness checks that one host serves with an arbitrator that needs up to 2 s for a sync (R47).
func lastingSlowWitness(cl *cluster) {
	cl.setUp(2, 2)
	cl.load.interval = 100 * ms
	syncTime := cl.between(400*ms, 2*sec)
	cl.arb().slow = syncTime
	cl.run(cl.between(0, 10*sec)) // the hosts may not have noticed yet
	victim := cl.pick(2)
	cl.crash(cl.hosts[victim])
	if survivor := cl.hosts[1-victim]; cl.chance(0.3) {
		cl.crash(survivor)
		survivor.start()
	}
	cl.run(noiseGap)
	cl.wantService(3*sec + 10*syncTime)
	cl.markFault()
	cl.run(10 * sec)
	cl.wantLeaderChanges(0)
	cl.wantGap(2*syncTime + noiseGap)
}

// lastingCut cuts the link between the hosts, and then disturbs the serving host or the arbitrator.
// One host must lead all groups afterwards, whether some of them were written to or none (R44).
func lastingCut(cl *cluster) {
	cl.setUp(2, 4)
	cl.load.on = false
	cl.until(20*sec, cl.oneHostLeads)
	cl.run(sec)
	l := cl.leader()
	cl.net.cutBoth(&l.box, &cl.follower().box)
	cl.run(cl.between(sec, 4*sec))
	if cl.chance(0.5) {
		cl.writeTo(l, cl.groups[cl.pick(len(cl.groups))], 1)
		cl.run(200 * ms)
	}
	disturbed := []faultTarget{l, cl.arb()}[cl.pick(2)]
	if cl.chance(0.5) {
		cl.crash(disturbed)
	}
	cl.hiccup(disturbed, cl.between(300*ms, 2*sec))
	disturbed.start()
	cl.wantOneSide()
}

// pauseJustAfterCut pauses the leader at about the time when its one busy group engages the arbitrator (R44).
func pauseJustAfterCut(cl *cluster) {
	cl.setUp(2, 4)
	cl.load.on = false
	cl.until(20*sec, cl.oneHostLeads)
	cl.run(cl.between(sec, 6*sec))
	l, f, busy := cl.leader(), cl.follower(), cl.groups[cl.pick(len(cl.groups))]
	cl.net.cut(&f.box, &l.box)
	cl.writeTo(l, busy, 1) // the follower stores it, but the leader does not learn that
	cl.run(5 * ms)
	cl.net.cut(&l.box, &f.box)
	if cl.chance(0.5) {
		cl.writeTo(l, busy, 1)
	}
	cl.run(cl.between(100*ms, 400*ms))
	cl.hiccup(l, 1300*ms)
	cl.wantOneSide()
}

func (cl *cluster) oneHostLeads() bool {
	l := cl.groups[0].leader()
	return l != nil && !slices.ContainsFunc(cl.groups, func(g *group) bool { return g.leader() != l })
}

func (cl *cluster) wantOneSide() {
	cl.run(5 * sec)
	if !cl.oneHostLeads() {
		cl.dump()
		cl.fail("R44", "the hosts are cut apart, and neither leads all groups")
	}
}

// lastingSlowDisks checks that a disk that completes its syncs does not count as hung (R43).
func lastingSlowDisks(cl *cluster) {
	cl.setUp(2, 1)
	cl.load.interval = 100 * ms
	for _, h := range cl.hosts {
		h.store.slow = 300 * ms
	}
	for range 400 {
		cl.run(25 * ms)
		if slices.ContainsFunc(cl.hosts, func(h *host) bool { return h.machine.DiskHung() > 0 }) {
			cl.fail("R43", "a disk with syncs of 300 ms counts as hung")
		}
	}
	l := cl.leader()
	cl.crash(cl.arb())
	cl.crash(l)
	cl.run(sec)
	l.start()
	cl.wantService(15 * sec)
}
