package balance

import (
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file chooses the hosts of new replicas, one replica at a time. Each choice is added to the
// Layout, which belongs to the caller, so later choices account for it. Two replicas of a group
// never share a host, and share a site or rack (crowding) only if that is unavoidable (invariant
// M1 in doc.go).

// Candidate is a host that Place may choose.
type Candidate struct {
	ID   id.Host
	Rank int // lower ranks are preferred, before all other criteria
}

// Place chooses hosts for n replicas of g in addition to those on g.Hosts, and adds their load to
// the layout. It returns fewer than n hosts if the candidates run out. Within a rank it prefers, in
// this order: a different site and rack (M1), a host that has disk space and is not drained, the
// lowest load, the fewest replicas, and the earlier candidate.
func (l *Layout) Place(g Group, n int, candidates []Candidate) (chosen []id.Host) {
	existing := l.lookup(g.Hosts)
	for range n {
		best := l.choose(&g, existing, candidates)
		if best == nil {
			break
		}
		l.add(&g, best)
		existing, chosen = append(existing, best), append(chosen, best.ID)
	}
	return chosen
}

// Remove subtracts the replicas of g from the layout, so that they can be placed again.
func (l *Layout) Remove(g Group) {
	for _, h := range l.lookup(g.Hosts) {
		l.remove(&g, h)
	}
}

// choose filters the candidates by each criterion in turn and returns the best, or nil. Their order
// only breaks ties, so the winner would also win if it were listed first.
func (l *Layout) choose(g *Group, existing []*host, candidates []Candidate) *host {
	candidates = slices.DeleteFunc(slices.Clone(candidates), func(c Candidate) bool {
		return l.byID[c.ID] == nil || slices.Contains(existing, l.byID[c.ID])
	})
	if len(candidates) == 0 {
		return nil
	}

	keepCheapest := func(tolerance float64, cost func(rank int, h *host) float64) {
		low := math.Inf(1)
		for _, c := range candidates {
			low = min(low, cost(c.Rank, l.byID[c.ID]))
		}
		candidates = slices.DeleteFunc(candidates, func(c Candidate) bool { return cost(c.Rank, l.byID[c.ID]) > low+tolerance })
	}

	keepCheapest(0, func(rank int, _ *host) float64 { return float64(rank) })
	keepCheapest(0, func(_ int, h *host) float64 {
		if h.Unlabeled {
			return math.Inf(1)
		}
		return float64(h.crowding(existing, nil))
	})
	keepCheapest(0, func(_ int, h *host) float64 {
		if h.accepts(g) {
			return 0
		}
		return 1
	})
	if g.Size != (Size{}) { // new groups have no size yet; by load, all would go to one host
		keepCheapest(loadMargin, func(_ int, h *host) float64 { return h.load() + l.weight(g, h) })
	}
	keepCheapest(0, func(_ int, h *host) float64 { return float64(h.replicas) })
	return l.byID[candidates[0].ID]
}

// accepts reports whether h is not drained and has disk space for a replica of g.
func (h *host) accepts(g *Group) bool { return !h.Drained && h.HasSpace(g.Bytes) }
