package balance

import (
	"fmt"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file chooses the hosts of replicas (Layout.Place). It also defines Move, the result type of
// Plan and Due.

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
	candidates = slices.DeleteFunc(slices.Clone(candidates), func(c Candidate) bool { return l.byID[c.ID] == nil || slices.Contains(existing, l.byID[c.ID]) })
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
	keepCheapest(0, func(_ int, h *host) float64 { return float64(h.crowding(existing, nil)) })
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

// Move is one step of a plan.
type Move struct {
	Kind     Kind
	Reason   Reason
	Group    id.Group
	From, To id.Host
	Bytes    uint64 // bytes to copy
	// FromLoad and ToLoad are the loads of both hosts. For a Leader move they are leader loads.
	FromLoad, ToLoad Change
}

// Change is a load before and after a move, as a multiple of the fair share.
type Change struct{ Before, After float64 }

func (c Change) String() string {
	return fmt.Sprintf("%.0f%% -> %.0f%%", max(100*c.Before, 0), max(100*c.After, 0))
}

// Kind distinguishes leader transfers from replica moves.
type Kind uint8

// The kinds of move, cheapest first.
const (
	Leader  Kind = iota // leadership is transferred to another replica
	Replica             // the data is copied to another host
)

func (k Kind) String() string { return [...]string{"leader", "replica"}[k] }

// Reason is the cause of a move.
type Reason uint8

// The reasons.
const (
	LeadsMore   Reason = iota // From leads more than To
	HoldsMore                 // From has more load, mostly by bytes
	WritesMore                // From has more load, mostly by writes
	Exchange                  // From received a heavier replica from To
	EmptyHost                 // To holds nothing
	FullDisk                  // the disk of From is full
	Crowded                   // From shares a rack or site with another replica (M1)
	DrainedHost               // From is drained
)

// Why returns a user-visible explanation of the move.
func (m Move) Why() string {
	switch m.Reason {
	case LeadsMore:
		return fmt.Sprintf("dnode %d has more master load than dnode %d", m.From, m.To)
	case HoldsMore:
		return fmt.Sprintf("dnode %d holds more data than dnode %d", m.From, m.To)
	case WritesMore:
		return fmt.Sprintf("dnode %d takes more writes than dnode %d", m.From, m.To)
	case Exchange:
		return fmt.Sprintf("in exchange for a heavier replica of dnode %d", m.To)
	case EmptyHost:
		return fmt.Sprintf("dnode %d is empty", m.To)
	case FullDisk:
		return fmt.Sprintf("the disk of dnode %d is more than %d%% full", m.From, FullPercent)
	case Crowded:
		return fmt.Sprintf("dnode %d shares its rack or site with another replica", m.From)
	}
	return fmt.Sprintf("dnode %d is drained", m.From)
}
