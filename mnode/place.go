package mnode

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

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
