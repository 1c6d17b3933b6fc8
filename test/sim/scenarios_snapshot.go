package main

import "github.com/tarbitrator/tarbitrator/consensus/core"

// snapshotScenarios covers replicas that are too far behind to catch up from the log (R3).
func snapshotScenarios() []scenario {
	return []scenario{
		{"long-absence", withShortLog(longAbsence)},
		{"absence-with-tight-disk", absenceWithTightDisk},
		{"pinned-log-chaos", pinnedLogChaos},
		{"tight-disks-chaos", tightDisksChaos},
		{"crash-before-install", withShortLog(crashBeforeInstall)},
		{"snapshot-with-faults", withShortLog(snapshotWithFaults)},
		{"snapshots-both-ways", withShortLog(snapshotsBothWays)},
		{"slow-snapshot", withShortLog(slowSnapshot)},
		{"both-return-without-witness", withShortLog(bothReturnWithoutWitness)},
		{"long-absence-after-shutdown", withShortLog(longAbsenceAfterShutdown)},
		{"replace-with-snapshot", withShortLog(func(cl *cluster) {
			cl.run(4 * sec) // until the start of the log is compacted
			f := cl.follower()
			cl.crash(f)
			cl.run(300 * ms)
			cl.replaceAndKill(f)
			cl.wantSnapshots(1)
		})},
	}
}

// withShortLog is like pair, but retains almost no log for an offline replica.
func withShortLog(run func(*cluster)) func(*cluster) {
	return func(cl *cluster) {
		cl.conf.KeepForReplicaBytes = 256
		cl.conf.CatchUpTimeout = 500 * ms
		cl.setUp(2, 1)
		if cl.chance(0.5) {
			cl.startClients(2)
		}
		run(cl)
	}
}

// wantSnapshots checks that the scenario has really installed at least n snapshots.
func (cl *cluster) wantSnapshots(n int) {
	if cl.snapshotsInstalled < n {
		cl.fail("R3", "%d snapshots were installed, want at least %d", cl.snapshotsInstalled, n)
	}
}

// longAbsence has a follower catch up from a snapshot and then lead without the other host.
func longAbsence(cl *cluster) {
	l, f := cl.leader(), cl.follower()
	cl.crash(f)
	cl.run(cl.between(5*sec, 8*sec))
	cl.markFault()
	f.start()
	cl.wantArbitratorIdle(6 * sec)
	cl.wantGap(noiseGap)
	cl.wantSnapshots(1)
	cl.markFault()
	cl.crash(l)
	cl.run(3 * sec)
	cl.wantGap(electionGap)
	l.start()
	cl.wantArbitratorIdle(8 * sec)
}

// absenceWithTightDisk is a long absence during which the whole log would be retained if disk
// space were not low.
func absenceWithTightDisk(cl *cluster) {
	cl.conf.KeepForReplicaBytes = 1 << 30
	cl.setUp(2, 1)
	l, f := cl.leader(), cl.follower()
	cl.crash(f)
	l.post(core.DiskTight{KeepBytes: 256})
	cl.run(cl.between(5*sec, 8*sec))
	l.post(core.DiskTight{})
	f.start()
	cl.wantArbitratorIdle(6 * sec)
	cl.wantSnapshots(1)
	cl.crash(l)
	cl.wantService(3 * sec)
}

// tightDisksChaos makes leaders and followers compact their logs at random moments during faults.
func tightDisksChaos(cl *cluster) {
	cl.setUp(2, 1)
	cl.startClients(2)
	c := &chaos{cluster: cl}
	setKeepBytes := func(h *host, keepBytes int) {
		if h.up {
			h.post(core.DiskTight{KeepBytes: uint64(keepBytes)})
		}
	}
	for range 30 {
		c.later(cl.between(0, 8*sec), func() { setKeepBytes(c.randomHost(), 64*cl.pick(4)) })
	}
	c.injectFaults(8 * sec)
	for _, h := range cl.hosts {
		setKeepBytes(h, 0)
	}
	c.healAndCheck()
	c.continueWithDeadMember(2)
}

// bothReturnWithoutWitness needs a snapshot from a host that died right after a write and cannot
// commit anything until the follower has that snapshot.
func bothReturnWithoutWitness(cl *cluster) {
	l, f, a := cl.leader(), cl.follower(), cl.arb()
	cl.crash(f)
	cl.run(cl.between(5*sec, 8*sec))
	g := cl.groups[0]
	acks := g.acks
	cl.untilPrecise(sec, func() bool { return g.acks > acks })
	cl.crash(l)
	cl.crash(a)
	cl.run(cl.between(0, sec))
	l.start()
	f.start()
	cl.wantService(8 * sec)
	cl.wantApplied(4 * sec)
	cl.wantSnapshots(1)
	a.start()
	cl.wantArbitratorIdle(8 * sec)
}

// longAbsenceAfterShutdown is a long absence after a clean shutdown. The host's state is fully
// checkpointed and ahead of the commit index in its log. The other host has restarted since, so it
// cannot supply that commit index either.
func longAbsenceAfterShutdown(cl *cluster) {
	l, f := cl.leader(), cl.follower()
	f.shutDown()
	cl.run(cl.between(5*sec, 8*sec))
	cl.crash(l)
	cl.run(cl.between(0, sec))
	l.start()
	cl.wantService(2 * sec)
	cl.maxChunkDelay = 300 * ms // so that a checkpoint precedes the snapshot
	f.start()
	cl.wantArbitratorIdle(12 * sec)
	cl.wantSnapshots(1)
	cl.markFault()
	cl.crash(l)
	cl.run(3 * sec)
	cl.wantGap(electionGap)
	l.start()
	cl.wantArbitratorIdle(8 * sec)
}

// slowSnapshot makes a transfer take much longer than the log is retained for an offline replica.
// The log must be pinned for the reader, or every snapshot would be too old on arrival.
func slowSnapshot(cl *cluster) {
	cl.startClients(1)
	f := cl.follower()
	cl.crash(f)
	cl.run(cl.between(5*sec, 6*sec))
	cl.maxChunkDelay = 450 * ms
	cl.markFault()
	f.start()
	cl.wantArbitratorIdle(16 * sec)
	cl.wantGap(noiseGap)
	cl.wantSnapshots(1)
	if cl.snapshotsInstalled > 2 { // one may have been in transit when the first entries were missed
		cl.fail("R3", "%d snapshots were installed on a host that was offline once", cl.snapshotsInstalled)
	}
}

// crashBeforeInstall cuts a follower's power when it has stored a snapshot, but its WAL does not
// refer to that yet. The follower must restart with its old state (R3).
func crashBeforeInstall(cl *cluster) {
	f := cl.follower()
	cl.crash(f)
	cl.run(cl.between(5*sec, 6*sec))
	f.start()
	cl.untilPrecise(2*sec, func() bool { // times out if the log suffices to catch up
		r := f.replicas[cl.groups[0].id]
		return r != nil && len(r.snapshots) > 0
	})
	f.powerOff()
	cl.run(cl.between(0, 200*ms))
	cl.heal()
	cl.wantService(3 * sec)
	cl.wantArbitratorIdle(12 * sec)
}

// snapshotWithFaults injects faults while a snapshot is in transit.
func snapshotWithFaults(cl *cluster) {
	f := cl.follower()
	cl.crash(f)
	cl.run(cl.between(5*sec, 6*sec))
	f.start()
	for range 1 + cl.pick(5) {
		begun := cl.snapshotsStarted
		cl.until(2*sec, func() bool { return cl.snapshotsStarted > begun })
		cl.run(cl.between(0, 150*ms))
		switch cl.pick(6) {
		case 0, 1:
			f.dieAfter(1 + cl.pick(60))
		case 2:
			cl.crash(cl.leader())
		case 3:
			cl.net.cutBoth(&cl.hosts[0].box, &cl.hosts[1].box)
		case 4:
			f.pause()
		default:
			cl.net.loss = 0.3
		}
		cl.run(cl.between(0, 1200*ms))
		if cl.chance(0.5) && f.up {
			cl.crash(f)
			cl.run(cl.between(0, 200*ms))
		}
		cl.heal()
	}
	cl.wantService(3 * sec)
	cl.wantArbitratorIdle(12 * sec)
	cl.run(500 * ms) // let the frames that a cut delayed arrive, including the leader's
	l := cl.leader()
	cl.markFault()
	cl.crash(l)
	cl.run(3 * sec)
	cl.wantGap(electionGap)
}

// snapshotsBothWays takes each host offline in turn.
func snapshotsBothWays(cl *cluster) {
	for range 3 {
		l, f := cl.leader(), cl.follower()
		cl.crash(f)
		cl.run(cl.between(4500*ms, 6*sec))
		f.start()
		cl.wantArbitratorIdle(8 * sec)
		cl.markFault()
		cl.crash(l)
		cl.run(cl.between(sec, 2*sec))
		cl.wantGap(electionGap)
		cl.heal()
		cl.wantArbitratorIdle(8 * sec)
	}
	cl.wantSnapshots(2)
}
