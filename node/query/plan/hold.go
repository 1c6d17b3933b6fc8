package plan

import (
	"math"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file plans the held functions and INCREASE. Beside the rows of the query, they need the nearest values
// outside its time range. Further fragments, the edges, find these with LAST and FIRST.

// isHeld reports whether e is a call of a function with expr.Function.Holds.
func isHeld(e sql.Expr) bool {
	return kindOf(e) == expr.KindAggregate && expr.Lookup(e.(*sql.Call).Name).Holds
}

// edge collects the calls of one exec.Edge.
type edge struct {
	isAfter bool
	within  block.Range
	where   []sql.Expr // beside those of the query
	calls   []sql.Expr
	slots   []int
}

// add makes the edge find the nearest value of x, and store it in the next slot of h.
func (e *edge) add(h *exec.Holding, x sql.Expr) {
	name := "last"
	if e.isAfter {
		name = "first"
	}
	e.calls, e.slots = append(e.calls, &sql.Call{Name: name, Args: []sql.Expr{x}}), append(e.slots, h.Slots)
	h.Slots++
}

// holding plans what the held functions among bound need beyond the rows of q. It adds the tags that they read
// to keys. It returns nil if there is no such function.
func (p *planner) holding(q *query, keys *exprList, bound []*expr.Aggregate) (*exec.Holding, error) {
	first := slices.IndexFunc(bound, func(a *expr.Aggregate) bool { return a.Function.Holds })
	if first < 0 {
		return nil, nil
	}
	span, where, err := p.checkHolding(q, keys.exprs, bound[first])
	if err != nil {
		return nil, err
	}
	for _, a := range bound {
		if a.Input == expr.HeldResult {
			continue
		}
		if err := q.src.checkKeepsHeldValues(a, and(where)); err != nil {
			return nil, err
		}
		q.addImpliedKeys(keys, q.src.fieldExprs(a.HeldArg))
	}

	h := &exec.Holding{Span: block.Range{From: span.From, To: min(span.To, p.env.Precision.Of(p.env.Time.Now))}}
	if needed, descending := q.windowsNeeded(); !descending {
		h.Windows = needed
	}
	edges, err := p.addHeldCalls(h, q.src, keys.exprs, bound)
	if err != nil || span.From >= span.To {
		return h, err
	}

	for _, e := range edges {
		if len(e.calls) == 0 || e.within.From >= e.within.To {
			continue
		}
		f := fragmentOf(q.src.table, e.calls, appendWithin(slices.Concat(where, e.where), q.src.time, e.within))
		f.PartitionBy = keys.exprs
		n, err := p.gather(q.src, f, route.GroupsOfRows)
		if err != nil {
			return nil, err
		}
		h.Edges = append(h.Edges, exec.Edge{Node: n, Slots: e.slots, IsAfter: e.isAfter})
	}
	return h, nil
}

// addHeldCalls adds the held functions among bound to h, and returns the edges that fill their slots.
func (p *planner) addHeldCalls(h *exec.Holding, src *source, keys []sql.Expr, bound []*expr.Aggregate) ([]*edge, error) {
	values := &edge{within: block.Range{From: h.Span.From, To: h.Span.From}}
	edges := []*edge{values}
	addReadings := func(where ...sql.Expr) []*edge {
		before := &edge{within: block.Range{From: math.MinInt64, To: h.Span.From}, where: where}
		after := &edge{within: block.Range{From: h.Span.To, To: math.MaxInt64}, where: where, isAfter: true}
		edges = append(edges, before, after)
		return []*edge{before, after}
	}
	plainReadings := addReadings()

	for i, a := range bound {
		if !a.Function.Holds {
			continue
		}
		call := exec.HeldCall{Index: i, Slot: h.Slots}
		switch {
		case a.HoldLimit == 0:
			readings := plainReadings
			if condition := p.hasReading(src, a.HeldArg); condition != nil {
				readings = addReadings(condition)
			}
			for _, e := range readings {
				e.add(h, a.HeldArg)
			}
		case a.Input == expr.HeldResult:
			values.add(h, a.HeldArg)
		default:
			columns := src.heldColumns(a.HeldArg)
			for _, column := range columns {
				values.add(h, column)
			}
			if err := p.compileHeld(&call, a.HeldArg, src, keys, columns); err != nil {
				return nil, err
			}
		}
		h.Calls = append(h.Calls, call)

		// A value that is older than the longest limit is no longer held when the range begins. The max prevents an
		// overflow.
		values.within.From = min(values.within.From, max(h.Span.From, math.MinInt64+a.HoldLimit)-a.HoldLimit)
	}
	return edges, nil
}

// hasReading returns a condition that is true for each row in which a computed x has a value, or nil if it knows none.
// With it, an edge skips the blocks without the columns of x, as it does for a plain column. Otherwise it would
// decode the whole history of each table that lacks them.
func (p *planner) hasReading(src *source, x sql.Expr) (condition sql.Expr) {
	if src.fieldOf(x) != nil {
		return nil
	}
	columns := src.heldColumns(x)
	ofNulls := sql.Rewrite(x, func(e sql.Expr) sql.Expr {
		if src.fieldOf(e) != nil && !src.perTable(e) && !src.isTime(e) {
			return &sql.Literal{}
		}
		return nil
	})
	if v, isConstant := constant(p.env, ofNulls); !isConstant || !v.IsNull() {
		return nil
	}

	condition = &sql.IsNull{X: columns[0], Not: true}
	for _, column := range columns[1:] {
		condition = &sql.Binary{Op: sql.OpOr, X: condition, Y: &sql.IsNull{X: column, Not: true}}
	}
	return condition
}

// checkHolding refuses a query in which a cannot follow the values of a table. It returns the time range of the query,
// and its other conditions.
func (p *planner) checkHolding(q *query, keys []sql.Expr, a *expr.Aggregate) (span block.Range, where []sql.Expr, err error) {
	name := strings.ToUpper(a.Function.Name)
	switch {
	case q.src.table == nil:
		return span, nil, sql.UnsupportedUse(name+" of a subquery, a view or a join", "apply it to the table, inside the subquery or view")
	case !q.src.perTable(keys...):
		return span, nil, invalid("%s follows the values of one table: PARTITION BY and GROUP BY may name only tbname and tags", name)
	case !q.src.identifiesTable(keys):
		return span, nil, invalid("%[1]s follows the values of one table: write PARTITION BY tbname (dbname, tbname for several "+
			"databases), or combine the tables with SUM, AVG, MIN, MAX or COUNT, as in SUM(%[1]s(...))", name)
	case q.Window != nil && q.Window.Kind != sql.WindowInterval:
		return span, nil, sql.UnsupportedUse(name+" with this window", "use INTERVAL")
	}

	// q.span lacks the conditions that an outer query has pushed down.
	if span, where, err = splitTimeRange(p.env, q.src, q.where); err != nil {
		return span, nil, err
	}
	if contains(q.src.isTime, where...) {
		return span, nil, sql.UnsupportedUse(name+" with a condition on time that is not one range",
			"select it with INTERVAL, and choose the windows in an outer query")
	}

	isValue := func(r *sql.Ref) bool { return !q.src.perTable(r) }
	switch tested := sql.TestedValue(and(where), isValue); {
	case tested == nil:
	case a.Input == expr.HeldResult && a.HoldLimit > 0:
		err = sql.CheckHeldCondition(and(where), isValue)
	default:
		err = sql.UnsupportedUse(name+" with a condition on the column "+tested.Name+" in WHERE",
			"the function would bridge the excluded rows. Put the condition into its argument, as in IF(quality = 'good', kw, NULL)")
	}
	return span, where, err
}

// checkKeepsHeldValues refuses a condition of WHERE that removes values of a function that holds several columns.
// A quality flag may arrive in a row of its own, which reading IS NOT NULL would remove.
func (s *source) checkKeepsHeldValues(a *expr.Aggregate, condition sql.Expr) error {
	if condition == nil {
		return nil
	}
	columns := s.heldColumns(a.HeldArg)
	for _, column := range columns {
		if len(columns) > 1 && !s.keepsValues(condition, column) {
			return sql.UnsupportedUse(strings.ToUpper(a.Function.Name)+" of several columns with IS NOT NULL in WHERE",
				"it would miss the rows that have only "+sql.Brief(column)+". Remove the condition, because a NULL replaces no held value")
		}
	}
	return nil
}

// keepsValues reports whether a condition is sure to select either all values of a column in a table, or none.
func (s *source) keepsValues(condition, column sql.Expr) bool {
	switch e := condition.(type) {
	case *sql.IsNull:
		if e.Not && s.fieldOf(e.X) == s.fieldOf(column) {
			return true
		}
	case *sql.Binary:
		if e.Op == sql.OpAnd {
			return s.keepsValues(e.X, column) && s.keepsValues(e.Y, column)
		}
	}
	return s.perTable(condition)
}

// compileHeld sets call.X to x, as a function of the keys, the row time and the held columns.
func (p *planner) compileHeld(call *exec.HeldCall, x sql.Expr, src *source, keys, columns []sql.Expr) (err error) {
	for _, column := range columns {
		call.Columns = append(call.Columns, src.fieldOf(column).Column)
	}
	inputs := slices.Concat(keys, []sql.Expr{src.time}, columns)
	call.X, err = p.env.Compile(x, func(e sql.Expr) (int, col.Column, error) {
		f := src.fieldOf(e)
		if f == nil {
			return -1, col.Column{}, nil
		}
		return slices.IndexFunc(inputs, func(input sql.Expr) bool { return src.fieldOf(input) == f }), f.Column, nil
	})
	return err
}

// fieldExprs returns the distinct fields that e reads.
func (s *source) fieldExprs(e sql.Expr) (fields []sql.Expr) {
	for _, i := range s.fieldsIn(e) {
		fields = append(fields, s.fields[i].expr())
	}
	return fields
}

// heldColumns returns the columns whose values a held function of x holds. The row time counts only if x reads no other
// column. Otherwise a row that has a value in none of them would change x.
func (s *source) heldColumns(x sql.Expr) []sql.Expr {
	columns := slices.DeleteFunc(s.fieldExprs(x), func(e sql.Expr) bool { return s.perTable(e) || s.isTime(e) })
	if len(columns) == 0 {
		return []sql.Expr{s.time}
	}
	return columns
}
