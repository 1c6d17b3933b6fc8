package expr

import (
	"math"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file implements INCREASE, with the steps of counter.go. The accumulator adds the steps between the readings of
// a window. Hold then adds the window's share of each step that crosses one of its bounds.

// These are the names of functions that only fragments may call. They have the arguments of INCREASE, and its partial state
// with the jumps. Their result is those jumps. Only CounterJumps includes the rows after now.
const (
	CounterState = "_counter"
	CounterJumps = "_jumps"
)

var (
	counterState = &Function{Name: CounterState, Kind: KindAggregate, params: params{numberX, rolloverParam}, aggregate: bindCounterState}
	counterJumps = &Function{Name: CounterJumps, Kind: KindAggregate, params: params{numberX, rolloverParam}, aggregate: bindCounterState}
)

// gain is a sum of steps.
type gain struct {
	sum   float64
	known bool // a step has been added
}

func (g *gain) add(step float64, known bool) {
	if known {
		g.sum += step
		g.known = true
	}
}

// readings summarizes the readings of one group. It is also the partial state.
type readings struct {
	// gain lacks the steps of the jumps, because those depend on the readings around the group.
	gain
	first, last reading
	valid       bool  // there is a reading
	jumps       int32 // one more than an index in counters.jumps; zero if there is no jump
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
	counterRule
	jumps [][]jump // of each group that has some, in time order
	limit int64    // how long a reading is held; zero without HELD
	now   int64    // rows from this time on are ignored

	// The position in the current table:
	around       *Around
	table        jumpList
	plateau, gap gap     // the time in which the last reading so far is held, and the step after that
	later        []int32 // the groups after the one in which gap ends
}

// readingsState lists the columns of a partial state. In a fragment, INCREASE itself lacks the last one, because it
// is then called by a coordinator below feature level 8.
var readingsState = []col.Column{
	timestampType, bigintType, timestampType, bigintType, doubleType, {Type: col.TypeVarBinary, Length: jumpBytes},
}

const jumpsColumn = 5

func bindIncrease(c *call, a *Aggregate) error {
	initial, err := bindCounter(c, a)
	a.Column = doubleType
	if c.InFragment {
		a.State = readingsState[:jumpsColumn]
	}
	a.create = func() Accumulator {
		initial.limit = a.HoldLimit
		if a.IsDivided {
			return &dividedCounters{counters: initial}
		}
		return new(initial)
	}
	return err
}

func bindCounterState(c *call, a *Aggregate) error {
	initial, err := bindCounter(c, a)
	a.Column = readingsState[jumpsColumn]
	if c.function.Name == CounterJumps {
		initial.now = math.MaxInt64
	}
	a.create = func() Accumulator { return &jumpFinder{initial} }
	return err
}

// bindCounter does what bindIncrease and bindCounterState share. It returns an accumulator without groups.
func bindCounter(c *call, a *Aggregate) (counters, error) {
	t := c.args[0].Column.Type
	rule := counterRule{isFloat: isFloat(t), longestGlitch: int64(longestGlitch / c.Precision.Unit()), rollover: -1}
	if !rule.isFloat && !isUnsigned(t) {
		rule.zero = 1 << 63
	}
	if len(c.args) > 1 {
		v := c.args[1].value
		rule.rollover = asFloat(v)
		if rule.rollover < 0 {
			return counters{}, c.invalidValue("rollover must be the reading at which the counter returns to 0, " +
				"or 0 for a counter that restarts")
		}
		if v.Type.Integer() {
			rule.rollover, rule.rolloverRest = splitInteger(uint64(v.Int))
		}
	}

	a.HeldArg, a.IsCounter, a.HasGlitches = a.Args[0], true, rule.hasGlitches()
	a.NeedsTime, a.NeedsOrder = true, true
	if !c.HasOldHosts {
		a.State = readingsState
	}
	return counters{counterRule: rule, now: c.Precision.Of(c.Time.Now)}, nil
}

// add appends a reading to s.
func (a *counters) add(s *readings, r reading) {
	switch step := a.difference(s.last, r); {
	case !s.valid:
		s.valid, s.first = true, r
	case isJump(a.number(s.last), step):
		a.addJump(s, jump{s.last, r})
	default:
		s.add(step, isFinite(step))
	}
	s.last = r
}

// addJump records the next jump of s.
func (a *counters) addJump(s *readings, j jump) {
	if !a.hasGlitches() {
		s.add(a.step(j.from, j.to))
		return
	}
	if s.jumps == 0 {
		a.jumps = alloc.Append(a.memory, a.jumps, nil)
		s.jumps = int32(len(a.jumps))
	}
	a.jumps[s.jumps-1] = alloc.Append(a.memory, a.jumps[s.jumps-1], j)
}

func (a *counters) jumpsOf(s *readings) []jump {
	if s.jumps == 0 {
		return nil
	}
	return a.jumps[s.jumps-1]
}

func (a *counters) Add(times []int64, args []col.Values, runs []Run) error {
	for r := range denseRuns(runs, args[0].Nulls) {
		a.addRun(&a.groups[r.Group], times, &args[0], r)
	}
	return nil
}

// addRun appends some rows of x, which are not NULL, to s.
func (a *counters) addRun(s *readings, times []int64, x *col.Values, r Run) {
	for i := int(r.From); i < int(r.To) && times[i] < a.now; i++ {
		// Nearly all steps are small, and need no call.
		next := a.readingAt(x, i, times[i])
		step := a.difference(s.last, next)
		if s.valid && !isJump(a.number(s.last), step) && isFinite(step) {
			s.sum, s.known, s.last = s.sum+step, true, next
		} else {
			a.add(s, next)
		}
	}
}

func (a *counters) AppendState(dst []col.Values) {
	for _, s := range a.groups {
		if len(dst) > jumpsColumn {
			dst[jumpsColumn].AppendValue(a.encodeJumps(&s))
		} else if s.jumps > 0 {
			a.table.reset(&a.counterRule, a.memory)
			a.table.add(a.jumpsOf(&s)...)
			a.table.resolve()
			a.addJumpSteps(&s)
		}
		appendIf(&dst[0], s.valid, timestamp(s.first.time))
		dst[1].AppendInt(int64(s.first.bits))
		dst[2].AppendInt(s.last.time)
		dst[3].AppendInt(int64(s.last.bits))
		appendIf(&dst[4], s.known, double(s.sum))
	}
}

// encodeJumps returns the jumps of s, or NULL.
func (a *counters) encodeJumps(s *readings) col.Value {
	if s.jumps == 0 {
		return col.Value{}
	}
	encoded := make([]byte, 0, len(a.jumpsOf(s))*jumpBytes)
	for _, j := range a.jumpsOf(s) {
		encoded = j.append(encoded)
	}
	return col.Value{Type: col.TypeVarBinary, Text: string(encoded)}
}

func (a *counters) Merge(state []col.Values, runs []Run) {
	for group, i := range eachRow(runs, state[0].Nulls) {
		s := &a.groups[group]
		a.add(s, reading{state[0].Ints[i], uint64(state[1].Ints[i])})
		s.last = reading{state[2].Ints[i], uint64(state[3].Ints[i])}
		s.add(state[4].Floats[i], !state[4].Nulls.Get(i))
		if jumps := &state[jumpsColumn]; !jumps.Nulls.Get(i) {
			for j := range eachJump(jumps.Bytes(i)) {
				a.addJump(s, j)
			}
		}
	}
}

// listJumps adds the jumps of the current table to a.table: those within its groups, and those between them.
func (a *counters) listJumps(groups []int32) {
	last, hasLast := a.readingOf(a.around.Before), !a.around.Before.Value.IsNull()
	moveTo := func(next reading) {
		if hasLast && a.areApart(last, next) {
			a.table.add(jump{last, next})
		}
	}
	for _, group := range groups {
		s := &a.groups[group]
		if s.valid {
			moveTo(s.first)
			a.table.add(a.jumpsOf(s)...)
			last, hasLast = s.last, true
		}
	}
	if !a.around.After.Value.IsNull() {
		moveTo(a.readingOf(a.around.After))
	}
}

// resolveJumps adds the jumps of Around.Jumps to a.table, and computes the steps of all.
func (a *counters) resolveJumps(from, to int64) {
	for _, encoded := range a.around.Jumps(from, to) {
		for j := range eachJump([]byte(encoded.Text)) {
			a.table.add(j)
		}
	}
	a.table.resolve()
}

// nextStep returns the next step of the table, and whether it is known.
func (a *counters) nextStep(from, to reading) (step float64, known bool) {
	if a.areApart(from, to) {
		return a.table.step(jump{from, to})
	}
	return a.step(from, to)
}

// addJumpSteps completes the gain of the table's next readings. It follows the step to their first reading.
func (a *counters) addJumpSteps(s *readings) {
	for _, j := range a.jumpsOf(s) {
		s.add(a.table.step(j))
	}
}

// spreadFrom returns the time at which the step between two readings begins. A held reading gains nothing, so
// the step lies after its limit, or else just before the next reading.
func (a *counters) spreadFrom(from, to reading) int64 {
	return min(Lapse(from.time, a.limit), to.time-1)
}

func (a *counters) Begin(groups []int32, around *Around) {
	a.around, a.later = around, groups
	a.table.reset(&a.counterRule, a.memory)
	if a.hasGlitches() {
		a.listJumps(groups)
	}

	// Only a glitch that contains one of these jumps can link them to a jump outside the range.
	if len(a.table.jumps) > 0 {
		first, last := a.table.jumps[0], a.table.jumps[len(a.table.jumps)-1]
		a.resolveJumps(max(first.to.time, math.MinInt64+a.longestGlitch)-a.longestGlitch, Lapse(last.from.time, a.longestGlitch))
	}
	a.openGap(a.readingOf(around.Before), !around.Before.Value.IsNull())
}

// openGap sets a.plateau and a.gap for the time from a reading, if that exists, to the next reading of the table.
func (a *counters) openGap(from reading, exists bool) {
	to, found := a.nextReading()
	a.plateau, a.gap = unknownGap, unknownGap
	if exists && a.limit > 0 {
		a.plateau = gap{from: from.time, to: Lapse(from.time, a.limit)}
	}
	if !exists || !found {
		return
	}
	if step, known := a.nextStep(from, to); known {
		a.gap = gap{a.spreadFrom(from, to), to.time, step}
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
	return a.readingOf(a.around.After), !a.around.After.Value.IsNull()
}

func (a *counters) Covers(ts int64) bool { return ts < max(a.plateau.to, a.gap.to) }

func (a *counters) Hold(group int32, from, to int64) {
	s := &a.groups[group]
	s.addShare(a.plateau, from, to)
	s.addShare(a.gap, from, to)
	if s.valid {
		a.addJumpSteps(s)
		a.openGap(s.last, true)
		s.addShare(a.plateau, from, to)
		s.addShare(a.gap, from, to)
	}
}

// addShare adds the part of a gap that lies in [from, to).
func (g *gain) addShare(of gap, from, to int64) {
	from, to = max(from, of.from), min(to, of.to)
	if from < to {
		g.add(of.share(uint64(to-from)), true)
	}
}

// share returns the part of the step that falls into a duration.
func (g gap) share(duration uint64) float64 {
	whole := uint64(g.to - g.from)
	if duration == whole { // dividing could change the last digit
		return g.step
	}
	return g.step * float64(duration) / float64(whole)
}

func (a *counters) AppendResult(dst *col.Values, group int32) error {
	s := &a.groups[group]
	appendIf(dst, s.known, finite(s.sum))
	return nil
}

// jumpFinder computes CounterState and CounterJumps.
type jumpFinder struct{ counters }

func (a *jumpFinder) AppendResult(dst *col.Values, group int32) error {
	dst.AppendValue(a.encodeJumps(&a.groups[group]))
	return nil
}
