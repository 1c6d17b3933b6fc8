package main

import (
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file has the scenarios for two sites. Each draws its layout from the seed (see setUpSites).
// The invariants S2 to S7 are in docs/internals/sites.md.

func siteScenarios() []scenario {
	return []scenario{
		{"sites-loss", siteLoss},
		{"sites-cut", sitesCut},
		{"sites-flapping", sitesFlapping},
		{"sites-switchover", siteSwitchover},
		{"sites-switchover-engaged", switchoverWhileEngaged},
		{"sites-primary-behind", primaryBehind},
		{"sites-damaged-host", primaryHostDamaged},
		{"sites-degrade", sitesDegrade},
		{"sites-without-mnode", siteLossWithoutMnode},
		{"sites-chaos", sitesChaos},
		{"sites-placement", sitesPlacement},
		{"sites-replica-lowered", sitesReplicaLowered},
		{"sites-idle", idleGroups},
		{"sites-idle-chaos", idleChaos},
	}
}

// siteScenario returns the site scenarios in turn.
func siteScenario(n uint64) scenario {
	all := siteScenarios()
	return all[n%uint64(len(all))]
}

// siteLoss checks that the loss of either site interrupts writes for less than a second, whichever
// site is preferred (S4).
func siteLoss(cl *cluster) {
	cl.setUpSites(cl.randomPrimary(), 0, 0)
	lost := cl.randomSite()
	cl.markFault()
	cl.loseSite(lost)
	cl.wantServedFrom("S4", lost.other(), sec)
	cl.run(sec)
	cl.wantGap(sec)
}

// sitesCut separates the sites while both reach the arbitrator, sometimes during a switchover. One
// site must serve all groups within 2 s, and keep them after the other has stopped waiting (S7).
func sitesCut(cl *cluster) {
	cl.setUpSites(cl.randomPrimary(), 0, 0)
	if cl.chance(0.3) {
		cl.setPrimary(cl.randomSite())
		cl.run(cl.between(0, maxPlacementDelay))
	}
	cl.betweenSites(cl.net.cutBoth)
	cl.run(noiseGap) // writes in flight complete
	since := cl.now
	if !cl.until(2*sec-noiseGap, func() bool { return cl.servingSite(since) != "" }) {
		cl.dump()
		cl.fail("S7", "no site serves all groups within 2 s after the cut")
	}
	winner := cl.servingSite(since)
	cl.run(cl.conf.SilentAfter)
	for _, h := range cl.hosts { // includes leaders that have not noticed their successors
		for _, g := range cl.groups {
			g.checkMode(h)
		}
	}
	cl.load.interval = 200 * ms
	cl.run(since + 3*sec - cl.now)
	cl.wantServedFrom("S7", winner, 400*ms)
}

// sitesFlapping checks that leaders return to the primary site only after its link has been up for
// a quiet period (S6).
func sitesFlapping(cl *cluster) {
	primary := cl.randomSite()
	cl.setUpSites(primary, 0)
	cl.isolateSite(primary)
	cl.run(noiseGap) // writes in flight complete
	cl.wantServedFrom("S4", primary.other(), sec-noiseGap)
	cl.load.interval = 150 * ms
	for range 2 {
		cl.net.healAll()
		cl.run(cl.between(50*ms, quietPeriod))
		cl.betweenSites(cl.net.cutBoth)
		cl.run(cl.between(300*ms, 700*ms))
		cl.wantServedFrom("S6", primary.other(), sec)
	}
	cl.net.healAll()
	cl.wantServedFrom("S6", primary, 10*sec)
}

// siteSwitchover changes the primary site, and sometimes changes it back before all hosts know.
// All leaders must end in the final primary site and stay there (S5), without an outage.
func siteSwitchover(cl *cluster) {
	cl.setUpSites("", 0, degradeNever)
	cl.markFault()
	primary, limit := cl.randomSite(), 300*ms
	cl.setPrimary(primary)
	for range cl.pick(3) {
		cl.run(cl.between(ms, 2*maxPlacementDelay))
		// A host with the older Placement may return a group, which then waits for a quiet period.
		primary, limit = primary.other(), 300*ms+quietPeriod
		cl.setPrimary(primary)
	}
	cl.run(maxPlacementDelay + noiseGap)
	cl.wantServedFrom("S5", primary, limit)
	cl.wantGap(silentGap)
	cl.markFault()
	cl.load.interval = 200 * ms
	cl.run(quietPeriod + noiseGap)
	cl.wantLeaderChanges(0)
}

// switchoverWhileEngaged changes the primary site just after a short cut. The leaders must move
// although the backoff of R18 keeps the arbitrator engaged (S5).
func switchoverWhileEngaged(cl *cluster) {
	cl.conf.HealthyFor = 3 * sec
	cl.setUpSites("", 0)
	from := cl.randomSite()
	cl.setPrimary(from)
	cl.run(maxPlacementDelay)
	cl.wantServedFrom("S5", from, sec)
	cl.betweenSites(cl.net.cutBoth)
	cl.run(cl.conf.SilentAfter + cl.conf.Tick)
	cl.net.healAll()
	cl.setPrimary(from.other())
	cl.run(maxPlacementDelay)
	cl.wantServedFrom("S5", from.other(), sec+quietPeriod)
}

// primaryBehind prefers a site whose hosts respond but store no entries. A transfer to them would
// block writes until it times out, so none may start before they have caught up (S4).
func primaryBehind(cl *cluster) {
	cl.setUpSites("", 0)
	behind := cl.randomSite()
	cl.setPrimary(behind.other())
	cl.run(maxPlacementDelay)
	cl.wantServedFrom("S5", behind.other(), sec)
	setFull := func(full bool) {
		for _, h := range cl.hostsIn(behind) {
			h.post(core.DiskSpace{Full: full})
		}
	}
	setFull(true)
	cl.run(stallGap)
	cl.markFault()
	cl.setPrimary(behind)
	cl.run(700 * ms)
	cl.wantGap(2 * noiseGap)
	cl.wantLeaderChanges(0)
	setFull(false)
	cl.wantServedFrom("S5", behind, 6*sec)
}

// primaryHostDamaged prefers a site in which one host declines leadership. Each group that has another
// voter in that site must still move there (S5).
func primaryHostDamaged(cl *cluster) {
	cl.setUpSites("", 0)
	cl.setPrimary(siteB)
	cl.run(maxPlacementDelay)
	cl.wantServedFrom("S5", siteB, sec)
	hosts := cl.hostsIn(siteA)
	damaged := hosts[cl.pick(len(hosts))]
	damaged.post(core.DiskDamaged{Damaged: true})
	cl.setPrimary(siteA)
	cl.load.interval = 200 * ms
	cl.run(maxPlacementDelay + 2*quietPeriod + sec)
	for _, g := range cl.groups {
		leader := g.leader()
		if leader == nil || leader == damaged {
			cl.fail("S4", "group %d has no leader on a healthy host", g.id)
		}
		for _, h := range hosts {
			if _, member := h.machine.View(g.id); member && h != damaged && h != leader {
				cl.fail("S5", "group %d is not led by the healthy host of the primary site", g.id)
			}
		}
	}
}

// sitesDegrade loses a site or the link. A vgroup with DEGRADE NEVER must serve reads, and writes
// once the site is back; recordAck checks S3. A timed DEGRADE must block writes for its duration.
func sitesDegrade(cl *cluster) {
	wait := cl.between(500*ms, 1500*ms)
	cl.setUpSites(cl.randomPrimary(), degradeNever, wait)
	never, timed := cl.groups[1], cl.groups[2]
	if cl.chance(0.3) {
		cl.betweenSites(cl.net.cutBoth)
	} else {
		cl.loseSite(cl.randomSite())
	}
	lifted := func() bool { return !timed.inBothSites(timed.acked) }
	// until polls, and can run past its limit, so the time of the acknowledgement decides.
	if earliest := cl.now + wait; cl.until(wait, lifted) && timed.ackedAt < earliest {
		cl.fail("S3", "group %d acknowledges a single copy before its DEGRADE time of %v", timed.id, wait)
	}
	if !cl.until(2*sec, lifted) {
		cl.fail("I9", "group %d acknowledges nothing 2 s after its DEGRADE time", timed.id)
	}
	if reads := never.reads; !cl.until(2*sec, func() bool { return never.reads > reads }) {
		cl.fail("I9", "group %d serves no reads while DEGRADE NEVER blocks its writes", never.id)
	}
	cl.heal()
	cl.wantService(3 * sec)
}

// siteLossWithoutMnode checks that a vgroup fails over although the mnode cannot. It first waits
// 2 s for the mnode.
func siteLossWithoutMnode(cl *cluster) {
	cl.setUpSites(cl.randomPrimary(), 0)
	lost := cl.randomSite()
	for _, h := range cl.hostsIn(lost.other()) {
		h.mayFail = true
		h.post(core.Failed{Group: id.Mnode, Err: constError("injected fault")})
	}
	cl.group(id.Mnode).dropped = true
	cl.loseSite(lost)
	cl.run(noiseGap)
	cl.wantService(2*sec + electionGap)
}

// sitesChaos adds faults of whole sites and changes of the primary site to the faults of chaos.
func sitesChaos(cl *cluster) {
	cl.setUpSites(cl.randomPrimary(), []time.Duration{0, 500 * ms}[cl.pick(2)], degradeNever)
	cl.load.interval = cl.between(40*ms, 120*ms)
	if cl.chance(0.3) {
		cl.startClients(1)
	}
	c, d := &chaos{cluster: cl}, cl.between(3*sec, 6*sec)
	for range 4 {
		c.later(cl.between(0, d), c.injectSiteFault)
	}
	c.injectFaults(d)
	cl.heal()
	cl.wantService(3 * sec) // two elections in a row, and DEGRADE waits for the second copy
	cl.wantArbitratorIdle(6 * sec)
}

func (c *chaos) injectSiteFault() {
	switch cl := c.cluster; cl.pick(3) {
	case 0:
		cl.setPrimary(cl.randomPrimary())
	case 1:
		cl.betweenSites(cl.net.cutBoth)
		c.later(cl.between(20*ms, 2500*ms), func() { cl.betweenSites(cl.net.healBoth) })
	default:
		cl.loseSite(cl.randomSite())
		c.later(cl.between(20*ms, 2500*ms), func() { cl.heal() })
	}
}
