package mnode

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// caughtUpEntries is how far behind a learner may be when it is promoted (R23).
const caughtUpEntries = 50

// planner collects the next steps and what the others wait for.
type planner struct {
	now     time.Time
	v       *View
	f       *Facts
	placed  *balance.Layout // see layout
	actions []Action
	tasks   []Task

	turnTaken bool // see takeTurn
}

// Plan names the next step of everything that is unfinished: a pure function
// of the replicated record and of what this master has been told. Whoever
// becomes master computes the same from the same, so nothing is lost with one.
func Plan(now time.Time, v *View, f *Facts) ([]Action, []Task) {
	if v.Cluster.ID == 0 {
		return nil, nil
	}
	p := &planner{now: now, v: v, f: f}
	p.arbitrator()
	p.moveDnodes()
	p.restoreDnodes()
	for _, g := range v.Groups {
		switch g.State {
		case Creating:
			p.create(g)
		case Dropping:
			p.drop(g)
		case Formed:
			if g.Moves() {
				p.move(g)
			} else {
				p.members(g)
			}
		}
	}
	p.definitions()
	p.splits()
	p.dropDnodes()
	p.drain()
	p.failovers()
	p.watchDnodes()
	p.secret()
	p.level()
	p.balance()
	return p.actions, p.tasks
}

func (p *planner) do(a Action) { p.actions = append(p.actions, a) }

func (p *planner) task(g Group, what, waiting string, args ...any) {
	p.tasks = append(p.tasks, Task{Group: g.ID, What: what, Waiting: fmt.Sprintf(waiting, args...)})
}

// create takes a group from its record to formed (R40): every data host has
// its passive replica, the arbitrator its record. If one of them does not answer the
// group is placed anew without it: it holds nothing yet, and gets what it lacks later,
// as any group does.
func (p *planner) create(g Group) {
	if slices.ContainsFunc(g.Members, p.missed) {
		hosts, _ := p.f.answering(p.now, p.v)
		if len(hosts) == 0 {
			p.task(g, "create vgroup", "no data host answers")
			return
		}
		p.task(g, "create vgroup", "")
		p.placeAgain(g, hosts)
		return
	}
	for _, m := range g.Members {
		switch {
		case m.UUID.IsZero():
			p.task(g, "create vgroup", "the arbitrator %s has never answered", p.v.Arbitrator.EndPoint)
			return
		case m.Witness && !p.f.Enrolled[Enrolment{g.ID, m.Replica, m.UUID}]:
			p.enrol(g, "create vgroup", Enrolment{g.ID, m.Replica, m.UUID})
			return
		case !m.Witness && !p.confirmed(g, m):
			p.task(g, "create vgroup", "dnode %d is to create its replica", m.Dnode)
			return
		}
	}
	p.task(g, "create vgroup", "")
	p.do(Decide{FormGroup{Group: g.ID, Epoch: g.Epoch}})
}

// placeAgain makes a group that was never formed on other hosts.
func (p *planner) placeAgain(g Group, hosts []id.Host) {
	p.layout().Remove(p.f.weigh(p.v, g))
	hosts = p.layout().Place(balance.Group{}, p.v.wanted(g), candidates(hosts))
	p.do(Decide{PlaceGroup{Group: g.ID, Epoch: g.Epoch, Hosts: hosts, Unarbitrated: p.unarbitrated(g)}})
}

// missed reports whether a member of a group that is being created does not come:
// its directory is gone, or nobody has heard of it for some time.
func (p *planner) missed(m Member) bool {
	if m.Witness {
		return m.UUID != p.v.Arbitrator.UUID || p.f.unheard(p.now, p.v, m.Created)
	}
	d, _ := p.v.Dnode(m.Dnode)
	return p.lost(m) || p.f.silent(p.now, d) > quietIntervals*p.f.Interval
}

// unarbitrated reports whether a group that is being created is to begin without the
// arbitrator.
func (p *planner) unarbitrated(g Group) bool {
	w, has := g.Witness()
	return has && p.f.unheard(p.now, p.v, w.Created)
}

// confirmed reports whether a member's host has the replica it should have.
func (p *planner) confirmed(g Group, m Member) bool {
	r, ok := p.f.Fresh(p.now, m.Dnode)
	if !ok || r.UUID != m.UUID {
		return false
	}
	line, has := r.Group(g.ID)
	return has && line.Self == m.Replica && line.Epoch == g.Epoch && line.Fault == ""
}

// drop takes a doomed group out: first the replicas, then the arbitrator's
// record, then the group's own.
func (p *planner) drop(g Group) {
	for _, m := range g.Members {
		if !m.Witness && !p.lost(m) && !p.removed(g, m) {
			p.task(g, "drop vgroup", "dnode %d is to remove its replica", m.Dnode)
			return
		}
	}
	for _, m := range g.Members {
		if m.Witness && !p.retired(g, m) {
			p.task(g, "drop vgroup", "the arbitrator %s is to forget it", p.v.Arbitrator.EndPoint)
			return
		}
	}
	p.task(g, "drop vgroup", "")
	p.do(Decide{RemoveGroup{Group: g.ID, Epoch: g.Epoch}})
}

// lost reports whether nobody need wait for what a member's host does: its
// directory is gone, or it is silent and being dropped.
func (p *planner) lost(m Member) bool {
	d, _ := p.v.Dnode(m.Dnode)
	return p.v.gone(m) || d.Dropping && p.f.silent(p.now, d) > quietIntervals*p.f.Interval
}

// removed reports whether a host that knows of the drop has no such replica.
func (p *planner) removed(g Group, m Member) bool {
	r, ok := p.f.Fresh(p.now, m.Dnode)
	if !ok || r.UUID != m.UUID || uint64(r.Done) < g.Doomed {
		return false
	}
	_, has := r.Group(g.ID)
	return !has
}
