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

// recoveryScenarios covers R35. Two of three members are presumed lost, the survivor is forced to
// continue alone, and the others return after all. Or both data hosts attempt the recovery.
func recoveryScenarios() []scenario {
	return []scenario{
		{"forced-recovery", pair(func(cl *cluster) { forceRecovery(cl, false) })},
		{"forced-recovery-arbitrator-lost", pair(func(cl *cluster) { forceRecovery(cl, true) })},
		{"both-recover", pair(bothRecover)},
	}
}

// forceRecovery loses the leader while the other host lags or has already taken over. That host is
// forced to continue alone, while the abandoned host and the arbitrator keep returning with their
// old state. There must be one leader, and nothing that it acknowledges may be lost, even after a
// new host has joined and the survivor has died. With witnessLost the arbitrator's directory is
// wiped; otherwise the arbitrator first retires its replica.
//
// A real survivor does not even admit the abandoned directory; this one does.
func forceRecovery(cl *cluster, witnessLost bool) {
	g, l, f, a := cl.groups[0], cl.leader(), cl.follower(), cl.arb()
	if cl.chance(0.7) {
		cl.crash(f)
		cl.run(cl.between(0, 3*sec))
	}
	cl.crash(l)
	if cl.chance(0.5) {
		f.start()
		cl.run(cl.between(0, 3*sec))
	}
	cl.crash(f)
	var record *wal.Position
	if witnessLost {
		cl.crash(a)
		a.wipe()
	} else {
		at := a.last(g.id, g.witnessID())
		record = &at
		cl.permit(f, a, g)
	}
	n := f.forceSingleMember(g, record)
	acks := g.acks
	for _, m := range []faultTarget{f, l, a} {
		cl.after(cl.between(0, 2*sec), m.start)
	}
	cl.run(2 * sec)
	cl.wantService(3 * sec)
	cl.disrupt(cl.between(2*sec, 5*sec), f, l, a)
	cl.heal()
	cl.wantService(3 * sec)

	c := cl.newHost("C")
	cl.run(100 * ms)
	rc, ra := n.assignReplicaID(&c.box), n.assignReplicaID(&a.box)
	t := cl.startTask("join the survivor", append(n.admit(c, rc), n.enrolled(ra), n.changeVoters([]id.Replica{rc, ra}), n.changeApplied)...)
	if !cl.until(10*sec, t.done) {
		cl.dump()
		cl.fail("I9", "no new host has joined the survivor within 10 s")
	}
	cl.wantArbitratorIdle(6 * sec)
	cl.markFault()
	f.powerOff()
	cl.run(3 * sec)
	cl.wantGap(electionGap)
	if g.acks > acks || l.replicas[g.id].leads {
		cl.fail("R35", "the abandoned host %s still leads", l.name)
	}
}

// disrupt crashes, freezes and partitions the given boxes at random for d.
func (cl *cluster) disrupt(d time.Duration, boxes ...faultTarget) {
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

// bothRecover runs tnode recover on both hosts, which cannot reach each other. The runs come in
// any order, overlap and are interrupted, and the arbitrator crashes. However often they ask,
// exactly one host must get permission.
func bothRecover(cl *cluster) {
	g, l, f, a := cl.groups[0], cl.leader(), cl.follower(), cl.arb()
	cl.net.cutBoth(&l.box, &f.box)
	cl.run(cl.between(0, 2*sec))
	cl.crash(l)
	if t := cl.recover(l, a, g); !cl.until(10*sec, func() bool { return t.ended }) || t.answer != peer.OtherAlive {
		cl.fail("R35", "%s gets answer %d while %s is running", l.name, t.answer, f.name)
	}
	cl.crash(f)
	record := a.last(g.id, g.witnessID())

	var permitted *host
	hosts := []*host{l, f}
	checkAnswer := func(t *recoverTool) {
		if t.answer != peer.Permitted {
			return
		}
		if permitted != nil && permitted != t.host {
			cl.fail("R35", "both %s and %s are permitted to continue alone", permitted.name, t.host.name)
		}
		permitted = t.host
	}
	for range 2 + cl.pick(6) {
		first := cl.pick(2)
		tools := []*recoverTool{cl.recover(hosts[first], a, g)}
		if cl.chance(0.3) {
			tools = append(tools, cl.recover(hosts[1-first], a, g))
		}
		if cl.chance(0.3) {
			cl.after(cl.between(0, 6*sec), func() { cl.crash(a) })
		}
		cl.run(cl.between(0, 12*sec))
		for _, t := range tools {
			if !t.ended {
				a.end(t, 0)
			}
			checkAnswer(t)
		}
		cl.after(cl.between(0, sec), a.start)
	}
	cl.run(8 * sec) // until all scheduled faults have ended
	a.start()
	for range 2 {
		for _, h := range hosts {
			t := cl.recover(h, a, g)
			if !cl.until(20*sec, func() bool { return t.ended }) {
				cl.fail("R35", "%s gets no answer within 20 s", h.name)
			}
			checkAnswer(t)
		}
	}
	if permitted == nil {
		cl.fail("R35", "neither host is permitted to continue alone")
	}
	lost := hosts[1-slices.Index(hosts, permitted)]
	permitted.forceSingleMember(g, &record)
	cl.heal()
	cl.wantService(3 * sec)
	cl.disrupt(cl.between(sec, 3*sec), l, f, a)
	cl.heal()
	cl.wantService(3 * sec)
	if lost.replicas[g.id].leads {
		cl.fail("R35", "the abandoned host %s leads", lost.name)
	}
}

// permit obtains the arbitrator's permission for a stopped host to continue alone. It retries,
// because a host that lost power still appears connected for a while.
func (cl *cluster) permit(h *host, a *witness, g *group) {
	t := &recoverTool{ended: true}
	if !cl.until(20*sec, func() bool {
		if t.ended && t.answer != peer.Permitted {
			t = cl.recover(h, a, g)
		}
		return t.answer == peer.Permitted
	}) {
		cl.fail("R35", "%s does not permit %s to continue alone within 20 s", a.name, h.name)
	}
}

// forceSingleMember makes a stopped host the only member of a group, under a new replica ID. It
// returns the checker's new record of the group, without the entries that the host's log lacks.
// The arbitrator's record, if not nil, bounds that loss.
func (h *host) forceSingleMember(g *group, record *wal.Position) *group {
	cl := h.cluster
	as := g.next + 1000 // the same margin above the known IDs as in mnode
	var left core.RecoveryState
	var op wal.Op
	h.store.must("recover", h.store.editOffline(func(log realLog) error {
		all, err := core.ReadRecoveryStates(log)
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
	cl.tracef("%s continues alone as replica %d, from entry %d", h.name, as, op.Hard.Commit)
	return n
}

// checkLoss checks that no more acknowledged entries are lost than were announced to the operator
// on the basis of the arbitrator's record.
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

// fork returns the group as it continues from the log of h. Earlier leaders and votes no longer
// count, and h is the only member.
func (g *group) fork(h *host, as id.Replica, term id.Term) *group {
	s := h.store.durable[g.id]
	n := &group{
		cluster: g.cluster, id: g.id, assignments: map[id.Replica]assignment{as: {box: &h.box, uuid: h.uuid}}, next: as + 1, initial: g.initial, gapSince: g.cluster.now,
		leaders: map[id.Term]id.Replica{}, incarnations: map[id.Term]uint64{}, votes: map[ballot]id.Replica{}, engagements: map[id.Term]int{},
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
