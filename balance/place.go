package balance

import (
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Candidate is a host that Place may choose.
type Candidate struct {
	ID   id.Host
	Rank int // a lower rank is taken first, whatever else speaks against it
}

// Place chooses hosts for n replicas of g beside those on g.Hosts, and counts them. It
// returns fewer if the candidates run out. Within a rank it takes, in this order: another
// site and rack (M1), a host that has room and is not drained, the least load, the fewest
// replicas, the earlier candidate.
func (l *Layout) Place(g Group, n int, among []Candidate) (chosen []id.Host) {
	beside := l.lookUp(g.Hosts)
	for range n {
		best := l.choose(&g, beside, among)
		if best == nil {
			break
		}
		l.add(&g, best)
		beside, chosen = append(beside, best), append(chosen, best.ID)
	}
	return chosen
}

// Remove stops counting the replicas of g, so that they can be placed anew.
func (l *Layout) Remove(g Group) {
	for _, h := range l.lookUp(g.Hosts) {
		l.remove(&g, h)
	}
}

// choose narrows the candidates down, one criterion after the other. Their order decides
// last: who is chosen would be chosen again if it came first.
func (l *Layout) choose(g *Group, beside []*host, among []Candidate) *host {
	among = slices.DeleteFunc(slices.Clone(among), func(c Candidate) bool { return l.byID[c.ID] == nil || slices.Contains(beside, l.byID[c.ID]) })
	if len(among) == 0 {
		return nil
	}
	least := func(within float64, cost func(rank int, h *host) float64) {
		low := math.Inf(1)
		for _, c := range among {
			low = min(low, cost(c.Rank, l.byID[c.ID]))
		}
		among = slices.DeleteFunc(among, func(c Candidate) bool { return cost(c.Rank, l.byID[c.ID]) > low+within })
	}
	least(0, func(rank int, _ *host) float64 { return float64(rank) })
	least(0, func(_ int, h *host) float64 { return float64(h.crowding(beside, nil)) })
	least(0, func(_ int, h *host) float64 {
		if h.welcomes(g) {
			return 0
		}
		return 1
	})
	if g.Size != (Size{}) { // the groups of a new database weigh nothing yet: by load all would go to one host
		least(margin, func(_ int, h *host) float64 { return h.load() + l.weight(g, h) })
	}
	least(0, func(_ int, h *host) float64 { return float64(h.replicas) })
	return l.byID[among[0].ID]
}

// welcomes reports whether h should be given a replica of g.
func (h *host) welcomes(g *Group) bool { return !h.Drained && h.Takes(g.Bytes) }
