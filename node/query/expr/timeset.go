package expr

import (
	"cmp"
	"math"
	"slices"
	"sort"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// A report may list the shifts of a year as time ranges joined by OR, or exclude as many. Testing each range
// on each row would take quadratic time. This file instead collects the comparisons of one timestamp column
// with constants into a sorted list of spans, which each row searches once.
//
// AND and OR are commutative and associative even with NULL, so the comparisons may stand anywhere in a chain.

// A timeSet is a condition that compares one timestamp column with constants that are not NULL. So it is NULL
// exactly if the column is.
type timeSet struct {
	input       *Expr
	test        *Expr // evaluates the condition
	comparisons int

	// One comparison has want and bound, and NOT has only x. AND and OR have op, x and y.
	want  outcomes
	bound int64
	op    sql.Op
	x, y  *timeSet
}

// timeCondition describes an expression as "set op rest", or as just set if rest is nil.
type timeCondition struct {
	set  *timeSet
	op   sql.Op
	rest *Expr
}

// maxPlainComparisons is the number of comparisons up to which their loops are faster than a search.
const maxPlainComparisons = 4

// describeTimes records that s.test evaluates s, and returns the copy of s that it has recorded.
func (env *Env) describeTimes(s timeSet) *timeSet {
	s.test.times = alloc.New(env.Memory, timeCondition{set: alloc.New(env.Memory, s)})
	return s.test.times.set
}

// timeSet returns the set that x tests, or nil if x tests anything else.
func (x *Expr) timeSet() *timeSet {
	if x.times == nil || x.times.rest != nil {
		return nil
	}
	return x.times.set
}

// splitTimes returns x as "set op rest". Either result may be nil.
func (x *Expr) splitTimes(op sql.Op) (set *timeSet, rest *Expr) {
	if x.times == nil || x.times.rest != nil && x.times.op != op {
		return nil, x
	}
	return x.times.set, x.times.rest
}

// logical returns x AND y, or x OR y.
func (env *Env) logical(op sql.Op, x, y *Expr) *Expr {
	x, y = env.condition(x), env.condition(y)
	xSet, xRest := x.splitTimes(op)
	ySet, yRest := y.splitTimes(op)
	if xSet != nil && ySet != nil && xSet.input.index != ySet.input.index { // keep the larger set
		if xSet.comparisons < ySet.comparisons {
			xSet, xRest = nil, x
		} else {
			ySet, yRest = nil, y
		}
	}

	set, rest := cmp.Or(xSet, ySet), cmp.Or(xRest, yRest)
	if xSet != nil && ySet != nil {
		set = env.combineTimes(op, xSet, ySet)
	}
	if xRest != nil && yRest != nil {
		rest = env.connect(op, xRest, yRest)
	}
	switch {
	case set == nil:
		return rest
	case rest == nil:
		return set.test
	}

	result := env.connect(op, set.test, rest)
	result.times = alloc.New(env.Memory, timeCondition{set, op, rest})
	return result
}

// combineTimes returns x AND y, or x OR y, for sets of the same column.
func (env *Env) combineTimes(op sql.Op, x, y *timeSet) *timeSet {
	s := timeSet{input: x.input, comparisons: x.comparisons + y.comparisons, op: op, x: x, y: y}
	if s.comparisons <= maxPlainComparisons {
		s.test = env.connect(op, x.test, y.test)
		return env.describeTimes(s)
	}
	return env.searchTimes(s)
}

// searchTimes returns s with a test that searches its spans.
func (env *Env) searchTimes(s timeSet) *timeSet {
	// Each operator of a chain gets here, but only the last is evaluated. So the spans are sorted at their first use.
	var set *timeSet
	var spans []timeSpan
	sorted := false
	search := func(ts int64) (timeSpan, bool) {
		if !sorted {
			spans, sorted = mergeSpans(set.appendSpans(env.Memory, nil, false)), true
		}
		return spanAround(spans, ts)
	}

	s.test = env.node(boolType, []*Expr{s.input}, func(out *col.Values, b *Batch) {
		v, dst := set.input.Eval(b), alloc.Extend(out.Memory, &out.Ints, b.Rows)
		around, inside := timeSpan{first: 1}, false // empty; most rows lie in the same span or gap as the one before
		for i, ts := range v.Ints[:len(dst)] {
			if ts < around.first || ts > around.last {
				around, inside = search(ts)
			}
			dst[i] = bit(inside)
		}
		copyNulls(out, v)
	})
	s.test.mayMatch = rangeFilter(s.input, func(low, high col.Value) bool {
		around, inside := search(low.Int)
		return inside || high.Int > around.last
	})
	set = env.describeTimes(s)
	return set
}

// A timeSpan holds the timestamps from first to last, inclusive.
type timeSpan struct{ first, last int64 }

// appendSpans appends spans, in any order, that hold the timestamps for which s is true, or false if negated is set.
func (s *timeSet) appendSpans(m *alloc.Allocator, spans []timeSpan, negated bool) []timeSpan {
	switch {
	case s.x == nil:
		if s.want.has(-1) != negated && s.bound > math.MinInt64 {
			spans = alloc.Append(m, spans, timeSpan{math.MinInt64, s.bound - 1})
		}
		if s.want.has(0) != negated {
			spans = alloc.Append(m, spans, timeSpan{s.bound, s.bound})
		}
		if s.want.has(1) != negated && s.bound < math.MaxInt64 {
			spans = alloc.Append(m, spans, timeSpan{s.bound + 1, math.MaxInt64})
		}
		return spans
	case s.y == nil:
		return s.x.appendSpans(m, spans, !negated)
	case (s.op == sql.OpOr) != negated:
		return s.y.appendSpans(m, s.x.appendSpans(m, spans, negated), negated)
	}

	// By De Morgan's laws, an intersection consists of the gaps of a union.
	excluded := mergeSpans(s.appendSpans(m, nil, !negated))
	defer alloc.Drop(m, excluded)
	first := int64(math.MinInt64)
	for _, e := range excluded {
		if e.first > first {
			spans = alloc.Append(m, spans, timeSpan{first, e.first - 1})
		}
		if e.last == math.MaxInt64 {
			return spans
		}
		first = e.last + 1
	}
	return alloc.Append(m, spans, timeSpan{first, math.MaxInt64})
}

// mergeSpans sorts spans in place, and joins those that overlap or touch.
func mergeSpans(spans []timeSpan) []timeSpan {
	slices.SortFunc(spans, func(a, b timeSpan) int { return cmp.Compare(a.first, b.first) })
	merged := spans[:min(1, len(spans))]
	for _, s := range spans[len(merged):] {
		if previous := &merged[len(merged)-1]; s.first <= previous.last || s.first-1 == previous.last {
			previous.last = max(previous.last, s.last)
		} else {
			merged = append(merged, s)
		}
	}
	return merged
}

// spanAround returns the span that holds ts and true, or else the gap that holds ts. spans come from mergeSpans.
func spanAround(spans []timeSpan, ts int64) (around timeSpan, inside bool) {
	i := sort.Search(len(spans), func(i int) bool { return spans[i].last >= ts })
	if i < len(spans) && spans[i].first <= ts {
		return spans[i], true
	}

	gap := timeSpan{math.MinInt64, math.MaxInt64}
	if i > 0 {
		gap.first = spans[i-1].last + 1
	}
	if i < len(spans) {
		gap.last = spans[i].first - 1
	}
	return gap, false
}
