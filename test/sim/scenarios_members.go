package main

import (
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

func membershipScenarios() []scenario {
	return []scenario{
		{"replace-dead-follower", pair(func(cl *cluster) {
			f := cl.follower()
			f.powerOff()
			cl.run(300 * ms)
			cl.replaceAndKill(f)
		})},
		{"replace-dead-leader", pair(func(cl *cluster) {
			l := cl.leader()
			l.powerOff()
			cl.run(1500 * ms)
			cl.replaceAndKill(l)
		})},
		{"replace-witness-then-death", pair(func(cl *cluster) {
			g, old := cl.groups[0], cl.arb()
			old.powerOff()
			cl.run(sec)
			fresh := cl.newWitness("V")
			cl.run(100 * ms)
			cl.markFault()
			t := g.replaceWitness(g.witnessID(), fresh)
			if !cl.until(5*sec, t.done) {
				cl.fail("I9", "the witness is not replaced within 5 s")
			}
			cl.wantGap(noiseGap)
			cl.wantArbitratorIdle(6 * sec)
			cl.markFault()
			cl.hosts[cl.pick(2)].powerOff()
			cl.run(3 * sec)
			cl.wantGap(electionGap)
		})},
		{"growth", growth},
		{"creation", creation},
		{"alone", func(cl *cluster) { // R39: a lone leader and its reads
			cl.setUp(1, 1)
			cl.load.anyHostReads, cl.load.interval = 1, 2*ms
			for range 6 {
				cl.run(cl.between(100*ms, 600*ms))
				cl.hosts[0].store.slow = cl.between(0, 50*ms) // leaves time to read before the first entry is applied
				cl.hosts[0].die(cl.chance(0.5))
				cl.run(cl.between(10*ms, 100*ms))
				cl.hosts[0].start()
				cl.wantService(2500 * ms)
			}
		}},
		{"lost-replica", lostReplica},
		{"led-by-outgoing-replica", pair(ledByOutgoingReplica)},
		{"slow-newcomer", pair(slowLearner)},
		{"together", func(cl *cluster) { // R44
			cl.setUp(2, 3)
			cl.load.interval = 100 * ms
			f := cl.follower()
			for _, g := range cl.groups[1:] {
				cl.leader().post(core.Transfer{Group: g.id, To: f.replicas[g.id].id})
			}
			cl.run(20 * sec)
			for _, g := range cl.groups {
				if g.leader() != cl.leader() {
					cl.fail("R44", "after 20 s of calm group %d is led by %v, the mnode by %v", g.id, g.leader(), cl.leader())
				}
			}
		}},
		{"spread", spread},
	}
}

// spread tests the other half of R44: with a third data host, leadership stays where it was
// transferred.
func spread(cl *cluster) {
	cl.setUp(2, 3)
	cl.load.interval = 100 * ms
	f, g := cl.follower(), cl.groups[1]
	cl.leader().post(core.Placement{Hosts: make([]core.PlacedHost, 3)})
	f.post(core.Placement{Hosts: make([]core.PlacedHost, 3)})
	cl.run(2 * sec)
	g.leader().post(core.Transfer{Group: g.id, To: f.replicas[g.id].id})
	cl.run(20 * sec)
	if g.leader() != f {
		cl.fail("R44", "group %d was transferred to %v, but 20 s later is led by %v", g.id, f, g.leader())
	}
}

// lostReplica tests R40: a host loses a replica of a formed group, and then a late order recreates
// it. No Form event follows, so the replica must not form a quorum with an arbitrator that has
// received no feed yet.
func lostReplica(cl *cluster) {
	cl.setUp(2, 2)
	g, f := cl.groups[1], cl.follower()
	acks := g.acks
	for _, h := range cl.hosts {
		h.powerOff()
	}
	f.store.dropGroup(g.id)
	delete(f.replicas, g.id)
	f.start()
	cl.run(300 * ms)
	f.create(g, g.replicaIDOf(f), false)
	cl.run(3 * sec)
	if g.acks > acks {
		cl.fail("R40", "group 2 acknowledges writes with a recreated replica")
	}
}

// ledByOutgoingReplica tests R10b: during a replacement the leader dies and the outgoing replica
// is elected. Every entry that it reports to the witness must be on a remaining replica, or those
// could never win the witness's vote. It must not end the change either (R22), but transfer
// leadership.
func ledByOutgoingReplica(cl *cluster) {
	g, l, f := cl.groups[0], cl.leader(), cl.follower()
	c := cl.newHost("C")
	cl.run(100 * ms)
	r := g.assignReplicaID(&c.box)
	t := cl.startTask("replace", append(g.admit(c, r), g.changeVoters([]id.Replica{r}, f.replicas[1].id), g.changeApplied)...)
	cl.until(5*sec, func() bool { return t.at == 3 }) // caught up
	if !cl.untilPrecise(5*sec, func() bool { return g.current().joint() }) {
		return // the joint change ended between two polls
	}
	cl.net.cut(&l.box, &f.box) // before the leader replicates the end of the joint change
	cl.net.cut(&l.box, &c.box)
	cl.net.cutBoth(&c.box, &cl.arb().box) // c can vote but cannot win
	cl.run(2 * ms)
	l.powerOff()
	cl.untilPrecise(3*sec, func() bool { _, voted := g.votes[ballot{r, g.newestTerm + 1}]; return voted })
	if cl.chance(0.5) {
		cl.net.cut(&f.box, &c.box) // the vote of c arrives, but c receives nothing more
	}
	cl.run(400 * ms)
	f.powerOff()
	cl.heal(f)
	cl.wantService(3 * sec) // without the outgoing replica
	f.start()
	if !cl.until(10*sec, t.done) {
		cl.fail("I9", "the replacement is not done within 10 s")
	}
}

// slowLearner promotes a learner right after a periodic feed has put the witness ahead of the
// learner's slow disk.
func slowLearner(cl *cluster) {
	g, f := cl.groups[0], cl.follower()
	c := cl.newHost("C")
	c.store.slow = 250 * ms
	cl.run(100 * ms)
	r, a := g.assignReplicaID(&c.box), cl.arb()
	t := cl.startTask("join", g.admit(c, r)...)
	if !cl.until(5*sec, t.done) {
		cl.fail("I9", "the new host has not caught up within 5 s")
	}
	was := a.last(1, g.witnessID())
	cl.until(6*sec, func() bool { return a.last(1, g.witnessID()) != was })
	t = cl.startTask("exchange", g.changeVoters([]id.Replica{r}, f.replicas[1].id))
	if !cl.until(5*sec, t.done) {
		cl.fail("I9", "the new host is not a voter within 5 s")
	}
	cl.heal()
	cl.wantArbitratorIdle(8 * sec)
}

// machineLeads reports whether h is the Raft leader of a group, even if it cannot serve yet.
func (h *host) machineLeads(gid id.Group) bool {
	s, _ := h.view(gid)
	return s.Arbitrator != core.ArbitratorNone
}

// replicaIDOf returns the replica ID of a host, or zero.
func (g *group) replicaIDOf(h *host) id.Replica {
	for r, s := range g.assignments {
		if s.uuid == h.uuid {
			return r
		}
	}
	return 0
}

// replaceAndKill replaces a dead data host and then powers off the leader. In half of the runs the
// leader also crashes during the replacement.
func (cl *cluster) replaceAndKill(dead *host) {
	g := cl.groups[0]
	old := dead.replicas[1].id
	fresh := cl.newHost("C")
	cl.run(100 * ms)
	t := g.replaceData(old, fresh)
	if cl.chance(0.5) {
		cl.run(cl.between(50*ms, 500*ms))
		l := cl.leader()
		l.powerOff()
		cl.run(cl.between(50*ms, 500*ms))
		l.start()
	}
	if !cl.until(10*sec, t.done) {
		cl.dump()
		cl.fail("I9", "the dead host is not replaced within 10 s")
	}
	cl.wantArbitratorIdle(6 * sec)
	l := cl.leader()
	cl.markFault()
	l.powerOff()
	cl.run(3 * sec)
	cl.wantGap(electionGap)
}

// growth tests R39: the mnode's group grows from one host to two hosts and a witness.
func growth(cl *cluster) {
	cl.setUp(1, 1)
	g, a := cl.groups[0], cl.hosts[0]
	b, arb := cl.newHost("B"), cl.newWitness("W")
	cl.run(100 * ms)
	rb, rw := g.assignReplicaID(&b.box), g.assignReplicaID(&arb.box)
	steps := append(g.admit(b, rb), g.enrolled(rw), g.changeVoters([]id.Replica{rb, rw}), g.changeApplied)
	t := cl.startTask("growth", steps...)
	c := &chaos{cluster: cl, on: true}
	for end := cl.now + 2*sec; cl.now < end && cl.chance(0.8); cl.run(cl.between(50*ms, 400*ms)) {
		m := c.victim()
		m.powerOff()
		c.later(cl.between(20*ms, 400*ms), m.start)
	}
	c.on = false
	cl.heal()
	if !cl.until(10*sec, t.done) {
		cl.dump()
		cl.fail("I9", "the group has not grown within 10 s after healing")
	}
	cl.wantService(2 * sec)
	cl.wantArbitratorIdle(6 * sec)
	cl.markFault()
	if cl.chance(0.5) {
		a.powerOff()
	} else {
		b.powerOff()
	}
	cl.run(3 * sec)
	cl.wantGap(electionGap)
}

// fourHostScenarios uses four data hosts. When the leader dies, several may campaign, and each
// split vote costs another election timeout. The number of elapsed terms shows how many occurred.
func fourHostScenarios() []scenario {
	kill := func(name string, gap time.Duration, changes, followers int, leader bool) scenario {
		return scenario{name, func(cl *cluster) {
			cl.setUp(4, 1)
			l, left, term := cl.leader(), followers, cl.groups[0].lastTerm()
			cl.markFault()
			for _, h := range cl.hosts {
				if h != l && left > 0 {
					h.powerOff()
					left--
				}
			}
			if leader {
				l.powerOff()
			}
			cl.run(3 * sec)
			if elections := cl.groups[0].lastTerm() - term; elections > 1 {
				gap += time.Duration(elections-1) * electionGap
			}
			cl.wantGap(gap)
			cl.wantLeaderChanges(changes)
		}}
	}
	return []scenario{
		kill("four-one-dies", noiseGap, 0, 1, false),
		kill("four-leader-dies", electionGap, 1, 0, true),
		kill("four-two-die", silentGap, 0, 2, false),
		kill("four-leader-and-one-die", electionGap+200*ms, 1, 1, true),
	}
}
