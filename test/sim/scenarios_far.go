package main

import "time"

// distantWitnessScenarios puts the arbitrator at a round-trip time of up to a second, while the
// data hosts are close to each other (R47). Only steps that need its answer may take longer.
func distantWitnessScenarios() []scenario {
	distant := func(run func(cl *cluster, rtt time.Duration)) func(*cluster) {
		return func(cl *cluster) {
			cl.witnessRTT = cl.between(50*ms, sec)
			cl.setUp(2, 1)
			cl.run(20 * sec) // until both hosts have measured the round trip
			run(cl, cl.witnessRTT)
		}
	}
	return []scenario{
		{"far-witness-chaos", func(cl *cluster) {
			cl.witnessRTT = cl.between(50*ms, sec)
			if cl.chance(0.5) {
				cl.conf = cl.conf.WithTimeouts(cl.between(100*ms, 500*ms), 50*ms)
			}
			chaosScenario(2, false)(cl)
		}},
		{"far-witness-leader-power", distant(func(cl *cluster, rtt time.Duration) {
			l := cl.leader()
			cl.markFault()
			l.powerOff()
			cl.run(electionGap + 5*rtt)
			cl.wantGap(electionGap + 4*rtt) // pre-vote, vote, the first entry, the first write
			cl.run(10 * sec)
			cl.wantLeaderChanges(1)
			cl.markFault()
			cl.run(5 * sec)
			cl.wantGap(noiseGap + 2*rtt)
			l.start()
			cl.wantArbitratorIdle(6 * sec)
		})},
		{"far-witness-leader-killed", distant(func(cl *cluster, rtt time.Duration) {
			l := cl.leader()
			cl.markFault()
			l.kill()
			cl.run(10 * sec)
			cl.wantGap(refusedGap + 4*rtt)
			cl.wantLeaderChanges(1)
			l.start()
			cl.wantArbitratorIdle(6 * sec)
		})},
		{"far-witness-follower-power", distant(func(cl *cluster, rtt time.Duration) {
			f := cl.follower()
			cl.load.on = cl.chance(0.5) // an idle leader must also stay the leader
			cl.markFault()
			f.powerOff()
			cl.run(10 * sec)
			if cl.load.on {
				cl.wantGap(silentGap + 2*rtt)
			}
			cl.wantLeaderChanges(0)
			cl.startLoad()
			f.start()
			cl.wantArbitratorIdle(6 * sec)
			cl.wantLeaderChanges(0)
		})},
		{"far-witness-in-sync", distant(func(cl *cluster, _ time.Duration) {
			cl.markFault()
			cl.run(20 * sec)
			cl.wantGap(noiseGap)
			cl.transfer()
			cl.run(2 * sec)
			cl.wantGap(noiseGap)
			cl.wantLeaderChanges(1)
		})},
		{"far-witness-leader-disk-hangs", distant(func(cl *cluster, rtt time.Duration) {
			l := cl.leader()
			cl.markFault()
			l.hang(time.Hour)
			cl.run(8*sec + 4*rtt)
			cl.wantGap(stallGap + 4*rtt)
			cl.wantService(sec)
		})},
		{"far-witness-lossy-line", lossyLineFailover},
		{"far-witness-moves", func(cl *cluster) { // the latency rises while the arbitrator is engaged
			cl.setUp(2, 1)
			cl.follower().powerOff()
			cl.run(sec)
			cl.witnessRTT = cl.between(500*ms, sec)
			cl.net.setExtraRTT(&cl.arb().box, cl.witnessRTT)
			cl.run(10 * sec)
			cl.wantService(sec)
			cl.markFault()
			cl.run(10 * sec)
			cl.wantLeaderChanges(0)
		}},
	}
}
