package expr

import (
	"math"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file implements HELD_AVG, the mean over time of a value that applies until the next one:
//
//	previous ●━━━━━━━━━━━━━┓
//	                       ●━━━━━━━┓       ●━━━━━━━━━━━━━━━
//	                               ●━━━━━━━┛
//	            [  lead    |  first to last|  tail   )  window
//
// The accumulator covers the time from the first to the last value of a window. The executor then adds the
// lead and the tail (exec/hold.go).

// HoldLimit returns how long a call of HELD_AVG holds a value, in the unit of p. The result is not positive
// if the call's second argument is missing or invalid.
func HoldLimit(c *sql.Call, p sql.Precision) int64 {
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
func HeldFrom(v sql.Value, ts, limit int64) Held { return Held{asFloat(v), lapse(ts, limit)} }

// HeldValue returns a number or a boolean as HELD_AVG reads it.
func HeldValue(v sql.Value) float64 { return asFloat(v) }

func lapse(ts, limit int64) int64 { return min(ts, math.MaxInt64-limit) + limit }

// Holder is implemented by the accumulators of HELD_AVG and PREV_HELD.
type Holder interface {
	// Hold is called once before AppendResult. It extends a group to the time range [from, to), which
	// may be empty. previous is the value before from. Hold returns the value after the group.
	Hold(group int32, previous Held, from, to int64) Held
}

// heldMean computes HELD_AVG. The rows and the partial states of a group must arrive in ascending time.
type heldMean struct {
	states[steps]
	limit int64
}

// steps is the step curve of one group. It is also the partial state.
type steps struct {
	valid          bool
	first          int64
	last           point
	area, duration float64
}

// add adds a value that applies in [from, to), unless that range is empty.
func (s *steps) add(value float64, from, to int64) {
	if from < to {
		duration := float64(uint64(to - from))
		s.area += value * duration
		s.duration += duration
	}
}

func bindHeldAvg(c *call, a *Aggregate) error {
	a.HoldLimit = HoldLimit(c.source, c.Precision)
	if a.HoldLimit <= 0 {
		return c.invalidValue("limit must be %s", durationClass.description)
	}
	a.Column, a.NeedsTime, a.NeedsOrder = doubleType, true, true
	a.State = []sql.Column{timestampType, timestampType, doubleType, doubleType, doubleType}
	a.create = func() Accumulator { return &heldMean{limit: a.HoldLimit} }
	return nil
}

// advance holds the last value of s until first, at which later values begin. They end with last.
func (a *heldMean) advance(s *steps, first int64, last point) {
	if s.valid {
		s.add(s.last.value, s.last.time, min(first, lapse(s.last.time, a.limit)))
	} else {
		s.valid, s.first = true, first
	}
	s.last = last
}

func (a *heldMean) Add(times []int64, args []sql.Values, runs []Run) error {
	for r := range denseRuns(runs, args[0].Nulls) {
		s := &a.groups[r.Group]
		for i := int(r.From); i < int(r.To); i++ {
			a.advance(s, times[i], point{times[i], floatAt(&args[0], i)})
		}
	}
	return nil
}

func (a *heldMean) AppendState(dst []sql.Values) {
	for _, s := range a.groups {
		state := [...]sql.Value{timestamp(s.first), timestamp(s.last.time), double(s.last.value), double(s.area), double(s.duration)}
		for i, v := range state {
			appendIf(&dst[i], s.valid, v)
		}
	}
}

func (a *heldMean) Merge(state []sql.Values, runs []Run) {
	for group, i := range eachRow(runs, state[0].Nulls) {
		s := &a.groups[group]
		a.advance(s, state[0].Ints[i], point{state[1].Ints[i], state[2].Floats[i]})
		s.area += state[3].Floats[i]
		s.duration += state[4].Floats[i]
	}
}

func (a *heldMean) Hold(group int32, previous Held, from, to int64) Held {
	s := &a.groups[group]
	if !s.valid {
		s.valid = from < min(to, previous.Until)
		s.last.value = previous.Value
		return previous
	}
	last := Held{s.last.value, lapse(s.last.time, a.limit)}
	s.add(previous.Value, from, min(s.first, previous.Until))
	s.add(last.Value, s.last.time, min(to, last.Until))
	return last
}

func (a *heldMean) AppendResult(dst *sql.Values, group int32) error {
	s := &a.groups[group]
	mean := s.last.value
	if s.duration > 0 {
		mean = s.area / s.duration
	}
	appendIf(dst, s.valid, finite(mean))
	return nil
}

// previousHeld computes PREV_HELD, the value of the lead. It shares the partial state of HELD_AVG.
type previousHeld struct{ heldMean }

func bindPreviousHeld(c *call, a *Aggregate) error {
	err := bindHeldAvg(c, a)
	a.create = func() Accumulator { return &previousHeld{heldMean{limit: a.HoldLimit}} }
	return err
}

// Hold reduces the group's curve to the previous value, which AppendResult then returns.
func (a *previousHeld) Hold(group int32, previous Held, from, to int64) Held {
	s := &a.groups[group]
	leadEnd := to
	if s.valid {
		leadEnd = s.first
	}

	next := a.heldMean.Hold(group, previous, from, to)
	*s = steps{valid: from < min(leadEnd, previous.Until), last: point{value: previous.Value}}
	return next
}
