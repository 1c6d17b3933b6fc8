package plan

import (
	"cmp"
	"slices"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file places replicas according to sites and roles. It adopts the labels that hosts have in
// their configuration, gives each of two sites half of every group (S1 in docs/internals/sites.md),
// and maintains the replicas of learner hosts. These steps protect data, so they run even if
// balancing is off. The planner only reads the metadata (View) and the master's observations (Facts).
//
// Labels give the location of a host, such as its site. The replicas of a learner host never vote
// or lead.

// labelsPending reports whether the host's configuration has labels that the cluster has not adopted.
// They are adopted only when they change, so that a restart does not undo an ALTER DNODE.
func labelsPending(d meta.Dnode, r *Report) bool {
	return r.Labels != meta.Labels{} && r.Labels != d.Configured
}

// adoptLabels records configured labels. A host gets no replica until then; see Facts.ready.
func (p *planner) adoptLabels() {
	for _, d := range p.view.CurrentDnodes() {
		r, ok := p.facts.FreshReport(p.now, d.ID)
		if !ok || r.UUID != d.UUID || !labelsPending(d, &r) {
			continue
		}
		set := command.SetLabels{Dnode: d.ID, Labels: r.Labels, Configured: true}
		if err := set.Check(p.view); err != nil {
			p.tasks = append(p.tasks, Task{Dnode: d.ID, What: "set labels", Waiting: err.Error()})
			continue
		}
		p.addAction(Propose{set})
	}
}

// twoSites returns the sites, and whether there are exactly two and every host is in one of them.
func (p *planner) twoSites() ([]string, bool) {
	_, unlabeled := p.view.DnodeWithoutSite()
	sites := p.view.Sites()
	return sites, len(sites) == 2 && !unlabeled
}

// vacatedSite returns the site that would lose its last copy of g if only hosts kept their replicas,
// or "". It applies to at least two sites and two replicas, and ignores copies that are already lost.
//
// A reachable copy may leave its site if two other sites keep one. An unreachable copy may not,
// because those two could be one location with a mistyped label.
//
// Invariant: no planned change vacates a site. Otherwise rows that were acknowledged in both sites
// would not survive the loss of the other one, until spread had copied them back.
func (p *planner) vacatedSite(g meta.Group, hosts []id.Host) string {
	return p.uncoveredSite(g, g.DataMembers(), hosts)
}

// uncoveredSite is vacatedSite for only the sites of some members of g.
func (p *planner) uncoveredSite(g meta.Group, members []meta.Member, hosts []id.Host) string {
	sites := p.view.Sites()
	if len(members) == 0 || len(sites) < 2 || p.targetReplicas(g) < 2 {
		return ""
	}

	covered := slices.DeleteFunc(slices.Clone(sites), func(site string) bool {
		return !slices.ContainsFunc(hosts, func(n id.Host) bool { return p.view.SiteOf(n) == site })
	})
	for _, m := range members {
		site := p.view.SiteOf(m.Dnode)
		hasCopy := slices.Contains(sites, site) && !m.Joining && !p.view.DirectoryLost(m)
		mayLeave := len(covered) >= 2 && p.reachable(m)
		if hasCopy && !slices.Contains(covered, site) && !mayLeave {
			return site
		}
	}
	return ""
}

// keepsSite reports whether the joining member m is the only replacement for its site's last copy.
func (p *planner) keepsSite(g meta.Group, m meta.Member) bool {
	others := slices.DeleteFunc(p.stayingMembers(g), func(x meta.Member) bool { return x.Replica == m.Replica })
	site := p.vacatedSite(g, meta.HostsOf(others))
	return site != "" && site == p.view.SiteOf(m.Dnode)
}

// unbalancesSites reports whether the current voters can all stay and are spread evenly over two
// sites, and the next voters are not.
func (p *planner) unbalancesSites(current, next []meta.Member) bool {
	return !slices.ContainsFunc(current, p.view.MustLeave) &&
		p.view.HostsSplitEvenly(meta.HostsOf(current)) && !p.view.HostsSplitEvenly(meta.HostsOf(next))
}

// awaitSite adds the task of a change that waits because it would vacate site.
func (p *planner) awaitSite(g meta.Group, site string) {
	p.addTask(g, "change members", "site %s would lose its last replica of group %d: waiting until its hosts are online and in sync",
		site, g.ID)
}

// mnodesPerSite returns how many replicas of the mnode group g each of two sites should hold: half
// of NumOfMnodes rounded up, as far as both sites have hosts for them. It returns zero if the cluster
// does not have two sites and an arbitrator. While a host has no site, it also returns zero if g
// is spread unevenly over the sites, so that g is not reshaped yet.
func (p *planner) mnodesPerSite(g meta.Group) int {
	sites := p.view.Sites()
	_, unlabeled := p.view.DnodeWithoutSite()
	if len(sites) != 2 || p.view.Arbitrator.EndPoint == "" || unlabeled && p.view.UnevenAcrossSites(g) {
		return 0
	}

	available, staying := map[string]int{}, meta.HostsOf(p.stayingMembers(g))
	for _, d := range p.view.CurrentDnodes() {
		if slices.Contains(staying, d.ID) || p.canAddReplica(g, d) || p.needsRebuild(g, d) {
			available[d.Labels.Site]++
		}
	}
	return min((p.facts.NumOfMnodes+1)/2, available[sites[0]], available[sites[1]])
}

// maxSpreadMoves limits the concurrent moves of spread. Their snapshots share one rate limit.
const maxSpreadMoves = 4

// spread starts moves for the groups that have at least two more replicas in one site than in the
// other. Groups that cannot be spread are left to the alarms.
func (p *planner) spread() {
	sites, ok := p.twoSites()
	if !ok {
		return
	}

	moves := 0
	for _, g := range p.view.Groups {
		if g.IsMoving() && g.State == meta.Formed {
			moves++
		}
	}

	for _, g := range p.view.Groups {
		if !p.view.UnevenAcrossSites(g) || g.IsMoving() || !p.view.MembersStable(g) || len(g.DataMembers()) != p.targetReplicas(g) {
			continue
		}
		hosts := p.spreadHosts(g, sites)
		if hosts == nil {
			continue
		}
		moves++
		if moves > maxSpreadMoves {
			p.addTask(g, taskMove, "waiting for other vgroups to be spread over the sites")
			continue
		}
		p.addTask(g, taskMove, "")
		p.addAction(Propose{command.MoveGroup{Group: g.ID, Hosts: hosts, Reason: "each site must hold half of the replicas"}})
	}
}

// spreadHosts returns the hosts of g after one replica has moved to the site that has fewer, or nil
// if that is useless or impossible now. It adds the move to the planned load of the hosts.
func (p *planner) spreadHosts(g meta.Group, sites []string) []id.Host {
	members := map[string][]meta.Member{}
	for _, m := range g.DataMembers() {
		members[p.view.SiteOf(m.Dnode)] = append(members[p.view.SiteOf(m.Dnode)], m)
	}

	from, to := sites[0], sites[1]
	if len(members[from]) < len(members[to]) {
		from, to = to, from
	}

	group := p.facts.balanceGroup(p.view, g)
	var targets []id.Host
	for _, d := range p.view.CurrentDnodes() {
		if d.Labels.Site == to && p.canAddReplica(g, d) && !p.view.Drained(d.ID) && !p.facts.disk(d.ID).Full(group.Bytes) {
			targets = append(targets, d.ID)
		}
	}

	_, _, led := p.facts.leader(p.now, p.view, g)
	if !led || len(targets) == 0 || len(members[from]) < len(members[to])+2 {
		return nil
	}

	// The replica that leaves is an unreachable one, or else the one on the busiest host.
	leaves := slices.MaxFunc(members[from], func(a, b meta.Member) int {
		return cmp.Or(
			compareBool(!p.reachable(a), !p.reachable(b)),
			cmp.Compare(p.layout().Load(a.Dnode), p.layout().Load(b.Dnode)),
			cmp.Compare(a.Replica, b.Replica),
		)
	})
	stay := slices.DeleteFunc(g.DataMembers(), func(m meta.Member) bool { return m.Replica == leaves.Replica })
	if slices.ContainsFunc(stay, func(m meta.Member) bool { return !p.reachable(m) }) {
		return nil // the move could not finish (invariant M2 in mnode/meta/group.go)
	}

	p.layout().Remove(balance.Group{ID: g.ID, Size: group.Size, Hosts: []id.Host{leaves.Dnode}})
	group.Hosts = meta.HostsOf(stay)
	return append(group.Hosts, p.layout().Place(group, 1, candidates(targets))...)
}

// maintainLearners plans the next step towards a replica of g on every learner host. It waits while
// the voters change, because a group makes one change at a time. cancelJoin removes learners.
func (p *planner) maintainLearners(g meta.Group, report GroupReport, leader meta.Dnode) {
	for _, d := range p.view.Dnodes {
		if !d.Learner || !p.facts.ready(p.now, d) || slices.ContainsFunc(g.Members, meta.Member.Changing) {
			continue
		}

		m, exists := g.MemberByUUID(d.UUID)
		if exists && !m.Learner {
			continue // a voter that has yet to be replaced
		}
		if !exists {
			p.addTask(g, "add replica", "")
			p.addAction(Propose{command.AddMember{Group: g.ID, Dnode: d.ID, UUID: d.UUID, As: g.NextReplica}})
			return
		}

		// Match stays zero until the learner has its first copy. Later lag is not a task.
		if s, _ := report.member(m.Replica); s.Match == 0 {
			p.ensureCaughtUp(g, report, leader, m)
		}
	}
}
