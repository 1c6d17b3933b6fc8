package main

import (
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// chaos injects random faults. A run has 6 to 12 s of faults on all members, after which the
// cluster is healed and must serve. Then one member dies permanently, which the cluster must
// survive at once, and the others suffer more faults. Finally they are healed while that member
// stays dead, because healing every member would hide the bugs that matter.
type chaos struct {
	cluster        *cluster
	deadMember     faultTarget // permanently dead: no fault restarts it
	on             bool
	end            time.Duration // when fault injection ends
	startChange    func() bool   // starts a membership change and reports whether it could
	pendingChanges int
	extraFault     func() // if set, it replaces half of the usual faults
}

func chaosScenario(data int, membership bool) func(*cluster) {
	return func(cl *cluster) {
		groups := 1
		if data == 2 && !membership && cl.chance(0.3) {
			groups = 2
		}
		cl.setUp(data, groups)
		cl.load.interval = cl.between(10*ms, 60*ms)
		if cl.chance(0.5) {
			cl.startClients(3)
		}
		if cl.chance(0.2) {
			cl.load.batch = 1 + cl.pick(8)
		}
		c := &chaos{cluster: cl}
		if membership {
			c.startChange = c.replaceRandomMember
		}
		c.injectFaults(cl.between(6*sec, 12*sec))
		c.healAndCheck()
		if membership {
			cl.until(20*sec, func() bool { return c.pendingChanges == 0 })
			if c.pendingChanges > 0 {
				cl.dump()
				cl.fail("I9", "a change of membership is not done within 20 s after healing")
			}
			cl.wantArbitratorIdle(6 * sec)
		}
		c.continueWithDeadMember(data)
	}
}

// healAndCheck heals every member except the permanently dead one and expects service.
func (c *chaos) healAndCheck() {
	if c.deadMember != nil {
		c.cluster.heal(c.deadMember)
		c.cluster.wantService(2 * sec)
		return
	}
	c.cluster.heal()
	c.cluster.wantService(2 * sec)
	c.cluster.wantArbitratorIdle(6 * sec)
}

// continueWithDeadMember kills one member permanently and injects more faults into the others.
func (c *chaos) continueWithDeadMember(data int) {
	cl := c.cluster
	all := cl.faultTargets()
	c.deadMember = all[cl.pick(len(all))]
	cl.tracef("%s dies permanently", c.deadMember.addr().name)
	if cl.chance(0.5) {
		c.deadMember.kill()
	} else {
		c.deadMember.powerOff()
	}
	cl.wantService(2 * sec)
	c.startChange = nil
	c.injectFaults(cl.between(2*sec, 5*sec))
	c.healAndCheck()
	c.deadMember.start()
	c.deadMember = nil
	cl.wantArbitratorIdle(8 * sec)
}

// injectFaults injects a random fault every 50 to 700 ms for d.
func (c *chaos) injectFaults(d time.Duration) {
	cl := c.cluster
	c.on, c.end = true, cl.now+d
	cl.after(d, func() { c.on = false })
	for cl.now < c.end {
		if c.extraFault != nil && cl.chance(0.5) {
			c.extraFault()
		} else {
			c.injectFault()
		}
		cl.run(min(cl.between(50*ms, 700*ms), c.end-cl.now))
	}
}

// victim returns a random member that is not permanently dead.
func (c *chaos) victim() faultTarget {
	all := c.cluster.faultTargets()
	for {
		if m := all[c.cluster.pick(len(all))]; m != c.deadMember {
			return m
		}
	}
}

func (c *chaos) randomHost() *host {
	for {
		if h, ok := c.victim().(*host); ok {
			return h
		}
		if h, ok := c.deadMember.(*host); ok && len(c.cluster.hosts) == 1 {
			return h
		}
	}
}

// later schedules the end of a fault. It is skipped if fault injection has ended by then.
func (c *chaos) later(d time.Duration, do func()) {
	c.cluster.after(d, func() {
		if c.on {
			do()
		}
	})
}

func (c *chaos) injectFault() {
	cl := c.cluster
	switch n := cl.pick(100); {
	case n < 22:
		m := c.victim()
		switch cl.pick(3) {
		case 0:
			m.kill()
		case 1:
			m.powerOff()
		default:
			m.dieAfter(1 + cl.pick(100))
		}
		c.later(cl.between(20*ms, 2*sec), m.start)
	case n < 40:
		c.cutRandomLinks()
	case n < 50:
		m := c.victim()
		m.pause()
		c.later(cl.between(20*ms, 2*sec), m.resume)
	case n < 60:
		h := c.randomHost()
		if cl.chance(0.5) {
			h.hang(cl.between(50*ms, 2500*ms))
			break
		}
		h.store.slow = cl.between(ms, 100*ms)
		c.later(cl.between(100*ms, 2*sec), func() { h.store.slow = 0 })
	case n < 64 && len(cl.arbs) > 0:
		cl.arb().slow = cl.between(ms, 200*ms)
		c.later(cl.between(100*ms, 2*sec), func() { cl.arb().slow = 0 })
	case n < 70:
		cl.net.loss = cl.rng.Float64() * 0.3
		if cl.chance(0.5) {
			cl.net.slow = cl.between(0, 50*ms)
		}
		c.later(cl.between(100*ms, 2*sec), func() { cl.net.loss, cl.net.slow = 0, 0 })
	case n < 76:
		c.transfer()
	case n < 80:
		c.spuriousDisconnect()
	case n < 83:
		h := c.randomHost()
		if h.up && !h.paused && cl.now+300*ms < c.end { // the shutdown ends before fault injection does
			h.shutDown()
			c.later(cl.between(300*ms, 2*sec), h.start)
		}
	case n < 87:
		c.blackout()
	case n < 88 && cl.skewed:
		h := c.randomHost()
		h.skew = cl.between(-time.Hour, time.Hour)
		cl.tracef("the clock of %s steps to %v", h.name, h.skew)
	case n < 90:
		was := cl.load.batch
		cl.load.batch = 1 + cl.pick(50)
		cl.after(cl.between(50*ms, 500*ms), func() { cl.load.batch = was })
	default:
		if c.startChange == nil || c.pendingChanges > 0 || !c.startChange() {
			cl.run(cl.between(0, 500*ms))
		}
	}
}

// cutRandomLinks isolates one member, or cuts one link in one or both directions.
func (c *chaos) cutRandomLinks() {
	cl := c.cluster
	a, d := c.victim().addr(), cl.between(20*ms, 2500*ms)
	if cl.chance(0.2) {
		cl.isolate(a)
		c.later(d, func() {
			for _, o := range cl.net.boxes {
				cl.net.healBoth(a, o)
			}
		})
		return
	}
	b := cl.net.boxes[cl.pick(len(cl.net.boxes))]
	if a == b {
		return
	}
	switch cl.pick(3) {
	case 0:
		cl.net.cut(a, b)
	case 1:
		cl.net.cut(b, a)
	default:
		cl.net.cutBoth(a, b)
	}
	c.later(d, func() { cl.net.healBoth(a, b) })
}

func (c *chaos) transfer() {
	for _, g := range c.cluster.groups {
		l := g.leader()
		if l == nil {
			continue
		}
		for _, r := range g.current().in {
			if h := g.host(r); h != nil && h != l && c.cluster.chance(0.5) {
				l.post(core.Transfer{Group: g.id, To: r})
				break
			}
		}
	}
}

func (c *chaos) spuriousDisconnect() {
	h := c.randomHost()
	for _, o := range c.cluster.hosts {
		if o != h && h.up {
			c.cluster.reportRefused(h, o)
			return
		}
	}
}

// reportRefused notifies h that its connection to other was refused, even if other is alive.
func (cl *cluster) reportRefused(h, other *host) {
	if p := cl.net.path(&h.box, &other.box); p.conn != 0 {
		p.conn = 0
		h.post(core.Link{Peer: other.uuid, State: peer.LinkRefused})
		cl.net.dialSoon(&h.box, &other.box)
	}
}

// blackout powers off all data hosts at once.
func (c *chaos) blackout() {
	cl := c.cluster
	for _, h := range cl.hosts {
		if faultTarget(h) != c.deadMember && h.up {
			h.powerOff()
			c.later(cl.between(20*ms, time.Second), h.start)
		}
	}
}

// replaceRandomMember starts to replace a data host or the arbitrator, dead or alive, with a new
// one. It reports whether a change was started.
func (c *chaos) replaceRandomMember() bool {
	cl, g := c.cluster, c.cluster.groups[0]
	if len(cl.net.boxes) > 9 || g.current().joint() {
		return false
	}
	in := g.current().in
	old := in[cl.pick(len(in))]
	a, h := g.arb(old), g.host(old)
	switch {
	case a != nil:
		fresh := cl.newWitness(string(rune('W' - len(cl.arbs))))
		g.replaceWitness(old, fresh).ended = func() { c.retireWitness(a) }
	case h != nil:
		fresh := cl.newHost(string(rune('A' + len(cl.hosts))))
		g.replaceData(old, fresh).ended = func() { c.pendingChanges-- }
		if cl.chance(0.3) {
			h.powerOff()
		}
	default:
		return false
	}
	c.pendingChanges++
	return true
}

// retireWitness permanently stops an arbitrator that was replaced.
func (c *chaos) retireWitness(old *witness) {
	old.kill()
	old.removed = true
	c.pendingChanges--
	for i, a := range c.cluster.arbs { // move the active arbitrator to the front
		if !a.removed {
			c.cluster.arbs[0], c.cluster.arbs[i] = c.cluster.arbs[i], c.cluster.arbs[0]
			break
		}
	}
}

// creation tests R40 with delayed and duplicated orders, and hosts that die in between.
func creation(cl *cluster) {
	cl.newHost("A")
	cl.newHost("B")
	cl.newWitness("W")
	cl.run(100 * ms)
	cl.bootstrapGroup(id.Mnode, cl.hosts, cl.arbs)
	cl.load = lightLoad()
	cl.startLoad()
	cl.wantService(3 * sec)
	for n := range 3 {
		cl.createVgroup(id.Group(n + 2))
	}
	cl.heal()
	// A power cut may have undone a Form. A real host repeats it whenever it compares its replicas with the metadata.
	for _, g := range cl.groups {
		for _, h := range cl.hosts {
			h.post(core.Form{Group: g.id})
		}
	}
	cl.wantService(2 * sec)
	cl.wantArbitratorIdle(6 * sec)
}

// createVgroup creates a vgroup as the mnode leader does: the group is first creating, then
// formed, and orders are repeated until they are confirmed.
func (cl *cluster) createVgroup(gid id.Group) {
	g := cl.newGroup(gid)
	g.dropped = true // hidden from clients until it is formed
	var voters []id.Replica
	for _, b := range []*box{&cl.hosts[0].box, &cl.hosts[1].box, &cl.arb().box} {
		r := g.assignReplicaID(b)
		voters = append(voters, r)
		g.initial = append(g.initial, g.member(r))
	}
	g.setInitialVoters(voters...)
	formed := false
	confirmed := map[*host]bool{}
	order := func(h *host, r id.Replica) {
		cl.after(cl.between(0, 300*ms), func() {
			switch {
			case !h.up || h.replicas[gid] != nil:
			case formed || confirmed[h]:
				cl.tracef("%s refuses to create group %d again", h.name, gid) // R40
			default:
				h.create(g, r, false)
			}
		})
	}
	create := func() bool {
		for i, h := range cl.hosts {
			if h.store.durable[gid] != nil {
				confirmed[h] = true
			} else if !confirmed[h] {
				order(h, voters[i])
			}
		}
		return len(confirmed) == 2
	}
	form := func() bool {
		formed = true
		all := true
		for _, h := range cl.hosts {
			s, there := h.view(gid)
			if h.up && there && !s.Formed {
				cl.after(cl.between(0, 200*ms), func() { h.post(core.Form{Group: gid}) })
			}
			all = all && there && s.Formed
		}
		return all
	}
	t := cl.startTask("creation of group "+itoa(uint64(gid)), g.enrolledBy(cl.groups[0], voters[2]), create, form)
	c := &chaos{cluster: cl, on: true}
	for end := cl.now + 2*sec; cl.now < end; cl.run(cl.between(50*ms, 500*ms)) {
		if h := c.randomHost(); cl.chance(0.6) {
			h.powerOff()
			c.later(cl.between(20*ms, 400*ms), h.start)
		}
	}
	cl.heal()
	if !cl.until(10*sec, t.done) {
		cl.dump()
		cl.fail("I9", "group %d is not formed within 10 s after healing", gid)
	}
	g.dropped = false
	g.gapSince = cl.now
}
