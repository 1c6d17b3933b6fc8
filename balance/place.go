package balance

import (
	"cmp"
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
		var best *host
		rank := 0
		for _, c := range among {
			h := l.byID[c.ID]
			if h == nil || slices.Contains(beside, h) {
				continue
			}
			if best == nil || cmp.Or(cmp.Compare(c.Rank, rank), l.compare(&g, beside, h, best)) < 0 {
				best, rank = h, c.Rank
			}
		}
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

// compare is negative if a is the better place for a replica of g.
func (l *Layout) compare(g *Group, beside []*host, a, b *host) int {
	if c := cmp.Compare(a.crowding(beside, nil), b.crowding(beside, nil)); c != 0 {
		return c
	}
	if a.welcomes(g) != b.welcomes(g) {
		if a.welcomes(g) {
			return -1
		}
		return +1
	}
	// The groups of a new database weigh nothing yet: by load all would go to one host.
	more := a.load() + l.weight(g, a) - b.load() - l.weight(g, b)
	if g.Size != (Size{}) && math.Abs(more) > margin {
		return cmp.Compare(more, 0)
	}
	return cmp.Compare(a.replicas, b.replicas)
}

// welcomes reports whether h should be given a replica of g.
func (h *host) welcomes(g *Group) bool { return !h.Drained && h.Takes(g.Bytes) }
