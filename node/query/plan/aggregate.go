package plan

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file plans queries with aggregates, windows or GROUP BY.

// aggregate returns a stage that holds the keys, the window columns and the aggregates of q.
func (p *planner) aggregate(q *query) (stage, error) {
	keys := listOf(p.env.Memory, q.partitionBy, q.groupBy)
	known := keys
	var state sql.Expr // the expression of a state window, which may be selected like a key
	if q.Window != nil && q.Window.Kind == sql.WindowState && keys.index(q.windowInputs[0]) < 0 {
		state = q.windowInputs[0]
		known = listOf(p.env.Memory, keys.exprs, q.windowInputs)
	}

	values, names := dissect(p.env, q.results(), expr.KindAggregate, known)
	var out stage
	var a *exec.Aggregation
	var err error
	if slices.ContainsFunc(values.exprs, combinesTables) {
		out, a, err = p.acrossTables(q, keys, values, names.exprs)
	} else {
		out, a, err = p.overRows(q, keys, values, names.exprs, state)
	}
	if e, ok := errors.AsType[*sql.Error](err); ok && e.Code == errcode.NotGrouped && len(q.groupBy) > 0 {
		e.Code = errcode.NotInGroupBy
	}
	if err != nil {
		return stage{}, err
	}

	if err := checkWidth(out.Columns); err != nil || q.Window == nil || q.Window.Fill == sql.FillNone {
		return out, err
	}
	if a.Calls[0].Function.MultiRow {
		return stage{}, errorf(errcode.FillFunction, "FILL cannot be used with %s, which returns several rows", sql.Brief(values.exprs[0]))
	}
	return p.fill(q, out, keys.exprs, a.Grid)
}

// aggregated returns the stage of an aggregation.
func (p *planner) aggregated(in *exec.Node, a *exec.Aggregation, keys, values *exprList) stage {
	return stage{describe(exec.Aggregate(in, a), values.exprs...), listOf(p.env.Memory, keys.exprs, windowColumns, values.exprs)}
}

// overRows plans an aggregation of the rows of q, and returns it with its stage. values are the aggregates. names and
// state, which may be nil, are selected beside them. overRows adds each of those to keys or to values.
func (p *planner) overRows(q *query, keys, values *exprList, names []sql.Expr, state sql.Expr) (stage, *exec.Aggregation, error) {
	empty := q.emptyGroups(values.exprs)
	omitNull := q.omitsNullRow(values.exprs)
	if len(values.exprs) == 0 {
		values.add(&sql.Call{Name: "count", Args: []sql.Expr{&sql.Star{}}}) // an aggregation needs a call
	}
	values.addAll(q.addImpliedKeys(keys, names))

	if q.followsTime(keys.exprs, values.exprs) {
		out, a, err := p.overTime(q, keys, values, empty)
		if err == nil {
			a.OmitNull = omitNull
		}
		return out, a, err
	}

	bound, err := bindAggregates(p.env, q.src, values.exprs)
	if err == nil && state != nil {
		values.add(state)
		bound, err = p.bindState(q, bound, state)
	}
	if err == nil {
		err = q.checkElapsed(bound)
	}
	if err != nil {
		return stage{}, nil, err
	}

	in, a, err := p.aggregateInput(q, keys.exprs, values.exprs, bound, empty, nil)
	if err != nil {
		return stage{}, nil, err
	}
	a.OmitNull = omitNull
	return p.aggregated(in, a, keys, values), a, nil
}

// addImpliedKeys adds the tags among names to keys if each partition lies within one table. It
// returns the other names.
func (q *query) addImpliedKeys(keys *exprList, names []sql.Expr) (rest []sql.Expr) {
	oneTable := q.src.identifiesTable(keys.exprs)
	for _, e := range names {
		if oneTable && q.src.perTable(e) {
			keys.add(e)
		} else {
			rest = append(rest, e)
		}
	}
	return rest
}

// bindAggregates binds calls of aggregates, which may be followed by columns of the row that a
// selector such as MAX has picked.
func bindAggregates(env *expr.Env, src *source, values []sql.Expr) (bound []*expr.Aggregate, err error) {
	oneRow := true // all calls so far select the same row
	for _, e := range values {
		var a *expr.Aggregate
		c, isCall := e.(*sql.Call)
		switch f := src.fieldOf(e); {
		case isCall && kindOf(c) == expr.KindAggregate:
			if calls(expr.KindAggregate, c.Args...) {
				return nil, nested(c)
			}
			if a, err = env.BindAggregate(c, src.scope); err != nil {
				return nil, err
			}

			if a.Function.Holds && !a.IsCounter {
				a.HoldColumn(src.heldColumns(a)[0]) // overTime carries a call of several columns
			}

			if len(bound) > 0 && (a.Function.MultiRow || bound[0].Function.MultiRow) {
				return nil, errorAt(c.Pos, errcode.MixedFunctions,
					"Illegal use of an aggregate: %s and %s cannot be combined, because one returns several rows",
					sql.Brief(values[0]), sql.Brief(c))
			}
			if a.NeedsTime || a.NeedsOrder {
				if err := src.requireTimeFor(c); err != nil {
					return nil, err
				}
			}

			sameRow := len(bound) == 0 || c.Name == "last_row" && a.Function == bound[0].Function
			oneRow = oneRow && a.Function.Selector && sameRow
		case f != nil && oneRow:
			a = bound[0].Companion(e, f.Column)
		default:
			return nil, notGrouped(e)
		}
		bound = append(bound, a)
	}
	return bound, nil
}

func nested(c *sql.Call) error {
	return errorAt(c.Pos, errcode.NestedAggregate, "Aggregate functions do not support nesting: %s: use a subquery", sql.Brief(c))
}

func notGrouped(e sql.Expr) error {
	err := errorf(errcode.NotGrouped,
		"Not a single-group group function: %s must be used in an aggregate or appear in GROUP BY or PARTITION BY", sql.Brief(e))
	if r, ok := e.(*sql.Ref); ok {
		err.Pos = r.Pos
	}
	return err
}

// bindState appends an aggregate that returns the state of each state window.
func (p *planner) bindState(q *query, bound []*expr.Aggregate, state sql.Expr) ([]*expr.Aggregate, error) {
	a, err := p.env.BindAggregate(&sql.Call{Name: "first", Args: []sql.Expr{state}}, q.src.scope)
	switch f := bound[0].Function; {
	case err != nil:
		return nil, err
	case f.MultiRow && f.Selector:
		a = bound[0].Companion(state, a.Column)
	case f.MultiRow:
		return nil, sql.Unsupported(f.Name + "() with STATE_WINDOW")
	}
	return append(bound, a), nil
}

func mergeable(bound []*expr.Aggregate) bool {
	return !slices.ContainsFunc(bound, func(a *expr.Aggregate) bool { return a.State == nil })
}

// aggregationOver adds the values that an aggregation reads from each row to inputs.
func aggregationOver(inputs *exprList, keys []sql.Expr, time sql.Expr, bound []*expr.Aggregate) *exec.Aggregation {
	a := &exec.Aggregation{Keys: inputs.addAll(keys), Time: inputs.add(time)}
	for _, c := range bound {
		a.Calls = append(a.Calls, exec.AggregateCall{Aggregate: c, Inputs: inputs.addAll(c.Args)})
	}
	return a
}

// aggregateInput returns the input of the coordinator's aggregation: partial states if the leaders
// can compute them, and otherwise rows. It sets the order and the inputs of holding, unless that is nil.
func (p *planner) aggregateInput(
	q *query, keys, values []sql.Expr, bound []*expr.Aggregate, empty emptyGroups, holding *holdPlanner,
) (in *exec.Node, a *exec.Aggregation, err error) {
	grid, err := p.grid(q, bound)
	if err != nil {
		return nil, nil, err
	}
	// A held function reads the values around the time range itself, so its windows do not depend on that range.
	needsNeighbors := slices.ContainsFunc(bound, func(a *expr.Aggregate) bool { return a.Function.Interpolates && !a.Function.Holds })
	if grid != nil && q.Window.Fill == sql.FillNone && !q.Window.AutoOffset && !needsNeighbors {
		q.separateWindows = grid
	}

	isDivided := holding != nil && holding.Division != nil
	if isDivided && grid != nil && grid.Overlaps() {
		return nil, nil, sql.Unsupported("HELD with SLIDING")
	}
	inSequence := q.Window != nil && grid == nil && !isDivided
	partial := q.src.table != nil && !inSequence && !isDivided && mergeable(bound)
	groups := route.GroupsOfRows
	var required *exec.Node
	if partial && empty == eachTable { // the leaders add these groups, which saves a scan of the tags
		groups = route.GroupsOfTables
	} else if required, err = q.readKeys(empty, keys); err != nil {
		return nil, nil, err
	}

	if partial {
		a = &exec.Aggregation{Keys: exec.Indexes(0, len(keys)), Time: len(keys), Grid: grid, Partial: true, Required: required}
		next := a.Time + 1
		for _, c := range bound {
			a.Calls = append(a.Calls, exec.AggregateCall{Aggregate: c, Inputs: exec.Indexes(next, len(c.State))})
			next += len(c.State)
		}
		var byTable []exec.SortKey
		if holding != nil {
			holding.Order = q.src.identityAmong(keys)
			byTable = ascending(holding.Order...)
		}
		f := q.aggregateFragment(keys, values, grid != nil && !grid.Overlaps() && !interpolates(bound))
		in, err = p.gather(q.src, f, groups, byTable...)
		return in, a, err
	}

	r := request{columns: listOf(p.env.Memory), where: q.where}
	if inSequence || isDivided || slices.ContainsFunc(bound, func(a *expr.Aggregate) bool { return a.NeedsOrder }) {
		r = q.inTimeOrder(keys)
	} else if grid != nil {
		r.where = q.whereWithTime()
	}
	a = aggregationOver(r.columns, keys, cmp.Or(q.src.time, integer(0)), bound)
	if holding != nil {
		holding.Order = exec.Indexes(0, slices.Max(append(q.src.identityAmong(keys), -1))+1)
		holding.addInputs(r.columns)
	}
	a.Required = required
	a.Grid = grid
	if inSequence {
		if a.Sequence, err = p.sequence(q, r.columns); err != nil {
			return nil, nil, err
		}
	}

	in, err = q.src.read(r)
	return in, a, err
}

// grid returns the windows of INTERVAL, or nil if the query has other windows or none.
func (p *planner) grid(q *query, bound []*expr.Aggregate) (*exec.Grid, error) {
	if q.Window == nil {
		return nil, nil
	}
	if err := q.src.requireTime("a window"); err != nil || q.Window.Kind != sql.WindowInterval {
		return nil, err
	}
	grid, err := exec.NewGrid(q.Window, p.env, q.span.From)
	if err != nil {
		return nil, err
	}
	for _, a := range bound {
		if grid.Overlaps() && a.Function.Interpolates {
			return nil, sql.Unsupported(strings.ToUpper(a.Function.Name) + " with SLIDING")
		}
	}
	return grid, nil
}

// interpolates reports whether the result of a window depends on the neighboring windows.
func interpolates(bound []*expr.Aggregate) bool {
	return slices.ContainsFunc(bound, func(a *expr.Aggregate) bool { return a.Function.Interpolates })
}

// aggregateFragment returns the fragment that computes partial states. independent means that the
// query has windows of which each depends on its own rows only, and shares them with no other.
func (q *query) aggregateFragment(keys, values []sql.Expr, independent bool) *sql.Select {
	f := fragmentOf(q.src.table, values, q.where)
	f.PartitionBy = keys
	if w := q.Window; w != nil {
		f.Window = &sql.Window{Width: w.Width, Offset: w.Offset, AutoOffset: w.AutoOffset, Sliding: w.Sliding}
	}
	if needed, descending := q.windowsNeeded(); independent && needed > 0 {
		f.OrderBy = []sql.Order{{Expr: &sql.Ref{Name: "_wstart"}, Desc: descending}}
		f.Limit = &sql.Limit{Count: uint64(needed)}
	}
	return f
}

// windowsNeeded returns how many of the first or the last windows of each table suffice for LIMIT, or zero for all.
func (q *query) windowsNeeded() (n int, descending bool) {
	byWindow := len(q.orderBy) == 0 || q.orderBy[0] == windowColumns[0] || q.orderBy[0] == windowColumns[1]
	if q.Window == nil || q.Window.Fill != sql.FillNone || len(q.having) > 0 || q.Distinct || !byWindow {
		return 0, false
	}
	return rowsNeeded(q.Limit), len(q.orderBy) > 0 && q.OrderBy[0].Desc
}

// sequence plans a session, state, event or count window, and adds what it reads to inputs.
func (p *planner) sequence(q *query, inputs *exprList) (*exec.Sequence, error) {
	w := q.Window
	s := &exec.Sequence{Kind: w.Kind, Count: w.Count, Step: w.Step}
	var err error
	if s.MinDuration, err = p.minDuration(w); err != nil {
		return nil, err
	}

	switch w.Kind {
	case sql.WindowSession:
		var fixed bool
		s.Gap, fixed = w.Gap.Ticks(p.env.Precision)
		if !fixed {
			return nil, errorf(errcode.SessionGap, "The gap of SESSION cannot be in months or years")
		}
		if !q.src.isTime(q.windowInputs[0]) {
			return nil, errorf(errcode.SessionColumn, "SESSION takes the timestamp column, not %s", sql.Brief(w.Column))
		}
	case sql.WindowState:
		if f := q.src.fieldOf(q.windowInputs[0]); f != nil && f.Type.Storage() == col.StoreFloats {
			return nil, errorf(errcode.StateType, "STATE_WINDOW takes no %s column: use CAST or CASE", f.Type)
		}
		s.Inputs = inputs.addAll(q.windowInputs)
	case sql.WindowEvent:
		for _, e := range q.windowInputs { // AND TRUE makes a BOOL of any condition
			s.Inputs = append(s.Inputs, inputs.add(and([]sql.Expr{e, &sql.Literal{Value: col.Bool(true)}})))
		}
	case sql.WindowCount:
		if w.Step < 1 || w.Step > w.Count || w.Count/w.Step > exec.MaxOverlap {
			return nil, invalid("the step of COUNT_WINDOW must be between 1/%d of its size and all of it", exec.MaxOverlap)
		}
	}
	return s, nil
}

// minDuration returns the duration of TRUE_FOR, or zero.
func (p *planner) minDuration(w *sql.Window) (int64, error) {
	ticks, fixed := w.TrueFor.Ticks(p.env.Precision)
	if !fixed && !w.TrueFor.IsZero() {
		return 0, invalid("TRUE_FOR takes no months or years")
	}
	return ticks, nil
}

// fill adds the empty windows. As in TDengine, it fills whole items of the select list, and not the
// aggregates within them.
func (p *planner) fill(q *query, in stage, keys []sql.Expr, grid *exec.Grid) (stage, error) {
	columns := listOf(p.env.Memory, keys, windowColumns)
	base := len(columns.exprs)
	var filled []int // the column of each item with an aggregate, counted from base
	for _, e := range q.items {
		if calls(expr.KindAggregate, e) {
			filled = append(filled, columns.add(e)-base)
		}
	}
	aggregates, names := dissect(p.env, q.results(), expr.KindAggregate, columns)
	columns.addAll(slices.Concat(aggregates.exprs, names.exprs))
	in, err := p.project(in, columns)
	if err != nil {
		return stage{}, err
	}
	required, err := q.readKeys(q.emptyPartitions(), keys)
	if err != nil {
		return stage{}, err
	}
	filling, err := p.filling(q.Window.Fill, q.Window.Values, in.Columns[base:], filled)
	if err == nil {
		in.Node, err = exec.Fill(in.Node, required, len(keys), grid, q.span, filling)
	}
	return in, err
}

// filling converts the values of FILL(VALUE, ...), one for each element of targets.
// targets are indexes in columns. Other columns are filled with NULL.
func (p *planner) filling(mode sql.Fill, values []sql.Expr, columns []col.Column, targets []int) (exec.Filling, error) {
	f := exec.Filling{Mode: mode, Values: make([]col.Value, len(columns))}
	if len(values) > 0 && len(values) != len(targets) {
		return f, errorf(errcode.ValueType, "Filled values number mismatch: FILL has %d values for %d columns", len(values), len(targets))
	}
	assigned := map[int]bool{}
	for i, target := range targets[:len(values)] {
		v, ok := constant(p.env, values[i])
		if !ok {
			return f, errorf(errcode.ValueType, "Invalid value type: FILL takes constants, not %s", sql.Brief(values[i]))
		}
		if n, ok := expr.ExactInteger(values[i], columns[target].Type); ok {
			v = n
		}
		converted := expr.Convert(p.env, v, columns[target])
		if assigned[target] && f.Values[target] != converted {
			return f, sql.Unsupported("FILL with different values for equal columns")
		}
		f.Values[target], assigned[target] = converted, true
	}
	return f, nil
}
