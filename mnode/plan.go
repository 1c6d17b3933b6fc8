package mnode

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file holds Plan, its steps for creating and dropping groups, and the input for replica
// placement. The other steps are methods of planner, mostly in the plan_*.go files. A planner lives
// for one call and needs no lock. It only reads the View and the Facts, and appends actions, which
// the Master executes, and tasks, which SHOW TRANSACTIONS displays.

// caughtUpEntries is the maximum lag, in entries, at which a learner is promoted (R23).
const caughtUpEntries = 50

// planner accumulates the actions and tasks of one call to Plan.
type planner struct {
	now     time.Time
	v       *View
	f       *Facts
	placed  *balance.Layout // see layout
	actions []Action
	tasks   []Task

	evacuationTried bool // see tryStartEvacuation
}

// Plan returns the next actions for all unfinished work, and tasks that describe that work. It is a
// pure function of its arguments, so a new master can resume the work of the previous one.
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
			if g.IsMoving() {
				p.move(g)
			} else {
				p.reconcileMembers(g)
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

func (p *planner) addAction(a Action) { p.actions = append(p.actions, a) }

func (p *planner) addTask(g Group, what, waiting string, args ...any) {
	p.tasks = append(p.tasks, Task{Group: g.ID, What: what, Waiting: fmt.Sprintf(waiting, args...)})
}

// create advances a group from Creating to Formed (R40). That requires a passive replica on every
// data host and the witness record at the arbitrator. If a member is unreachable, the group is
// placed again without it. The group is still empty, and missing members are added later as usual.
func (p *planner) create(g Group) {
	if slices.ContainsFunc(g.Members, p.unavailable) {
		hosts, _ := p.f.availableHosts(p.now, p.v)
		if len(hosts) == 0 {
			p.addTask(g, "create vgroup", "no data host is reachable")
			return
		}
		p.addTask(g, "create vgroup", "")
		p.placeAgain(g, hosts)
		return
	}
	for _, m := range g.Members {
		switch {
		case m.UUID.IsZero():
			p.addTask(g, "create vgroup", "the arbitrator %s has never responded", p.v.Arbitrator.EndPoint)
			return
		case m.Witness && !p.f.Enrolled[Enrollment{g.ID, m.Replica, m.UUID}]:
			p.enroll(g, "create vgroup", Enrollment{g.ID, m.Replica, m.UUID})
			return
		case !m.Witness && !p.confirmed(g, m):
			p.addTask(g, "create vgroup", "waiting for dnode %d to create its replica", m.Dnode)
			return
		}
	}
	p.addTask(g, "create vgroup", "")
	p.addAction(Propose{FormGroup{Group: g.ID, Epoch: g.Epoch}})
}

// placeAgain proposes new hosts for a group that was never formed.
func (p *planner) placeAgain(g Group, hosts []id.Host) {
	p.layout().Remove(p.f.balanceGroup(p.v, g))
	hosts = p.layout().Place(balance.Group{}, p.v.desiredReplicas(g), candidates(hosts))
	p.addAction(Propose{PlaceGroup{Group: g.ID, Epoch: g.Epoch, Hosts: hosts, Unarbitrated: p.mustOmitWitness(g)}})
}

// unavailable reports whether the directory of a new group's member is lost, or has not responded
// for more than maxMissedReports status intervals.
func (p *planner) unavailable(m Member) bool {
	if m.Witness {
		return m.UUID != p.v.Arbitrator.UUID || p.f.arbitratorSilent(p.now, p.v, m.Created)
	}
	d, _ := p.v.Dnode(m.Dnode)
	return p.lost(m) || p.f.silenceOf(p.now, d) > maxMissedReports*p.f.Interval
}

// mustOmitWitness reports whether a new group must start without its witness because the arbitrator is
// unreachable.
func (p *planner) mustOmitWitness(g Group) bool {
	w, has := g.Witness()
	return has && p.f.arbitratorSilent(p.now, p.v, w.Created)
}

// confirmed reports whether the host of m has reported a running replica with the expected ID and
// epoch.
func (p *planner) confirmed(g Group, m Member) bool {
	r, ok := p.f.Fresh(p.now, m.Dnode)
	if !ok || r.UUID != m.UUID {
		return false
	}
	report, has := r.Group(g.ID)
	return has && report.Self == m.Replica && report.Epoch == g.Epoch && report.Fault == ""
}

// drop removes a dropped group: first its replicas, then the arbitrator's record, then its
// metadata.
func (p *planner) drop(g Group) {
	for _, m := range g.Members {
		if !m.Witness && !p.lost(m) && !p.removed(g, m) {
			p.addTask(g, "drop vgroup", "waiting for dnode %d to remove its replica", m.Dnode)
			return
		}
	}
	for _, m := range g.Members {
		if m.Witness && !p.ensureRetired(g, m) {
			p.addTask(g, "drop vgroup", "waiting for the arbitrator %s to remove its record", p.v.Arbitrator.EndPoint)
			return
		}
	}
	p.addTask(g, "drop vgroup", "")
	p.addAction(Propose{RemoveGroup{Group: g.ID, Epoch: g.Epoch}})
}

// lost reports whether there is no point in waiting for the host of m: its directory is lost, or it
// is offline and being dropped.
func (p *planner) lost(m Member) bool {
	d, _ := p.v.Dnode(m.Dnode)
	return p.v.directoryLost(m) || d.Dropping && p.f.silenceOf(p.now, d) > maxMissedReports*p.f.Interval
}

// removed reports whether the host of m has processed the drop of g and no longer has the replica.
func (p *planner) removed(g Group, m Member) bool {
	r, ok := p.f.Fresh(p.now, m.Dnode)
	if !ok || r.UUID != m.UUID || uint64(r.Done) < g.DropIndex {
		return false
	}
	_, has := r.Group(g.ID)
	return !has
}

// Placement is decided before a command is proposed. A command that creates vgroups lists their
// hosts, which the master chooses with package balance. apply only checks that those hosts are
// still valid, so replicas that run different versions cannot diverge.

// errStale rejects a placement that is no longer valid. The master chooses again and retries with
// the same Request, so clients never see this error.
var errStale = fail(1, "a host chosen for a vgroup is no longer eligible")

func candidates(hosts []id.Host) []balance.Candidate {
	list := make([]balance.Candidate, len(hosts))
	for i, n := range hosts {
		list[i].ID = n
	}
	return list
}

// layout returns the load of each dnode, including the placements of this plan. It is computed
// lazily, because most plans place nothing.
func (p *planner) layout() *balance.Layout {
	if p.placed == nil {
		p.placed = p.f.layout(p.v)
	}
	return p.placed
}

func (f *Facts) layout(v *View) *balance.Layout { return balance.NewLayout(f.cluster(v)) }

// cluster converts the remaining dnodes and their groups to the input of package balance. Sizes
// change slowly, so it uses the last report regardless of its age.
func (f *Facts) cluster(v *View) (c balance.Cluster) {
	for _, d := range v.Dnodes {
		if d.canHoldReplicas() {
			c.Hosts = append(c.Hosts, balance.Host{ID: d.ID, Site: d.Labels.Site, Rack: d.Labels.Rack, Disk: f.disk(d.ID), Drained: v.Drained(d.ID)})
		}
	}
	for _, g := range v.Groups {
		if g.State != Dropping {
			c.Groups = append(c.Groups, f.balanceGroup(v, g))
		}
	}
	return c
}

func (f *Facts) disk(n id.Host) balance.Disk {
	r := f.Hosts[n].Report
	return balance.Disk{DiskBytes: r.DiskBytes, FreeBytes: r.FreeBytes}
}

// balanceGroup returns the target hosts and the size of g. It takes the size from the replica that
// has been measured longest, because the figures of a new replica are unreliable.
func (f *Facts) balanceGroup(v *View, g Group) balance.Group {
	best := Usage{Watched: -1}
	for _, m := range g.Data() {
		r := f.Hosts[m.Dnode].Report
		if report, has := r.Group(g.ID); has && !m.Joining && report.Self == m.Replica && report.Watched > best.Watched {
			best = report.Usage
		}
	}
	out := balance.Group{ID: g.ID, Hosts: g.Move.Hosts, Size: balance.Size{Bytes: best.Bytes, WrittenPerSecond: best.WrittenPerSecond}}
	if !g.IsMoving() {
		out.Hosts = hostsOf(slices.DeleteFunc(g.Data(), v.mustLeave))
	}
	return out
}

// validPlacement reports whether every host list in places has between one and replicas distinct
// hosts, all of which may hold replicas.
func validPlacement(v *View, places [][]id.Host, replicas int) bool {
	return !slices.ContainsFunc(places, func(hosts []id.Host) bool {
		different := slices.Compact(slices.Sorted(slices.Values(hosts)))
		return len(hosts) < 1 || len(hosts) > replicas || len(different) < len(hosts) ||
			slices.ContainsFunc(hosts, func(n id.Host) bool { d, ok := v.Dnode(n); return !ok || !d.canHoldReplicas() })
	})
}

// canHoldReplicas reports whether a dnode may hold replicas: it has joined and is neither dropped nor being
// dropped.
func (d Dnode) canHoldReplicas() bool { return !d.Dropped && !d.Dropping && !d.UUID.IsZero() }

// eligibleHosts returns the dnodes that may hold replicas.
func (v *View) eligibleHosts() []id.Host {
	var hosts []id.Host
	for _, d := range v.Dnodes {
		if d.canHoldReplicas() {
			hosts = append(hosts, d.ID)
		}
	}
	return hosts
}
