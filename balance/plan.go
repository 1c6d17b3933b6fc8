package balance

import (
	"cmp"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file plans the moves that even out the load of a cluster. The search is greedy: it visits the
// groups, heaviest first, and moves a leader or a replica to a less loaded host whenever the gain is
// large enough. A planner lives for one call. It applies each move to its own Layout, so later moves
// see the effect of earlier ones, and the input is not modified.
//
// No move increases crowding, the penalty for replicas of a group that share a site or rack. A pinned
// replica is not moved for load. Tags such as M4 name the invariants in doc.go.
//
// Replica moves even out a host's load, the sum of the weights of its replicas (layout.go). Leader
// transfers even out its leader load, which counts only the groups that it leads. Both are judged by
// the same criteria: Plan takes direct moves and then useful ones, and Due only robust ones.

// MinHosts is the minimum number of hosts for balancing (M6). With two hosts, one leads all groups
// (R44 in docs/internals/quorum.md).
const MinHosts = 3

// Plan returns the moves that balance c, in execution order: leader transfers, which copy no data;
// replica moves; and leader transfers again, since the new replicas can lead. While a host is
// drained, only its replicas move. A moved replica is pinned, and the caller must pin it too when
// it executes the plan.
//
// Plan terminates: a move or exchange for load leaves both hosts below the previous load of the
// busier one, and no move reintroduces a problem that a move for another reason has fixed.
func Plan(c Cluster) []Move {
	p := newPlanner(c)
	p.planAll(p.moveLeader)
	// Move single replicas until none is useful. Then try one exchange, which may allow further moves.
	for again := true; again; again = p.planOne(p.exchange, moveLoads.useful) {
		p.planAll(p.moveReplica)
	}
	p.planAll(p.moveLeader)
	return p.moves
}

// PlanLeaders returns the first phase of Plan: the leader transfers, which copy no data.
func PlanLeaders(c Cluster) []Move {
	p := newPlanner(c)
	p.planAll(p.moveLeader)
	return p.moves
}

// Due returns a move that is justified even under load fluctuations, preferring a replica move. If
// it returns true, Plan returns at least one move.
func Due(c Cluster) (Move, bool) {
	p := newPlanner(c)
	for _, move := range []mover{p.moveReplica, p.exchange, p.moveLeader} {
		if p.planOne(move, moveLoads.robust) {
			return p.moves[0], true
		}
	}
	return Move{}, false
}

// moveLoads describes a candidate move in terms of load.
type moveLoads struct {
	from, to       float64 // loads of the source and the target before the move
	removed, added float64 // load removed from the source and added to the target
	fair           float64 // load of each host in a perfectly balanced cluster
}

// moveCostFraction is the fraction of its own weight that a move must gain in addition to
// loadMargin. It prevents copying a huge replica only to make another host almost as busy.
const moveCostFraction = 0.1

// useful is the criterion of Plan: the target ends well below the source's previous load.
//
// For example, moving a load of 0.3 to a host at 0.7 is useful if the source has at least
// 0.7 + 0.3 + 0.03 (the cost) + 0.1 (the margin) = 1.13.
func (m moveLoads) useful() bool {
	return !less(m.from, m.to+m.added+moveCostFraction*m.removed+loadMargin)
}

// direct reports whether a move is useful and brings both hosts closer to their fair share. Direct
// moves are made first, so that no host sheds load that it must later take back.
func (m moveLoads) direct() bool {
	return m.useful() && m.from-m.removed/2 >= m.fair && m.to+m.added/2 <= m.fair
}

// loadFluctuation is the factor by which two loads diverge if one grows and the other shrinks by
// 20% (M4).
const loadFluctuation = 1.2 / 0.8

// robust is the criterion of Due: the move would be useful even if loadFluctuation had inflated
// the difference between the hosts. No move is therefore robust after a plan has been executed.
//
// For the move in the example of useful, the source needs 0.3 + 1.5 * (0.7 + 0.03 + 0.1) = 1.545.
func (m moveLoads) robust() bool {
	// This is the inequality of useful, with m.removed subtracted from both sides and the target's
	// side scaled up. extra can be negative if the target has the larger disk; it is then not scaled.
	extra := m.added - m.removed + loadMargin
	return loadFluctuation*(m.to+moveCostFraction*m.removed)+max(extra, loadFluctuation*extra) <= m.from-m.removed
}

// relativeChanges returns the change in the load of both hosts, relative to the fair share.
func (m moveLoads) relativeChanges() (from, to Change) {
	return Change{m.from / m.fair, (m.from - m.removed) / m.fair}, Change{m.to / m.fair, (m.to + m.added) / m.fair}
}

// A mover plans a move of g that satisfies accept, and reports whether it found one. The move need
// not be the best: exchange takes the first that fits.
type mover func(g *group, accept func(moveLoads) bool) bool

// planner simulates moves on a cluster.
type planner struct {
	*Layout                 // hosts and their loads, with the planned moves applied
	groups         []*group // heaviest first, so that small groups fill the gaps
	fairLeaderLoad float64  // mean leader load of the hosts
	draining       bool     // a host is drained, so only its replicas move
	moves          []Move   // the plan so far
}

// group is a Group with the planned moves applied.
type group struct {
	*Group
	hosts      []*host
	pinned     []id.Host // Group.Pinned plus the targets of planned moves
	leader     *host     // nil: none
	leaderLoad float64   // leader load: its share of the groups plus its share of the writes
	order      float64   // sort key: the weight of a replica on the first host
}

// newPlanner returns a planner for c. With fewer than MinHosts it has no groups, so it plans
// nothing.
func newPlanner(c Cluster) *planner {
	p := &planner{Layout: NewLayout(c), draining: slices.ContainsFunc(c.Hosts, func(h Host) bool { return h.Drained })}
	if len(c.Hosts) < MinHosts {
		return p
	}

	hostCount, written := float64(len(c.Hosts)), float64(halfWeightWriteRate)
	for _, g := range c.Groups {
		written += float64(g.WrittenPerSecond)
	}

	for i := range c.Groups {
		g := &group{Group: &c.Groups[i], pinned: slices.Clip(c.Groups[i].Pinned)}
		g.hosts, g.order = p.lookup(g.Hosts), p.weight(g.Group, p.hosts[0])
		if g.ID != id.Mnode {
			// Both shares are multiplied by the number of hosts, so that each is at most 1 on an average host.
			g.leaderLoad = hostCount/float64(len(c.Groups)) + hostCount*float64(g.WrittenPerSecond)/written
			p.fairLeaderLoad += g.leaderLoad / hostCount
		}
		g.setLeader(p.byID[g.Leader])
		p.groups = append(p.groups, g)
	}

	slices.SortFunc(p.groups, func(a, b *group) int { return cmp.Or(cmp.Compare(b.order, a.order), cmp.Compare(a.ID, b.ID)) })
	return p
}

// planOne plans the first move that satisfies accept, and reports whether there was one.
func (p *planner) planOne(move mover, accept func(moveLoads) bool) bool {
	return slices.ContainsFunc(p.groups, func(g *group) bool { return move(g, accept) })
}

// planAll applies move to all groups until no useful move remains, starting with direct moves.
func (p *planner) planAll(move mover) {
	for _, accept := range []func(moveLoads) bool{moveLoads.direct, moveLoads.useful} {
		for moved := true; moved; {
			moved = false
			for _, g := range p.groups {
				for move(g, accept) {
					moved = true
				}
			}
		}
	}
}

// moveLeader transfers leadership of g to the replica whose host has the lowest leader load.
func (p *planner) moveLeader(g *group, accept func(moveLoads) bool) bool {
	if g.leader == nil || g.LeaderPinned || g.ID == id.Mnode || p.draining {
		return false
	}

	to := g.leader
	for _, h := range g.hosts {
		if h.LeaderRank == to.LeaderRank && less(h.leaderLoad, to.leaderLoad) {
			to = h
		}
	}

	loads := moveLoads{from: g.leader.leaderLoad, to: to.leaderLoad, removed: g.leaderLoad, added: g.leaderLoad, fair: p.fairLeaderLoad}
	if !accept(loads) {
		return false
	}

	m := Move{Kind: Leader, Reason: LeadsMore, Group: g.ID, From: g.leader.ID, To: to.ID}
	m.FromLoad, m.ToLoad = loads.relativeChanges()
	p.moves = append(p.moves, m)
	g.setLeader(to)
	return true
}

// less reports whether a < b, ignoring floating-point rounding errors.
func less(a, b float64) bool { return a < b-1e-9 }

func (g *group) setLeader(h *host) {
	if g.leader != nil {
		g.leader.leaderLoad -= g.leaderLoad
	}
	g.leader = h
	if h != nil {
		h.leaderLoad += g.leaderLoad
	}
}

// exchange relieves a host with a few large replicas, each of which would overload any other host.
// It moves the replica of g anyway and moves smaller replicas back in return.
//
// For example, A holds two replicas of weight 0.7, and B three of weight 0.2. Moving one from A would
// only turn the loads 1.4 and 0.6 into 0.7 and 1.3. Moving a small one back gives 0.9 and 1.1.
func (p *planner) exchange(g *group, accept func(moveLoads) bool) bool {
	for _, source := range g.hosts {
		// An exchange pays only if the source is well above its fair share and the replica is large.
		if p.draining || !accept(loadGap(source.load(), p.fairLoad)) || !accept(loadGap(p.weight(g.Group, source), 0)) {
			continue
		}

		for _, target := range p.hosts {
			back := p.exchangeSet(g, source, target, accept)
			if back == nil {
				continue
			}
			p.addMove(g, p.newReplicaMove(g, source, target), imbalanceReason(source, target))
			for _, small := range back {
				p.addMove(small, p.newReplicaMove(small, target, source), Exchange)
			}
			return true
		}
	}
	return false
}

// loadGap returns the loads of a zero-weight move, to test whether high significantly exceeds low.
func loadGap(high, low float64) moveLoads { return moveLoads{from: high, to: low} }

// exchangeSet selects the replicas to move from target to source in exchange for g, so that both
// hosts end well below the source's previous load. It returns nil if it finds no such set.
func (p *planner) exchangeSet(g *group, source, target *host, accept func(moveLoads) bool) (back []*group) {
	if !g.canMove(source, target) {
		return nil
	}

	loads := p.newReplicaMove(g, source, target).moveLoads
	backLoad, backBytes := moveCostFraction*loads.removed, uint64(0) // totals moving to source; the cost of the move counts as load
	for _, small := range p.groups {
		// Skip a replica that would give the source back almost as much load as it loses with g.
		weight := p.weight(small.Group, source)
		if !small.canMove(target, source) || !accept(loadGap(loads.removed, backLoad+weight)) || !source.HasSpace(backBytes+small.Bytes) {
			continue
		}

		back = append(back, small)
		backLoad += weight
		backBytes += small.Bytes
		loads.to -= p.weight(small.Group, target)
		if accept(loads) {
			return back
		}
	}
	return nil
}

// canMove reports whether g has a replica on source that may move to target for the sake of load.
func (g *group) canMove(source, target *host) bool {
	return g.ID != id.Mnode && slices.Contains(g.hosts, source) && !slices.Contains(g.hosts, target) &&
		!slices.Contains(g.pinned, source.ID) &&
		target.accepts(g.Group) && target.crowding(g.hosts, source) <= source.crowding(g.hosts, source)
}

// replicaMove is a candidate move of one replica.
type replicaMove struct {
	source, target *host
	moveLoads
	crowdingGain int // reduction in crowding
}

func (p *planner) newReplicaMove(g *group, source, target *host) replicaMove {
	return replicaMove{
		source:       source,
		target:       target,
		crowdingGain: source.crowding(g.hosts, source) - target.crowding(g.hosts, source),
		moveLoads: moveLoads{
			from:    source.load(),
			to:      target.load(),
			removed: p.weight(g.Group, source),
			added:   p.weight(g.Group, target),
			fair:    p.fairLoad,
		},
	}
}

// better reports whether r is preferable to than, which may be zero. It prefers the larger reduction in
// crowding, then the busier source, then the less loaded target.
func (r *replicaMove) better(than *replicaMove) bool {
	switch {
	case than.source == nil:
		return true
	case r.crowdingGain != than.crowdingGain:
		return r.crowdingGain > than.crowdingGain
	case r.source != than.source:
		return less(than.from, r.from)
	}
	return less(r.to+r.added, than.to+than.added)
}

// moveReplica tries every pair of source and target for g, and plans the best justified move, if any.
func (p *planner) moveReplica(g *group, accept func(moveLoads) bool) bool {
	var best replicaMove
	var why Reason
	for _, target := range p.hosts {
		if slices.Contains(g.hosts, target) || !target.accepts(g.Group) {
			continue
		}
		for _, source := range g.hosts {
			r := p.newReplicaMove(g, source, target)
			if reason, ok := p.reasonFor(g, &r, accept); ok && r.better(&best) {
				best, why = r, reason
			}
		}
	}

	if best.source != nil {
		p.addMove(g, best, why)
	}
	return best.source != nil
}

// reasonFor reports whether a replica of g should move along r, and why.
func (p *planner) reasonFor(g *group, r *replicaMove, accept func(moveLoads) bool) (Reason, bool) {
	switch {
	case r.crowdingGain < 0:
		return 0, false
	case p.draining:
		return DrainedHost, r.source.Drained && g.ID != id.Mnode
	case r.crowdingGain > 0:
		return Crowded, true
	case g.ID == id.Mnode:
		return 0, false
	case r.source.Full(0):
		return FullDisk, true
	case !accept(r.moveLoads) || slices.Contains(g.pinned, r.source.ID):
		return 0, false
	}
	return imbalanceReason(r.source, r.target), true
}

// imbalanceReason returns the main reason that source has more load than target.
func imbalanceReason(source, target *host) Reason {
	switch {
	case target.replicas == 0:
		return EmptyHost
	case source.writes-target.writes > source.bytes-target.bytes:
		return WritesMore
	}
	return HoldsMore
}

// addMove adds a move to the plan. If the leader moves, the oldest replica takes over (R21).
func (p *planner) addMove(g *group, r replicaMove, why Reason) {
	m := Move{Kind: Replica, Reason: why, Group: g.ID, From: r.source.ID, To: r.target.ID, Bytes: g.Bytes}
	m.FromLoad, m.ToLoad = r.relativeChanges()
	p.moves = append(p.moves, m)

	p.remove(g.Group, r.source)
	p.add(g.Group, r.target)
	g.pinned = append(g.pinned, r.target.ID)
	g.hosts = append(slices.DeleteFunc(g.hosts, func(h *host) bool { return h == r.source }), r.target)
	if g.leader == r.source {
		g.setLeader(g.hosts[0])
	}
}
