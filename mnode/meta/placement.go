package meta

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file defines where replicas and leaders belong: the sites of a cluster, its primary site and
// the role of each host. A site is the set of hosts with the same label "dc". The records are part
// of the View, and mnode/command/placement.go changes them. The invariants S1 to S7 are in
// docs/internals/sites.md.

// A Role is the part that a host plays in its groups.
type Role string

// The roles. Voter and Follower differ only in preference: both vote, and both can lead.
const (
	Voter    Role = "voter"    // leads groups
	Follower Role = "follower" // leads only while no voter can
	Learner  Role = "learner"  // has an additional replica of every group, which never votes or leads
)

// Placement is the operator's choice of roles. Its JSON form is the file of tnode placement.
type Placement struct {
	// Primary is the site in which leaders belong, or empty. Hosts elsewhere are followers by default.
	Primary string `json:"primary_site,omitempty"`
	// Rules override the default roles. The first rule that matches a host applies. The slice is
	// replaced, never modified.
	Rules []Rule `json:"rules,omitempty"`
}

// A Rule gives a role to the hosts that match all its non-zero fields.
type Rule struct {
	Dnode id.Host `json:"dnode,omitzero"`
	Site  string  `json:"dc,omitempty"`
	Rack  string  `json:"rack,omitempty"`
	Role  Role    `json:"role"`
}

// Role returns the role of d.
func (p Placement) Role(d Dnode) Role {
	for _, r := range p.Rules {
		if (r.Dnode == 0 || r.Dnode == d.ID) && (r.Site == "" || r.Site == d.Labels.Site) && (r.Rack == "" || r.Rack == d.Labels.Rack) {
			return r.Role
		}
	}
	if p.Outside(d) {
		return Follower
	}
	return Voter
}

// Outside reports whether there is a primary site and d is not in it.
func (p Placement) Outside(d Dnode) bool { return p.Primary != "" && d.Labels.Site != p.Primary }

// LeaderRank orders the hosts by how much they should lead. Leaders move to the lowest rank:
//
//	0  a voter
//	1  a follower in the primary site, or in a cluster without one
//	2  a host outside the primary site
//	3  a host that is drained, being dropped or a learner
//
// All ranks are zero in a cluster without a Placement.
func (v *View) LeaderRank(d Dnode) int {
	switch p := v.Placement; {
	case p.Primary == "" && len(p.Rules) == 0:
		return 0
	case v.Drained(d.ID) || !d.CanHoldReplicas():
		return 3
	case p.Outside(d):
		return 2
	case p.Role(d) == Follower:
		return 1
	}
	return 0
}

// Sites returns the sorted names of the sites that have a host which can hold voters.
func (v *View) Sites() []string {
	var sites []string
	for i := range v.Dnodes {
		if d := &v.Dnodes[i]; d.CanHoldReplicas() && d.Labels.Site != "" && !slices.Contains(sites, d.Labels.Site) {
			sites = append(sites, d.Labels.Site)
		}
	}
	slices.Sort(sites)
	return sites
}

// SiteOf returns the site of dnode n, or "" if it has none.
func (v *View) SiteOf(n id.Host) string {
	d, _ := v.Dnode(n)
	return d.Labels.Site
}

// DnodeWithoutSite returns a host without a site in a cluster of two sites. No replica is moved between
// the sites while there is one, because the operator may still be labeling the hosts.
func (v *View) DnodeWithoutSite() (Dnode, bool) {
	d, found := find(v.Dnodes, func(d Dnode) bool { return d.CanHoldReplicas() && d.Labels.Site == "" })
	return d, found && len(v.Sites()) == 2
}

// UnevenAcrossSites reports whether the cluster has two sites and they do not each hold half of the data voters
// of g. Such a group can acknowledge a write that only one site has (S1, S2).
//
// Raft changes the voters before the View records that, so a group already counts as uneven when a
// pending change will make it so.
func (v *View) UnevenAcrossSites(g Group) bool {
	sites := v.Sites()
	if len(sites) != 2 {
		return false
	}

	var voters, staying []id.Host
	for _, m := range g.DataMembers() {
		if !m.Joining {
			voters = append(voters, m.Dnode)
		}
		if !v.MustLeave(m) {
			staying = append(staying, m.Dnode)
		}
	}

	switch {
	case !v.halves(sites, voters):
		return true
	case g.IsMoving():
		return !v.halves(sites, g.Move.Hosts)
	case g.ID == id.Mnode: // it has no REPLICA option, and the planner keeps it even
		return false
	}

	// Once enough members are joining, the staying members are the future voters.
	desired := v.DesiredReplicas(g)
	becomesUneven := len(staying) == desired && !v.halves(sites, staying)
	return desired%2 == 1 || becomesUneven
}

// HostsSplitEvenly reports whether the cluster has two sites, and each has half of hosts.
func (v *View) HostsSplitEvenly(hosts []id.Host) bool {
	sites := v.Sites()
	return len(sites) == 2 && v.halves(sites, hosts)
}

// halves reports whether each of the two sites has half of hosts.
func (v *View) halves(sites []string, hosts []id.Host) bool {
	var count [2]int
	for _, n := range hosts {
		if i := slices.Index(sites, v.SiteOf(n)); i >= 0 {
			count[i]++
		}
	}
	return 2*count[0] == len(hosts) && 2*count[1] == len(hosts)
}

// A Switchover is the most recent planned change of the primary site.
//
//	moving ── all leaders are in To ──▶ done
//	   └── a host fails, timeout or KILL TRANSACTION ──▶ rolled back
//
// Invariant S5: a rollback makes From the primary site again in the same log entry. Leaders follow
// the primary site, so they never stay divided.
type Switchover struct {
	Number   uint64 // log index of its start; zero if there has been none
	From, To string
	Moving   bool   `json:",omitzero"`
	Failure  string `json:",omitempty"` // why it was rolled back
}

// TwoCopyDatabases returns the databases that have the option DEGRADE, which refuses writes for a
// time rather than acknowledge them with one copy. It includes the databases in the trash, because
// UNDROP restores the option.
func (v *View) TwoCopyDatabases() []Database {
	databases := slices.Clone(v.Databases)
	for _, t := range v.Trash {
		databases = append(databases, t.Database)
	}
	return slices.DeleteFunc(databases, func(db Database) bool { return db.DegradeAfter == 0 })
}
