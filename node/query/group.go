package query

import (
	"math/bits"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file merges the partial aggregates of vgroups (see aggregate.go) on the coordinator, the
// host that received the statement, and compiles expressions over the merged values. Here a group
// is an SQL group, one time window of one partition, and not a Raft group. All values belong to the
// goroutine of one statement.
//
// Each vgroup sends a route.Part with one row for each group. The row holds the partition keys, then
// partFixed values that describe the window, then aggWidth values for each aggregated column.

// group holds the aggregates of one window of one partition, merged from all vgroups.
type group struct {
	keys        []sql.Value // the values of the partition keys
	start, end  int64       // the window; both zero without INTERVAL
	rows        int64
	first, last int64              // timestamps of the first and last row
	columns     []columnAggregates // one for each aggregated column
}

// times returns the aggregates of the timestamp column. It has no sum.
func (g *group) times() *columnAggregates {
	first, last := timestampValue(g.first), timestampValue(g.last)
	return &columnAggregates{count: g.rows, min: first, max: last, first: first, last: last, firstTime: g.first, lastTime: g.last}
}

// add merges the aggregates of another vgroup into g. Both groups must have rows.
func (g *group) add(o *group) {
	g.rows += o.rows
	g.first, g.last = min(g.first, o.first), max(g.last, o.last)
	for i := range g.columns {
		g.columns[i].add(&o.columns[i])
	}
}

// columnAggregates holds the aggregates of one column of a group.
type columnAggregates struct {
	count               int64 // values that are not NULL; if zero, the other fields are unused
	sum                 sql.Value
	sumOverflow         int64 // the high 64 bits of an integer sum; sum has the low ones
	min, max            sql.Value
	first, last         sql.Value // the values at firstTime and lastTime
	firstTime, lastTime int64
}

// add merges the aggregates of another vgroup into m.
func (m *columnAggregates) add(o *columnAggregates) {
	if o.count == 0 {
		return
	}
	if m.count == 0 {
		*m = *o
		return
	}
	m.count += o.count
	low, carry := bits.Add64(uint64(m.sum.Int), uint64(o.sum.Int), 0)
	m.sum.Int, m.sumOverflow = int64(low), m.sumOverflow+o.sumOverflow+int64(carry)
	m.sum.Float += o.sum.Float
	if expr.Compare(o.min, m.min) < 0 {
		m.min = o.min
	}
	if expr.Compare(o.max, m.max) > 0 {
		m.max = o.max
	}
	if o.firstTime < m.firstTime {
		m.first, m.firstTime = o.first, o.firstTime
	}
	if o.lastTime > m.lastTime {
		m.last, m.lastTime = o.last, o.lastTime
	}
}

// overflows reports whether a sum has overflowed BIGINT or BIGINT UNSIGNED.
func overflows(sum sql.Value, over int64) bool {
	if sum.Type == sql.TypeUBigInt {
		return over != 0
	}
	return over != sum.Int>>63 // without overflow, over is the sign extension of the sum
}

// groupScope resolves names in expressions over merged groups.
type groupScope struct {
	keys     []sql.Expr   // the PARTITION BY and GROUP BY expressions
	calls    []*sql.Call  // the aggregates of the query
	columns  []sql.Values // columns of a part, for their names and types
	windowed bool         // the query has an INTERVAL
	current  *group       // the group that operands are evaluated for
	err      error        // set during evaluation if a sum overflows
}

// base returns the index in s.columns at which the aggregates of the first column begin.
func (s *groupScope) base() int { return len(s.keys) + partFixed }

// Ref resolves a name outside an aggregate. It must be a partition key, or a window column such as
// _wstart.
func (s *groupScope) Ref(r *sql.Ref) (expr.Operand, error) {
	if r.Table == "" && strings.HasPrefix(r.Name, "_w") {
		return s.windowColumn(r)
	}
	for i, k := range s.keys {
		if keyRef, ok := k.(*sql.Ref); (ok && keyRef.Name == r.Name) || (r.Name == "tbname" && isTbname(k)) {
			return expr.Operand{Column: s.columns[i].Column, Eval: func(*expr.Cursor) sql.Value { return s.current.keys[i] }}, nil
		}
	}
	if len(s.calls) == 1 && isSelector(s.calls[0]) {
		return expr.Operand{}, sql.Unsupported("column " + r.Name + " of the row selected by " + sql.Brief(s.calls[0]))
	}
	return expr.Operand{}, &sql.Error{Code: sql.CodeNotGrouped, Text: "Not a single-group group function: " + r.Name + " must be used in an aggregate or appear in GROUP BY or PARTITION BY"}
}

// JSONMember resolves tag->'key' if the query groups by that expression.
func (s *groupScope) JSONMember(e *sql.Binary) (expr.Operand, bool) {
	for i, k := range s.keys {
		if key, ok := k.(*sql.Binary); ok && key.Op == sql.OpKey && refName(key.X) == refName(e.X) && key.Y.String() == e.Y.String() {
			return expr.Operand{Column: s.columns[i].Column, IsJSONMember: true, Eval: func(*expr.Cursor) sql.Value { return s.current.keys[i] }}, true
		}
	}
	return expr.Operand{}, false
}

func isTbname(e sql.Expr) bool {
	c, ok := e.(*sql.Call)
	return ok && c.Name == "tbname" && len(c.Args) == 0
}

// noWindowError returns the error for a pseudo column such as _wstart in a query without INTERVAL.
func noWindowError(r *sql.Ref) error {
	return &sql.Error{Code: sql.CodeNoWindow, Text: "Invalid window pseudo column: " + r.Name + " needs INTERVAL"}
}

func isWindowName(name string) bool {
	return name == "_wstart" || name == "_wend" || name == "_wduration"
}

func (s *groupScope) windowColumn(r *sql.Ref) (expr.Operand, error) {
	if !s.windowed {
		return expr.Operand{}, noWindowError(r)
	}
	switch r.Name {
	case "_wstart":
		return expr.Operand{Column: column("", sql.TypeTimestamp), Eval: func(*expr.Cursor) sql.Value { return timestampValue(s.current.start) }}, nil
	case "_wend":
		return expr.Operand{Column: column("", sql.TypeTimestamp), Eval: func(*expr.Cursor) sql.Value { return timestampValue(s.current.end) }}, nil
	case "_wduration":
		return expr.Operand{Column: column("", sql.TypeBigInt), Eval: func(*expr.Cursor) sql.Value { return integer(s.current.end - s.current.start) }}, nil
	}
	return expr.Operand{}, noColumnError(r)
}

// Call resolves an aggregate, such as avg(voltage), to an operand that reads s.current. It also
// accepts tbname and the window columns in call syntax, and returns false for other functions.
func (s *groupScope) Call(c *sql.Call) (expr.Operand, bool, error) {
	if c.Name == "tbname" || strings.HasPrefix(c.Name, "_w") {
		o, err := s.Ref(&sql.Ref{Name: c.Name})
		return o, true, err
	}
	if !isAggregate(c) {
		return expr.Operand{}, false, nil
	}
	r, err := aggregateArgument(c)
	if err != nil {
		return expr.Operand{}, true, err
	}
	i := -1
	if r != nil {
		i = s.columnIndex(r.Name)
	}
	if i < 0 && c.Name == "count" {
		return expr.Operand{Column: column("", sql.TypeBigInt), Eval: func(*expr.Cursor) sql.Value { return integer(s.current.rows) }}, true, nil
	}
	if i < 0 { // the timestamp column; the vgroups have already rejected other names
		return s.compileAggregate(c.Name, column("", sql.TypeTimestamp), sql.Column{}, (*group).times), true, nil
	}
	at := s.base() + i*aggWidth
	input, sum := s.columns[at+aggMin].Column, s.columns[at+aggSum].Column
	return s.compileAggregate(c.Name, input, sum, func(g *group) *columnAggregates { return &g.columns[i] }), true, nil
}

// columnIndex returns the index of an aggregated column, or -1.
func (s *groupScope) columnIndex(name string) int {
	for i, at := 0, s.base(); at < len(s.columns); i, at = i+1, at+aggWidth {
		if s.columns[at+aggMin].Name == name {
			return i
		}
	}
	return -1
}

// compileAggregate compiles the function name over the column input. pick selects that column's
// aggregates from a group, and sum gives the type of SUM.
func (s *groupScope) compileAggregate(name string, input, sum sql.Column, pick func(*group) *columnAggregates) expr.Operand {
	of := func(c sql.Column, f func(*columnAggregates) sql.Value) expr.Operand {
		return expr.Operand{Column: c, Eval: func(*expr.Cursor) sql.Value {
			m := pick(s.current)
			if m.count == 0 {
				return sql.Value{}
			}
			return f(m)
		}}
	}
	double := column("", sql.TypeDouble)
	switch name {
	case "count":
		return expr.Operand{Column: column("", sql.TypeBigInt), Eval: func(*expr.Cursor) sql.Value { return integer(pick(s.current).count) }}
	case "sum":
		return of(sum, func(m *columnAggregates) sql.Value {
			if overflows(m.sum, m.sumOverflow) {
				s.err = &sql.Error{Code: sql.CodeOutOfRange, Text: "Value out of range: sum(" + input.Name + ") does not fit into " + m.sum.Type.String()}
			}
			return m.sum
		})
	case "min":
		return of(input, func(m *columnAggregates) sql.Value { return m.min })
	case "max":
		return of(input, func(m *columnAggregates) sql.Value { return m.max })
	case "first":
		return of(input, func(m *columnAggregates) sql.Value { return m.first })
	case "last":
		return of(input, func(m *columnAggregates) sql.Value { return m.last })
	case "avg":
		return of(double, func(m *columnAggregates) sql.Value {
			mean := m.sum.Float / float64(m.count)
			if m.sum.Type.Storage() == sql.StoreInts {
				mean = scan.Mean(m.sumOverflow, m.sum.Int, m.count)
			}
			return sql.Value{Type: sql.TypeDouble, Float: mean}
		})
	}
	return of(double, func(m *columnAggregates) sql.Value { // spread
		low, _ := expr.Number(m.min)
		high, _ := expr.Number(m.max)
		return sql.Value{Type: sql.TypeDouble, Float: high - low}
	})
}

// mergeGroups merges the parts of all vgroups and sorts the groups by partition and window.
// If keepEmpty is true and there are no rows, it returns one empty group.
func mergeGroups(parts []*route.Part, keys int, keepEmpty bool) []*group {
	byKey := map[string]*group{}
	var all []*group
	for _, p := range parts {
		for row := range p.Rows {
			g := groupAt(p, keys, row)
			name := keyOf(append(slices.Clone(g.keys), timestampValue(g.start)))
			known, ok := byKey[name]
			if !ok {
				byKey[name] = g
				all = append(all, g)
				continue
			}
			known.add(g)
		}
	}
	if keepEmpty && len(all) == 0 {
		all = append(all, &group{columns: make([]columnAggregates, (len(parts[0].Columns)-keys-partFixed)/aggWidth)})
	}
	slices.SortStableFunc(all, compareGroups)
	return all
}

func compareGroups(a, b *group) int {
	for i := range a.keys {
		if c := compareOrdered(a.keys[i], b.keys[i], sql.Order{}); c != 0 {
			return c
		}
	}
	return int(min(1, max(-1, a.start-b.start)))
}

// groupAt decodes a row that aggregatePlan.add has written. keys is the number of partition keys.
func groupAt(p *route.Part, keys, row int) *group {
	at := 0
	take := func() sql.Value {
		v := p.Columns[at].Value(row)
		at++
		return v
	}
	g := &group{}
	for range keys {
		g.keys = append(g.keys, take())
	}
	g.start, g.end = take().Int, take().Int
	g.rows, g.first, g.last = take().Int, take().Int, take().Int
	g.columns = make([]columnAggregates, (len(p.Columns)-at)/aggWidth)
	for i := range g.columns {
		m := &g.columns[i]
		m.count = take().Int
		m.sum = take()
		m.sumOverflow = take().Int
		m.min = take()
		m.max = take()
		m.first = take()
		m.firstTime = take().Int
		m.last = take()
		m.lastTime = take().Int
	}
	return g
}
