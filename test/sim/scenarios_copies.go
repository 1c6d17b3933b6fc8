package main

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// told is how old a copy must be for others to know that the directory has gone
// further: the rhythm in which they are told, and a little for the way.
const told = keepSeenEvery + 300*ms

// copies are the stories of directories that were put back from a copy, or were
// started twice (R30, R42).
func copies() []scenario {
	return []scenario{
		{"old-copy", pair(oldCopy)},
		{"old-copy-beside-leader", pair(oldCopyBesideLeader)},
		{"young-copy-beside-leader", pair(youngCopyBesideLeader)},
		{"old-copy-of-three", oldCopyOfThree},
		{"copy-started-too", pair(copyStartedToo)},
		{"copied-while-stopped", pair(copiedWhileStopped)},
		{"witness-old-copy-in-sync", pair(witnessOldCopyInSync)},
		{"witness-old-copy-async", pair(witnessOldCopyAsync)},
		{"witness-old-copy-without-leader", pair(witnessOldCopyWithoutLeader)},
	}
}

// wantRefused is R42: somebody recognises the directory of h as an old copy, and
// it stops.
func (cl *cluster) wantRefused(h *host, d time.Duration) {
	if !cl.until(d, func() bool { return h.dir.oldCopy }) {
		cl.fail("R42", "an old copy of %s is not refused within %v", h.name, d)
	}
}

// wantTainted is R30: the arbitrator knows that its directory is an old copy.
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
		cl.fail("R30", "an old copy of %s is not refused within %v", a.name, d)
	}
}

// stop ends a process one way or another.
func (cl *cluster) stop(m mortal) {
	if cl.chance(0.5) {
		m.kill()
	} else {
		m.powerOff()
	}
}

// oldCopy leaves only the arbitrator to know, which may have been started again
// meanwhile.
func oldCopy(cl *cluster) {
	l, f := cl.lead(), cl.follow()
	b := f.backup()
	if cl.chance(0.5) {
		cl.run(cl.between(told, 12*sec))
	} else {
		cl.run(cl.between(told+keepSeenEvery, 16*sec)) // told, and written down
		cl.stop(cl.arb())
		cl.run(cl.between(10*ms, 400*ms))
		cl.arb().start()
	}
	cl.stop(l)
	cl.stop(f)
	f.restore(b)
	cl.run(100 * ms)
	f.start()
	cl.wantRefused(f, 2*sec)
	cl.wantSilence(3 * sec)
	cl.fault()
	l.start()
	cl.wantService(3 * sec)
}

// oldCopyBesideLeader is the usual case: the other host serves on, and the copy
// is replaced by a new member.
func oldCopyBesideLeader(cl *cluster) {
	g, f := cl.groups[0], cl.follow()
	b, old := f.backup(), f.replicas[1].id
	cl.run(cl.between(told, 12*sec))
	cl.fault()
	cl.stop(f)
	cl.run(cl.between(400*ms, sec)) // nobody takes it for responsive any more
	f.restore(b)
	f.start()
	cl.wantRefused(f, 2*sec)
	cl.run(sec)
	cl.wantGap(silentGap)
	cl.restoreAsNew(g, old)
}

// restoreAsNew is what the operator does about a refused directory.
func (cl *cluster) restoreAsNew(g *group, old id.Replica) {
	t := g.replaceData(old, cl.newHost("C"))
	if !cl.until(10*sec, t.done) {
		cl.dump()
		cl.fail("I9", "the old copy is not replaced within 10 s")
	}
	cl.wantShut(8 * sec)
	cl.fault()
	cl.lead().powerOff()
	cl.run(3 * sec)
	cl.wantGap(electionGap)
}

// youngCopyBesideLeader is the other side of the bound: what nobody was told yet
// may pass. The leader knows what it was acknowledged, so nothing is lost, and
// the replica stops by itself or takes part again once there is a new leader.
func youngCopyBesideLeader(cl *cluster) {
	g, f := cl.groups[0], cl.follow()
	b, old := f.backup(), f.replicas[1].id
	cl.run(cl.between(20*ms, told))
	cl.fault()
	cl.stop(f)
	cl.run(cl.between(400*ms, sec)) // nobody takes it for responsive any more
	f.restore(b)
	f.start()
	cl.run(3 * sec)
	cl.wantGap(stallGap)
	cl.restoreAsNew(g, old)
}

// oldCopyOfThree has no arbitrator that would know the positions of the log. A
// and B go on while C lags; then B comes back as it was, without A. Only what C
// has heard of B's log keeps them from forgetting what A and B acknowledged.
func oldCopyOfThree(cl *cluster) {
	cl.cell(3, 1)
	a := cl.lead()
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
		cl.run(cl.between(told, 8*sec)) // it starts once more, so the copy is of an earlier start
		cl.stop(b)
		cl.run(cl.between(10*ms, 100*ms))
		b.start()
	}
	if cl.chance(0.5) { // many writes, or one
		cl.load.every = cl.between(10*ms, 100*ms)
		cl.startLoad()
		cl.run(cl.between(200*ms, 2*sec))
	} else {
		acks := cl.groups[0].acks
		cl.load.every = 100 * ms
		cl.startLoad()
		cl.until(sec, func() bool { return cl.groups[0].acks > acks })
	}
	cl.load.on = false
	cl.run(told + cl.between(0, 4*sec))
	if cl.chance(0.5) { // what C was told is on its disk
		cl.run(keepSeenEvery)
		cl.stop(c)
		cl.run(cl.between(10*ms, 100*ms))
		c.start()
		cl.run(200 * ms)
	}
	cl.stop(b)
	cl.stop(a)
	cl.net.healAll()
	b.restore(copied)
	cl.run(cl.between(0, 500*ms))
	b.start()
	cl.startLoad()
	cl.wantSilence(4 * sec)
	cl.wantRefused(b, 0)
	cl.fault()
	a.start()
	cl.wantService(3 * sec)
}

// copyStartedToo starts a copy of a running host beside it.
func copyStartedToo(cl *cluster) {
	h := cl.hosts[cl.pick(2)]
	b := h.backup()
	cl.run(cl.between(told, 12*sec))
	cl.fault()
	t := h.twin(b)
	cl.wantRefused(t, 2*sec)
	cl.run(4 * sec)
	if h.dir.oldCopy {
		cl.fail("R42", "%s is refused because a copy of it was started", h.name)
	}
	cl.wantGap(noise)
	cl.wantChanges(0)
}

// copiedWhileStopped starts a directory and its faithful copy: none is older, so
// the second to come is refused, or each by somebody.
func copiedWhileStopped(cl *cluster) {
	h := cl.hosts[cl.pick(2)]
	cl.stop(h)
	b := h.backup()
	cl.run(cl.between(100*ms, 2*sec))
	h.copied, h.mayFail = true, true
	t := h.twin(b)
	cl.run(cl.between(0, 100*ms))
	h.start()
	ok := cl.until(3*sec, func() bool { return h.dir.oldCopy || t.dir.oldCopy })
	if !ok {
		cl.fail("R42", "%s runs twice", h.name)
	}
	cl.wantService(3 * sec)
}

// witnessOldCopyInSync is noticed by the leader, which hears the generation with
// every answer. Service goes on, and the arbitrator is emptied and enrolled anew.
func witnessOldCopyInSync(cl *cluster) {
	g, a := cl.groups[0], cl.arb()
	b, was := a.backup(), a.written
	cl.run(cl.between(told, 12*sec))
	if a.written == was {
		return // nothing was written: the copy is as good as the original
	}
	cl.fault()
	cl.stop(a)
	cl.run(cl.between(0, sec))
	a.restore(b)
	a.start()
	cl.wantTainted(a, 2*sec)
	cl.rewipe()
	t := g.replaceWitness(g.witnessSeat(), a)
	if !cl.until(5*sec, t.done) {
		cl.fail("I9", "the arbitrator is not replaced within 5 s")
	}
	cl.wantGap(noise)
	cl.wantShut(6 * sec)
	cl.fault()
	cl.lead().powerOff()
	cl.run(3 * sec)
	cl.wantGap(electionGap)
}

// witnessOldCopyAsync: the arbitrator alone holds the majority's other half. The
// leader, which heard it say so, must not be given away.
func witnessOldCopyAsync(cl *cluster) {
	f, a := cl.follow(), cl.arb()
	cl.stop(f)
	cl.run(cl.between(0, sec))
	b := a.backup()
	cl.run(cl.between(500*ms, 4*sec))
	cl.stop(a)
	a.restore(b)
	cl.run(cl.between(0, 300*ms))
	a.start()
	cl.wantTainted(a, 2*sec)
	cl.wantSilence(2 * sec)
	cl.fault()
	f.start()
	cl.wantService(3 * sec)
}

// witnessOldCopyWithoutLeader: the leader that heard the newest generation is
// gone, the follower was told of one that is new enough.
func witnessOldCopyWithoutLeader(cl *cluster) {
	l, a := cl.lead(), cl.arb()
	b := a.backup()
	cl.run(generationEvery + cl.between(told, 8*sec))
	cl.stop(l)
	a.powerOff()
	a.restore(b)
	cl.run(cl.between(0, 100*ms))
	a.start()
	cl.wantTainted(a, 2*sec)
	cl.wantSilence(3 * sec)
	cl.fault()
	l.start()
	cl.wantService(3 * sec)
}
