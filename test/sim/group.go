package main

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// group is the checker's record of one group: the log that all replicas applied, the leader of
// each term, and the results that clients received.
type group struct {
	cluster *cluster
	id      id.Group

	assignments map[id.Replica]assignment // the directory of each replica ID; never changes
	next        id.Replica                // the next ID to assign (R38)

	log     []committed // log[i] is entry i+2: entry 1 is the initial record
	configs []*config

	leaders       map[id.Term]id.Replica
	incarnations  map[id.Term]uint64 // of each term's leader, which could forget the term and lead it again with another log
	newestTerm    id.Term            // highest term in leaders
	votes         map[ballot]id.Replica
	acked         id.Index // highest acknowledged entry
	ackedAt       time.Duration
	ackedIn       site // of the host that acknowledged that entry
	acks          int
	reads         int
	leaderChanges int           // counted as the terms in which a leader served
	servingTerm   id.Term       // newest term in which a leader served
	gapSince      time.Duration // gaps are measured from here
	gap           time.Duration // longest time without an acknowledgement
	dropped       bool
	degradeAfter  time.Duration // its DEGRADE option; zero is the default

	initial              []core.Member   // members of the initial record
	enrolling            int             // unanswered enrollments
	nextChangeAt         time.Duration   // no membership change is requested before this time
	planned              int             // voter changes that a task has planned but not finished
	leaderChangesAtFault int             // leaderChanges at the last markFault
	engagements          map[id.Term]int // how often the idle arbitrator was engaged in each term
	history              []*operation    // client operations
	timestamp            hlc.Timestamp   // of the newest entry
}

// assignment binds a replica ID to a directory (R29, R38).
type assignment struct {
	box     *box
	uuid    id.UUID
	witness bool
}

// committed is an applied entry, with the term of the first replica that applied it. Every leader
// of a later term must have the entry (checker note (b)).
type committed struct {
	entry
	by      id.Term
	outcome *outcome // result of its statement; nil until it is executed
}

// ballot identifies a vote, which may be cast only once.
type ballot struct {
	voter id.Replica
	term  id.Term
}

func (cl *cluster) newGroup(g id.Group) *group {
	x := &group{
		cluster: cl, id: g, assignments: map[id.Replica]assignment{}, next: 1,
		leaders: map[id.Term]id.Replica{}, incarnations: map[id.Term]uint64{}, votes: map[ballot]id.Replica{}, engagements: map[id.Term]int{},
	}
	cl.groups = append(cl.groups, x)
	return x
}

func (cl *cluster) group(g id.Group) *group {
	for _, x := range cl.groups {
		if x.id == g {
			return x
		}
	}
	return nil
}

// assignReplicaID assigns the next replica ID to the directory of b.
func (g *group) assignReplicaID(b *box) id.Replica {
	r := g.next
	g.next++
	g.assignments[r] = assignment{box: b, uuid: b.uuid, witness: b.witness}
	return r
}

// setInitialVoters records the initial configuration.
func (g *group) setInitialVoters(voters ...id.Replica) {
	slices.Sort(voters)
	g.configs = []*config{{at: 1, in: voters}}
}

func (g *group) end() id.Index { return id.Index(len(g.log)) + 1 }

func (g *group) at(i id.Index) *committed { return &g.log[i-2] }

// host returns the data host of a replica, or nil for a witness or a directory that no longer
// exists.
func (g *group) host(r id.Replica) *host {
	s, ok := g.assignments[r]
	if !ok || s.witness {
		return nil
	}
	var found *host
	for _, h := range g.cluster.hosts { // of a directory and its clone, prefer the running one
		if h.uuid == s.uuid && (found == nil || !found.up) {
			found = h
		}
	}
	return found
}

// arb returns the arbitrator of a replica, or nil if its directory no longer exists.
func (g *group) arb(r id.Replica) *witness {
	s, ok := g.assignments[r]
	if !ok || !s.witness {
		return nil
	}
	if a := g.cluster.arbAt(s.box); a != nil && a.uuid == s.uuid {
		return a
	}
	return nil
}

// config returns the configuration that is in force on a replica that has
// applied everything up to i.
func (g *group) config(i id.Index) *config {
	c := g.configs[0]
	for _, x := range g.configs {
		if x.at <= i {
			c = x
		}
	}
	return c
}

func (g *group) current() *config { return g.configs[len(g.configs)-1] }

// ---- I2: replicas apply the same entries ----

// checkApply compares the entries that r is about to apply with those that others applied.
func (g *group) checkApply(r *replica, e core.Apply) {
	cl, s := g.cluster, r.host.store.written[g.id]
	if s == nil || e.Index > s.last().Index {
		cl.fail("I2", "%s applies up to %d, beyond its log", r.host.name, e.Index)
	}
	from := r.dispatched
	if r.noApplyYet {
		if s.checkpoint > r.durable {
			cl.fail("I2", "%s: group %d replays after %d, its state machine is durable to %d", r.host.name, g.id, s.checkpoint, r.durable)
		}
		from = max(s.checkpoint, s.start.Index)
		r.noApplyYet = false
	}
	given := e.Entries
	for i := from + 1; i <= e.Index; i++ {
		x, ok := s.at(i)
		if !ok {
			cl.fail("I2", "%s: group %d applies entry %d, which its log has compacted", r.host.name, g.id, i)
		}
		isNew := i > g.end()
		g.recordEntry(r, i, x, s.hard.Term)
		if raftpb.EntryType(x.kind) != raftpb.EntryNormal || x.size == 0 {
			continue
		}
		if len(given) == 0 || given[0].Index != i || given[0].Term != x.term || sum(given[0].Data) != x.sum {
			cl.fail("I2", "%s: group %d applies %s where its log holds entry %d of term %d", r.host.name, g.id, describeFirst(given), i, x.term)
		}
		if isNew {
			g.checkTimestamp(given[0])
		}
		given = given[1:]
	}
	if len(given) > 0 {
		cl.fail("I2", "%s: group %d applies %s out of place, from %d to %d", r.host.name, g.id, describeFirst(given), from+1, e.Index)
	}
	cl.addToHash(5, uint64(r.host.index), uint64(g.id), uint64(e.Index))
}

// checkTimestamp checks that HLC timestamps increase along the log, regardless of wall clocks.
func (g *group) checkTimestamp(e core.Entry) {
	st := decodeCommand(e.Data)
	if st.timestamp <= g.timestamp {
		g.cluster.fail("timestamps", "group %d: entry %d has timestamp %v, an earlier entry has %v", g.id, e.Index, st.timestamp, g.timestamp)
	}
	g.timestamp = st.timestamp
}

// checkOutcome checks that all replicas agree on the result of a statement and on whether it was
// a duplicate, regardless of which IDs each has evicted (R46).
func (g *group) checkOutcome(r *replica, i id.Index, o outcome) {
	c := g.at(i)
	if c.outcome == nil {
		c.outcome = &o
	}
	if *c.outcome != o {
		g.cluster.fail("R46", "%s: group %d entry %d has the result of entry %d (replaced %d); on another replica, of entry %d (replaced %d)",
			r.host.name, g.id, i, o.at.Index(), o.previous, c.outcome.at.Index(), c.outcome.previous)
	}
}

// recordEntry compares entry i with the checker's log, or appends it if it is new.
func (g *group) recordEntry(r *replica, i id.Index, x *entry, by id.Term) {
	cl := g.cluster
	if i > g.end()+1 {
		cl.fail("I2", "group %d: entry %d is applied, %d to %d were not", g.id, i, g.end()+1, i-1)
	}
	if i <= g.end() {
		if o := g.at(i); o.term != x.term || o.sum != x.sum || o.kind != x.kind {
			cl.fail("I2", "%s: group %d entry %d is of term %d, others applied one of term %d", r.host.name, g.id, i, x.term, o.term)
		}
		return
	}
	g.log = append(g.log, committed{entry: *x, by: by})
	if raftpb.EntryType(x.kind) == raftpb.EntryNormal {
		return
	}
	c, err := g.current().change(i, x)
	if err != nil {
		cl.fail("face", "group %d: membership entry %d: %v", g.id, i, err)
	}
	g.checkChange(i, x, c)
	cl.tracef("group %d: members %v, outgoing %v, learners %v", g.id, c.in, c.out, c.learners)
	g.configs = append(g.configs, c)
	if cl.master != nil {
		g.checkLastCopy()
		cl.master.checkEvenOrReported(g)
	}
}

// checkChange checks the proposer of a membership change: a leader never removes itself (R21),
// and only a remaining voter ends a joint change (R22).
func (g *group) checkChange(i id.Index, x *entry, next *config) {
	leader, was := g.leaders[x.term], g.current()
	switch {
	case leader == 0:
	case next.joint() && !was.joint() && slices.Contains(was.in, leader) && !slices.Contains(next.in, leader):
		g.cluster.fail("R21", "group %d: replica %d, which leads in term %d, removes itself with entry %d", g.id, leader, x.term, i)
	case was.joint() && !next.joint() && !slices.Contains(was.in, leader):
		g.cluster.fail("R22", "group %d: replica %d ends with entry %d the change that leaves it out", g.id, leader, i)
	}
}

// ---- I1, I3: leaders ----

// recordLeader records that r acts as the leader of term, and checks I1 and I3.
func (g *group) recordLeader(h *host, r id.Replica, term id.Term) {
	was, known := g.leaders[term]
	if known {
		if was != r {
			g.cluster.fail("I1", "group %d has two leaders in term %d: replicas %d and %d", g.id, term, was, r)
		}
		if g.incarnations[term] != h.incarnation {
			g.cluster.fail("I1", "group %d: replica %d leads term %d again after its host restarted", g.id, r, term)
		}
		return
	}
	g.leaders[term], g.incarnations[term] = r, h.incarnation
	g.newestTerm = max(g.newestTerm, term)
	g.cluster.tracef("%s leads group %d in term %d", h.name, g.id, term)
	s := h.store.written[g.id]
	for i := range g.log {
		at := id.Index(i) + 2
		if c := &g.log[i]; c.by < term && !s.has(at, c.term) {
			g.cluster.fail("I3", "%s leads group %d in term %d without entry %d of term %d", h.name, g.id, term, at, c.term)
		}
	}
}

// recordServing records that a leader has reported that it is ready to serve.
func (g *group) recordServing(h *host, r *replica, term id.Term) {
	g.recordLeader(h, r.id, term)
	if term > g.servingTerm {
		g.servingTerm = term
		g.leaderChanges++
	}
}

// leader returns the running host whose state machine was notified that it leads, or nil. If there
// are several, it prefers the newest term.
func (g *group) leader() *host {
	if h := g.host(g.leaders[g.servingTerm]); h != nil && h.up {
		if r := h.replicas[g.id]; r != nil && r.leads {
			return h
		}
	}
	for _, h := range g.cluster.hosts {
		if r := h.replicas[g.id]; r != nil && r.leads && h.up {
			return h
		}
	}
	return nil
}

// ---- I4, I5: acknowledged entries are durable ----

// checkAck checks that x is durable on a quorum at the moment it is acknowledged to a client.
// before is the leader's applied index when x was committed.
func (g *group) checkAck(r *replica, x core.Entry, before id.Index) {
	cl := g.cluster
	holds := func(m id.Replica) bool { return g.holdsDurably(m, x.Index, x.Term) }
	ok, inData := false, false
	for k, c := range g.configs {
		superseded := k+2 < len(g.configs) && g.configs[k+2].at <= before // checker note (a)
		if c.at <= x.Index && !superseded {
			ok = ok || c.quorum(holds)
			inData = inData || g.dataQuorum(c, holds)
		}
	}
	c := g.config(before)
	if !ok {
		cl.fail("I4", "%s acknowledges entry %d of group %d, durable on no majority of %v/%v", r.host.name, x.Index, g.id, c.in, c.out)
	}
	if g.arbitratorState(r.host) == core.ArbitratorIdle && !inData {
		cl.fail("I5", "%s acknowledges entry %d of group %d with the arbitrator idle, but it is not durable on a data quorum", r.host.name, x.Index, g.id)
	}
}

// dataQuorum reports whether the data replicas that satisfy has, without any witness, are a
// majority of each half of c.
func (g *group) dataQuorum(c *config, has func(id.Replica) bool) bool {
	return c.quorum(func(r id.Replica) bool { return !g.assignments[r].witness && has(r) })
}

// holdsDurably reports whether entry i of that term would survive on replica m
// if every machine lost power now.
func (g *group) holdsDurably(m id.Replica, i id.Index, term id.Term) bool {
	s := g.assignments[m]
	if s.witness {
		a := g.cluster.arbAt(s.box)
		if a.liar != nil || a.uuid == s.uuid && a.durable.holds(g.id, m, i, term) { // a liar stores nothing; I2 and I3 show any harm
			return true
		}
		// A directory that an operator has wiped, replaced or made to forget counts with its last contents.
		return a.formerRecords[s.uuid].holds(g.id, m, i, term) || a.forgotten.holds(g.id, m, i, term)
	}
	return slices.ContainsFunc(g.cluster.hosts, func(h *host) bool { // a directory and its clone may both match
		log := h.store.durable[g.id]
		return h.uuid == s.uuid && log != nil && log.has(i, term)
	})
}

// lastTerm returns the highest term that had a leader.
func (g *group) lastTerm() (last id.Term) {
	for t := range g.leaders {
		last = max(last, t)
	}
	return last
}

// durableLast returns the last durable log position of a data replica.
func (g *group) durableLast(m id.Replica) (wal.Position, bool) {
	if h := g.host(m); h != nil {
		if s := h.store.durable[g.id]; s != nil {
			return s.last(), true
		}
	}
	return wal.Position{}, false
}

// behind reports whether log position a is older than b, by Raft's voting rule.
func behind(a, b wal.Position) bool {
	return a.Term < b.Term || a.Term == b.Term && a.Index < b.Index
}

// ---- I6, I7: the witness is not ahead of the replicas that must win its vote ----

// checkWitness checks I6 for last, the new durable position of witness m.
func (g *group) checkWitness(m id.Replica, term id.Term, last wal.Position) {
	c := g.current()
	if h := g.host(g.leaders[term]); h != nil && h.replicas[g.id] != nil {
		r := h.replicas[g.id]
		c = g.config(max(r.dispatched, r.prevDispatched)) // the leader may have restarted since
	}
	if !slices.Contains(c.voters(), m) {
		return
	}
	for _, r := range c.in {
		if at, ok := g.durableLast(r); ok && !behind(at, last) {
			return
		}
	}
	g.cluster.fail("I6", "group %d: witness %d holds entry %d of term %d, ahead of every data replica of %v",
		g.id, m, last.Index, last.Term, c.in)
}

// checkWitnessNotAhead checks I6 after h has synced its log, which it may have truncated.
func (g *group) checkWitnessNotAhead(h *host) {
	s := h.store.durable[g.id]
	if s == nil || len(g.current().in) != 3 || g.current().joint() {
		return
	}
	for _, m := range g.current().in {
		a := g.arb(m)
		if a == nil {
			continue
		}
		if last := a.last(g.id, m); behind(s.last(), last) {
			g.checkWitness(m, 0, last)
		}
	}
}

// checkIdle checks I7: while h leads with the arbitrator idle, each of two responsive data voters
// could win the witness's vote. With four data voters, a slow one may lag behind the other three
// and therefore behind the witness. Then at least two must be able to win, so that one remains
// whichever dies.
func (g *group) checkIdle(h *host, r *replica) {
	c := g.config(r.dispatched)
	for _, m := range c.in {
		a := g.arb(m)
		if a == nil || g.leaders[g.newestTerm] != r.id {
			continue
		}
		last := a.last(g.id, m)
		able := 0
		var less []string
		for _, d := range c.in {
			if g.assignments[d].witness {
				continue
			}
			at, ok := g.durableLast(d)
			switch wins := ok && !behind(at, last); {
			case wins && (d == r.id || h.responsiveIgnoringPause(g, d)):
				able++
			case !wins && (d == r.id || h.responsive(g, d)):
				less = append(less, g.assignments[d].box.name)
			}
		}
		if len(less) > 0 && able < 2 {
			g.cluster.fail("I7", "group %d: %s leads with the arbitrator idle; the witness has entry %d of term %d, %d data voters have it too, and the responsive %v are behind",
				g.id, h.name, last.Index, last.Term, able, less)
		}
	}
}

// releaseDelay returns the longest time that the newest leader may wait before it starts to
// release the arbitrator.
func (g *group) releaseDelay() time.Duration {
	d := g.cluster.conf.HealthyFor
	for n := g.engagements[g.newestTerm]; n > 1 && d < 2*time.Second; n-- {
		d *= 2
	}
	return min(d, 2*time.Second)
}

func describeFirst(es []core.Entry) string {
	if len(es) == 0 {
		return "nothing"
	}
	return "entry " + itoa(uint64(es[0].Index)) + " of term " + itoa(uint64(es[0].Term))
}
