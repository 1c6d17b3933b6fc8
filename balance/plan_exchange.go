package balance

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// exchange is for a host that is hot with a few large replicas, each of which would make any
// other host as hot: the replica of g goes all the same, and smaller ones come back for it.
func (p *planner) exchange(g *group, worth func(option) bool) bool {
	for _, source := range g.on {
		if p.draining || !worth(gap(source.load(), p.fair)) || !worth(gap(p.weight(g.Group, source), 0)) {
			continue
		}
		for _, target := range p.hosts {
			back := p.inReturn(g, source, target, worth)
			if back == nil {
				continue
			}
			p.take(g, p.route(g, source, target), heavier(source, target))
			for _, small := range back {
				p.take(small, p.route(small, target, source), Exchange)
			}
			return true
		}
	}
	return false
}

// gap is an option that is worth it if one load is above another.
func gap(high, low float64) option { return option{from: high, to: low} }

// inReturn picks the replicas that target gives for the one of g, so that both hosts end well
// below where source was; nil: there are none.
func (p *planner) inReturn(g *group, source, target *host, worth func(option) bool) (back []*group) {
	if !g.mayGo(source, target) {
		return nil
	}
	o := p.route(g, source, target).option
	load, bytes := toll*o.off, uint64(0) // that come to source
	for _, small := range p.groups {
		more := p.weight(small.Group, source)
		if !small.mayGo(target, source) || !worth(gap(o.off, load+more)) || !source.Takes(bytes+small.Bytes) {
			continue
		}
		back, load, bytes = append(back, small), load+more, bytes+small.Bytes
		if o.to -= p.weight(small.Group, target); worth(o) {
			return back
		}
	}
	return nil
}

// mayGo reports whether g has a replica on source that may move to target for the sake of load.
func (g *group) mayGo(source, target *host) bool {
	return g.ID != id.Mnode && slices.Contains(g.on, source) && !slices.Contains(g.on, target) && !slices.Contains(g.pinned, source.ID) &&
		target.welcomes(g.Group) && target.crowding(g.on, source) <= source.crowding(g.on, source)
}
