package expr

import (
	"cmp"
	"math"
	"math/bits"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
)

// This file finds the false readings of a counter. A counter does not fall, so each drop needs an explanation. In a glitch,
// one jump leaves the counter's track at a reading a, and a later jump returns to the track at a reading b:
//
//	a dip              a spike            both
//	●─a       b─●          ●─●                ●
//	  │       │            │ │            ●─a─┤ ┌─b─●
//	  ●──●─●──●        ●─a─┘ └─b─●            └─●
//
// The jumps of a glitch have no step, except for the last one, which makes the glitch add up to the step from a to b.
// The steps that are no jumps always count. So a time range without jumps needs no knowledge of the rows around it.
//
// A drop may have several explanations: the true readings between two spikes look like a dip. The shorter one is the
// likelier. So the glitches are removed in rounds, the shortest first, and each round sees the counter without the
// glitches so far. The drops that may be rollovers wait until the others are done. A drop that remains is a rollover or a new meter.

const (
	// longestGlitch is the longest time from a to b.
	longestGlitch = 24 * time.Hour

	// JumpMargin is the time on each side of a query's range in which INCREASE looks for jumps. It covers the
	// glitches that reach into the range, and the other explanations of their drops.
	JumpMargin = 2 * longestGlitch

	// searchedJumps bounds the search on each side of a drop. The jumps of removed glitches do not count.
	searchedJumps = 64
)

// stretch is a run of consecutive jumps, as indexes in jumpList.jumps. It stands for one step, from the reading before
// the first jump to the reading after the last.
type stretch struct {
	first, last int32
	gainBefore  float64 // the sum of the steps since the previous open stretch, without those across glitches
}

// glitch is an explanation of a drop. It lasts from open[first] to open[last] of a jumpList.
type glitch struct {
	first, last int32
	cost        uint64 // the lower, the likelier
}

// jumpList computes the steps of the jumps of one table.
type jumpList struct {
	rule   *counterRule
	memory *alloc.Allocator
	jumps  []jump
	steps  []gain // for each jump, after resolve
	next   int    // the jumps before this one precede the last argument of step

	// The state of resolve:
	starts []int32   // for each jump, the first jump of the longest glitch that it ends, or else the jump itself
	open   []stretch // the jumps of the counter without the glitches so far
	found  []glitch
	marks  []mark // for each of open
}

// mark says what a round does with an open jump.
type mark uint8

const (
	keep mark = iota
	beginsGlitch
	inGlitch
	endsGlitch
)

// reset removes all jumps.
func (l *jumpList) reset(rule *counterRule, m *alloc.Allocator) {
	l.rule, l.memory, l.jumps, l.next = rule, m, l.jumps[:0], 0
}

// add adds jumps, which may be in the list already. resolve must follow.
func (l *jumpList) add(jumps ...jump) {
	copy(alloc.Extend(l.memory, &l.jumps, len(jumps)), jumps)
}

// step returns the step of j, and whether it is known. The calls must be in time order. A jump that is not in the list
// lies in no glitch.
func (l *jumpList) step(j jump) (step float64, known bool) {
	for l.next < len(l.jumps) && l.jumps[l.next].to.time < j.to.time {
		l.next++
	}
	if l.next < len(l.jumps) && l.jumps[l.next] == j {
		return l.steps[l.next].sum, l.steps[l.next].known
	}
	return l.rule.step(j.from, j.to)
}

// resolve finds the glitches, and sets l.steps.
func (l *jumpList) resolve() {
	slices.SortFunc(l.jumps, func(x, y jump) int { return cmp.Compare(x.to.time, y.to.time) })
	l.jumps = slices.Compact(l.jumps)
	l.starts, l.open, l.steps = l.starts[:0], l.open[:0], l.steps[:0]
	for i := range int32(len(l.jumps)) {
		l.starts = alloc.Append(l.memory, l.starts, i)
		s := stretch{first: i, last: i}
		if i > 0 {
			s.gainBefore = l.rule.difference(l.jumps[i-1].to, l.jumps[i].from)
		}
		l.open = alloc.Append(l.memory, l.open, s)
	}
	for _, withRollovers := range [...]bool{false, true} {
		for l.findShortest(withRollovers) {
			l.removeFound()
		}
	}

	clear(alloc.Extend(l.memory, &l.steps, len(l.jumps)))
	for last := int32(len(l.jumps)) - 1; last >= 0; last = l.starts[last] - 1 {
		first := l.starts[last]
		step, known := l.rule.step(l.jumps[first].from, l.jumps[last].to)
		for i := first; i < last; i++ { // the small steps within the glitch count by themselves
			step -= l.rule.difference(l.jumps[i].to, l.jumps[i+1].from)
		}
		l.steps[last].add(step, known && isFinite(step))
	}
}

// opened returns the jump for which open[i] stands.
func (l *jumpList) opened(i int) jump {
	return jump{l.jumps[l.open[i].first].from, l.jumps[l.open[i].last].to}
}

// findShortest sets l.found to the glitches of the next round, the likeliest first. It reports whether there are any.
// A round has the costs between two powers of two, so a glitch far away does not change the order of the others.
func (l *jumpList) findShortest(withRollovers bool) bool {
	l.found = l.found[:0]
	limit := uint64(math.MaxUint64)
	for i := range l.open {
		if !withRollovers && l.rule.rollsOver(l.opened(i)) {
			continue
		}
		g, exists := l.explain(i, limit)
		if exists {
			l.found = alloc.Append(l.memory, l.found, g)
			limit = 1<<bits.Len64(g.cost) - 1
		}
	}
	l.found = slices.DeleteFunc(l.found, func(g glitch) bool { return g.cost > limit })
	slices.SortStableFunc(l.found, func(x, y glitch) int { return cmp.Compare(x.cost, y.cost) })
	return len(l.found) > 0
}

// explain returns the likeliest glitch that contains open[at], if that is a drop. Its cost is at most limit.
func (l *jumpList) explain(at int, limit uint64) (best glitch, exists bool) {
	r, drop := l.rule, l.opened(at)
	depth := r.difference(drop.to, drop.from)
	if depth <= 0 {
		return glitch{}, false
	}
	isTooLong := func(a, b reading) bool { return uint64(b.time-a.time) > min(limit, uint64(r.longestGlitch)) }

	// A counter that wraps or restarts several times a day also returns to its readings, but it counts its way there.
	// So most of the drop must be undone by large steps. counted returns the other gains from one jump to a neighbor.
	counted := func(neighbor, later int) float64 {
		s, gain := l.open[neighbor], l.open[later].gainBefore
		rise := r.difference(l.jumps[s.first].from, l.jumps[s.first].to)
		if s.first == s.last && isSmallRise(rise, depth) {
			gain += rise
		}
		return gain
	}

	var countedBefore float64
	for first := at; first >= max(at-searchedJumps, 0); first-- {
		a := l.opened(first).from
		if first < at {
			countedBefore += counted(first, first+1)
		}
		if countedBefore > depth/2 || isTooLong(a, drop.to) {
			break
		}

		countedSoFar := countedBefore
		for last := at; last < min(at+searchedJumps+1, len(l.open)); last++ {
			b := l.opened(last).to
			if last > at {
				countedSoFar += counted(last, last)
			}
			if countedSoFar > depth/2 || isTooLong(a, b) {
				break
			}
			if !r.returns(a, b, drop) {
				continue
			}

			// If two levels alternate, neither is the shorter one. The bias makes the lower level the false one throughout.
			cost := uint64(b.time - a.time)
			if first < at {
				cost += cost / 4
			}
			if cost <= limit {
				best, exists, limit = glitch{int32(first), int32(last), cost}, true, cost-1
			}
			break
		}
	}
	return best, exists
}

// isSmallRise reports whether a step is ordinary consumption beside a drop of some depth. The largest step across
// a rollover is a ninth of its drop.
func isSmallRise(step, depth float64) bool { return step > 0 && step <= depth/8 }

// returns reports whether b continues the track of a, and explains a drop between them better than the drop itself does.
func (r *counterRule) returns(a, b reading, drop jump) bool {
	step := r.difference(a, b)
	switch {
	case r.number(a) == 0: // it is the commonest false reading, and a counter that is reset returns to it
		return false
	case !isJump(r.number(a), step):
		return true
	case step > 0: // 300, 0, 500 is a dip in a young meter, but 30, 410, 0, 200 is a reset
		return a == drop.from || b == drop.to || isSmallRise(step, r.difference(drop.to, drop.from))
	}
	whole, isRollover := r.stepOfDrop(jump{a, b})
	part, isExplained := r.stepOfDrop(drop)
	return isRollover && (!isExplained || part > whole)
}

// rollsOver reports whether j is a drop that may be a rollover.
func (r *counterRule) rollsOver(j jump) bool {
	_, known := r.stepOfDrop(j)
	return known && r.difference(j.from, j.to) < 0
}

// removeFound replaces each of l.found by its step from a to b, unless it overlaps a likelier one.
func (l *jumpList) removeFound() {
	l.marks = l.marks[:0]
	clear(alloc.Extend(l.memory, &l.marks, len(l.open)))
	for _, g := range l.found {
		marks := l.marks[g.first : g.last+1]
		if slices.Max(marks) != keep {
			continue
		}
		for i := range marks {
			marks[i] = inGlitch
		}
		marks[0], marks[len(marks)-1] = beginsGlitch, endsGlitch
	}

	remaining, merged := l.open[:0], stretch{}
	for i, s := range l.open {
		m := l.marks[i]
		if m == keep || m == beginsGlitch {
			merged.first, merged.gainBefore = s.first, merged.gainBefore+s.gainBefore
		}
		if m == beginsGlitch || m == inGlitch {
			continue
		}

		merged.last, l.starts[s.last] = s.last, merged.first
		if l.rule.areApart(l.jumps[merged.first].from, l.jumps[merged.last].to) {
			remaining, merged = append(remaining, merged), stretch{}
		}
	}
	l.open = remaining
}
