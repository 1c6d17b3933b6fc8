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

// place chooses the hosts of so many new vgroups, and counts them in load.
func place(hosts []id.Host, load map[id.Host]int, groups, replicas int) [][]id.Host {
	list := make([]balance.Host, len(hosts))
	for i, n := range hosts {
		list[i] = balance.Host{ID: n, Replicas: load[n]}
	}
	places := balance.Place(list, groups, replicas)
	for _, n := range slices.Concat(places...) {
		load[n]++
	}
	return places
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

// load counts the replicas of vgroups on every dnode.
func (v *View) load() map[id.Host]int {
	load := map[id.Host]int{}
	for _, g := range v.Groups {
		if g.State == Dropping || g.ID == id.Mnode {
			continue
		}
		for _, m := range g.Data() {
			load[m.Dnode]++
		}
	}
	return load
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
