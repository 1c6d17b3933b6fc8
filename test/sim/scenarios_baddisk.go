package main

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file checks the rules for a slow disk (R51), for one that keeps entries from being applied (R43), and for one
// that is too full for rows (R52).

const (
	slowSync       = 150 * ms
	slowDiskLimit  = 15 * sec // until the cluster has reacted to a slow disk
	moderateWrites = 40 * ms  // load interval; it keeps these long scenarios cheap
)

func badDiskScenarios() []scenario {
	return []scenario{
		{"slow-disk", slowDisk},
		{"slow-disk-false-alarm", slowDiskFalseAlarm},
		{"slow-disk-own-work", slowDiskWithOwnWork},
		{"stuck-leader", stuckLeader},
		{"long-entry", longEntry},
		{"full-host-withdraws", fullHostWithdraws},
	}
}

// setUpBadDisk starts hosts with two groups, and returns a random host. In half of the runs, that
// host is preferred as the leader.
func (cl *cluster) setUpBadDisk(hosts int) *host {
	cl.conf.KeepForReplicaBytes = 1 << 30
	cl.setUp(hosts, 2)
	cl.load.interval = moderateWrites
	bad := cl.hosts[cl.pick(hosts)]
	var p core.Placement
	otherRank := cl.pick(2)
	for _, h := range cl.hosts {
		placed := core.PlacedHost{UUID: h.uuid}
		if h != bad {
			placed.Rank = otherRank
		}
		p.Hosts = append(p.Hosts, placed)
	}
	for _, h := range cl.hosts {
		h.post(p)
	}
	cl.run(cl.conf.StableFor + 2*sec)
	cl.markFault()
	return bad
}

// wantMode checks that, throughout d, all groups have the given mode and a leader other than bad.
func (cl *cluster) wantMode(rule string, want core.Mode, bad *host, d time.Duration) {
	wrong := func(g *group) bool {
		l := g.leader()
		return l == nil || l == bad || l.status(g.id).Mode != want
	}
	if cl.until(d, func() bool { return slices.ContainsFunc(cl.groups, wrong) }) {
		cl.dump()
		cl.fail(rule, "a group is not in mode %v with a leader on a good disk", want)
	}
}

// slowDisk checks that a slow disk loses its leaderships but not its copy, even if some of its syncs
// are fast, and that it is trusted again only after a while.
func slowDisk(cl *cluster) {
	hosts := 2
	if cl.chance(0.25) {
		hosts = 4
	}
	bad := cl.setUpBadDisk(hosts)
	fastFor := cl.between(0, 2*slowSync)
	for range slowDiskLimit / sec {
		bad.store.slow = 0
		cl.run(fastFor)
		bad.store.slow = slowSync
		cl.run(sec - fastFor)
	}
	if !bad.machine.DiskSlow() {
		cl.fail("R51", "the disk of %s does not count as slow", bad.name)
	}
	cl.wantLeaderChanges(1)
	cl.markFault()
	cl.wantMode("R51", core.ModeSync, bad, 3*sec)
	bad.store.slow, cl.load.interval = 0, 500*ms
	cl.wantMode("R51", core.ModeSync, bad, 25*sec)
	cl.wantLeaderChanges(0)
}

// slowDiskFalseAlarm checks that nothing changes if both disks are slow, or one is for a few seconds.
func slowDiskFalseAlarm(cl *cluster) {
	busy, both := cl.setUpBadDisk(2), cl.chance(0.5)
	if both {
		for _, h := range cl.hosts {
			h.store.slow = cl.between(slowSync/2, slowSync)
		}
		cl.wantMode("R51", core.ModeSync, nil, slowDiskLimit)
	} else {
		busy.store.slow = slowSync
		cl.wantMode("R51", core.ModeSync, nil, 5*sec)
	}
	cl.heal()
	cl.wantMode("R51", core.ModeSync, nil, 10*sec)
	cl.wantLeaderChanges(0)
}

// slowDiskWithOwnWork checks that a host with background work blames its disk only if that stays slow without the work.
func slowDiskWithOwnWork(cl *cluster) {
	busy, isSlow := cl.setUpBadDisk(2), cl.chance(0.5)
	writeBack := cl.between(0, 20*sec) // the disk still has this much to do when the work pauses
	var workedAt time.Duration
	for end := cl.now + 55*sec; cl.now < end && !busy.machine.DiskSlow(); cl.run(100 * ms) {
		if !busy.machine.WantsLull() {
			workedAt = cl.now
		}
		busy.post(core.OwnWork{})
		busy.store.slow = 0
		if isSlow || cl.now <= workedAt+writeBack {
			busy.store.slow = slowSync
		}
	}
	if busy.machine.DiskSlow() != isSlow {
		cl.fail("R51", "the disk of %s: slow %t, but it counts as slow: %t", busy.name, isSlow, !isSlow)
	}
	cl.heal()
}

// stuckLeader checks that a leader that applies nothing hands over, and that its successor stays if it gets stuck too.
func stuckLeader(cl *cluster) {
	cl.setUpBadDisk(2)
	first := cl.leader()
	end := cl.now + 25*sec
	first.appliesFrom = end
	cl.run(7 * sec)
	cl.wantMode("R43", core.ModeSync, first, sec)
	if first.machine.ApplyStuck() == 0 {
		cl.fail("R43", "%s does not report that it is stuck", first.name)
	}

	cl.wantLeaderChanges(1)
	cl.markFault()
	if cl.chance(0.5) {
		cl.leader().appliesFrom = end
	}
	cl.run(end - cl.now + sec)
	cl.wantLeaderChanges(0)
}

// longEntry checks that nothing changes while both hosts need long for an entry, even if the leader needs three times as long.
func longEntry(cl *cluster) {
	cl.setUpBadDisk(2)
	cl.load.interval = 500 * ms
	took := cl.between(3*sec, 8*sec)
	for _, h := range cl.hosts {
		h.appliesFrom = cl.now + took
	}
	leader := cl.leader()
	cl.writeTo(leader, cl.groups[0], 1)
	leader.appliesFrom = cl.now + cl.between(took, 3*took)
	if cl.until(leader.appliesFrom-cl.now+sec, func() bool { return leader.machine.ApplyStuck() > 0 }) {
		cl.fail("R43", "%s reports a long entry as a hung disk", leader.name)
	}
	cl.wantLeaderChanges(0)
}

// fullHostWithdraws checks that a host that withdraws from a vgroup leads nothing and stores no
// entries of it, but stays in sync in the mnode.
func fullHostWithdraws(cl *cluster) {
	full := cl.setUpBadDisk(2)
	full.post(core.Withdraw{Groups: []id.Group{2}})
	cl.run(3 * sec)
	stored := full.status(2).Last
	cl.run(12 * sec)
	l := cl.leader()
	if l == full || full.status(2).Last != stored || l.status(1).Mode != core.ModeSync || l.status(2).Mode != core.ModeAsync {
		cl.dump()
		cl.fail("R52", "%s has not withdrawn from exactly group 2", full.name)
	}
	cl.wantGap(stallGap)
	cl.wantLeaderChanges(1)
	full.post(core.Withdraw{})
	cl.wantArbitratorIdle(6 * sec)
}
