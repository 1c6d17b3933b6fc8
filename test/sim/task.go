package main

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// task models a multi-step operation of the mnode leader, which may span groups and crashes. Each
// step is retried until its result is visible. Like its record in the mnode, a task remembers only
// the current step.
type task struct {
	cluster *cluster
	name    string
	steps   []func() bool // each returns true when it is done
	at      int
	ended   func()
}

func (t *task) done() bool { return t.at == len(t.steps) }

// startTask starts a task, which is advanced every 20 to 60 ms until it is done.
func (cl *cluster) startTask(name string, steps ...func() bool) *task {
	t := &task{cluster: cl, name: name, steps: steps}
	cl.tracef("task %s begins", name)
	t.work()
	return t
}

func (t *task) work() {
	if t.done() {
		t.cluster.tracef("task %s is done", t.name)
		if t.ended != nil {
			t.ended()
		}
		return
	}
	if t.steps[t.at]() {
		t.at++
	}
	t.cluster.after(t.cluster.between(20*time.Millisecond, 60*time.Millisecond), t.work)
}

// change asks the leader for a change of membership, at most every 100 ms.
func (g *group) change(c core.Change) {
	h := g.leader()
	if h == nil || g.cluster.now < g.nextChangeAt {
		return
	}
	g.nextChangeAt = g.cluster.now + 100*time.Millisecond
	q := g.cluster.newRequest(h, g)
	q.onDone = func(error) {}
	h.post(core.ChangeMembers{Group: g.id, Ticket: q.ticket, Change: c})
}

// admit returns the steps of the first half of R23 and R39: a host creates a replica with a new
// ID, joins as a learner and catches up.
func (g *group) admit(h *host, r id.Replica) []func() bool {
	created := func() bool {
		h.create(g, r, true)
		return h.store.durable[g.id] != nil
	}
	learner := func() bool {
		created() // a power loss may have undone the creation
		if c := g.current(); slices.Contains(c.learners, r) || slices.Contains(c.in, r) {
			return true
		}
		g.change(core.Change{AddLearner: []core.Member{g.member(r)}})
		return false
	}
	caughtUp := func() bool {
		created()
		l := g.leader()
		if l == nil {
			return false
		}
		s := l.status(g.id)
		return slices.ContainsFunc(s.Members, func(m core.MemberStatus) bool {
			return m.Replica == r && m.Match+50 >= s.Commit
		})
	}
	return []func() bool{created, learner, caughtUp}
}

// enrolled returns a step that enrolls r. The record must exist before it is relied on (pitfall 11).
func (g *group) enrolled(r id.Replica) func() bool { return g.enrolledBy(g, r) }

// changeVoters returns a step that makes one joint change and waits until it has ended.
func (g *group) changeVoters(add []id.Replica, remove ...id.Replica) func() bool {
	var c core.Change
	for _, r := range add {
		c.AddVoter = append(c.AddVoter, g.member(r))
	}
	c.Remove = remove
	g.planned++
	return func() bool {
		now := g.current()
		gone := !slices.ContainsFunc(remove, func(r id.Replica) bool { return slices.Contains(now.voters(), r) })
		here := !slices.ContainsFunc(add, func(r id.Replica) bool { return !slices.Contains(now.in, r) })
		if gone && here && !now.joint() {
			g.planned--
			return true
		}
		if l := g.leader(); l != nil && !now.joint() {
			if slices.Contains(remove, l.replicas[g.id].id) && g.cluster.chance(0.8) { // otherwise the leader must refuse (R21)
				g.transferFrom(l, remove)
				return false
			}
			g.change(c)
		}
		return false
	}
}

// transferFrom transfers leadership to a remaining data voter (R21). Like the mnode, it picks only
// one that the leader reports as in sync; chaos.transfer covers transfers to any other.
func (g *group) transferFrom(l *host, leaving []id.Replica) {
	if g.cluster.now < g.nextChangeAt {
		return
	}
	g.nextChangeAt = g.cluster.now + 300*time.Millisecond
	for _, r := range g.current().in {
		inSync := func(m core.MemberStatus) bool { return m.Replica == r && m.Role == core.RoleSlave }
		if h := g.host(r); h != nil && h != l && h.up && !slices.Contains(leaving, r) && slices.ContainsFunc(l.status(g.id).Members, inSync) {
			l.post(core.Transfer{Group: g.id, To: r})
			return
		}
	}
}

// changeApplied reports whether all remaining data voters have applied the last change (R24).
func (g *group) changeApplied() bool {
	c := g.current()
	for _, r := range c.in {
		if h := g.host(r); h != nil && (h.replicas[g.id] == nil || h.replicas[g.id].applied < c.at) {
			return false
		}
	}
	return !c.joint()
}

// replaceData replaces replica old with a replica on a new host (R23).
func (g *group) replaceData(old id.Replica, h *host) *task {
	r := g.assignReplicaID(&h.box)
	was := g.host(old)
	steps := append(g.admit(h, r), g.changeVoters([]id.Replica{r}, old), g.changeApplied, func() bool {
		if was != nil {
			was.retire()
		}
		return true
	})
	return g.cluster.startTask("replace data replica "+itoa(uint64(old))+" by "+itoa(uint64(r)), steps...)
}

// replaceWitness replaces witness old with another arbitrator, or with a new directory of the same
// one (R23, R41).
func (g *group) replaceWitness(old id.Replica, a *witness) *task {
	r := g.assignReplicaID(&a.box)
	return g.cluster.startTask("replace witness "+itoa(uint64(old))+" by "+itoa(uint64(r)),
		g.enrolled(r), g.changeVoters([]id.Replica{r}, old), g.changeApplied)
}

// retire stops a host permanently.
func (h *host) retire() {
	h.kill()
	h.removed = true
}

// enrolledBy is like enrolled, but the leader of group by sends the request. A group that is being
// created has no leader yet.
func (g *group) enrolledBy(by *group, r id.Replica) func() bool {
	asked, answered := time.Duration(-1), false
	return func() bool {
		h := by.leader()
		if h == nil || answered || asked >= 0 && g.cluster.now-asked < 2*time.Second {
			return answered
		}
		asked = g.cluster.now
		q := g.cluster.newRequest(h, g)
		q.onDone = func(err error) { answered = answered || err == nil }
		h.post(core.EnrollWitness{Group: g.id, To: r, Witness: g.assignments[r].uuid, Ticket: q.ticket})
		return false
	}
}
