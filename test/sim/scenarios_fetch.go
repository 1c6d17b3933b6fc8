package main

import "github.com/tarbitrator/tarbitrator/consensus/core"

// fetches are stories of replicas that the log can't help any more (R3).
func fetches() []scenario {
	return []scenario{
		{"long-absence", short(longAbsence)},
		{"absence-with-tight-disk", absenceWithTightDisk},
		{"held-log-chaos", heldLogChaos},
		{"tight-disks-chaos", tightDisksChaos},
		{"copy-under-fire", short(copyUnderFire)},
		{"copies-both-ways", short(copiesBothWays)},
		{"slow-copy", short(slowCopy)},
		{"both-return-without-witness", short(bothReturnWithoutWitness)},
		{"long-absence-of-who-left", short(longAbsenceOfWhoLeft)},
		{"replace-with-copy", short(func(cl *cluster) {
			cl.run(4 * sec) // the log begins later now
			f := cl.follow()
			cl.stop(f)
			cl.run(300 * ms)
			cl.replaceAndKill(f)
			cl.wantCopies(1)
		})},
	}
}

// short is a pair that keeps hardly any log for those who are away.
func short(run func(*cluster)) func(*cluster) {
	return func(cl *cluster) {
		cl.conf.KeepForReplicaBytes = 256
		cl.conf.ReturnWithin = 500 * ms
		cl.cell(2, 1)
		if cl.chance(0.5) {
			cl.startClients(2)
		}
		run(cl)
	}
}

// wantCopies makes sure that the story is the one it claims to be.
func (cl *cluster) wantCopies(n int) {
	if cl.copiesInstalled < n {
		cl.fail("R3", "%d states were copied, want %d", cl.copiesInstalled, n)
	}
}

// longAbsence ends with a copy, and then the one that was away leads alone.
func longAbsence(cl *cluster) {
	l, f := cl.lead(), cl.follow()
	cl.stop(f)
	cl.run(cl.between(5*sec, 8*sec))
	cl.fault()
	f.start()
	cl.wantShut(6 * sec)
	cl.wantGap(noise)
	cl.wantCopies(1)
	cl.fault()
	cl.stop(l)
	cl.run(3 * sec)
	cl.wantGap(electionGap)
	l.start()
	cl.wantShut(8 * sec)
}

// absenceWithTightDisk is a long absence for which all of the log would be kept, if there
// were room.
func absenceWithTightDisk(cl *cluster) {
	cl.conf.KeepForReplicaBytes = 1 << 30
	cl.cell(2, 1)
	l, f := cl.lead(), cl.follow()
	cl.stop(f)
	l.post(core.DiskTight{KeepBytes: 256})
	cl.run(cl.between(5*sec, 8*sec))
	l.post(core.DiskTight{})
	f.start()
	cl.wantShut(6 * sec)
	cl.wantCopies(1)
	cl.stop(l)
	cl.wantService(3 * sec)
}

// tightDisksChaos has leaders and followers drop their logs at any moment of any fault.
func tightDisksChaos(cl *cluster) {
	cl.cell(2, 1)
	cl.startClients(2)
	c := &chaos{cluster: cl}
	tell := func(h *host, keepBytes int) {
		if h.up {
			h.post(core.DiskTight{KeepBytes: uint64(keepBytes)})
		}
	}
	for range 30 {
		c.later(cl.between(0, 8*sec), func() { tell(c.host(), 64*cl.pick(4)) })
	}
	c.storm(8 * sec)
	for _, h := range cl.hosts {
		tell(h, 0)
	}
	c.calm()
	c.afterDeath(2)
}

// bothReturnWithoutWitness needs a copy of a host that died right after a write and
// can't commit anything before that copy is there.
func bothReturnWithoutWitness(cl *cluster) {
	l, f, a := cl.lead(), cl.follow(), cl.arb()
	cl.stop(f)
	cl.run(cl.between(5*sec, 8*sec))
	g := cl.groups[0]
	acks := g.acks
	cl.closely(sec, func() bool { return g.acks > acks })
	cl.stop(l)
	cl.stop(a)
	cl.run(cl.between(0, sec))
	l.start()
	f.start()
	cl.wantService(8 * sec)
	cl.wantApplied(4 * sec)
	cl.wantCopies(1)
	a.start()
	cl.wantShut(8 * sec)
}

// longAbsenceOfWhoLeft is that of a host that was stopped in order: its state, with a
// checkpoint of all it holds, is ahead of what its log knows to be committed. Nor can the
// other one tell it, which has started anew since.
func longAbsenceOfWhoLeft(cl *cluster) {
	l, f := cl.lead(), cl.follow()
	f.leave()
	cl.run(cl.between(5*sec, 8*sec))
	cl.stop(l)
	cl.run(cl.between(0, sec))
	l.start()
	cl.wantService(2 * sec)
	cl.pieceTakes = 300 * ms // so that there is a checkpoint before the copy
	f.start()
	cl.wantShut(12 * sec)
	cl.wantCopies(1)
	cl.fault()
	cl.stop(l)
	cl.run(3 * sec)
	cl.wantGap(electionGap)
	l.start()
	cl.wantShut(8 * sec)
}

// slowCopy takes far longer to arrive than the log is kept for those who are
// away: it waits for whoever reads, or each copy would be too old when it is here.
func slowCopy(cl *cluster) {
	cl.startClients(1)
	f := cl.follow()
	cl.stop(f)
	cl.run(cl.between(5*sec, 6*sec))
	cl.pieceTakes = 450 * ms
	cl.fault()
	f.start()
	cl.wantShut(16 * sec)
	cl.wantGap(noise)
	cl.wantCopies(1)
	if cl.copiesInstalled > 2 { // one may have been on its way when the first entries were missed
		cl.fail("R3", "%d states were copied to a host that was away once", cl.copiesInstalled)
	}
}

// copyUnderFire has everything happen while a copy is on its way.
func copyUnderFire(cl *cluster) {
	f := cl.follow()
	cl.stop(f)
	cl.run(cl.between(5*sec, 6*sec))
	f.start()
	for range 1 + cl.pick(5) {
		begun := cl.copiesBegun
		cl.until(2*sec, func() bool { return cl.copiesBegun > begun })
		cl.run(cl.between(0, 150*ms))
		switch cl.pick(6) {
		case 0, 1:
			f.fuse(1 + cl.pick(60))
		case 2:
			cl.stop(cl.lead())
		case 3:
			cl.net.cutBoth(&cl.hosts[0].box, &cl.hosts[1].box)
		case 4:
			f.pause()
		default:
			cl.net.loss = 0.3
		}
		cl.run(cl.between(0, 1200*ms))
		if cl.chance(0.5) && f.up {
			cl.stop(f)
			cl.run(cl.between(0, 200*ms))
		}
		cl.heal()
	}
	cl.wantService(3 * sec)
	cl.wantShut(12 * sec)
	cl.run(500 * ms) // what a cut has held back arrives, the word of a leader too
	l := cl.lead()
	cl.fault()
	cl.stop(l)
	cl.run(3 * sec)
	cl.wantGap(electionGap)
}

// copiesBothWays makes each host the one that was away, in turn.
func copiesBothWays(cl *cluster) {
	for range 3 {
		l, f := cl.lead(), cl.follow()
		cl.stop(f)
		cl.run(cl.between(4500*ms, 6*sec))
		f.start()
		cl.wantShut(8 * sec)
		cl.fault()
		cl.stop(l)
		cl.run(cl.between(sec, 2*sec))
		cl.wantGap(electionGap)
		cl.heal()
		cl.wantShut(8 * sec)
	}
	cl.wantCopies(2)
}
