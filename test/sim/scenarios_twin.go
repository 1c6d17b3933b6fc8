package main

import (
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file runs the arbitrator twice, once on each side of a partition. To the hosts, that is one
// arbitrator that lies: it votes twice in a term, and forgets positions. Nothing can prevent two
// leaders then, but they must be detected (R53).

// needHonestWitness lists the checks that assume a single log, and end when the arbitrator is cloned.
var needHonestWitness = []string{"I1", "I2", "I3", "I4", "I6", "I7", "I8", "R46", "timestamps", "vote"}

func twinScenarios() []scenario {
	return []scenario{
		{"twin-witness", func(cl *cluster) { twinWitness(cl, 2) }},
		{"twin-witness-four", func(cl *cluster) { twinWitness(cl, 4) }},
		{"twin-witness-one-write", pair(twinWitnessOneWrite)},
	}
}

// splitWithTwin partitions the hosts. Those in side reach only each other and a clone of the arbitrator.
func (cl *cluster) splitWithTwin(side ...*host) *witness {
	a, twin := cl.arb(), cl.newWitness("W'")
	twin.kill()
	twin.uuid, twin.enrolled = a.uuid, maps.Clone(a.enrolled)
	twin.restore(a.backup())
	a.copied, cl.witnessCloned = true, true
	boxes := []*box{&twin.box}
	for _, h := range side {
		boxes = append(boxes, &h.box)
	}
	for _, b := range boxes {
		for _, other := range cl.net.boxes {
			if !slices.Contains(boxes, other) {
				cl.net.cutBoth(b, other)
			}
		}
	}
	twin.start()
	return twin
}

// twinWitness lets both sides commit. Restarts and outages vary their terms and the lengths of their
// logs. Some seeds compact the logs beyond the common entries.
func twinWitness(cl *cluster, hosts int) {
	cl.setUp(hosts, 1+cl.pick(2))
	sides := [][]*host{cl.hosts[:hosts/2], cl.hosts[hosts/2:]}
	twin := cl.splitWithTwin(sides[1]...)
	if l := cl.leader(); cl.chance(0.5) { // both sides elect a leader, usually for the same term
		cl.crash(l)
		l.start()
	}
	cl.run(sec)
	for _, side := range sides {
		cl.wantCommit(side...)
	}
	for range cl.pick(4) {
		h := cl.hosts[cl.pick(hosts)]
		cl.run(cl.between(0, 2*sec))
		cl.crash(h)
		cl.run(cl.between(0, 2*sec))
		h.start()
	}
	cl.run(cl.between(0, 2*sec))
	if cl.chance(0.7) {
		[]*witness{cl.arb(), twin}[cl.pick(2)].kill()
	}
	cl.wantDivergence()
}

// twinWitnessOneWrite powers the old leader off soon after its only conflicting write. It never
// reaches its arbitrator again, so only its stored commit index proves the conflict.
func twinWitnessOneWrite(cl *cluster) {
	l, f := cl.leader(), cl.follower()
	cl.load.on = false
	cl.run(100 * ms)
	cl.splitWithTwin(f)
	cl.run(2 * sec)
	cl.writeTo(l, cl.groups[0], 1)
	cl.wantCommit(l)
	l.powerOff()
	cl.arb().kill()
	l.start()
	cl.wantDivergence()
}

// wantCommit waits until a leader among hosts has committed a new entry of group 1, and has had two
// ticks to store its commit index.
func (cl *cluster) wantCommit(hosts ...*host) {
	var last id.Index
	for _, h := range hosts {
		last = max(last, h.store.written[1].last().Index)
	}
	committed := func(h *host) bool { return h.replicas[1].leads && h.replicas[1].applied > last }
	if !cl.until(10*sec, func() bool { return slices.ContainsFunc(hosts, committed) }) {
		cl.fail("I9", "%v commit nothing with their arbitrator", hosts)
	}
	cl.run(2 * cl.conf.Tick)
}

// wantDivergence ends the partition, and checks R53: a host reports the divergence, and no host
// loses an entry that it has applied.
func (cl *cluster) wantDivergence() {
	type key struct {
		host  *host
		index id.Index
	}
	applied := map[key]uint64{}
	for _, h := range cl.hosts {
		i := max(h.replicas[1].dispatched, h.replicas[1].prevDispatched)
		if e, ok := h.store.written[1].at(i); ok {
			applied[key{h, i}] = e.sum
		}
	}
	snapshots := cl.snapshotsStarted
	cl.net.healAll()
	if !cl.until(10*sec, func() bool { return cl.diverged }) {
		cl.dump()
		cl.fail("R53", "no host reports the divergence")
	}
	cl.run(2 * sec)
	if len(cl.hosts) == 2 && cl.snapshotsStarted > snapshots {
		cl.fail("R53", "a host fetches a snapshot of the other log")
	}
	for k, sum := range applied {
		log := k.host.store.written[1]
		if e, ok := log.at(k.index); k.index > log.last().Index || ok && e.sum != sum {
			cl.fail("R53", "%s has lost the applied entry %d", k.host.name, k.index)
		}
	}
}
