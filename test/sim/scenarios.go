package main

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// scenario is a named test that must pass for any seed. The bounds come from the prototype's
// results (QUORUM section 3), adjusted to the product's intervals: the leader engages the
// arbitrator after 250 ms for a silent replica and after 500 ms for a stalled one.
type scenario struct {
	name string
	run  func(*cluster)
}

// Limits on the time without an acknowledgement, shared by several scenarios.
const (
	noiseGap    = 100 * ms  // no outage: one load interval and a disk latency spike
	refusedGap  = 300 * ms  // the peer of a killed process notices at once
	silentGap   = 400 * ms  // Config.SilentAfter plus the round trip to the witness
	stallGap    = 650 * ms  // Config.StallAfter plus the round trip to the witness
	electionGap = 1100 * ms // the election timeout
)

// pair wraps run in a setup of two data hosts, an arbitrator and one group.
func pair(run func(*cluster)) func(*cluster) {
	return func(cl *cluster) {
		cl.setUp(2, 1)
		run(cl)
	}
}

// scenarios returns all scripted scenarios, grouped by topic.
func scenarios() []scenario {
	return slices.Concat(crashScenarios(), partitionScenarios(), diskScenarios(), badDiskScenarios(), linkScenarios(), staleReplicaScenarios(), staleDirScenarios(), twinScenarios(), gateScenarios(), standInScenarios(), retryScenarios(), snapshotScenarios(), membershipScenarios(), recoveryScenarios(), fourHostScenarios(), timeoutScenarios(), silenceScenarios(), distantWitnessScenarios(), maintenanceScenarios(), lastingScenarios(), powerCutScenarios())
}

func crashScenarios() []scenario {
	return []scenario{
		{"follower-killed", pair(func(cl *cluster) {
			f := cl.follower()
			cl.markFault()
			f.kill()
			cl.run(3 * sec)
			cl.wantGap(refusedGap)
			cl.wantLeaderChanges(0)
			f.start()
			cl.wantArbitratorIdle(6 * sec)
		})},
		{"follower-power", pair(func(cl *cluster) {
			f := cl.follower()
			cl.markFault()
			f.powerOff()
			cl.run(3 * sec)
			cl.wantGap(silentGap)
			cl.wantLeaderChanges(0)
			f.start()
			cl.wantArbitratorIdle(6 * sec)
		})},
		{"leader-killed", pair(func(cl *cluster) {
			l := cl.leader()
			cl.markFault()
			l.kill()
			cl.run(3 * sec)
			cl.wantGap(refusedGap)
			cl.wantLeaderChanges(1)
			l.start()
			cl.wantArbitratorIdle(6 * sec)
		})},
		{"leader-power", pair(func(cl *cluster) {
			l := cl.leader()
			cl.markFault()
			l.powerOff()
			cl.run(3 * sec)
			cl.wantGap(electionGap)
			cl.wantLeaderChanges(1)
			l.start()
			cl.wantArbitratorIdle(6 * sec)
		})},
		{"leader-leaves", pair(func(cl *cluster) {
			l := cl.leader()
			cl.markFault()
			l.shutDown()
			cl.run(190 * ms)
			if l.replicas[1].leads { // R33
				cl.fail("R33", "%s is about to stop and still leads", l.name)
			}
			cl.run(3 * sec)
			cl.wantGap(noiseGap)
			cl.wantLeaderChanges(1)
		})},
		{"witness-killed", pair(func(cl *cluster) {
			cl.markFault()
			cl.arb().kill()
			cl.run(8 * sec)
			cl.wantGap(noiseGap)
			cl.wantLeaderChanges(0)
		})},
		{"leader-dies-without-witness", pair(func(cl *cluster) { // two of three members die, then the witness returns
			l, a := cl.leader(), cl.arb()
			cl.crash(a)
			cl.run(cl.between(0, 3*sec))
			cl.crash(l)
			cl.run(cl.between(0, 5*sec))
			cl.wantNoAcks(sec)
			a.start()
			cl.wantService(electionGap)
			l.start()
			cl.wantArbitratorIdle(8 * sec)
		})},
		{"leader-frozen", pair(func(cl *cluster) {
			l := cl.leader()
			cl.markFault()
			l.pause()
			cl.run(cl.between(500*ms, 3*sec))
			l.resume()
			cl.run(2 * sec)
			cl.wantGap(electionGap)
			cl.wantArbitratorIdle(6 * sec)
		})},
		{"leader-resumes-during-election", pair(leaderResumesDuringElection)},
		{"idle-leader-frozen", idlePair},
		{"follower-frozen", pair(func(cl *cluster) {
			f := cl.follower()
			cl.markFault()
			f.pause()
			cl.run(cl.between(100*ms, 3*sec))
			f.resume()
			cl.run(2 * sec)
			cl.wantGap(silentGap)
			cl.wantLeaderChanges(0)
			cl.wantArbitratorIdle(6 * sec)
		})},
		{"both-restart-without-witness", pair(func(cl *cluster) {
			cl.arb().powerOff()
			cl.markFault()
			for _, h := range cl.hosts {
				h.powerOff()
			}
			cl.run(200 * ms)
			for _, h := range cl.hosts {
				h.start()
			}
			cl.run(3 * sec)
			cl.wantGap(1900 * ms)
		})},
		{"transfer", pair(func(cl *cluster) {
			cl.markFault()
			cl.transfer()
			cl.run(2 * sec)
			cl.wantGap(noiseGap)
			cl.wantLeaderChanges(1)
		})},
		{"transfer-then-death", pair(func(cl *cluster) {
			cl.markFault()
			cl.transfer()
			cl.run(cl.between(0, 60*ms))
			cl.hosts[cl.pick(2)].powerOff()
			cl.run(3 * sec)
			cl.wantGap(electionGap + 100*ms)
		})},
		{"false-alarm", pair(func(cl *cluster) {
			f := cl.follower()
			cl.markFault()
			cl.reportRefused(f, cl.leader())
			cl.run(2 * sec)
			cl.wantGap(200 * ms)
			cl.wantArbitratorIdle(6 * sec)
		})},
	}
}

// transfer requests a planned leader transfer (R33).
func (cl *cluster) transfer() {
	f := cl.follower()
	cl.leader().post(core.Transfer{Group: 1, To: f.replicas[1].id})
}

func partitionScenarios() []scenario {
	cut := func(name string, gap time.Duration, of func(cl *cluster) (a, b *box), both, there bool) scenario {
		return scenario{name, pair(func(cl *cluster) {
			a, b := of(cl)
			cl.markFault()
			if both || there {
				cl.net.cut(a, b)
			}
			if both || !there {
				cl.net.cut(b, a)
			}
			cl.run(cl.between(2*sec, 10*sec))
			cl.wantGap(gap)
			cl.wantLeaderChanges(0)
			cl.net.healBoth(a, b)
			cl.wantArbitratorIdle(8 * sec)
			cl.wantLeaderChanges(0)
		})}
	}
	data := func(cl *cluster) (*box, *box) { return &cl.leader().box, &cl.follower().box }
	leader := func(cl *cluster) (*box, *box) { return &cl.leader().box, &cl.arb().box }
	follower := func(cl *cluster) (*box, *box) { return &cl.follower().box, &cl.arb().box }
	return []scenario{
		cut("cut-data", silentGap, data, true, true),
		cut("cut-leader-to-follower", silentGap, data, false, true),
		cut("cut-follower-to-leader", silentGap, data, false, false),
		cut("cut-leader-witness", noiseGap, leader, true, true),
		cut("cut-leader-to-witness", noiseGap, leader, false, true),
		cut("cut-witness-to-leader", noiseGap, leader, false, false),
		cut("cut-follower-witness", noiseGap, follower, true, true),
		cut("cut-follower-to-witness", noiseGap, follower, false, true),
		cut("cut-witness-to-follower", noiseGap, follower, false, false),
		{"idle-cut-data", pair(func(cl *cluster) { // R26: the lease
			a, b := data(cl)
			cl.load.on = false
			cl.run(500 * ms)
			cl.markFault()
			cl.net.cutBoth(a, b)
			cl.run(4 * sec)
			cl.wantLeaderChanges(0)
			cl.net.healBoth(a, b)
			cl.startLoad()
			cl.wantService(2 * sec)
			cl.wantLeaderChanges(0)
		})},
		{"leader-isolated", pair(func(cl *cluster) {
			l := cl.leader()
			cl.markFault()
			cl.isolate(&l.box)
			cl.run(3 * sec)
			cl.wantGap(electionGap)
			cl.wantLeaderChanges(1)
			cl.heal()
			cl.wantArbitratorIdle(8 * sec)
		})},
		{"follower-isolated", pair(func(cl *cluster) {
			f := cl.follower()
			cl.markFault()
			cl.isolate(&f.box)
			cl.run(3 * sec)
			cl.wantGap(silentGap)
			cl.wantLeaderChanges(0)
			cl.heal()
			cl.wantArbitratorIdle(8 * sec)
			cl.wantLeaderChanges(0)
		})},
		{"flapping", pair(func(cl *cluster) {
			a, b := data(cl)
			cl.markFault()
			for range 6 {
				cl.net.cutBoth(a, b)
				cl.run(400 * ms)
				cl.net.healBoth(a, b)
				cl.run(600 * ms)
			}
			cl.wantGap(silentGap)
			cl.wantLeaderChanges(0)
		})},
		{"late-frame", lateFrame},
		{"quiet", func(cl *cluster) { // R19, R34: a healthy cluster sends its witness few messages
			cl.setUp(2, 4)
			cl.run(6 * sec)
			before := cl.arb().incoming
			cl.run(20 * sec)
			if n := cl.arb().incoming - before; n > (4+2)*5 { // 4 groups, and each of the 2 hosts may ping
				cl.fail("R19", "4 groups in sync sent their witness %d messages in 20 s", n)
			}
		}},
	}
}

// leaderResumesDuringElection resumes a frozen leader between the follower's pre-vote and its vote.
// The leader may then renew its lease at the arbitrator, which makes the election fail, and still be
// deposed by the candidate's term.
func leaderResumesDuringElection(cl *cluster) {
	l, f := cl.leader(), cl.follower()
	was, _ := f.view(1)
	cl.markFault()
	l.pause()
	cl.untilPrecise(2*sec, func() bool { s, _ := f.view(1); return s.Term > was.Term })
	l.resume()
	cl.run(2 * sec)
	cl.wantGap(electionGap)
	cl.wantArbitratorIdle(6 * sec)
}

// lateFrame redelivers a frame of an old term when the same host leads a new term and does not
// yet know the follower's log position.
func lateFrame(cl *cluster) {
	cl.conf.KeepForReplicaBytes = 1 << 30
	cl.setUp(2, 1)
	l, f, a := cl.leader(), cl.follower(), cl.arb()
	for _, o := range cl.net.boxes {
		cl.isolate(o)
	}
	late := cl.net.path(&l.box, &f.box).last
	cl.until(2*sec, func() bool { return !l.machineLeads(1) })
	cl.net.healBoth(&l.box, &a.box)
	cl.until(2*sec, func() bool { return l.machineLeads(1) })
	was, _ := f.view(1)
	cl.net.healAll()
	cl.untilPrecise(sec, func() bool { s, _ := f.view(1); return s.Term > was.Term })
	offered := cl.snapshotsOffered
	late()
	cl.wantService(2 * sec)
	cl.wantArbitratorIdle(8 * sec)
	if cl.snapshotsOffered > offered { // the leader has kept all entries that the follower lacks
		cl.fail("R13", "an answer from an old term made the leader offer a snapshot")
	}
}

func diskScenarios() []scenario {
	return []scenario{
		{"follower-disk-hangs", pair(func(cl *cluster) {
			f := cl.follower()
			cl.markFault()
			f.hang(cl.between(sec, 3*sec))
			cl.run(4 * sec)
			cl.wantGap(stallGap)
			cl.wantLeaderChanges(0)
			cl.wantArbitratorIdle(8 * sec)
		})},
		{"leader-disk-hangs", pair(func(cl *cluster) {
			l := cl.leader()
			cl.markFault()
			l.hang(cl.between(sec, 4*sec))
			cl.run(5 * sec)
			cl.wantGap(stallGap)
			cl.wantArbitratorIdle(10 * sec)
		})},
		{"leader-disk-hangs-permanently", pair(func(cl *cluster) {
			l := cl.leader()
			cl.markFault()
			l.hang(time.Hour)
			cl.run(8 * sec)
			cl.wantGap(stallGap)
			cl.wantService(sec)
		})},
		{"candidate-forgets", pair(func(cl *cluster) { // it wins with the others' votes before its own is durable
			l, f, g := cl.leader(), cl.follower(), cl.groups[0]
			was := g.newestTerm
			l.powerOff()
			f.hang(time.Hour)
			cl.run(cl.between(0, 300*ms))
			l.start() // it votes for f
			cl.untilPrecise(2*sec, func() bool { return g.newestTerm > was })
			cl.run(cl.between(0, 20*ms))
			f.powerOff()
			l.powerOff()
			f.store.hungUntil = 0
			f.start() // the arbitrator would elect it again
			cl.run(2 * sec)
			cl.heal()
			cl.wantService(2 * sec)
			cl.wantArbitratorIdle(6 * sec)
		})},
		{"follower-disk-full", pair(func(cl *cluster) {
			f := cl.follower()
			cl.load.bytes = 512
			f.store.disk.SetCapacity(f.store.disk.Used())
			cl.markFault()
			cl.run(12 * sec)
			cl.wantGap(stallGap)
			cl.wantLeaderChanges(0)
			f.store.disk.SetCapacity(0)
			cl.wantArbitratorIdle(10 * sec)
		})},
		{"leader-disk-full", pair(func(cl *cluster) { // it transfers leadership
			l := cl.leader()
			cl.load.bytes = 512
			l.store.disk.SetCapacity(l.store.disk.Used())
			cl.markFault()
			cl.run(12 * sec)
			cl.wantGap(500 * ms)
			l.store.disk.SetCapacity(0)
			cl.wantService(3 * sec)
			cl.wantArbitratorIdle(10 * sec)
		})},
		{"both-disks-slow", pair(func(cl *cluster) {
			for _, h := range cl.hosts {
				h.store.slow = 600 * ms
			}
			cl.run(5 * sec)
			cl.heal()
			cl.wantService(2 * sec)
			cl.wantArbitratorIdle(10 * sec)
		})},
		{"witness-first", pair(func(cl *cluster) { // R17 under constant load
			f := cl.follower()
			f.powerOff()
			cl.run(sec)
			f.store.slow = 4 * ms // the witness acknowledges each write before f does
			f.start()
			cl.wantArbitratorIdle(6 * sec)
		})},
		{"witness-slow", pair(func(cl *cluster) { // R12: feeds do not pile up
			f, a := cl.follower(), cl.arb()
			f.powerOff()
			a.slow = 150 * ms
			cl.load.reads = 0 // each read adds a heartbeat, which does not wait for the disk
			cl.run(sec)
			before := a.incoming
			cl.run(4 * sec)
			if n := a.incoming - before; n > 200 {
				cl.fail("R12", "a slow witness got %d messages in 4 s", n)
			}
			cl.markFault()
			cl.run(2 * sec)
			cl.wantGap(sec)
			f.start()
			a.slow = 0
			cl.wantArbitratorIdle(8 * sec)
		})},
		{"uncommitted-tail", pair(func(cl *cluster) { // R11b
			f, a := cl.follower(), cl.arb()
			f.powerOff()
			a.powerOff()
			cl.load.batch = 200
			cl.until(400*ms, func() bool { return false })
			cl.load.batch = 1
			cl.markFault()
			a.start()
			cl.run(2 * sec)
			cl.wantGap(silentGap)
			f.start()
			cl.wantArbitratorIdle(8 * sec)
		})},
		{"long-lag", pair(func(cl *cluster) { // holes 3 and R11: the state-based feed
			a := cl.arb()
			a.powerOff()
			cl.load.batch = 100
			cl.run(time.Duration(1+cl.pick(8)) * sec / 2)
			cl.load.batch = 1
			a.start()
			cl.run(200 * ms)
			f := cl.follower()
			cl.markFault()
			f.powerOff()
			cl.run(2 * sec)
			cl.wantGap(silentGap)
			cl.wantLeaderChanges(0)
			f.start()
			cl.wantArbitratorIdle(10 * sec)
		})},
	}
}

func staleReplicaScenarios() []scenario {
	return []scenario{
		{"stale-follower-alone", pair(func(cl *cluster) { // (c): the follower never wins a vote
			l, f := cl.leader(), cl.follower()
			f.powerOff()
			cl.run(2 * sec)
			l.powerOff()
			cl.run(200 * ms)
			f.start()
			cl.wantNoAcks(5 * sec)
			cl.markFault()
			l.start()
			cl.wantService(2 * sec)
			cl.wantArbitratorIdle(8 * sec)
		})},
		{"follower-back-then-leader-dies", pair(func(cl *cluster) {
			l, f := cl.leader(), cl.follower()
			f.powerOff()
			cl.run(cl.between(500*ms, 4*sec))
			f.start()
			cl.wantArbitratorIdle(8 * sec)
			cl.markFault()
			l.powerOff()
			cl.run(3 * sec)
			cl.wantGap(electionGap)
		})},
		{"alone-with-power-cycles", pair(func(cl *cluster) {
			l, f := cl.leader(), cl.follower()
			f.powerOff()
			cl.run(cl.between(100*ms, sec))
			for range 5 {
				l.powerOff()
				cl.run(cl.between(10*ms, 300*ms))
				l.start()
				cl.wantService(2500 * ms)
			}
			f.start()
			cl.wantArbitratorIdle(8 * sec)
		})},
		{"alone-with-kills", pair(func(cl *cluster) { // after a kill, the kernel still has unsynced data
			l, f := cl.leader(), cl.follower()
			f.powerOff()
			cl.run(cl.between(100*ms, sec))
			for range 4 {
				l.kill()
				cl.run(cl.between(10*ms, 100*ms))
				l.start()
				cl.run(cl.between(0, 900*ms))
				l.powerOff()
				cl.run(cl.between(10*ms, 100*ms))
				l.start()
				cl.wantService(2500 * ms)
			}
		})},
		{"witness-votes-once", pair(func(cl *cluster) { // its vote survives every crash
			for range 6 {
				cl.hosts[cl.pick(2)].powerOff()
				cl.run(cl.between(300*ms, 1200*ms))
				if cl.chance(0.5) {
					cl.arb().kill()
				} else {
					cl.arb().powerOff()
				}
				cl.run(cl.between(0, 30*ms))
				cl.arb().start()
				cl.run(cl.between(0, 500*ms))
				cl.heal()
				cl.wantService(2500 * ms)
			}
			cl.wantArbitratorIdle(8 * sec)
		})},
		{"witness-wiped-while-alone", pair(func(cl *cluster) {
			l, f := cl.leader(), cl.follower()
			f.powerOff()
			cl.run(2 * sec)
			cl.wipeAndRestartWitness()
			l.powerOff()
			f.start()
			cl.wantNoAcks(4 * sec)
			l.start()
			cl.wantService(2500 * ms)
		})},
		{"witness-wiped-during-cut", pair(func(cl *cluster) {
			l, f := cl.leader(), cl.follower()
			cl.net.cutBoth(&l.box, &f.box)
			for range 4 {
				cl.run(cl.between(200*ms, sec))
				cl.wipeAndRestartWitness()
			}
			cl.run(2 * sec)
			cl.heal()
			cl.wantService(2500 * ms)
		})},
		{"witness-wiped-in-sync", pair(func(cl *cluster) { // R41
			cl.markFault()
			cl.wipeAndRestartWitness()
			g := cl.groups[0]
			t := g.replaceWitness(g.witnessID(), cl.arb())
			if !cl.until(5*sec, t.done) {
				cl.fail("I9", "the wiped witness is not replaced within 5 s")
			}
			cl.wantGap(noiseGap)
			cl.wantArbitratorIdle(6 * sec)
			l := cl.leader()
			cl.markFault()
			l.powerOff()
			cl.run(3 * sec)
			cl.wantGap(electionGap)
		})},
		{"feed-lost", pair(func(cl *cluster) { // no single lost message blocks progress
			l, f, a := cl.leader(), cl.follower(), cl.arb()
			cl.net.cutBoth(&l.box, &a.box)
			f.powerOff()
			cl.run(cl.between(300*ms, 3*sec))
			cl.net.loss = 0.5
			cl.net.healBoth(&l.box, &a.box)
			cl.run(300 * ms)
			cl.net.loss = 0
			cl.wantService(2 * sec)
			f.start()
			cl.wantArbitratorIdle(8 * sec)
		})},
	}
}

// wipeAndRestartWitness kills the arbitrator and starts it with an empty directory.
func (cl *cluster) wipeAndRestartWitness() {
	cl.arb().kill()
	cl.arb().wipe()
	cl.arb().start()
}

// witnessID returns the replica ID of the group's witness.
func (g *group) witnessID() id.Replica {
	for _, r := range g.current().in {
		if g.assignments[r].witness {
			return r
		}
	}
	g.cluster.fail("face", "group %d has no witness", g.id)
	return 0
}
