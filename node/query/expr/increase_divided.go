package expr

import (
	"math"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file implements INCREASE as a Follower. A step is known only at its second reading, which may be many pieces
// later. Until then, each group only counts how much of the step's time it has. So the memory follows the groups,
// and not the pieces.

// claim is the state of a group of dividedCounters.
type claim struct {
	gain
	isOpen   bool   // the group has a piece within the step that is not known yet
	duration uint64 // of those pieces, unless their gate is false
}

// dividedCounters computes INCREASE for pieces of time. It uses no group of counters.
type dividedCounters struct {
	counters
	claims []claim
	open   []int32 // the groups with claim.isOpen

	last    reading // the last reading before the current piece
	hasLast bool
	piece   piece
	rows    readings // of the current piece
	latest  piece    // the last piece that follows last

	hasJumps bool // a.table has the jumps of the current table
}

// piece is a stretch of time in one group.
type piece struct {
	group    int32
	from, to int64
	gate     col.Value
}

func (p *piece) counts() bool { return p.gate.Int != 0 }

func (a *dividedCounters) Grow(groups int) {
	if groups > len(a.claims) {
		alloc.Extend(a.memory, &a.claims, groups-len(a.claims))
	}
}

func (a *dividedCounters) Start(around *Around) {
	a.around, a.hasJumps = around, false
	a.table.reset(&a.counterRule, a.memory)
	a.last, a.hasLast, a.latest = a.readingOf(around.Before), !around.Before.Value.IsNull(), piece{}
}

func (a *dividedCounters) MayKnow(ts int64, isTail bool) bool {
	mayHaveNext := !isTail || !a.around.After.Value.IsNull()
	return a.hasLast && (mayHaveNext || ts < Lapse(a.last.time, a.limit))
}

func (a *dividedCounters) Enter(group int32, ts int64, gate col.Value) {
	a.piece = piece{group: group, from: ts, gate: gate}
}

func (a *dividedCounters) Add(times []int64, args []col.Values, runs []Run) error {
	for r := range denseRuns(runs, args[0].Nulls) {
		a.addRun(&a.rows, times, &args[0], r)
	}
	return nil
}

func (a *dividedCounters) Leave(ts int64) {
	if a.rows.valid {
		a.claimUntil(a.rows.first.time)
		a.settle(a.rows.first)
		if a.rows.jumps > 0 {
			a.needJumps()
			a.addJumpSteps(&a.rows)
			alloc.Drop(a.memory, a.jumpsOf(&a.rows))
		}
		a.addTo(&a.piece, a.rows.sum, a.rows.known)

		a.last, a.hasLast, a.piece.from = a.rows.last, true, a.rows.last.time
		a.rows, a.jumps = readings{}, a.jumps[:0]
	}
	a.claimUntil(ts)
}

// needJumps reads all jumps of the table, because the step of one may depend on rows that have not been added yet.
func (a *dividedCounters) needJumps() {
	if a.hasGlitches() && !a.hasJumps {
		a.hasJumps = true
		a.resolveJumps(math.MinInt64, math.MaxInt64)
	}
}

// addTo adds a step to the group of p, as far as the gate of p allows.
func (a *dividedCounters) addTo(p *piece, step float64, known bool) {
	if !p.counts() {
		step = 0
	}
	a.claims[p.group].add(step, known && !p.gate.IsNull())
}

// claimUntil records that the time of the current piece before ts lies between a.last and the next reading.
func (a *dividedCounters) claimUntil(ts int64) {
	p := &a.piece
	if !a.hasLast || p.from >= ts {
		return
	}
	p.to = ts
	a.latest = *p

	lapse := Lapse(a.last.time, a.limit)
	a.addTo(p, 0, p.from < lapse)
	if ts <= lapse || p.gate.IsNull() {
		return
	}

	c := &a.claims[p.group]
	if !c.isOpen {
		c.isOpen, a.open = true, alloc.Append(a.memory, a.open, p.group)
	}
	if p.counts() {
		c.duration += uint64(ts - max(p.from, lapse))
	}
}

// settle divides the step from a.last to the next reading among the groups.
func (a *dividedCounters) settle(next reading) {
	if !a.hasLast {
		return
	}
	if a.areApart(a.last, next) {
		a.needJumps()
	}
	step, known := a.nextStep(a.last, next)
	isHeldToEnd := Lapse(a.last.time, a.limit) >= next.time
	if isHeldToEnd && a.latest.to == next.time && !a.latest.gate.IsNull() {
		a.addTo(&a.latest, step, known)
	}
	a.closeClaims(gap{a.spreadFrom(a.last, next), next.time, step}, known)
}

// closeClaims gives each group with an open claim its share of a step.
func (a *dividedCounters) closeClaims(of gap, known bool) {
	for _, group := range a.open {
		c := &a.claims[group]
		c.add(of.share(c.duration), known)
		c.isOpen, c.duration = false, 0
	}
	a.open = a.open[:0]
}

func (a *dividedCounters) End() {
	if after := a.around.After; !after.Value.IsNull() {
		a.settle(a.readingOf(after))
	}
	a.closeClaims(unknownGap, false)
}

func (a *dividedCounters) Knows(group int32) bool { return a.claims[group].known }

func (a *dividedCounters) AppendResult(dst *col.Values, group int32) error {
	appendIf(dst, a.Knows(group), finite(a.claims[group].sum))
	return nil
}
