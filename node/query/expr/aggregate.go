package expr

import (
	"iter"
	"reflect"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file defines the interface of aggregate functions. An accumulator keeps one state for each
// group in a flat slice. The executor numbers the groups, and passes rows as runs.

// Aggregate is a checked call of an aggregate function.
type Aggregate struct {
	Function *Function
	Column   col.Column // the type of the result
	Args     []sql.Expr // the inputs of Add, which the caller evaluates; none for COUNT(*)
	// State lists the columns of a partial state. It is nil if the accumulator is not a Merger.
	State      []col.Column
	NeedsTime  bool // the result is meaningless without timestamps
	NeedsOrder bool // the rows of each group must arrive in ascending time

	// These fields serve the functions with Function.Holds; see holder.go. The planner may change them before New.
	HeldArg     sql.Expr // the argument x
	HoldLimit   int64    // the longest time for which a value is held; zero for INCREASE without HELD
	IsCounter   bool     // the call is INCREASE
	HasGlitches bool     // the call needs Around.Jumps
	IsCarried   bool     // see Carry
	IsDivided   bool     // the accumulator is a Follower, and no Holder
	// HoldsResult is the rule of HELD_AVG and PREV_HELD in a stream, which continues a mean from the stored LAST(x).
	// x is then held like a column, and the rows after now count.
	HoldsResult bool

	call   *call
	inputs []col.Column // the types of Args
	create func() Accumulator
}

// aggregateFunc completes a, whose inputs are set. Column is preset to the type of the last input.
type aggregateFunc func(c *call, a *Aggregate) error

// Run assigns the rows [From, To) of a batch to a group. Runs may overlap or skip rows.
type Run struct{ Group, From, To int32 }

// Accumulator computes one aggregate for many groups.
type Accumulator interface {
	// Grow adds empty groups until there are at least the given number.
	Grow(groups int)
	// Add adds rows. times holds zeros if the source has no timestamps.
	Add(times []int64, args []col.Values, runs []Run) error
	// AppendResult appends one value, or any number of values if the function is MultiRow.
	AppendResult(dst *col.Values, group int32) error

	// use sets the allocator for the states. Aggregate.New calls it.
	use(*alloc.Allocator)
}

// Merger is implemented by the accumulators that can combine partial states.
type Merger interface {
	// AppendState appends one row for each group, in order. dst has the columns of Aggregate.State.
	AppendState(dst []col.Values)
	// Merge adds rows that AppendState produced.
	Merge(state []col.Values, runs []Run)
}

// Summarizer is implemented by the accumulators that can add a block without decoding it. args has
// one summary for each element of Aggregate.Args.
type Summarizer interface {
	CanSummarize(b *scan.Summary, args []*scan.ColumnSummary) bool
	AddSummary(group int32, b *scan.Summary, args []*scan.ColumnSummary)
}

// Extender is implemented by the accumulators that interpolate to the bounds of an INTERVAL window.
type Extender interface {
	// Empty reports whether a group has only NULL. Such a window is not extended.
	Empty(group int32) bool
	// Extend is called once before AppendResult for the window [start, end). previous and next are
	// the nearest windows before and after it that are not empty, or -1.
	Extend(group, previous, next int32, start, end int64)
}

// BindAggregate checks a call of an aggregate function. The caller expands LAST(*) and LAST(a, b).
func (env *Env) BindAggregate(e *sql.Call, s Scope) (*Aggregate, error) {
	if e.Name == "count" && len(e.Args) == 1 {
		if _, ok := e.Args[0].(*sql.Star); ok {
			e = &sql.Call{Name: e.Name, Pos: e.Pos, Args: []sql.Expr{&sql.Literal{Value: integer(1)}}}
		}
	}
	c, err := (&compiler{Env: env, scope: s}).bind(e, KindAggregate)
	if err != nil {
		return nil, err
	}
	return newAggregate(c, []sql.Expr{c.input}, []col.Column{c.args[0].Column})
}

func newAggregate(c *call, args []sql.Expr, inputs []col.Column) (*Aggregate, error) {
	a := alloc.New(c.Memory, Aggregate{Function: c.function, Column: inputs[len(inputs)-1], Args: args, call: c, inputs: inputs})
	return a, c.function.aggregate(c, a)
}

// Companion returns an aggregate that yields e, of type c, for the rows that the Selector a selects.
// Given the same input, both select the same rows in the same order.
func (a *Aggregate) Companion(e sql.Expr, c col.Column) *Aggregate {
	companion, _ := newAggregate(a.call, []sql.Expr{a.Args[0], e}, []col.Column{a.inputs[0], c}) // the call was checked
	return companion
}

// New returns an accumulator without groups, which allocates from m.
func (a *Aggregate) New(m *alloc.Allocator) Accumulator {
	acc := a.create()
	m.Charge(int64(reflect.TypeOf(acc).Elem().Size()))
	acc.use(m)
	return acc
}

// states holds a T for each group. The zero T is the state of an empty group.
type states[T any] struct {
	groups []T
	memory *alloc.Allocator // for groups, and for all that they point to
}

func (s *states[T]) use(m *alloc.Allocator) { s.memory = m }

func (s *states[T]) Grow(groups int) {
	if groups > len(s.groups) {
		alloc.Extend(s.memory, &s.groups, groups-len(s.groups)) // zero, because the slice never shrinks
	}
}

// Clear implements Holder for a T that owns no memory.
func (s *states[T]) Clear(group int32) { clear(s.groups[group:][:1]) }

// denseRuns splits runs into non-empty runs without the rows in nulls.
func denseRuns(runs []Run, nulls col.Bitmap) iter.Seq[Run] {
	return func(yield func(Run) bool) {
		for _, r := range runs {
			for r.From < r.To {
				end := r.To
				if len(nulls) > 0 {
					end = firstNull(r, nulls)
				}
				if end > r.From && !yield(Run{r.Group, r.From, end}) {
					return
				}
				r.From = end + 1
			}
		}
	}
}

// firstNull returns the first row of r that is in nulls, or r.To.
func firstNull(r Run, nulls col.Bitmap) int32 {
	for r.From < r.To && !nulls.Get(int(r.From)) {
		r.From++
	}
	return r.From
}

// eachRow yields the group and the index of each row of runs that is not in nulls.
func eachRow(runs []Run, nulls col.Bitmap) iter.Seq2[int32, int] {
	return func(yield func(int32, int) bool) {
		for _, r := range runs {
			for i := int(r.From); i < int(r.To); i++ {
				if !nulls.Get(i) && !yield(r.Group, i) {
					return
				}
			}
		}
	}
}

// appendIf appends v if ok is true, and NULL otherwise.
func appendIf(dst *col.Values, ok bool, v col.Value) {
	if !ok {
		v = col.Value{}
	}
	dst.AppendValue(v)
}

// isSummarized reports whether s describes all values of a block that are not NULL.
func isSummarized(b *scan.Summary, s *scan.ColumnSummary) bool {
	return s.HasValues || s.Nulls == b.Rows
}
