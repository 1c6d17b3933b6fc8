package balance

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// route is a way for one replica of a group.
type route struct {
	source, target *host
	option
	apart int // by how much the group is less crowded then
}

func (p *planner) route(g *group, source, target *host) route {
	return route{
		source: source, target: target, apart: source.crowding(g.on, source) - target.crowding(g.on, source),
		option: option{from: source.load(), to: target.load(), off: p.weight(g.Group, source), on: p.weight(g.Group, target), fair: p.fair},
	}
}

// better puts M1 first, then the busiest source, then the idlest target.
func (r *route) better(than *route) bool {
	switch {
	case than.source == nil:
		return true
	case r.apart != than.apart:
		return r.apart > than.apart
	case r.source != than.source:
		return less(than.from, r.from)
	}
	return less(r.to+r.on, than.to+than.on)
}

// replica moves one replica of g.
func (p *planner) replica(g *group, worth func(option) bool) bool {
	var best route
	var why Reason
	for _, target := range p.hosts {
		if slices.Contains(g.on, target) || !target.welcomes(g.Group) {
			continue
		}
		for _, source := range g.on {
			r := p.route(g, source, target)
			if reason, ok := p.reasonFor(g, &r, worth); ok && r.better(&best) {
				best, why = r, reason
			}
		}
	}
	if best.source != nil {
		p.take(g, best, why)
	}
	return best.source != nil
}

// reasonFor says why a replica of g should go this way, if it should.
func (p *planner) reasonFor(g *group, r *route, worth func(option) bool) (Reason, bool) {
	switch {
	case r.apart < 0:
		return 0, false
	case p.draining:
		return DrainedHost, r.source.Drained && g.ID != id.Mnode
	case r.apart > 0:
		return Crowded, true
	case g.ID == id.Mnode:
		return 0, false
	case r.source.Full(0):
		return FullDisk, true
	case !worth(r.option) || slices.Contains(g.pinned, r.source.ID):
		return 0, false
	}
	return heavier(r.source, r.target), true
}

// heavier says what makes the load of source larger than that of target.
func heavier(source, target *host) Reason {
	switch {
	case target.replicas == 0:
		return EmptyHost
	case source.writes-target.writes > source.bytes-target.bytes:
		return WritesMore
	}
	return HoldsMore
}

// take adds a move to the plan. A leader that leaves hands over to the oldest replica (R21).
func (p *planner) take(g *group, r route, why Reason) {
	m := Move{Kind: Replica, Reason: why, Group: g.ID, From: r.source.ID, To: r.target.ID, Bytes: g.Bytes}
	m.FromLoad, m.ToLoad = r.loads()
	p.moves = append(p.moves, m)
	p.remove(g.Group, r.source)
	p.add(g.Group, r.target)
	g.pinned = append(g.pinned, r.target.ID)
	g.on = append(slices.DeleteFunc(g.on, func(h *host) bool { return h == r.source }), r.target)
	if g.leader == r.source {
		g.handTo(g.on[0])
	}
}
