package main

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// spareChaos adds takeovers by a spare arbitrator (R55) and tarbitrator forget (R54) to the random faults
// of a pair. Afterwards the pair must survive the loss of its arbitrator, and then that of a data host.
func spareChaos(cl *cluster) {
	cl.setUpPlanned("W", "V")
	if cl.chance(0.5) {
		cl.startClients(3)
	}
	c, m := &chaos{cluster: cl}, cl.master
	c.extraFault = c.disturbArbitrators
	c.injectFaults(cl.between(10*sec, 20*sec))
	cl.heal()
	cl.wantService(2 * sec)
	m.wantWitnesses()

	lost := m.activeArbitrator()
	lost.powerOff()
	for end := cl.now + 10*sec; m.activeArbitrator() == lost; cl.run(sec) {
		if cl.now > end {
			cl.dump()
			cl.fail("R55", "the spare does not take over from %s", lost.name)
		}
		m.skipTakeoverDelay()
	}
	m.wantWitnesses()
	c.randomHost().powerOff()
	cl.run(noiseGap) // writes in flight complete
	cl.wantService(2 * sec)
}

// skipTakeoverDelay lets a minute pass for the planner alone. A real minute would outlast the other faults.
func (m *master) skipTakeoverDelay() { m.skipped += time.Minute }

func (c *chaos) disturbArbitrators() {
	cl, m := c.cluster, c.cluster.master
	active := m.activeArbitrator()
	switch cl.pick(5) {
	case 0:
		active.kill()
		c.later(cl.between(500*ms, 3*sec), active.start)
	case 1: // the other host can still get its vote
		h := c.randomHost()
		cl.net.cutBoth(&h.box, &active.box)
		cl.net.drop(&h.box, &active.box)
		c.later(cl.between(500*ms, 3*sec), func() { cl.net.healBoth(&h.box, &active.box) })
	case 2:
		c.forgetAt(cl.arbs[cl.pick(len(cl.arbs))])
	}
	c.later(cl.between(0, 500*ms), m.skipTakeoverDelay)
}

// forgetAt makes an arbitrator forget the cluster, sometimes with a crash on the way. The cluster
// then returns, and repeats its enrollments.
func (c *chaos) forgetAt(a *witness) {
	cl := c.cluster
	if cl.chance(0.3) {
		a.dieAfter(1 + cl.pick(4))
		c.later(cl.between(20*ms, sec), a.start)
	}
	a.forget()
	for _, g := range cl.groups {
		for _, r := range g.current().voters() {
			if g.arb(r) == a {
				c.later(cl.between(0, sec), func() { g.enroll(c.randomHost(), r, false) })
			}
		}
	}
}

// wantWitnesses checks that the active arbitrator, and no other, gets a vote in every group.
func (m *master) wantWitnesses() {
	cl := m.cluster
	unfinished := func(g *group) bool {
		a := m.activeArbitrator()
		votes := func(r id.Replica) bool { return g.arb(r) == a && a.durable.holds(g.id, r, 0, 0) }
		record, _ := m.view.Group(g.id)
		changing := g.current().joint() || len(record.Members) != len(cl.hosts)+1
		return changing || !slices.ContainsFunc(g.current().in, votes)
	}
	if !cl.until(20*sec, func() bool { return !slices.ContainsFunc(cl.groups, unfinished) }) {
		cl.dump()
		cl.fail("I9", "%s does not vote in all groups within 20 s", m.activeArbitrator().name)
	}
	cl.wantArbitratorIdle(6 * sec)
}
