package plan

import (
	"cmp"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// This file tracks the row time: the timestamp that windows, FIRST, DIFF and similar functions follow.
// For a table it is the first column. For a subquery it is the first of these that exists:
//
//  1. An item with exactTime that is named ts, or like the source's row time, as in LAST(ts) AS ts.
//  2. The query's own time: the row time of its source, _wstart or _irowts. If it is not selected,
//     it becomes a hidden column. DISTINCT and aggregates without windows cannot add one.
//  3. The only item that derives from the source's row time.
//
// A column qualifies by its origin, and not by its type or position. If none does, the functions are
// refused. A further item can therefore cause a refusal, but changes an answer only through rule 1.

// timeAlias is the name that declares the row time, whatever the first column of the table is called.
const timeAlias = "ts"

// timing says how a value derives from the row time. A larger timing is more precise.
type timing uint8

const (
	notTime       timing = iota
	ambiguousTime        // a hidden row time beside a selected time, which the user may mean instead
	truncatedTime        // different times may have become equal, so their order is lost
	exactTime            // such as ts, ts + 1h, LAST(ts) or _wend
)

// timingOf returns the timing of an expression of q.
func (q *query) timingOf(e sql.Expr) timing {
	switch e := e.(type) {
	case *sql.Ref:
		return q.src.fieldOf(e).timing
	case *sql.Binary:
		shifts := e.Op == sql.OpAdd || e.Op == sql.OpSub
		if shifts && isOffset(e.Y) {
			return q.timingOf(e.X)
		}
		if e.Op == sql.OpAdd && isOffset(e.X) {
			return q.timingOf(e.Y)
		}
	case *sql.Call:
		switch {
		case q.src.isTime(e):
			return q.src.timing()
		case isCallOf(e, "_wstart", "_wend", "_irowts"):
			return exactTime
		case len(e.Args) == 0:
		case isCallOf(e, "timetruncate"):
			return min(truncatedTime, q.timingOf(e.Args[0]))
		case kindOf(e) == expr.KindAggregate && expr.Lookup(e.Name).Selector:
			return q.timingOf(e.Args[0])
		}
	}
	return notTime
}

// isOffset reports whether e is a constant that yields a timestamp when it is added to one.
func isOffset(e sql.Expr) bool {
	switch e := e.(type) {
	case sql.Duration:
		return true
	case *sql.Literal:
		return e.Value.Type == col.TypeBigInt
	}
	return false
}

// ownTime returns the time that each row of the result has, whether it is selected or not, or nil.
func (q *query) ownTime(kind expr.Kind) sql.Expr {
	switch {
	case q.Window != nil:
		return windowColumns[0]
	case kind == expr.KindInterp:
		return interpColumns[0]
	case kind == expr.KindAggregate:
		return nil
	}
	return q.src.time
}

// rowTime says which column of a relation is the row time.
type rowTime struct {
	time       int      // the column, or -1
	hiddenTime bool     // it was not selected, and is the last column
	ordered    bool     // the rows are sorted by it
	timings    []timing // of each column
}

// chooseRowTime returns the row time of q before ORDER BY. If mayHide is set, it may add an item to q.
func (q *query) chooseRowTime(kind expr.Kind, mayHide bool) rowTime {
	t := rowTime{timings: make([]timing, len(q.items))}
	fills := q.Window != nil && q.Window.Fill != sql.FillNone
	for i, e := range q.items {
		// In a filled window, a time from the source's rows is NULL or invented.
		if !fills || !contains(func(e sql.Expr) bool { return q.src.fieldOf(e) != nil }, e) {
			t.timings[i] = q.timingOf(e)
		}
	}

	own := q.ownTime(kind)
	t.time = slices.IndexFunc(q.items, func(e sql.Expr) bool { return own != nil && sql.Equal(e, own) })
	named := q.namedTime(own, t.timings)
	switch {
	case named >= 0:
		t.time = named
		return t
	case t.time >= 0:
	case mayHide && q.canHide(own, t.timings):
		t.time, t.hiddenTime = len(q.items), true
		hidden := q.timingOf(own)
		if slices.Contains(t.timings, exactTime) {
			hidden = ambiguousTime
		}
		t.timings = append(t.timings, hidden)
		q.items, q.names = append(q.items, own), append(q.names, "")
	default:
		t.time = q.onlyTime(t.timings)
		return t
	}

	// Windows, series and the rows of one table are in the order of their own time.
	inOrder := kind != expr.KindScalar || q.src.ordered
	t.ordered = inOrder && len(q.partitionBy) == 0
	return t
}

// onlyTime returns the item that derives from the row time, or -1 if there are none or different ones.
func (q *query) onlyTime(timings []timing) int {
	only := -1
	for i, e := range q.items {
		switch {
		case timings[i] == notTime:
		case only < 0:
			only = i
		case !sql.Equal(e, q.items[only]):
			return -1
		}
	}
	return only
}

// namedTime returns the first item with exactTime whose name is timeAlias or that of the source's row
// time. It returns -1 if there is none, or if own is selected under such a name.
func (q *query) namedTime(own sql.Expr, timings []timing) int {
	names := []string{timeAlias}
	if f := q.src.fieldOf(q.src.time); f != nil {
		names = append(names, f.Name)
	}
	first := -1
	for i, e := range slices.Backward(q.items) {
		if !slices.Contains(names, q.names[i]) || timings[i] != exactTime {
			continue
		}
		if own != nil && sql.Equal(e, own) {
			return -1
		}
		first = i
	}
	return first
}

// canHide reports whether own can be a hidden column. It cannot if another value takes its name, as in
// "serviced AS ts", because the outer query would then seem to follow that value.
func (q *query) canHide(own sql.Expr, timings []timing) bool {
	if own == nil || q.Distinct || q.Tags {
		return false
	}
	f := q.src.fieldOf(own)
	if f == nil {
		return true
	}
	i := slices.Index(q.names, f.Name)
	if i < 0 || timings[i] != notTime {
		return true
	}
	other := q.src.fieldOf(q.items[i])
	return other != nil && other.Name == f.Name // the other side of a join
}

// literalRowTime returns the row time of a SELECT without FROM. Its constants have no origin, so the
// row has a time only if it names one.
func literalRowTime(columns []col.Column) rowTime {
	t := rowTime{time: -1, timings: make([]timing, len(columns))}
	isNamed := func(c col.Column) bool { return c.Name == timeAlias && c.Type == col.TypeTimestamp }
	if i := slices.IndexFunc(columns, isNamed); i >= 0 {
		t.time, t.timings[i] = i, exactTime
	}
	return t
}

// unionRowTime returns the row time of a UNION, which all its queries must have in the same column.
// They must select the same number of columns.
func unionRowTime(queries []*relation) rowTime {
	first := queries[0]
	t := rowTime{time: first.time, hiddenTime: first.hiddenTime, timings: slices.Clone(first.timings)}
	if slices.ContainsFunc(queries, func(r *relation) bool { return r.time != first.time }) {
		t = rowTime{time: -1, timings: t.timings[:len(first.selected())]}
	}
	for _, r := range queries {
		for i := range t.timings {
			t.timings[i] = min(t.timings[i], r.timings[i])
		}
	}
	return t
}

// setRowTime sets the row time of a source whose fields are the columns of a relation.
func (s *source) setRowTime(t rowTime) {
	for i := range s.fields {
		s.fields[i].timing = t.timings[i]
	}
	if t.time >= 0 {
		s.time, s.ordered = s.fields[t.time].expr(), t.ordered
		s.fields[t.time].hidden = t.hiddenTime
	}
}

// timing returns ambiguousTime if the row time of s comes from such a field, and otherwise exactTime.
func (s *source) timing() timing {
	isAmbiguous := func(e sql.Expr) bool {
		f := s.fieldOf(e)
		return f != nil && f.timing == ambiguousTime
	}
	if contains(isAmbiguous, s.time) {
		return ambiguousTime
	}
	return exactTime
}

// requireTime fails unless the rows have one definite timestamp. what names the feature that needs it.
func (s *source) requireTime(what string) error {
	if s.time == nil {
		return invalid("%s needs a timestamp for each row, and FROM provides none or several: in a subquery, "+
			"select the first column of the table, LAST of it or _wstart AS ts, at the same position in each query of a UNION", what)
	}
	if s.timing() == ambiguousTime {
		return invalid("%s could follow the time that the subquery selects, or the original time of its rows: "+
			"select the intended one AS ts, as in _wend AS ts", what)
	}
	return nil
}

// requireTimeFor is requireTime for a function. If that needs only the order of the rows, an ambiguous time suffices.
func (s *source) requireTimeFor(call sql.Expr) error {
	needsOnlyOrder := isCallOf(call, "first", "last", "last_row", "tail", "unique", "diff", "csum", "mavg", "statecount", "leastsquares")
	if needsOnlyOrder && s.time != nil {
		return nil
	}
	return s.requireTime(sql.Brief(call))
}

// setJoinTime sets the row time of a join. A side that may be missing from a row cannot provide it alone.
func (s *source) setJoinTime(kind sql.JoinKind, left, right *source) {
	var optional []field
	switch kind {
	case sql.JoinLeft:
		s.time, optional = left.time, s.fields[len(left.fields):]
	case sql.JoinRight:
		s.time, optional = right.time, s.fields[:len(left.fields)]
	case sql.JoinFull:
		optional = s.fields
		if left.time != nil && right.time != nil {
			s.time = &sql.Call{Name: "coalesce", Args: []sql.Expr{left.time, right.time}}
		}
	default:
		s.time = cmp.Or(left.time, right.time)
	}
	for i := range optional {
		optional[i].optional = true
		if optional[i].timing != ambiguousTime {
			optional[i].timing = notTime
		}
	}
}

// checkElapsed fails if one of the aggregates is ELAPSED of a value other than the row time.
func (q *query) checkElapsed(aggregates []*expr.Aggregate) error {
	for _, a := range aggregates {
		if a.Function.Name == "elapsed" && q.timingOf(a.Args[0]) == notTime {
			return errorf(errcode.ArgumentType,
				"Invalid parameter data type: elapsed() takes the timestamp of the rows, not %s: use SPREAD", sql.Brief(a.Args[0]))
		}
	}
	return nil
}
