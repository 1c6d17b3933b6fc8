package expr

import (
	"cmp"
	"math"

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
// The rows and the partial states of a window cover the time from its first to its last value. Hold then adds the
// lead and the tail. As a Follower, the accumulator knows the lead before it receives the rows.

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

// HoldUnit returns the unit of time of a call of HELD_TOTAL or HELD_LONGEST, in the unit of p.
func HoldUnit(c *sql.Call, p col.Precision) int64 {
	unit := sql.Duration{N: 1, Unit: 'h'}
	if len(c.Args) > 2 {
		given, _ := c.Args[2].(sql.Duration)
		unit = cmp.Or(given, unit)
	}
	ticks, _ := unit.Ticks(p)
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
func HeldFrom(v col.Value, ts, limit int64) Held { return HeldUntil(v, Lapse(ts, limit)) }

// HeldUntil returns a number or a boolean that lapses at until, or NotHeld if v is NULL.
func HeldUntil(v col.Value, until int64) Held {
	if v.IsNull() {
		return NotHeld
	}
	return Held{asFloat(v), until}
}

// HeldValue returns a number or a boolean as HELD_AVG reads it.
func HeldValue(v col.Value) float64 { return asFloat(v) }

// Lapse returns the time at which a value of the time ts lapses.
func Lapse(ts, limit int64) int64 { return min(ts, math.MaxInt64-limit) + limit }

func (h Held) isTrueAt(ts int64) bool { return ts < h.Until && h.Value != 0 }

// figure is what a held function computes from a curve.
type figure uint8

const (
	figureMean figure = iota
	figureTotal
	figureMin
	figureMax
	figureStarts
	figureLongest
	figurePrevious // the value of the lead
)

// stepCurve summarizes the time [first, last) of a step curve. The value at last has not been held yet.
type stepCurve struct {
	valid       bool // there is a value, which may be unknown
	beginsTrue  bool // the value at first is true
	isPastLead  bool // for figurePrevious, the first value has been replaced or held
	hasLead     bool // for figurePrevious, result has a value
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
//
// Add takes x and its only column, and skips the rows in which that column is NULL. If only x is NULL, the value
// is unknown. With Aggregate.IsCarried, the time at which x lapses takes the place of the column.
type heldCurves struct {
	states[stepCurve]
	figure                 figure
	isCarried, holdsResult bool
	limit, unit            int64
	now                    int64 // rows from this time on are ignored

	previous Held  // the value after the last window or piece
	entered  int32 // the group of the current piece
}

// HoldColumn completes a call of a held function whose argument reads only this column.
func (a *Aggregate) HoldColumn(column sql.Expr) { a.Args = []sql.Expr{a.HeldArg, column} }

// Carry completes a call of a held function whose argument the executor computes, from held columns and the clock.
// A page lacks the values that earlier pages hold, so there is no partial state.
func (a *Aggregate) Carry() { a.IsCarried, a.Args, a.State = true, nil, nil }

func (f figure) bind(c *call, a *Aggregate) error {
	a.HoldLimit, a.HeldArg = HoldLimit(c.source, c.Precision), a.Args[0]
	a.HoldsResult = (c.InStream || c.InFragment) && (f == figureMean || f == figurePrevious)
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
	h := &heldCurves{figure: f, isCarried: a.IsCarried, holdsResult: a.HoldsResult, limit: a.HoldLimit, unit: 1}
	if f == figureTotal || f == figureLongest {
		h.unit = HoldUnit(c.source, c.Precision)
	}
	h.now = c.Precision.Of(c.Time.Now)
	if a.HoldsResult { // a stream also summarizes a device whose clock is ahead
		h.now = math.MaxInt64
	}
	return h
}

// heldAt returns a row of x as a value that lapses at until.
func heldAt(x *col.Values, row int, until int64) Held {
	if x.Nulls.Get(row) {
		return NotHeld
	}
	return Held{floatAt(x, row), until}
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
		case figurePrevious:
			if !s.isPastLead {
				s.result, s.hasLead = value, true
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
	case figurePrevious:
		s.isPastLead = true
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
	x, since, limit := &args[0], times, a.limit
	if a.isCarried {
		since, limit = args[1].Ints, 0
	}
	for r := range denseRuns(runs, args[len(args)-1].Nulls) {
		s := &a.groups[r.Group]
		for i := int(r.From); i < int(r.To) && times[i] < a.now; i++ {
			value := heldAt(x, i, Lapse(since[i], limit))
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
		s.held = heldAt(&state[2], i, Lapse(s.last, a.limit))
		if len(state) > 5 {
			s.beginsTrue = state[5].Ints[i] != 0
		}
		if len(state) > 6 {
			s.headEnd, s.tailStart = state[6].Ints[i], state[7].Ints[i]
		}
		a.join(&a.groups[group], &s)
	}
}

func (a *heldCurves) Begin(_ []int32, around *Around) { a.previous = around.Held }

func (a *heldCurves) Covers(ts int64) bool { return ts < a.previous.Until }

func (a *heldCurves) Hold(group int32, from, to int64) {
	s := &a.groups[group]
	if !s.valid && a.figure == figureMean { // dividing the area could change the last digit of the value
		*s = stepCurve{result: a.previous.Value, known: float64(bit(from < min(to, a.previous.Until)))}
		return
	}

	window := curveAt(from, a.previous)
	if s.valid {
		a.join(&window, s)
	}
	a.previous = window.held
	a.advance(&window, to, window.held) // the same value is no start
	*s = window
}

func (a *heldCurves) Start(around *Around) { a.previous = around.Held }

func (a *heldCurves) MayKnow(ts int64, _ bool) bool { return a.Covers(ts) }

func (a *heldCurves) Enter(group int32, ts int64, _ col.Value) {
	a.entered = group
	switch s := &a.groups[group]; {
	case !s.valid:
		*s = curveAt(ts, a.previous)
	case s.last < ts: // the time since the group's last piece counts as unknown, which ends a run
		s.held = NotHeld
		a.advance(s, ts, a.previous)
	}
}

func (a *heldCurves) Leave(ts int64) {
	s := &a.groups[a.entered]
	a.advance(s, ts, s.held)
	a.previous = s.held
}

func (a *heldCurves) End() {}

func (a *heldCurves) Knows(group int32) bool { return a.groups[group].known > 0 }

func (a *heldCurves) AppendResult(dst *col.Values, group int32) error {
	s := &a.groups[group]
	var result col.Value
	switch {
	case a.figure == figurePrevious:
		appendIf(dst, s.hasLead, finite(s.result))
		return nil
	case s.known == 0: // a stream stores the last value of a window that begins after now
		appendIf(dst, s.valid && a.holdsResult, finite(s.held.Value))
		return nil
	case a.figure == figureStarts:
		result = integer(int64(s.result))
	case a.figure == figureMean:
		result = finite(s.result / s.known)
	default:
		result = finite(s.result / float64(a.unit))
	}
	dst.AppendValue(result)
	return nil
}

// refuseHeld compiles a HELD that the planner has not taken out of an expression.
func refuseHeld(c *call) (*Expr, error) { return nil, sql.MisplacedHeld(c.source.Pos) }
