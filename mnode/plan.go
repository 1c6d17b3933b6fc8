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

// The proposer decides. A command that makes vgroups names the hosts of each, chosen by
// package balance on the master that proposes it. apply only checks whether they can be
// had in the state that it meets: so hosts of two versions never choose differently.

// errStale refuses places that the state does not have any more. The proposer decides
// anew, in the name of the same request; no client sees it.
var errStale = fail(1, "a host that was to hold a vgroup can't any more")

func candidates(hosts []id.Host) []balance.Candidate {
	list := make([]balance.Candidate, len(hosts))
	for i, n := range hosts {
		list[i].ID = n
	}
	return list
}

// layout is the load of each dnode once this plan is carried out. Most plans place nothing,
// and do without.
func (p *planner) layout() *balance.Layout {
	if p.placed == nil {
		p.placed = p.f.layout(p.v)
	}
	return p.placed
}

func (f *Facts) layout(v *View) *balance.Layout { return balance.NewLayout(f.cluster(v)) }

// cluster is the dnodes that stay and their groups, as package balance wants them. Sizes
// change slowly: the last report does, however old.
func (f *Facts) cluster(v *View) (c balance.Cluster) {
	for _, d := range v.Dnodes {
		if d.holds() {
			c.Hosts = append(c.Hosts, balance.Host{ID: d.ID, Site: d.Labels.Site, Rack: d.Labels.Rack, Disk: f.disk(d.ID), Drained: v.Drained(d.ID)})
		}
	}
	for _, g := range v.Groups {
		if g.State != Dropping {
			c.Groups = append(c.Groups, f.weigh(v, g))
		}
	}
	return c
}

func (f *Facts) disk(n id.Host) balance.Disk {
	r := f.Hosts[n].Report
	return balance.Disk{DiskBytes: r.DiskBytes, FreeBytes: r.FreeBytes}
}

// weigh is a group on the hosts where it is going to be, with the size of the replica that
// has been watched longest: a new one knows little yet.
func (f *Facts) weigh(v *View, g Group) balance.Group {
	best := Usage{Watched: -1}
	for _, m := range g.Data() {
		r := f.Hosts[m.Dnode].Report
		if line, has := r.Group(g.ID); has && !m.Joining && line.Self == m.Replica && line.Watched > best.Watched {
			best = line.Usage
		}
	}
	out := balance.Group{ID: g.ID, Hosts: g.Move.Hosts, Size: balance.Size{Bytes: best.Bytes, WrittenPerSecond: best.WrittenPerSecond}}
	if !g.Moves() {
		out.Hosts = hostsOf(slices.DeleteFunc(g.Data(), v.departs))
	}
	return out
}

// has reports whether every vgroup can be where it was placed: on one host at least, on
// no more than it has replicas, on none twice (A6).
func (v *View) has(places [][]id.Host, replicas int) bool {
	return !slices.ContainsFunc(places, func(hosts []id.Host) bool {
		different := slices.Compact(slices.Sorted(slices.Values(hosts)))
		return len(hosts) < 1 || len(hosts) > replicas || len(different) < len(hosts) ||
			slices.ContainsFunc(hosts, func(n id.Host) bool { d, ok := v.Dnode(n); return !ok || !d.holds() })
	})
}

// holds reports whether a dnode may hold replicas: it is a member with a directory, and
// stays.
func (d Dnode) holds() bool { return !d.Dropped && !d.Dropping && !d.UUID.IsZero() }

// holders returns the dnodes that may hold replicas.
func (v *View) holders() []id.Host {
	var hosts []id.Host
	for _, d := range v.Dnodes {
		if d.holds() {
			hosts = append(hosts, d.ID)
		}
	}
	return hosts
}
