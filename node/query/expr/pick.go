package expr

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file implements the selectors that pick one row of a group, and SPREAD. The first argument
// of a selector decides which row is picked. The last argument is the result; it differs from the
// first only in a companion. Of equal rows the earliest is picked, and then the one added first.

// pickRule says which row a selector picks.
type pickRule struct {
	byValue    bool // compare the first argument, not the timestamp
	largest    bool
	keepsNulls bool
}

// partial is an accumulator that supports both partial states and block summaries.
type partial interface {
	Accumulator
	Merger
	Summarizer
}

func (rule pickRule) bind(_ *call, a *Aggregate) error {
	state, create := rule.accumulator(a.inputs)
	a.State, a.NeedsTime = state, !rule.byValue
	a.create = func() Accumulator { return create() }
	return nil
}

// accumulator chooses the implementation for the given argument types.
func (rule pickRule) accumulator(inputs []col.Column) (state []col.Column, create func() partial) {
	switch t, plain := inputs[0].Type, rule.byValue && len(inputs) == 1; {
	case plain && isFloat(t):
		return inputs, func() partial { return &extremum[float64]{largest: rule.largest} }
	case plain && t.Storage() == col.StoreInts && t != col.TypeUBigInt:
		return inputs, func() partial { return &extremum[int64]{largest: rule.largest} }
	}
	return append([]col.Column{timestampType}, inputs...), func() partial { return &pick{pickRule: rule, inputs: inputs} }
}

// pick implements every pickRule. Its partial state is the picked row: the timestamp, which is NULL
// for an empty group, and the arguments.
type pick struct {
	pickRule
	inputs []col.Column
	times  states[optional[int64]]
	cells  []cells // one for each input
}

// optional is a number that may be absent.
type optional[T number] struct {
	value T
	valid bool
}

// cells holds one value of a type for each group. Numbers have no pointers, so the collector need not scan them.
type cells struct {
	typ     col.Type
	numbers states[optional[int64]] // an integer, the bits of a float, or only whether there is a text
	texts   states[string]
}

func (c *cells) set(group int32, v col.Value) {
	c.numbers.groups[group] = optional[int64]{v.Int, !v.IsNull()}
	switch c.typ.Storage() {
	case col.StoreFloats:
		c.numbers.groups[group].value = int64(math.Float64bits(v.Float))
	case col.StoreBytes:
		c.texts.memory.Charge(int64(len(v.Text)))
		c.texts.memory.Free(int64(len(c.texts.groups[group])))
		c.texts.groups[group] = v.Text
	}
}

// copyRow is set for a row of v.
func (c *cells) copyRow(group int32, v *col.Values, row int) {
	switch {
	case len(v.Ints) > 0:
		c.numbers.groups[group] = optional[int64]{v.Ints[row], !v.Nulls.Get(row)}
	case len(v.Floats) > 0:
		c.numbers.groups[group] = optional[int64]{int64(math.Float64bits(v.Floats[row])), !v.Nulls.Get(row)}
	default:
		c.set(group, v.Value(row))
	}
}

func (c *cells) value(group int32) col.Value {
	switch n := c.numbers.groups[group]; {
	case !n.valid:
		return col.Value{}
	case isFloat(c.typ):
		return col.Value{Type: c.typ, Float: math.Float64frombits(uint64(n.value))}
	case isBytes(c.typ):
		return col.Value{Type: c.typ, Text: c.texts.groups[group]}
	default:
		return col.Value{Type: c.typ, Int: n.value}
	}
}

// appendTo appends the values of the groups [from, to).
func (c *cells) appendTo(dst *col.Values, from, to int32) {
	if c.typ.Storage() == col.StoreInts {
		appendOptionals(dst, c.numbers.groups[from:to])
		return
	}
	if isFloat(c.typ) {
		dst.Floats = alloc.Grow(dst.Memory, dst.Floats, int(to-from))
	}
	for group := from; group < to; group++ {
		dst.AppendValue(c.value(group))
	}
}

func (a *pick) Grow(groups int) {
	a.times.Grow(groups)
	for i := range a.cells {
		c := &a.cells[i]
		if c.numbers.Grow(groups); isBytes(c.typ) {
			c.texts.Grow(groups)
		}
	}
}

func (a *pick) use(m *alloc.Allocator) {
	a.times.use(m)
	a.cells = alloc.Make[cells](m, len(a.inputs))
	for i := range a.cells {
		a.cells[i].typ = a.inputs[i].Type
		a.cells[i].numbers.use(m)
		a.cells[i].texts.use(m)
	}
}

func (a *pick) Add(times []int64, args []col.Values, runs []Run) error {
	skip := args[0].Nulls
	if a.keepsNulls {
		skip = nil
	}
	a.add(times, args, runs, skip)
	return nil
}

func (a *pick) add(times []int64, args []col.Values, runs []Run, skip col.Bitmap) {
	for r := range denseRuns(runs, skip) {
		best := int(r.From)
		var key col.Value
		if a.byValue {
			for i := best + 1; i < int(r.To); i++ {
				if a.wins(compareRows(&args[0], i, best), times[i], times[best]) {
					best = i
				}
			}
			key = borrow(&args[0], best)
		} else if r.To-r.From > 1 {
			best += extremeIndex(times[r.From:r.To], a.largest)
		}
		if a.takes(r.Group, times[best], &key) {
			for arg := range a.cells {
				a.cells[arg].copyRow(r.Group, &args[arg], best)
			}
		}
	}
}

// extremeIndex returns the first index of the largest or the smallest timestamp.
func extremeIndex(times []int64, largest bool) (index int) {
	flip := -bit(largest) // inverting all bits reverses the order
	best := times[0] ^ flip
	for i, ts := range times {
		if ts^flip < best {
			index, best = i, ts^flip
		}
	}
	return index
}

// compareRows is Compare for two values of v. It does not copy texts.
func compareRows(v *col.Values, i, j int) int {
	switch {
	case isFloat(v.Type):
		return cmp.Compare(v.Floats[i], v.Floats[j])
	case isText(v.Type):
		return bytes.Compare(v.Bytes(i), v.Bytes(j))
	}
	return Compare(v.Value(i), v.Value(j))
}

// wins reports whether a row at ts replaces a row at other, given the order of their keys.
func (rule pickRule) wins(order int, ts, other int64) bool {
	if order == 0 {
		return ts < other
	}
	return (order > 0) == rule.largest
}

// takes reports whether a row replaces that of a group. The caller must then set its cells. key is the first
// argument, and matters only if the rule is byValue.
func (a *pick) takes(group int32, ts int64, key *col.Value) bool {
	held := &a.times.groups[group]
	if held.valid {
		order := cmp.Compare(ts, held.value)
		if a.byValue {
			order = Compare(*key, a.cells[0].value(group))
		}
		if !a.wins(order, ts, held.value) {
			return false
		}
	}
	*held = optional[int64]{ts, true}
	return true
}

func (a *pick) AppendResult(dst *col.Values, group int32) error {
	c := &a.cells[len(a.cells)-1]
	if n := c.numbers.groups[group]; n.valid && c.typ.Storage() == col.StoreInts {
		dst.AppendInt(n.value)
	} else {
		dst.AppendValue(c.value(group))
	}
	return nil
}

func (a *pick) AppendState(dst []col.Values) {
	appendOptionals(&dst[0], a.times.groups)
	for arg := range a.cells {
		a.cells[arg].appendTo(&dst[1+arg], 0, int32(len(a.times.groups)))
	}
}

func (a *pick) Merge(state []col.Values, runs []Run) {
	a.add(state[0].Ints, state[1:], runs, state[0].Nulls)
}

// CanSummarize reports whether the summaries identify the row. They do not say which row has the
// minimum, or which rows are NULL.
func (a *pick) CanSummarize(b *scan.Summary, args []*scan.ColumnSummary) bool {
	if a.byValue {
		return len(args) == 1 && isSummarized(b, args[0])
	}
	return !slices.ContainsFunc(args, func(s *scan.ColumnSummary) bool { return s.Nulls < b.Rows && (s.Nulls > 0 || !s.HasValues) })
}

func (a *pick) AddSummary(group int32, b *scan.Summary, args []*scan.ColumnSummary) {
	if args[0].Nulls == b.Rows && !a.keepsNulls {
		return
	}
	end := bit(a.largest)
	value := func(arg int) col.Value {
		s, t := args[arg], a.inputs[arg].Type
		switch {
		case s.Nulls == b.Rows:
			return col.Value{}
		case a.byValue:
			return scalarValue(t, [2]block.Scalar{s.Min, s.Max}[end])
		}
		return scalarValue(t, [2]block.Scalar{s.First, s.Last}[end])
	}
	if a.takes(group, [2]int64{b.First, b.Last}[end], new(value(0))) {
		for arg := range a.cells {
			a.cells[arg].set(group, value(arg))
		}
	}
}

// extremum is the fast path for MIN and MAX of numbers. Only a companion needs to know the row, so
// extremum neither reads nor stores timestamps. Its partial state is its result.
type extremum[T number] struct {
	states[optional[T]]
	largest bool
}

func (a *extremum[T]) Add(_ []int64, args []col.Values, runs []Run) error {
	a.Merge(args, runs)
	return nil
}

func (a *extremum[T]) Merge(state []col.Values, runs []Run) {
	values := *numbers[T](&state[0])
	for r := range denseRuns(runs, state[0].Nulls) {
		a.add(r.Group, values[r.From:r.To])
	}
}

// add adds one or more values. As in Compare, NaN is the smallest.
func (a *extremum[T]) add(group int32, values []T) {
	held := &a.groups[group]
	best := values[0]
	if held.valid {
		best = held.value
	}
	if a.largest {
		for _, v := range values {
			if v > best || best != best {
				best = v
			}
		}
	} else {
		for _, v := range values {
			if v < best || v != v {
				best = v
			}
		}
	}
	*held = optional[T]{best, true}
}

func (a *extremum[T]) AppendResult(dst *col.Values, group int32) error {
	appendOptionals(dst, a.groups[group:group+1])
	return nil
}

func (a *extremum[T]) AppendState(dst []col.Values) { appendOptionals(&dst[0], a.groups) }

func appendOptionals[T number](dst *col.Values, list []optional[T]) {
	at, values := dst.Len(), alloc.Extend(dst.Memory, numbers[T](dst), len(list))
	for i, o := range list {
		values[i] = o.value
		if !o.valid {
			dst.SetNull(at + i)
		}
	}
}

func (a *extremum[T]) CanSummarize(b *scan.Summary, args []*scan.ColumnSummary) bool {
	return isSummarized(b, args[0])
}

func (a *extremum[T]) AddSummary(group int32, b *scan.Summary, args []*scan.ColumnSummary) {
	if s := args[0]; s.Nulls < b.Rows {
		a.add(group, []T{scalarNumber[T](s.Min), scalarNumber[T](s.Max)})
	}
}

func scalarNumber[T number](s block.Scalar) T {
	if n, ok := any(s.Int).(T); ok {
		return n
	}
	return T(s.Float)
}

func bindSpread(_ *call, a *Aggregate) error {
	state, newMin := pickRule{byValue: true}.accumulator(a.inputs)
	_, newMax := pickRule{byValue: true, largest: true}.accumulator(a.inputs)
	a.Column, a.State = doubleType, slices.Concat(state, state)
	a.create = func() Accumulator {
		return &spread{low: newMin(), high: newMax(), split: len(state), bounds: col.Values{Column: a.inputs[0]}}
	}
	return nil
}

// spread computes MAX - MIN.
type spread struct {
	low, high partial
	split     int        // the first column of high in a partial state
	bounds    col.Values // buffer for the two results
}

func (a *spread) Grow(groups int) {
	a.low.Grow(groups)
	a.high.Grow(groups)
}

func (a *spread) use(m *alloc.Allocator) {
	a.low.use(m)
	a.high.use(m)
}

func (a *spread) Add(times []int64, args []col.Values, runs []Run) error {
	return cmp.Or(a.low.Add(times, args, runs), a.high.Add(times, args, runs))
}

func (a *spread) AppendResult(dst *col.Values, group int32) error {
	a.bounds.Reset()
	err := cmp.Or(a.low.AppendResult(&a.bounds, group), a.high.AppendResult(&a.bounds, group))
	low, high := a.bounds.Value(0), a.bounds.Value(1)
	appendIf(dst, !low.IsNull(), double(subtract(high, low)))
	return err
}

// subtract returns a - b for numbers of one type. It subtracts integers before it rounds them.
func subtract(a, b col.Value) float64 {
	switch {
	case isFloat(a.Type):
		return a.Float - b.Float
	case compareInts(a, b) < 0:
		return -float64(uint64(b.Int - a.Int))
	}
	return float64(uint64(a.Int - b.Int))
}

func (a *spread) AppendState(dst []col.Values) {
	a.low.AppendState(dst)
	a.high.AppendState(dst[a.split:])
}

func (a *spread) Merge(state []col.Values, runs []Run) {
	a.low.Merge(state, runs)
	a.high.Merge(state[a.split:], runs)
}

func (a *spread) CanSummarize(b *scan.Summary, args []*scan.ColumnSummary) bool {
	return a.low.CanSummarize(b, args)
}

func (a *spread) AddSummary(group int32, b *scan.Summary, args []*scan.ColumnSummary) {
	a.low.AddSummary(group, b, args)
	a.high.AddSummary(group, b, args)
}
