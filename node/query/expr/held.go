package expr

import (
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file implements the held functions, such as HELD_AVG. Each computes one figure of a step curve, on which
// a value applies until the next one, or until it lapses:
//
//	previous ●━━━━━━━━━━━━━┓
//	                       ●━━━━━━━┓       ●━━━━━━━━━━━━━━━
//	                               ●━━━━╸
//	            [  lead    |  first to last|  tail   )  window
//
// The accumulator covers the time from the first to the last value of a window. The executor then adds the
// lead and the tail (exec/hold.go).

// HoldLimit returns how long a call of a held function holds a value, in the unit of p. The result is not positive
// if the call's second argument is missing or invalid.
func HoldLimit(c *sql.Call, p col.Precision) int64 {
	var d sql.Duration
	if len(c.Args) > 1 {
		d, _ = c.Args[1].(sql.Duration)
	}
	ticks, _ := d.Ticks(p)
	return ticks
}

// Held is a value with the time at which it lapses, unless another value replaces it earlier.
type Held struct {
	Value float64
	Until int64 // exclusive
}

// NotHeld is the absence of a value.
var NotHeld = Held{Until: math.MinInt64}

// HeldFrom returns a number or a boolean of the time ts, which is held for at most limit.
func HeldFrom(v col.Value, ts, limit int64) Held { return Held{asFloat(v), lapse(ts, limit)} }

// HeldValue returns a number or a boolean as HELD_AVG reads it.
func HeldValue(v col.Value) float64 { return asFloat(v) }

func lapse(ts, limit int64) int64 { return min(ts, math.MaxInt64-limit) + limit }

func (h Held) isTrueAt(ts int64) bool { return ts < h.Until && h.Value != 0 }

// Sample is a value of a table. The zero Sample, whose value is NULL, means that there is none.
type Sample struct {
	Time  int64 // for an expression of several columns, the time of the oldest value
	Value col.Value
}

// Holder is implemented by the accumulators of the functions with Function.Holds. After all rows of a table have
// been added, the executor passes through its windows in time order.
type Holder interface {
	// Begin starts a table. groups are its windows that have rows, in time order. before and after are the
	// nearest values outside the time range of the query. Only INCREASE needs after.
	Begin(groups []int32, before, after Sample)
	// Hold extends the next window to the time range [from, to), which may be empty. It is called for each
	// of groups, and for windows without rows between them.
	Hold(group int32, from, to int64)
	// Covers reports whether the value is known at ts, if there is no row between the last window and ts.
	Covers(ts int64) bool
	// Clear empties a group, so that it can serve the next window without rows.
	Clear(group int32)
}

// figure is what a held function computes from a curve.
type figure uint8

const (
	figureMean figure = iota
	figureTotal
	figureMin
	figureMax
	figureStarts
	figureLongest
)

// stepCurve summarizes the time [first, last) of a step curve. The value at last has not been held yet.
type stepCurve struct {
	valid       bool // there is a value, which may be unknown
	beginsTrue  bool // the value at first is true
	first, last int64
	held        Held    // the value at last
	known       float64 // the length of the time in which the value is known
	result      float64 // the area, the extreme, the number of starts or the length of the longest run

	// For figureLongest, the value is true throughout [first, headEnd) and [tailStart, last).
	headEnd, tailStart int64
}

// curveAt returns the curve that consists of one value.
func curveAt(ts int64, value Held) stepCurve {
	return stepCurve{valid: true, beginsTrue: value.isTrueAt(ts), first: ts, last: ts, held: value, headEnd: ts, tailStart: ts}
}

// curveState lists the columns of a partial state. Each figure needs only some of the first.
var curveState = []col.Column{timestampType, timestampType, doubleType, doubleType, doubleType, boolType, timestampType, timestampType}

func (f figure) stateColumns() int {
	switch f {
	case figureStarts:
		return 6
	case figureLongest:
		return 8
	}
	return 5
}

// heldCurves computes a held function. The rows and the partial states of a group must arrive in ascending time.
type heldCurves struct {
	states[stepCurve]
	figure      figure
	input       HeldInput
	limit, unit int64
	now         int64 // rows from this time on are ignored

	previous Held // the value after the last window that Hold has seen
}

// HeldInput says what the arguments of Accumulator.Add are for a function with Function.Holds.
type HeldInput uint8

const (
	// HeldResult has only x, and skips the rows in which x is NULL. It serves INCREASE and PREV_HELD. It also serves
	// HELD_AVG of one column, because stored streams continue that mean from LAST(x).
	HeldResult HeldInput = iota
	// HeldColumn has x and its only column. It skips the rows in which the column is NULL. If only x is NULL,
	// the value is unknown.
	HeldColumn
	// HeldColumns is like HeldColumn. In place of the column, it has the time of the oldest value from which
	// the executor has computed x.
	HeldColumns
)

// HoldColumns completes a call with Function.Holds. columns are the stored columns that its argument reads, and
// at least one.
func (a *Aggregate) HoldColumns(columns []sql.Expr) {
	switch {
	case a.HoldLimit == 0: // the columns of a reading are in one row
	case len(columns) > 1: // a page lacks the values that earlier pages hold, so there is no partial state
		a.Input, a.Args, a.State = HeldColumns, columns, nil
	case a.Function.Name != sql.HeldAvg && a.Function.Name != sql.PreviousHeld:
		a.Input, a.Args = HeldColumn, []sql.Expr{a.HeldArg, columns[0]}
	}
}

func (f figure) bind(c *call, a *Aggregate) error {
	a.HoldLimit, a.HeldArg = HoldLimit(c.source, c.Precision), a.Args[0]
	a.Column, a.NeedsTime, a.NeedsOrder = doubleType, true, true
	if f == figureStarts {
		a.Column = bigintType
	}
	a.State = curveState[:f.stateColumns()]
	a.create = func() Accumulator { return newHeldCurves(f, a) }
	return nil
}

func newHeldCurves(f figure, a *Aggregate) *heldCurves {
	c := a.call
	h := &heldCurves{figure: f, input: a.Input, limit: a.HoldLimit, unit: 1, now: c.Precision.Of(c.Time.Now)}
	if f == figureTotal || f == figureLongest {
		h.unit = c.option(2, int64(time.Hour/c.Precision.Unit()))
	}
	if a.Input == HeldResult { // a stream also summarizes a device whose clock is ahead
		h.now = math.MaxInt64
	}
	return h
}

// hold returns a value that is held from the time since.
func (a *heldCurves) hold(value float64, isNull bool, since int64) Held {
	if isNull {
		return NotHeld
	}
	return Held{value, lapse(since, a.limit)}
}

// advance holds the last value of s until ts, at which next replaces it.
func (a *heldCurves) advance(s *stepCurve, ts int64, next Held) {
	value, end := s.held.Value, min(ts, s.held.Until)
	if s.last < end {
		duration := float64(uint64(end - s.last))
		switch a.figure {
		case figureMean, figureTotal:
			s.result += value * duration
		case figureMin, figureMax:
			a.addExtreme(s, value)
		case figureLongest:
			if value != 0 {
				s.extendTail(end)
			}
		}
		s.known += duration
	}

	switch a.figure {
	case figureStarts:
		if value == 0 && end == ts && next.isTrueAt(ts) {
			s.result++
		}
	case figureLongest:
		if value == 0 || end < ts {
			s.tailStart = ts
		}
	}
	s.last, s.held = ts, next
}

// addExtreme adds a value to the extreme of s. The caller then adds its time to s.known.
func (a *heldCurves) addExtreme(s *stepCurve, value float64) {
	if s.known == 0 || (value > s.result) == (a.figure == figureMax) {
		s.result = value
	}
}

// extendTail records that the run from s.tailStart lasts until end.
func (s *stepCurve) extendTail(end int64) {
	if length := float64(uint64(end - s.tailStart)); length > s.result {
		s.result = length
	}
	if s.tailStart == s.first {
		s.headEnd = end
	}
}

// join appends a later curve to s.
func (a *heldCurves) join(s, later *stepCurve) {
	if !s.valid {
		*s = *later
		return
	}

	first := NotHeld // advance needs to know only whether it is true
	if later.beginsTrue {
		first = Held{1, math.MaxInt64}
	}
	a.advance(s, later.first, first)

	switch a.figure {
	case figureMean, figureTotal, figureStarts:
		s.result += later.result
	case figureMin, figureMax:
		if later.known > 0 {
			a.addExtreme(s, later.result)
		}
	case figureLongest:
		s.extendTail(later.headEnd)
		s.result = max(s.result, later.result)
		if later.tailStart != later.first {
			s.tailStart = later.tailStart
		}
	}
	s.known += later.known
	s.last, s.held = later.last, later.held
}

func (a *heldCurves) Add(times []int64, args []col.Values, runs []Run) error {
	x, since := &args[0], times
	if a.input == HeldColumns {
		since = args[1].Ints
	}
	for r := range denseRuns(runs, args[len(args)-1].Nulls) {
		s := &a.groups[r.Group]
		for i := int(r.From); i < int(r.To) && times[i] < a.now; i++ {
			value := a.hold(floatAt(x, i), x.Nulls.Get(i), since[i])
			if s.valid {
				a.advance(s, times[i], value)
			} else {
				*s = curveAt(times[i], value)
			}
		}
	}
	return nil
}

func (a *heldCurves) AppendState(dst []col.Values) {
	for i := range a.groups {
		s := &a.groups[i]
		appendIf(&dst[0], s.valid, timestamp(s.first))
		appendIf(&dst[1], s.valid, timestamp(s.last))
		appendIf(&dst[2], s.valid && s.held != NotHeld, double(s.held.Value))
		appendIf(&dst[3], s.valid, double(s.result))
		appendIf(&dst[4], s.valid, double(s.known))
		if len(dst) > 5 {
			dst[5].AppendInt(bit(s.beginsTrue))
		}
		if len(dst) > 6 {
			dst[6].AppendInt(s.headEnd)
			dst[7].AppendInt(s.tailStart)
		}
	}
}

func (a *heldCurves) Merge(state []col.Values, runs []Run) {
	for group, i := range eachRow(runs, state[0].Nulls) {
		s := stepCurve{valid: true, first: state[0].Ints[i], last: state[1].Ints[i], result: state[3].Floats[i], known: state[4].Floats[i]}
		s.held = a.hold(state[2].Floats[i], state[2].Nulls.Get(i), s.last)
		if len(state) > 5 {
			s.beginsTrue = state[5].Ints[i] != 0
		}
		if len(state) > 6 {
			s.headEnd, s.tailStart = state[6].Ints[i], state[7].Ints[i]
		}
		a.join(&a.groups[group], &s)
	}
}

func (a *heldCurves) Begin(_ []int32, before, _ Sample) {
	a.previous = a.hold(asFloat(before.Value), before.Value.IsNull(), before.Time)
}

func (a *heldCurves) Covers(ts int64) bool { return ts < a.previous.Until }

func (a *heldCurves) Hold(group int32, from, to int64) {
	s := &a.groups[group]
	if !s.valid && a.figure == figureMean { // dividing the area could change the last digit of the value
		*s = stepCurve{valid: from < min(to, a.previous.Until), held: a.previous}
		return
	}

	window := curveAt(from, a.previous)
	if s.valid {
		a.join(&window, s)
	}
	a.previous = window.held
	a.advance(&window, to, window.held) // the same value is no start
	window.valid = window.known > 0 || a.input == HeldResult
	*s = window
}

func (a *heldCurves) AppendResult(dst *col.Values, group int32) error {
	s := &a.groups[group]
	var result col.Value
	switch {
	case a.figure == figureStarts:
		result = integer(int64(s.result))
	case a.figure != figureMean:
		result = finite(s.result / float64(a.unit))
	case s.known > 0:
		result = finite(s.result / s.known)
	default:
		result = finite(s.held.Value)
	}
	appendIf(dst, s.valid, result)
	return nil
}

// previousHeld computes PREV_HELD, the value of the lead. It shares the partial state of HELD_AVG.
type previousHeld struct{ heldCurves }

func bindPreviousHeld(c *call, a *Aggregate) error {
	err := figureMean.bind(c, a)
	a.create = func() Accumulator { return &previousHeld{*newHeldCurves(figureMean, a)} }
	return err
}

// Hold reduces the group's curve to the previous value, which AppendResult then returns.
func (a *previousHeld) Hold(group int32, from, to int64) {
	s, previous := &a.groups[group], a.previous
	leadEnd := to
	if s.valid {
		leadEnd, a.previous = s.first, s.held
	}
	*s = stepCurve{valid: from < min(leadEnd, previous.Until), held: previous}
}
