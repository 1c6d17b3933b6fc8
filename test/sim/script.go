package main

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file has the building blocks of scenarios: setup, faults and assertions.

const (
	ms  = time.Millisecond
	sec = time.Second
)

// lightLoad returns one write per 10 ms, the load at which the bounds were measured.
func lightLoad() load {
	return load{interval: 10 * ms, batch: 1, reads: 0.5, anyHostReads: 0.05, bytes: 32}
}

// setUp starts data hosts and, if their number is even, an arbitrator. It creates groups 1 to
// groups on all of them and waits until they serve and are in sync.
func (cl *cluster) setUp(data, groups int) {
	for i := range data {
		cl.newHost(string(rune('A' + i)))
	}
	if data%2 == 0 {
		cl.newWitness("W")
	}
	cl.run(100 * ms)
	for g := range groups {
		cl.bootstrapGroup(id.Group(g+1), cl.hosts, cl.arbs)
	}
	cl.load = lightLoad()
	cl.startLoad()
	cl.wantService(2*sec + 2*cl.electionTimeout())
	cl.wantArbitratorIdle(6 * sec)
	cl.run(500 * ms)
	if len(cl.arbs) > 0 {
		cl.net.setExtraRTT(&cl.arb().box, cl.witnessRTT)
	}
}

// electionTimeout returns the minimum time that a leader must be silent before an election starts.
// The maximum is twice as long.
func (cl *cluster) electionTimeout() time.Duration {
	return cl.conf.Tick * time.Duration(cl.conf.ElectionTick)
}

// bootstrapGroup creates a group by R40: it is created on all hosts, enrolled, and then formed.
func (cl *cluster) bootstrapGroup(gid id.Group, hosts []*host, arbs []*witness) *group {
	g := cl.newGroup(gid)
	var members []core.Member
	var voters []id.Replica
	add := func(b *box) {
		r := g.assignReplicaID(b)
		voters = append(voters, r)
		members = append(members, g.member(r))
	}
	for _, h := range hosts {
		add(&h.box)
	}
	for _, a := range arbs {
		add(&a.box)
	}
	g.setInitialVoters(voters...)
	g.initial = members
	for i, h := range hosts {
		h.create(g, voters[i], false)
	}
	for i := range arbs {
		g.enroll(hosts[0], voters[len(hosts)+i], false)
	}
	ok := cl.until(5*sec, func() bool {
		for _, h := range hosts {
			if h.store.durable[gid] == nil {
				return false
			}
		}
		return g.enrolling == 0
	})
	if !ok {
		cl.fail("creation", "group %d: not created everywhere within 5 s", gid)
	}
	for _, h := range hosts {
		h.post(core.Form{Group: gid})
	}
	return g
}

func (g *group) member(r id.Replica) core.Member {
	s := g.assignments[r]
	return core.Member{Replica: r, UUID: s.uuid, Witness: s.witness}
}

// create makes a replica on h from the initial record.
func (h *host) create(g *group, r id.Replica, formed bool) {
	if !h.up || h.replicas[g.id] != nil {
		return
	}
	h.newReplica(g, r)
	h.post(core.Create{Spec: core.GroupSpec{Group: g.id, Replica: r, Members: g.initial, Formed: formed}})
}

// enroll has h ask the arbitrator of replica r to create its record, or to retire it.
func (g *group) enroll(h *host, r id.Replica, retire bool) {
	q := g.cluster.newRequest(h, g)
	g.enrolling++
	q.onDone = func(err error) {
		g.enrolling--
		if err != nil {
			g.cluster.tracef("enroll replica %d of group %d: %v", r, g.id, err)
		}
	}
	h.post(core.EnrollWitness{Group: g.id, To: r, Witness: g.assignments[r].uuid, Retire: retire, Ticket: q.ticket})
}

// ---- members ----

// leader returns the host that leads group 1, waiting up to 3 s for one.
func (cl *cluster) leader() *host {
	var h *host
	if !cl.until(3*sec, func() bool { h = cl.groups[0].leader(); return h != nil }) {
		cl.fail("I9", "group 1 has no leader")
	}
	return h
}

// follower returns a running data host other than the leader of group 1.
func (cl *cluster) follower() *host {
	l := cl.leader()
	for _, h := range cl.hosts {
		if h != l && h.up {
			return h
		}
	}
	cl.fail("I9", "no follower")
	return nil
}

func (cl *cluster) arb() *witness { return cl.arbs[0] }

// faultTarget is a host or an arbitrator into which a scenario can inject faults.
type faultTarget interface {
	kill()
	powerOff()
	dieAfter(n int)
	start()
	pause()
	resume()
	addr() *box
}

func (b *box) addr() *box { return b }

func (cl *cluster) faultTargets() []faultTarget {
	var all []faultTarget
	for _, h := range cl.hosts {
		if !h.removed {
			all = append(all, h)
		}
	}
	for _, a := range cl.arbs {
		if !a.removed {
			all = append(all, a)
		}
	}
	return all
}

// isolate cuts all links of a box. heal restores them.
func (cl *cluster) isolate(b *box) {
	for _, o := range cl.net.boxes {
		if o != b {
			cl.net.cutBoth(b, o)
		}
	}
}

// ---- assertions ----

// markFault sets the time from which gaps and leader changes are counted.
func (cl *cluster) markFault() {
	for _, g := range cl.groups {
		g.gapSince, g.gap, g.leaderChangesAtFault = cl.now, 0, g.leaderChanges
	}
}

// longestGap returns the longest time without an acknowledgement since markFault.
func (g *group) longestGap() time.Duration {
	return max(g.gap, g.cluster.now-max(g.ackedAt, g.gapSince))
}

// wantGap bounds the longest time without an acknowledgement since markFault.
func (cl *cluster) wantGap(limit time.Duration) {
	for _, g := range cl.groups {
		gap := g.longestGap()
		cl.gaps = append(cl.gaps, gap)
		if gap > limit {
			cl.fail("gap", "group %d acknowledged nothing for %v, at most %v are allowed", g.id, gap, limit)
		}
	}
}

// wantLeaderChanges bounds the number of leader changes since markFault.
func (cl *cluster) wantLeaderChanges(limit int) {
	for _, g := range cl.groups {
		if n := g.leaderChanges - g.leaderChangesAtFault; n > limit {
			cl.fail("changes", "group %d changed its leader %d times, at most %d are allowed", g.id, n, limit)
		}
	}
}

// wantService checks I9: every group acknowledges a write within d. A distant arbitrator extends
// d by three pings, which a restarted host needs to measure the round trip, and by one election
// that the arbitrator decides.
func (cl *cluster) wantService(d time.Duration) {
	since := cl.now
	if cl.witnessRTT > 0 {
		d += 3*sec + 6*cl.witnessRTT
	}
	for _, g := range cl.groups {
		if g.dropped {
			continue
		}
		if !cl.until(d-(cl.now-since), func() bool { return g.acks > 0 && g.ackedAt > since }) {
			cl.dump()
			cl.fail("I9", "group %d acknowledges nothing within %v", g.id, d)
		}
	}
}

// wantArbitratorIdle checks I9: the arbitrator of every group is idle within d, plus the backoff
// of R18 for repeated engagements in this term. It also waits until received snapshots are
// installed, so that any data host can then continue without the other.
func (cl *cluster) wantArbitratorIdle(d time.Duration) {
	since := cl.now
	for _, g := range cl.groups {
		d = max(d, d+g.releaseDelay()-cl.conf.HealthyFor)
	}
	for _, g := range cl.groups {
		if !cl.until(d-(cl.now-since), g.arbitratorIdle) {
			cl.dump()
			cl.fail("I9", "group %d: the arbitrator is not idle within %v", g.id, d)
		}
	}
	cl.wantApplied(4 * sec)
	// A busy host may have caused the arbitrator to be engaged again during that wait.
	if !cl.until(d, func() bool {
		return !slices.ContainsFunc(cl.groups, func(g *group) bool { return !g.arbitratorIdle() })
	}) {
		cl.dump()
		cl.fail("I9", "the arbitrator is not idle in all groups within %v", d)
	}
}

// arbitratorIdle reports whether the group's arbitrator is idle or the group has none.
func (g *group) arbitratorIdle() bool {
	if g.dropped || !g.hasWitness() {
		return true
	}
	h := g.leader()
	return h != nil && g.arbitratorState(h) == core.ArbitratorIdle
}

// wantApplied checks that, within d, every running data voter applies all entries acknowledged so
// far. A snapshot may be acknowledged before it is installed.
func (cl *cluster) wantApplied(d time.Duration) {
	since := cl.now
	for _, g := range cl.groups {
		want := g.acked
		late := func(r id.Replica) bool {
			h := g.host(r)
			return h != nil && h.up && !h.mayFail && (h.replicas[g.id] == nil || h.replicas[g.id].applied < want)
		}
		if !g.dropped && !cl.until(d-(cl.now-since), func() bool { return !slices.ContainsFunc(g.current().in, late) }) {
			cl.dump()
			cl.fail("I9", "group %d: entry %d is not applied everywhere within %v", g.id, want, d)
		}
	}
}

func (g *group) hasWitness() bool {
	return slices.ContainsFunc(g.current().in, func(r id.Replica) bool { return g.assignments[r].witness })
}

// wantNoAcks checks that no group acknowledges a write for d.
func (cl *cluster) wantNoAcks(d time.Duration) {
	since := cl.now
	cl.run(d)
	for _, g := range cl.groups {
		if g.ackedAt > since {
			cl.fail("silence", "group %d acknowledged an entry without an up-to-date quorum", g.id)
		}
	}
}

// dump writes the status of every member to the trace.
func (cl *cluster) dump() {
	if cl.trace == nil {
		return
	}
	for _, h := range cl.hosts {
		if h.machine == nil {
			cl.tracef("%s is down", h.name)
			continue
		}
		for _, s := range h.machine.Status() {
			cl.tracef("%s %+v", h.name, s)
		}
	}
	for _, a := range cl.arbs {
		for _, r := range a.durable {
			cl.tracef("%s up %t %+v", a.name, a.up, r)
		}
	}
}

// heal ends all link, freeze and disk latency faults, and starts every member not listed in dead.
func (cl *cluster) heal(dead ...faultTarget) {
	cl.net.healAll()
	for _, h := range cl.hosts {
		h.store.slow, h.store.hungUntil = 0, 0
	}
	for _, a := range cl.arbs {
		a.slow = 0
	}
	for _, m := range cl.faultTargets() {
		m.resume()
		m.dieAfter(0)
		if !slices.Contains(dead, m) {
			m.start()
		}
	}
}
