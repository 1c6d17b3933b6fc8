package main

import "time"

// distantWitnessScenarios puts the arbitrator at a round-trip time of up to a second, while the
// data hosts are close to each other (R47). Only steps that need its answer may take longer.
func far() []scenario {
	away := func(run func(cl *cluster, way time.Duration)) func(*cluster) {
		return func(cl *cluster) {
			cl.away = cl.between(50*ms, sec)
			cl.cell(2, 1)
			cl.run(20 * sec) // until both hosts have measured the round trip
			run(cl, cl.away)
		}
	}
	return []scenario{
		{"far-witness-chaos", func(cl *cluster) {
			cl.away = cl.between(50*ms, sec)
			if cl.chance(0.5) {
				cl.conf = cl.conf.Timed(cl.between(100*ms, 500*ms), 50*ms)
			}
			chaosOf(2, false)(cl)
		}},
		{"far-witness-leader-power", away(func(cl *cluster, way time.Duration) {
			l := cl.lead()
			cl.fault()
			l.powerOff()
			cl.run(electionGap + 5*way)
			cl.wantGap(electionGap + 4*way) // pre-vote, vote, the first entry, the first write
			cl.run(10 * sec)
			cl.wantChanges(1)
			cl.fault()
			cl.run(5 * sec)
			cl.wantGap(noise + 2*way)
			l.start()
			cl.wantShut(6 * sec)
		})},
		{"far-witness-leader-killed", away(func(cl *cluster, way time.Duration) {
			l := cl.lead()
			cl.fault()
			l.kill()
			cl.run(10 * sec)
			cl.wantGap(refusedGap + 4*way)
			cl.wantChanges(1)
			l.start()
			cl.wantShut(6 * sec)
		})},
		{"far-witness-follower-power", away(func(cl *cluster, way time.Duration) {
			f := cl.follow()
			cl.load.on = cl.chance(0.5) // an idle leader must also stay the leader
			cl.fault()
			f.powerOff()
			cl.run(10 * sec)
			if cl.load.on {
				cl.wantGap(silentGap + 2*way)
			}
			cl.wantChanges(0)
			cl.startLoad()
			f.start()
			cl.wantShut(6 * sec)
			cl.wantChanges(0)
		})},
		{"far-witness-in-sync", away(func(cl *cluster, _ time.Duration) {
			cl.fault()
			cl.run(20 * sec)
			cl.wantGap(noise)
			cl.transfer()
			cl.run(2 * sec)
			cl.wantGap(noise)
			cl.wantChanges(1)
		})},
		{"far-witness-leader-disk-hangs", away(func(cl *cluster, way time.Duration) {
			l := cl.lead()
			cl.fault()
			l.hang(time.Hour)
			cl.run(8*sec + 4*way)
			cl.wantGap(stallGap + 4*way)
			cl.wantService(sec)
		})},
		{"far-witness-moves", func(cl *cluster) { // the latency rises while the arbitrator is engaged
			cl.cell(2, 1)
			cl.follow().powerOff()
			cl.run(sec)
			cl.away = cl.between(500*ms, sec)
			cl.net.move(&cl.arb().box, cl.away)
			cl.run(10 * sec)
			cl.wantService(sec)
			cl.fault()
			cl.run(10 * sec)
			cl.wantChanges(0)
		}},
	}
}
