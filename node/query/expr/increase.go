package expr

import (
	"math"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file implements INCREASE. The accumulator adds the steps between the readings of a window. The executor
// then adds the window's share of each step that crosses one of its bounds (exec/hold.go).

// reading is a value of a counter. bits has the bits of a float, or an integer plus counters.zero, so
// that the difference of two 64-bit integers is exact.
type reading struct {
	time int64
	bits uint64
}

// readings summarizes the readings of one group. It is also the partial state.
type readings struct {
	valid       bool // there is a reading
	known       bool // a step has been added
	first, last reading
	sum         float64
}

// gap is a step that is spread evenly over the time [from, to).
type gap struct {
	from, to int64
	step     float64
}

// unknownGap covers no time.
var unknownGap = gap{from: math.MinInt64, to: math.MinInt64}

// counters computes INCREASE. The rows and the partial states of a group must arrive in ascending time.
type counters struct {
	states[readings]
	isFloat bool
	zero    uint64 // the bits of the integer 0
	now     int64  // rows from this time on are ignored

	// rollover is negative if the call has none. rolloverRest is what a float64 lacks of a large integer.
	rollover, rolloverRest float64

	// The position of Hold in the current table:
	gap   gap     // after the last reading so far
	later []int32 // the groups after the one in which gap ends
	after Sample
}

func bindIncrease(c *call, a *Aggregate) error {
	t := c.args[0].Column.Type
	initial := counters{isFloat: isFloat(t), now: c.Precision.Of(c.Time.Now), rollover: -1}
	if !isUnsigned(t) {
		initial.zero = 1 << 63
	}
	if len(c.args) > 1 {
		v := c.args[1].value
		initial.rollover = asFloat(v)
		if initial.rollover < 0 {
			return c.invalidValue("rollover must be the reading at which the counter returns to 0, or 0 for a counter that restarts")
		}
		if v.Type.Integer() {
			initial.rollover, initial.rolloverRest = splitInteger(uint64(v.Int))
		}
	}

	a.HeldArg = a.Args[0]
	a.Column, a.NeedsTime, a.NeedsOrder = doubleType, true, true
	a.State = []col.Column{timestampType, bigintType, timestampType, bigintType, doubleType}
	a.create = func() Accumulator { return new(initial) }
	return nil
}

// splitInteger returns two floats whose exact sum is n. rest is zero if one float suffices.
func splitInteger(n uint64) (most, rest float64) {
	const lostBits = 1<<(64-53) - 1
	if n < 1<<53 {
		return float64(n), 0
	}
	return float64(n &^ lostBits), float64(n & lostBits)
}

// step returns the increase from one reading to the next, and whether it is known.
func (a *counters) step(from, to uint64) (float64, bool) {
	if a.isFloat {
		x, y := math.Float64frombits(from), math.Float64frombits(to)
		if y >= x || !isFinite(y-x) {
			return y - x, isFinite(y - x)
		}
		return a.stepOfDrop(y, a.rollover-x+y)
	}

	if to >= from {
		return float64(to - from), true
	}
	restarted := -1.0
	if to >= a.zero {
		restarted = float64(to - a.zero)
	}
	drop, dropRest := splitInteger(from - to)
	return a.stepOfDrop(restarted, (a.rollover-drop)+(a.rolloverRest-dropRest))
}

// stepOfDrop chooses between the steps of a counter that has restarted, and of one that has rolled over.
func (a *counters) stepOfDrop(restarted, rolledOver float64) (float64, bool) {
	if a.rollover == 0 {
		return restarted, restarted >= 0
	}
	// A larger step is more likely a new meter, or one that has run backwards a little.
	return rolledOver, rolledOver >= 0 && rolledOver <= a.rollover/10
}

// add appends a reading to s.
func (a *counters) add(s *readings, r reading) {
	if !s.valid {
		s.valid, s.first = true, r
	} else if step, known := a.step(s.last.bits, r.bits); known {
		s.sum += step
		s.known = true
	}
	s.last = r
}

func (a *counters) Add(times []int64, args []col.Values, runs []Run) error {
	x := &args[0]
	for r := range denseRuns(runs, x.Nulls) {
		s := &a.groups[r.Group]
		for i := int(r.From); i < int(r.To) && times[i] < a.now; i++ {
			if a.isFloat {
				a.add(s, reading{times[i], math.Float64bits(x.Floats[i])})
			} else {
				a.add(s, reading{times[i], uint64(x.Ints[i]) + a.zero})
			}
		}
	}
	return nil
}

func (a *counters) readingOf(s Sample) reading {
	if a.isFloat {
		return reading{s.Time, math.Float64bits(s.Value.Float)}
	}
	return reading{s.Time, uint64(s.Value.Int) + a.zero}
}

func (a *counters) AppendState(dst []col.Values) {
	for i := range a.groups {
		s := &a.groups[i]
		appendIf(&dst[0], s.valid, timestamp(s.first.time))
		dst[1].AppendInt(int64(s.first.bits))
		dst[2].AppendInt(s.last.time)
		dst[3].AppendInt(int64(s.last.bits))
		appendIf(&dst[4], s.known, double(s.sum))
	}
}

func (a *counters) Merge(state []col.Values, runs []Run) {
	for group, i := range eachRow(runs, state[0].Nulls) {
		s := &a.groups[group]
		a.add(s, reading{state[0].Ints[i], uint64(state[1].Ints[i])})
		s.last = reading{state[2].Ints[i], uint64(state[3].Ints[i])}
		if !state[4].Nulls.Get(i) {
			s.sum += state[4].Floats[i]
			s.known = true
		}
	}
}

func (a *counters) Begin(groups []int32, before, after Sample) {
	a.later, a.after = groups, after
	a.openGap(a.readingOf(before), !before.Value.IsNull())
}

// openGap sets a.gap to the step from a reading, if that exists, to the next reading of the table.
func (a *counters) openGap(from reading, exists bool) {
	to, found := a.nextReading()
	a.gap = unknownGap
	if step, known := a.step(from.bits, to.bits); exists && found && known {
		a.gap = gap{from.time, to.time, step}
	}
}

// nextReading removes the groups up to the next one with a reading from a.later, and returns its first reading.
func (a *counters) nextReading() (reading, bool) {
	for len(a.later) > 0 {
		s := &a.groups[a.later[0]]
		a.later = a.later[1:]
		if s.valid {
			return s.first, true
		}
	}
	return a.readingOf(a.after), !a.after.Value.IsNull()
}

func (a *counters) Covers(ts int64) bool { return ts < a.gap.to }

func (a *counters) Hold(group int32, from, to int64) {
	s := &a.groups[group]
	s.addShare(a.gap, from, to)
	if s.valid {
		a.openGap(s.last, true)
		s.addShare(a.gap, from, to)
	}
}

// addShare adds the part of g that lies in [from, to).
func (s *readings) addShare(g gap, from, to int64) {
	from, to = max(from, g.from), min(to, g.to)
	switch {
	case from >= to:
		return
	case from == g.from && to == g.to: // dividing could change the last digit
		s.sum += g.step
	default:
		s.sum += g.step * float64(uint64(to-from)) / float64(uint64(g.to-g.from))
	}
	s.known = true
}

func (a *counters) AppendResult(dst *col.Values, group int32) error {
	s := &a.groups[group]
	appendIf(dst, s.known, finite(s.sum))
	return nil
}
