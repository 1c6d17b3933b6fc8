package main

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// announceDelay is the age at which peers can recognize a backup as stale: the announcement
// interval plus a margin for delivery.
const announceDelay = lastSeenInterval + 300*ms

// staleDirScenarios covers directories that were restored from a backup or started twice (R30,
// R42).
func staleDirScenarios() []scenario {
	return []scenario{
		{"stale-dir", pair(staleDir)},
		{"stale-dir-beside-leader", pair(staleDirBesideLeader)},
		{"recent-backup-beside-leader", pair(recentBackupBesideLeader)},
		{"stale-dir-of-three", staleDirOfThree},
		{"clone-of-running-host", pair(cloneOfRunningHost)},
		{"copied-while-stopped", pair(cloneOfStoppedHost)},
		{"stale-witness-in-sync", pair(staleWitnessInSync)},
		{"stale-witness-async", pair(staleWitnessAsync)},
		{"stale-witness-without-leader", pair(staleWitnessWithoutLeader)},
	}
}

// wantRefused checks R42: within d, a peer refuses the directory of h as stale and h stops.
func (cl *cluster) wantRefused(h *host, d time.Duration) {
	if !cl.until(d, func() bool { return h.dir.stale }) {
		cl.fail("R42", "the stale directory of %s is not refused within %v", h.name, d)
	}
}

// wantTainted checks R30: within d, the arbitrator learns that its directory is stale.
func (cl *cluster) wantTainted(a *witness, d time.Duration) {
	ok := cl.until(d, func() bool {
		for _, r := range a.durable {
			if !r.Tainted && !r.Retired {
				return false
			}
		}
		return len(a.durable) > 0
	})
	if !ok {
		cl.fail("R30", "the stale directory of %s is not refused within %v", a.name, d)
	}
}

// crash kills m or powers it off, at random.
func (cl *cluster) crash(m faultTarget) {
	if cl.chance(0.5) {
		m.kill()
	} else {
		m.powerOff()
	}
}

// staleDir restores a follower while only the arbitrator can detect that. The arbitrator may have
// restarted since the backup.
func staleDir(cl *cluster) {
	l, f := cl.leader(), cl.follower()
	b := f.backup()
	if cl.chance(0.5) {
		cl.run(cl.between(announceDelay, 12*sec))
	} else {
		cl.run(cl.between(announceDelay+lastSeenInterval, 16*sec)) // announced and saved
		cl.crash(cl.arb())
		cl.run(cl.between(10*ms, 400*ms))
		cl.arb().start()
	}
	cl.crash(l)
	cl.crash(f)
	f.restore(b)
	cl.run(100 * ms)
	f.start()
	cl.wantRefused(f, 2*sec)
	cl.wantNoAcks(3 * sec)
	cl.markFault()
	l.start()
	cl.wantService(3 * sec)
}

// staleDirBesideLeader is the usual case: the other host keeps serving, and a new member replaces
// the stale one.
func staleDirBesideLeader(cl *cluster) {
	g, f := cl.groups[0], cl.follower()
	b, old := f.backup(), f.replicas[1].id
	cl.run(cl.between(announceDelay, 12*sec))
	cl.markFault()
	cl.crash(f)
	cl.run(cl.between(400*ms, sec)) // until it no longer counts as responsive
	f.restore(b)
	f.start()
	cl.wantRefused(f, 2*sec)
	cl.run(sec)
	cl.wantGap(silentGap)
	cl.replaceStaleHost(g, old)
}

// replaceStaleHost replaces a refused directory with a new host, as an operator would.
func (cl *cluster) replaceStaleHost(g *group, old id.Replica) {
	t := g.replaceData(old, cl.newHost("C"))
	if !cl.until(10*sec, t.done) {
		cl.dump()
		cl.fail("I9", "the stale host is not replaced within 10 s")
	}
	cl.wantArbitratorIdle(8 * sec)
	cl.markFault()
	cl.leader().powerOff()
	cl.run(3 * sec)
	cl.wantGap(electionGap)
}

// recentBackupBesideLeader restores a backup younger than announceDelay, which may go undetected.
// The leader knows which entries the replica acknowledged, so nothing is lost. The replica either
// stops by itself or rejoins under a new leader.
func recentBackupBesideLeader(cl *cluster) {
	g, f := cl.groups[0], cl.follower()
	b, old := f.backup(), f.replicas[1].id
	cl.run(cl.between(20*ms, announceDelay))
	cl.markFault()
	cl.crash(f)
	cl.run(cl.between(400*ms, sec)) // until it no longer counts as responsive
	f.restore(b)
	f.start()
	cl.run(3 * sec)
	cl.wantGap(stallGap)
	cl.replaceStaleHost(g, old)
}

// staleDirOfThree has no arbitrator that would know the log positions. A and B make progress while
// C lags. Then B is restored from a backup and starts without A. Only C's record of B's log
// sequence keeps B and C from losing the entries that A and B acknowledged.
func staleDirOfThree(cl *cluster) {
	cl.setUp(3, 1)
	a := cl.leader()
	var b, c *host
	for _, h := range cl.hosts {
		switch {
		case h == a:
		case b == nil:
			b = h
		default:
			c = h
		}
	}
	cl.net.cutBoth(&a.box, &c.box)
	cl.load.on = false
	cl.run(cl.between(100*ms, 400*ms))
	copied := b.backup()
	if cl.chance(0.5) {
		cl.run(cl.between(announceDelay, 8*sec)) // B restarts, so the backup is from an earlier start
		cl.crash(b)
		cl.run(cl.between(10*ms, 100*ms))
		b.start()
	}
	if cl.chance(0.5) { // many writes, or one
		cl.load.interval = cl.between(10*ms, 100*ms)
		cl.startLoad()
		cl.run(cl.between(200*ms, 2*sec))
	} else {
		acks := cl.groups[0].acks
		cl.load.interval = 100 * ms
		cl.startLoad()
		cl.until(sec, func() bool { return cl.groups[0].acks > acks })
	}
	cl.load.on = false
	cl.run(announceDelay + cl.between(0, 4*sec))
	if cl.chance(0.5) { // C saves B's sequence and restarts
		cl.run(lastSeenInterval)
		cl.crash(c)
		cl.run(cl.between(10*ms, 100*ms))
		c.start()
		cl.run(200 * ms)
	}
	cl.crash(b)
	cl.crash(a)
	cl.net.healAll()
	b.restore(copied)
	cl.run(cl.between(0, 500*ms))
	b.start()
	cl.startLoad()
	cl.wantNoAcks(4 * sec)
	cl.wantRefused(b, 0)
	cl.markFault()
	a.start()
	cl.wantService(3 * sec)
}

// cloneOfRunningHost starts a clone of a host that is still running.
func cloneOfRunningHost(cl *cluster) {
	h := cl.hosts[cl.pick(2)]
	b := h.backup()
	cl.run(cl.between(announceDelay, 12*sec))
	cl.markFault()
	t := h.startClone(b)
	cl.wantRefused(t, 2*sec)
	cl.run(4 * sec)
	if h.dir.stale {
		cl.fail("R42", "%s is refused because a clone of it was started", h.name)
	}
	cl.wantGap(noiseGap)
	cl.wantLeaderChanges(0)
}

// cloneOfStoppedHost starts a directory and an exact clone. Neither is older, so either the second
// to connect is refused, or each is refused by a different peer.
func cloneOfStoppedHost(cl *cluster) {
	h := cl.hosts[cl.pick(2)]
	cl.crash(h)
	b := h.backup()
	cl.run(cl.between(100*ms, 2*sec))
	h.copied, h.mayFail = true, true
	t := h.startClone(b)
	cl.run(cl.between(0, 100*ms))
	h.start()
	ok := cl.until(3*sec, func() bool { return h.dir.stale || t.dir.stale })
	if !ok {
		cl.fail("R42", "%s runs twice", h.name)
	}
	cl.wantService(3 * sec)
}

// staleWitnessInSync checks that the leader detects a stale arbitrator from the generation in its
// answers. Service continues, and the arbitrator is wiped and enrolled again.
func staleWitnessInSync(cl *cluster) {
	g, a := cl.groups[0], cl.arb()
	b, was := a.backup(), a.written
	cl.run(cl.between(announceDelay, 12*sec))
	if a.written == was {
		return // nothing was written, so the backup is not stale
	}
	cl.markFault()
	cl.crash(a)
	cl.run(cl.between(0, sec))
	a.restore(b)
	a.start()
	cl.wantTainted(a, 2*sec)
	cl.wipeAndRestartWitness()
	t := g.replaceWitness(g.witnessID(), a)
	if !cl.until(5*sec, t.done) {
		cl.fail("I9", "the arbitrator is not replaced within 5 s")
	}
	cl.wantGap(noiseGap)
	cl.wantArbitratorIdle(6 * sec)
	cl.markFault()
	cl.leader().powerOff()
	cl.run(3 * sec)
	cl.wantGap(electionGap)
}

// staleWitnessAsync restores the arbitrator while it is the only other member of the leader's
// majority. The leader has seen its acknowledgements, so it must detect the rollback.
func staleWitnessAsync(cl *cluster) {
	f, a := cl.follower(), cl.arb()
	cl.crash(f)
	cl.run(cl.between(0, sec))
	b := a.backup()
	cl.run(cl.between(500*ms, 4*sec))
	cl.crash(a)
	a.restore(b)
	cl.run(cl.between(0, 300*ms))
	a.start()
	cl.wantTainted(a, 2*sec)
	cl.wantNoAcks(2 * sec)
	cl.markFault()
	f.start()
	cl.wantService(3 * sec)
}

// staleWitnessWithoutLeader restores the arbitrator after the leader, which saw its newest
// generation, has died. The generation announced to the follower is recent enough.
func staleWitnessWithoutLeader(cl *cluster) {
	l, a := cl.leader(), cl.arb()
	b := a.backup()
	cl.run(generationInterval + cl.between(announceDelay, 8*sec))
	cl.crash(l)
	a.powerOff()
	a.restore(b)
	cl.run(cl.between(0, 100*ms))
	a.start()
	cl.wantTainted(a, 2*sec)
	cl.wantNoAcks(3 * sec)
	cl.markFault()
	l.start()
	cl.wantService(3 * sec)
}
