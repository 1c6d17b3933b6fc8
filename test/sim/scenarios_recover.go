package main

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// recoveries are the stories of R35: two of three are lost, the last one goes on
// alone by force, and the lost were not lost; or both try.
func recoveries() []scenario {
	return []scenario{
		{"given-up", pair(func(cl *cluster) { givenUp(cl, false) })},
		{"given-up-with-the-arbitrator", pair(func(cl *cluster) { givenUp(cl, true) })},
		{"both-recover", pair(bothRecover)},
	}
}

// givenUp loses the leader while the other host lags, or serves already. It then
// goes on alone, while the given-up host and the arbitrator come and go with what
// they had: there is one master, and nothing that it acknowledges is lost, also
// when a new host has come and it is lost itself. With witnessLost the
// arbitrator's directory is gone; otherwise it retires its replica first.
//
// A real survivor does not even let the given-up directory in; this one does.
func givenUp(cl *cluster, witnessLost bool) {
	g, l, f, a := cl.groups[0], cl.lead(), cl.follow(), cl.arb()
	if cl.chance(0.7) {
		cl.stop(f)
		cl.run(cl.between(0, 3*sec))
	}
	cl.stop(l)
	if cl.chance(0.5) {
		f.start()
		cl.run(cl.between(0, 3*sec))
	}
	cl.stop(f)
	var record *wal.Position
	if witnessLost {
		cl.stop(a)
		a.wipe()
	} else {
		at := a.last(g.id, g.witnessSeat())
		record = &at
		cl.permit(f, a, g)
	}
	n := f.goOnAlone(g, record)
	acks := g.acks
	for _, m := range []mortal{f, l, a} {
		cl.after(cl.between(0, 2*sec), m.start)
	}
	cl.run(2 * sec)
	cl.wantService(3 * sec)
	cl.comeAndGo(cl.between(2*sec, 5*sec), f, l, a)
	cl.heal()
	cl.wantService(3 * sec)

	c := cl.newHost("C")
	cl.run(100 * ms)
	rc, ra := n.seat(&c.box), n.seat(&a.box)
	t := cl.begin("join the survivor", append(n.admit(c, rc), n.enrolled(ra), n.exchange([]id.Replica{rc, ra}), n.everyoneKnows)...)
	if !cl.until(10*sec, t.done) {
		cl.dump()
		cl.fail("I9", "no new host has joined the survivor within 10 s")
	}
	cl.wantShut(6 * sec)
	cl.fault()
	f.powerOff()
	cl.run(3 * sec)
	cl.wantGap(electionGap)
	if g.acks > acks || l.replicas[g.id].leads {
		cl.fail("R35", "%s, which was given up, still leads", l.name)
	}
}

// comeAndGo kills, freezes and cuts some boxes for a while.
func (cl *cluster) comeAndGo(d time.Duration, boxes ...mortal) {
	for end := cl.now + d; cl.now < end; cl.run(cl.between(50*ms, 500*ms)) {
		m, o := boxes[cl.pick(len(boxes))], boxes[cl.pick(len(boxes))]
		switch cl.pick(4) {
		case 0:
			m.powerOff()
		case 1:
			m.kill()
		case 2:
			m.pause()
			cl.after(cl.between(20*ms, sec), m.resume)
		default:
			cl.net.cutBoth(m.addr(), o.addr())
			cl.after(cl.between(20*ms, sec), func() { cl.net.healBoth(m.addr(), o.addr()) })
		}
		cl.after(cl.between(20*ms, sec), m.start)
	}
}

// bothRecover runs tnode recover on both hosts, which can't reach each other, in
// any order and at once, interrupted, and beside an arbitrator that dies: one of
// them gets permission, however often they ask, and the other never does.
func bothRecover(cl *cluster) {
	g, l, f, a := cl.groups[0], cl.lead(), cl.follow(), cl.arb()
	cl.net.cutBoth(&l.box, &f.box)
	cl.run(cl.between(0, 2*sec))
	cl.stop(l)
	if t := cl.recover(l, a, g); !cl.until(10*sec, func() bool { return t.ended }) || t.answer != peer.OtherLives {
		cl.fail("R35", "%s gets answer %d while %s lives", l.name, t.answer, f.name)
	}
	cl.stop(f)
	record := a.last(g.id, g.witnessSeat())

	var permitted *host
	hosts := []*host{l, f}
	look := func(t *tool) {
		if t.answer != peer.Permitted {
			return
		}
		if permitted != nil && permitted != t.host {
			cl.fail("R35", "%s and %s go on alone", permitted.name, t.host.name)
		}
		permitted = t.host
	}
	for range 2 + cl.pick(6) {
		first := cl.pick(2)
		tools := []*tool{cl.recover(hosts[first], a, g)}
		if cl.chance(0.3) {
			tools = append(tools, cl.recover(hosts[1-first], a, g))
		}
		if cl.chance(0.3) {
			cl.after(cl.between(0, 6*sec), func() { cl.stop(a) })
		}
		cl.run(cl.between(0, 12*sec))
		for _, t := range tools {
			if !t.ended {
				a.end(t, 0)
			}
			look(t)
		}
		cl.after(cl.between(0, sec), a.start)
	}
	cl.run(8 * sec) // nothing is under way any more
	a.start()
	for range 2 {
		for _, h := range hosts {
			t := cl.recover(h, a, g)
			if !cl.until(20*sec, func() bool { return t.ended }) {
				cl.fail("R35", "%s gets no answer within 20 s", h.name)
			}
			look(t)
		}
	}
	if permitted == nil {
		cl.fail("R35", "nobody may go on")
	}
	lost := hosts[1-slices.Index(hosts, permitted)]
	permitted.goOnAlone(g, &record)
	cl.heal()
	cl.wantService(3 * sec)
	cl.comeAndGo(cl.between(sec, 3*sec), l, f, a)
	cl.heal()
	cl.wantService(3 * sec)
	if lost.replicas[g.id].leads {
		cl.fail("R35", "%s, which was given up, leads", lost.name)
	}
}

// permit has the arbitrator let a stopped host go on alone. Those that died without
// a word are connected for a while.
func (cl *cluster) permit(h *host, a *witness, g *group) {
	t := &tool{ended: true}
	if !cl.until(20*sec, func() bool {
		if t.ended && t.answer != peer.Permitted {
			t = cl.recover(h, a, g)
		}
		return t.answer == peer.Permitted
	}) {
		cl.fail("R35", "%s does not let %s go on alone within 20 s", a.name, h.name)
	}
}

// goOnAlone makes a stopped host the only member of a group with what its log
// holds, under a new id, and returns the group as the checker is to see it from
// now on: what others had beyond that is given up. The arbitrator's record, if
// there is one, tells how much that is.
func (h *host) goOnAlone(g *group, record *wal.Position) *group {
	cl := h.cluster
	as := g.next + 1000 // as far above what is known to be given out as mnode goes
	var left core.RecoveryState
	var op wal.Op
	h.store.must("recover", h.store.surgery(func(log realLog) error {
		all, err := core.ReadRemains(log)
		if err != nil {
			return err
		}
		left = all[slices.IndexFunc(all, func(r core.RecoveryState) bool { return r.Group == g.id })]
		op = left.ForceSingleMember(as, h.uuid)
		return log.Append([]wal.Op{op})
	}))
	h.store.durable.apply(appendSteps(nil, &op))
	if record != nil {
		g.checkLoss(h, left, *record)
	}
	n := g.fork(h, as, op.Hard.Term)
	r := h.replicas[g.id]
	r.group, r.id = n, as
	cl.tracef("%s goes on alone as replica %d, from entry %d", h.name, as, op.Hard.Commit)
	return n
}

// checkLoss compares what was acknowledged and is lost with what an operator is
// told before, from how far the arbitrator's record goes.
func (g *group) checkLoss(h *host, left core.RecoveryState, record wal.Position) {
	log, lost := h.store.durable[g.id], id.Index(0)
	for i := id.Index(2); i <= g.acked; i++ {
		if !log.has(i, g.at(i).term) {
			lost++
		}
	}
	if _, most := left.Missing(record); lost > most {
		g.cluster.fail("R35", "%d acknowledged entries are lost with %s, at most %d were announced", lost, h.name, most)
	}
}

// fork returns the group as it goes on from what h's log holds: no leader and no
// vote of before counts any more, and no member but this one.
func (g *group) fork(h *host, as id.Replica, term id.Term) *group {
	s := h.store.durable[g.id]
	n := &group{
		cluster: g.cluster, id: g.id, seats: map[id.Replica]seat{as: {box: &h.box, uuid: h.uuid}}, next: as + 1, initial: g.initial, gapSince: g.cluster.now,
		leaders: map[id.Term]id.Replica{}, lives: map[id.Term]uint64{}, votes: map[ballot]id.Replica{}, openings: map[id.Term]int{},
		log: slices.Clone(g.log[:s.start.Index-1]),
	}
	for _, c := range g.configs {
		if c.at <= s.start.Index {
			n.configs = append(n.configs, c)
		}
	}
	for i := range s.entries {
		e, at := &s.entries[i], s.start.Index+1+id.Index(i)
		n.log = append(n.log, committed{entry: *e, by: term - 1})
		if raftpb.EntryType(e.kind) == raftpb.EntryNormal {
			continue
		}
		c, err := n.current().change(at, e)
		if err != nil {
			g.cluster.fail("face", "group %d: membership entry %d: %v", g.id, at, err)
		}
		n.configs = append(n.configs, c)
	}
	g.cluster.groups[slices.Index(g.cluster.groups, g)] = n
	return n
}
