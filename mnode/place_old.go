package mnode

import (
	"cmp"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// dealt is what apply chose in versions whose commands named candidates only. Such
// commands are in logs, and have to do the same for ever: change nothing here.
//
// Each vgroup gets the emptiest candidates, equal ones in the given order. If no candidate
// can hold a replica, all dnodes are asked.
func (v *View) dealt(candidates []id.Host, groups, replicas int) [][]id.Host {
	var hosts []id.Host
	for _, n := range candidates {
		if d, ok := v.Dnode(n); ok && d.holds() && !slices.Contains(hosts, n) {
			hosts = append(hosts, n)
		}
	}
	if len(hosts) == 0 {
		hosts = v.holders()
	}
	load, places := v.load(), make([][]id.Host, groups)
	for i := range places {
		order := slices.Clone(hosts)
		slices.SortStableFunc(order, func(a, b id.Host) int { return cmp.Compare(load[a], load[b]) })
		places[i] = order[:min(replicas, len(order))]
		for _, n := range places[i] {
			load[n]++
		}
	}
	return places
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
