package expr

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file implements the aggregates that treat a group as a curve over time.

// point is a value at a time.
type point struct {
	time  int64
	value float64
}

// towards returns the point at ts on the line from p to q.
func (p point) towards(q point, ts int64) point {
	return point{ts, interpolate(p.value, q.value, float64(ts-p.time)/float64(q.time-p.time))}
}

// timeWeighted computes TWA.
type timeWeighted struct {
	states[curve]
	call *call
}

type curve struct {
	valid          bool
	first, last    point // Extend does not change them, because the adjacent windows need them
	area, duration float64
}

func (c *curve) addSegment(from, to point) {
	duration := float64(to.time - from.time)
	c.area += (from.value + to.value) / 2 * duration
	c.duration += duration
}

func bindTWA(c *call, a *Aggregate) error {
	a.Column, a.NeedsTime, a.NeedsOrder = doubleType, true, true
	a.create = func() Accumulator { return &timeWeighted{call: c} }
	return nil
}

func (a *timeWeighted) Add(times []int64, args []col.Values, runs []Run) error {
	for group, i := range eachRow(runs, args[0].Nulls) {
		c, p := &a.groups[group], point{times[i], floatAt(&args[0], i)}
		switch {
		case !c.valid:
			c.valid, c.first = true, p
		case p.time == c.last.time:
			return a.call.duplicateTime(p.time)
		default:
			c.addSegment(c.last, p)
		}
		c.last = p
	}
	return nil
}

func (a *timeWeighted) Empty(group int32) bool { return !a.groups[group].valid }

// Extend ends the curve at the last timestamp inside the window, as TDengine does. It ignores an
// adjacent window that shares rows with this one.
func (a *timeWeighted) Extend(group, previous, next int32, start, end int64) {
	c := &a.groups[group]
	if previous >= 0 && a.groups[previous].last.time < start {
		c.addSegment(a.groups[previous].last.towards(c.first, start), c.first)
	}
	if next >= 0 && a.groups[next].first.time >= end {
		c.addSegment(c.last, c.last.towards(a.groups[next].first, end-1))
	}
}

func (a *timeWeighted) AppendResult(dst *col.Values, group int32) error {
	c := &a.groups[group]
	mean := c.last.value
	if c.duration > 0 {
		mean = c.area / c.duration
	}
	appendIf(dst, c.valid, finite(mean))
	return nil
}

// elapsed computes ELAPSED. Its partial state is the first and the last timestamp.
type elapsed struct {
	states[span]
	unit int64
}

type span struct {
	valid       bool
	first, last int64
	extension   int64 // the time that Extend added
}

func bindElapsed(c *call, a *Aggregate) error {
	a.Column, a.State, a.NeedsTime = doubleType, []col.Column{timestampType, timestampType}, true
	a.create = func() Accumulator { return &elapsed{unit: c.option(1, 1)} }
	return nil
}

func (a *elapsed) Add(_ []int64, args []col.Values, runs []Run) error {
	a.Merge([]col.Values{args[0], args[0]}, runs)
	return nil
}

func (a *elapsed) Merge(state []col.Values, runs []Run) {
	for r := range denseRuns(runs, state[0].Nulls) {
		s, first, last := &a.groups[r.Group], slices.Min(state[0].Ints[r.From:r.To]), slices.Max(state[1].Ints[r.From:r.To])
		if s.valid {
			first, last = min(first, s.first), max(last, s.last)
		}
		*s = span{valid: true, first: first, last: last}
	}
}

func (a *elapsed) AppendState(dst []col.Values) {
	for _, s := range a.groups {
		appendIf(&dst[0], s.valid, timestamp(s.first))
		appendIf(&dst[1], s.valid, timestamp(s.last))
	}
}

func (a *elapsed) Empty(group int32) bool { return !a.groups[group].valid }

func (a *elapsed) Extend(group, previous, next int32, start, end int64) {
	s := &a.groups[group]
	if previous >= 0 && a.groups[previous].first < start {
		s.extension += s.first - start
	}
	if next >= 0 && a.groups[next].last >= end {
		s.extension += end - s.last
	}
}

func (a *elapsed) AppendResult(dst *col.Values, group int32) error {
	s := a.groups[group]
	appendIf(dst, s.valid, double(float64(s.last-s.first+s.extension)/float64(a.unit)))
	return nil
}

// previousTime computes PREV_TS. Its partial state is the time of the last value.
type previousTime struct{ states[valueTimes] }

type valueTimes struct {
	hasLast, hasPrevious bool
	last, previous       int64
}

func (v *valueTimes) add(ts int64) {
	if !v.hasLast || ts > v.last {
		v.hasLast, v.last = true, ts
	}
}

func bindPreviousTime(_ *call, a *Aggregate) error {
	a.Column = timestampType
	a.State = []col.Column{timestampType}
	a.NeedsTime = true
	a.create = func() Accumulator { return &previousTime{} }
	return nil
}

func (a *previousTime) Add(times []int64, args []col.Values, runs []Run) error {
	for group, i := range eachRow(runs, args[0].Nulls) {
		a.groups[group].add(times[i])
	}
	return nil
}

func (a *previousTime) Merge(state []col.Values, runs []Run) {
	for group, i := range eachRow(runs, state[0].Nulls) {
		a.groups[group].add(state[0].Ints[i])
	}
}

func (a *previousTime) AppendState(dst []col.Values) {
	for _, v := range a.groups {
		appendIf(&dst[0], v.hasLast, timestamp(v.last))
	}
}

func (a *previousTime) Empty(group int32) bool { return !a.groups[group].hasLast }

func (a *previousTime) Extend(group, previous, _ int32, _, _ int64) {
	if previous >= 0 {
		v := &a.groups[group]
		v.hasPrevious, v.previous = true, a.groups[previous].last
	}
}

func (a *previousTime) AppendResult(dst *col.Values, group int32) error {
	v := a.groups[group]
	appendIf(dst, v.hasPrevious, timestamp(v.previous))
	return nil
}

// instantRate computes IRATE.
type instantRate struct {
	states[lastRate]
	call *call
}

type lastRate struct {
	time  int64
	value col.Value // NULL if the group is empty
	rate  float64
}

func bindIRate(c *call, a *Aggregate) error {
	a.Column, a.NeedsTime, a.NeedsOrder = doubleType, true, true
	a.create = func() Accumulator { return &instantRate{call: c} }
	return nil
}

func (a *instantRate) Add(times []int64, args []col.Values, runs []Run) error {
	second := float64(time.Second / a.call.Precision.Unit())
	for group, i := range eachRow(runs, args[0].Nulls) {
		last, v := &a.groups[group], args[0].Value(i)
		if !last.value.IsNull() {
			if times[i] == last.time {
				return a.call.duplicateTime(last.time)
			}
			increase := subtract(v, last.value)
			if increase < 0 { // the counter was reset
				increase = asFloat(v)
			}
			last.rate = increase * second / float64(times[i]-last.time)
		}
		last.time, last.value = times[i], v
	}
	return nil
}

func (a *instantRate) AppendResult(dst *col.Values, group int32) error {
	appendIf(dst, !a.groups[group].value.IsNull(), finite(a.groups[group].rate))
	return nil
}

// regression computes LEASTSQUARES. Value k of a group lies at start + k*step.
type regression struct {
	states[trend]
	start, step float64
}

// trend holds the mean of the values, and their co-moment with their indexes.
type trend struct{ count, mean, comoment float64 }

func bindLeastSquares(c *call, a *Aggregate) error {
	a.Column, a.NeedsOrder = varcharType(3*maxNumberChars), true
	a.create = func() Accumulator {
		return &regression{start: asFloat(c.args[1].value), step: asFloat(c.args[2].value)}
	}
	return nil
}

func (a *regression) Add(_ []int64, args []col.Values, runs []Run) error {
	for group, i := range eachRow(runs, args[0].Nulls) {
		t := &a.groups[group]
		delta := floatAt(&args[0], i) - t.mean
		*t = trend{t.count + 1, t.mean + delta/(t.count+1), t.comoment + delta*t.count/2}
	}
	return nil
}

// AppendResult keeps TDengine's spelling of "slope", because clients parse the text.
func (a *regression) AppendResult(dst *col.Values, group int32) error {
	t := a.groups[group]
	squares := t.count * (t.count*t.count - 1) / 12 // the squared deviations of 0, 1, ..., count-1
	slope := t.comoment / squares / a.step
	intercept := t.mean - slope*(a.start+a.step*(t.count-1)/2)
	appendIf(dst, isFinite(slope), text("{slop:"+formatFixed(slope)+", intercept:"+formatFixed(intercept)+"}"))
	return nil
}
