package plan

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// This file plans an aggregation that follows the values of each table through time. It has a held function, INCREASE,
// or HELD in a key or in the state. A clause with HELD divides time; one without it divides rows, as in TDengine.
//
// curve.go and counter.go take the expressions apart, and edges.go plans the fragments beside that of the rows.

// isHeld reports whether e is a call of a function with expr.Function.Holds.
func isHeld(e sql.Expr) bool {
	return kindOf(e) == expr.KindAggregate && expr.Lookup(e.(*sql.Call).Name).Holds
}

// followsTime reports whether the aggregation of q with these keys and aggregates is planned by overTime.
func (q *query) followsTime(keys, values []sql.Expr) bool {
	return slices.ContainsFunc(values, isHeld) || contains(isHeldColumn, keys...) || hasHeldState(q.Window)
}

// holdPlanner is the state of overTime.
type holdPlanner struct {
	*planner
	*exec.Holding
	q         *query
	name      string     // of the first held function, or HELD, for errors
	where     []sql.Expr // the conditions of q, without its time range
	hasNoTime bool       // that range is empty, and not only after now

	tableKeys *exprList // the keys that are constant in a table, and the tags that the curves read
	heldKeys  []sql.Expr
	clocks    *exprList // see exec.Division.Clocks
	carried   []*curve  // the curves that the coordinator computes from the rows
	columns   *exprList // all that are held or counted

	edges                                 []*edge
	values, readingsBefore, readingsAfter *edge
	glitchArgs                            map[int][]sql.Expr // of each call with expr.Aggregate.HasGlitches, by exec.HeldCall.Index
}

// overTime is like overRows, for an aggregation that follows time. empty is that of the query's own aggregates.
func (p *planner) overTime(q *query, keys, values *exprList, empty emptyGroups) (stage, *exec.Aggregation, error) {
	m := p.env.Memory
	h := &holdPlanner{planner: p, Holding: &exec.Holding{}, q: q, name: "HELD", tableKeys: listOf(m), clocks: listOf(m), columns: listOf(m)}
	if i := slices.IndexFunc(values.exprs, isHeld); i >= 0 {
		h.name = strings.ToUpper(values.exprs[i].(*sql.Call).Name)
	}
	isList := q.countsListedReadings(keys.exprs, values.exprs)
	if !isList {
		if err := h.splitKeys(keys.exprs); err != nil {
			return stage{}, nil, err
		}
	}
	if err := h.splitWhere(); err != nil {
		return stage{}, nil, err
	}

	h.beginEdges()
	inFragment, bound, err := h.addCalls(values.exprs)
	if err == nil {
		err = h.addDivision(bound)
	}
	if err == nil && !h.hasNoTime && !isList {
		err = h.planEdges()
	}
	if err != nil {
		return stage{}, nil, err
	}

	in, a, err := p.aggregateInput(q, h.tableKeys.exprs, inFragment, bound, empty, h)
	if err != nil {
		return stage{}, nil, err
	}
	a.Holding = h.Holding
	return h.output(describe(exec.Aggregate(in, a), values.exprs...), keys.exprs, values.exprs), a, nil
}

// output returns the stage of the aggregation n, sorted by the keys of the query and then by window.
func (h *holdPlanner) output(n *exec.Node, keys, values []sql.Expr) stage {
	out := stage{n, listOf(h.env.Memory, h.tableKeys.exprs, h.heldKeys, windowColumns, values)}
	if hasHeldState(h.q.Window) {
		out.holds.addAll([]sql.Expr{partialColumn, h.q.windowInputs[0]})
	}

	// The tables arrive in the order of some keys. These may not be the first, as in PARTITION BY hall, tbname.
	order := out.holds.addAll(append(slices.Clip(keys), windowColumns[0]))
	if !slices.Equal(h.Order, order[:len(h.Order)]) {
		out.Node = sortBy(n, out.holds.exprs, ascending(order...), 0)
	}
	return out
}

// splitKeys sets h.tableKeys and h.heldKeys. It refuses a query in which a function cannot follow the values of a table.
func (h *holdPlanner) splitKeys(keys []sql.Expr) error {
	src, w := h.q.src, h.q.Window
	if src.table == nil {
		return sql.UnsupportedUse(h.name+" of a subquery, a view or a join", "apply it to the table, inside the subquery or view")
	}
	for _, key := range keys {
		switch {
		case contains(isHeldColumn, key), src.isClock(key) && !src.isTime(key):
			h.heldKeys = append(h.heldKeys, key)
		case src.perTable(key):
			h.tableKeys.add(key)
		default:
			return invalid("%s follows the values of one table: PARTITION BY and GROUP BY may name only tbname, tags, "+
				"a function of the timestamp, and held columns, as in %s", h.name, src.heldExample(key))
		}
	}

	switch {
	case !src.identifiesTable(keys) && hasHeldState(w):
		return invalid("each table has its own windows of a held state: write PARTITION BY tbname (dbname, tbname for several databases)")
	case !src.identifiesTable(keys):
		example := h.name
		if example == "HELD" {
			example = "HELD_TOTAL"
		}
		return invalid("%s follows the values of one table: write PARTITION BY tbname (dbname, tbname for several "+
			"databases), or combine the tables with SUM, AVG, MIN, MAX or COUNT, as in SUM(%s(...))", h.name, example)
	case w == nil, w.Kind == sql.WindowInterval, hasHeldState(w):
		return nil
	}

	var state sql.Expr
	if len(h.q.windowInputs) > 0 {
		state = h.q.windowInputs[0]
	}
	return sql.UnsupportedUse(h.name+" with this window",
		"it lasts only from its first row to its last. Use INTERVAL, or STATE_WINDOW("+src.heldExample(state)+")")
}

// heldBounds returns the keys and the state that have HELD.
func (h *holdPlanner) heldBounds() []sql.Expr {
	return slices.DeleteFunc(slices.Concat(h.heldKeys, h.q.windowInputs), func(e sql.Expr) bool { return !contains(isHeldColumn, e) })
}

// heldExample returns the text of e with HELD around each column, for an error. e may be nil.
func (s *source) heldExample(e sql.Expr) string {
	if !contains(s.isColumn, e) {
		return "HELD(state, 1d)"
	}
	return sql.Brief(sql.Rewrite(e, func(e sql.Expr) sql.Expr {
		if !s.isColumn(e) {
			return nil
		}
		return &sql.Call{Name: "HELD", Args: []sql.Expr{e, sql.Duration{N: 1, Unit: 'd'}}}
	}))
}

// splitWhere sets h.Span, h.where and h.Windows. It refuses a condition that removes time in other ways than by one range.
func (h *holdPlanner) splitWhere() error {
	q := h.q
	span, where, err := splitTimeRange(h.env, q.src, q.where) // q.span lacks the conditions that an outer query has pushed down
	if err != nil {
		return err
	}
	h.Span, h.where, h.hasNoTime = span, where, span.From >= span.To
	h.Span.To = min(span.To, h.env.Precision.Of(h.env.Time.Now))
	if needed, descending := q.windowsNeeded(); !descending {
		h.Windows = needed
	}

	if contains(q.src.isTime, where...) {
		return sql.UnsupportedUse(h.name+" with a condition on time that is not one range",
			"put the condition into the argument of a held function, as in IF(WEEKDAY(ts) >= 5, kw, NULL), or into PARTITION BY")
	}
	if tested := sql.TestedValue(and(where), func(r *sql.Ref) bool { return !q.src.perTable(r) }); tested != nil {
		remedy := "Put the condition into its argument, as in IF(quality = 'good', kw, NULL)"
		switch {
		case len(h.heldBounds()) > 0:
			remedy = "Choose among the windows or groups with HAVING, or put the condition into the argument of a held function"
		case h.name == "INCREASE":
			remedy = "Divide the time with PARTITION BY HELD(" + tested.Name + ", 1d), and choose among the groups with HAVING. " +
				"To skip bad readings, write WHERE IF(quality = 'good', kwh, NULL) IS NOT NULL"
		}
		return sql.UnsupportedUse(h.name+" with a condition on the column "+tested.Name+" in WHERE",
			"the function would bridge the excluded rows. "+remedy)
	}
	return nil
}

// addCalls binds the aggregates, and adds those that hold to h.Calls. It also returns the calls that compute their
// partial states in a fragment.
func (h *holdPlanner) addCalls(values []sql.Expr) (inFragment []sql.Expr, bound []*expr.Aggregate, err error) {
	// Without HELD and gates, the calls are ordinary ones.
	plain, gates := slices.Clone(values), map[int]sql.Expr{}
	for i, e := range values {
		if !isHeld(e) {
			continue
		}
		c := new(*e.(*sql.Call))
		c.Args, plain[i] = slices.Clone(c.Args), c
		if len(c.Args) == 0 {
			continue
		}
		c.Args[0] = withoutHeld(c.Args[0])
		if c.Name == "increase" {
			if c.Args[0], gates[i], err = h.q.readingOf(c.Args[0]); err != nil {
				return nil, nil, err
			}
		}
	}
	bound, err = bindAggregates(h.env, h.q.src, plain)
	if e, ok := errors.AsType[*sql.Error](err); ok && e.Code == errcode.NotGrouped && len(h.heldBounds()) > 0 {
		e.Text = "Not a single-group group function: outside an aggregate, a held state or key must be named whole, and exactly as in " +
			"its clause: " + sql.Brief(withoutHeld(h.heldBounds()[0]))
	}
	if err != nil {
		return nil, nil, err
	}

	for i, a := range bound {
		if !isHeld(values[i]) {
			continue
		}
		call, x := exec.HeldCall{Index: i}, values[i].(*sql.Call).Args[0]
		if a.IsCounter {
			err = h.addCounter(&call, a, plain[i].(*sql.Call), x, gates[i])
		} else {
			err = h.addCurve(&call, a, plain[i].(*sql.Call), x)
		}
		if err != nil {
			return nil, nil, err
		}
		h.Calls = append(h.Calls, call)
	}
	return plain, bound, h.q.checkElapsed(bound)
}

// addCurve completes call and a for a held function of x. It turns c, which has no HELD, into the call for a fragment.
func (h *holdPlanner) addCurve(call *exec.HeldCall, a *expr.Aggregate, c *sql.Call, x sql.Expr) error {
	src := h.q.src
	limits, err := h.ownLimits(src, x)
	if err == nil && !h.q.Stored && !a.HoldsResult {
		err = src.checkNullTests(x)
	}
	columns := src.heldColumns(a)
	if err == nil && len(columns) > 1 {
		err = h.checkKeepsValues(columns)
	}
	if err != nil {
		return err
	}
	h.columns.addAll(src.columnsIn(x))

	limitOf := func(f *field) sql.Duration { return cmp.Or(limits[f], c.Args[1].(sql.Duration)) }
	curve, err := h.newCurve(a.HeldArg, columns, func(f *field) int64 { return h.ticks(limitOf(f)) })
	if err != nil {
		return err
	}
	call.Curve = curve.Curve
	if len(columns) > 1 || len(curve.Clocks) > 0 {
		a.Carry()
		h.carried = append(h.carried, curve)
		return nil
	}

	// In a fragment, HELD_AVG and PREV_HELD have the rule of streams. HELD_TOTAL has the partial state that they need here.
	a.HoldLimit, c.Args[1] = curve.Columns[0].Limit, limitOf(src.fieldOf(columns[0]))
	if isCallOf(c, sql.HeldAvg, sql.PreviousHeld) && !a.HoldsResult {
		c.Name = sql.HeldTotal
	}
	return nil
}

// addCounter is addCurve for INCREASE. gate may be nil.
func (h *holdPlanner) addCounter(call *exec.HeldCall, a *expr.Aggregate, c *sql.Call, x, gate sql.Expr) error {
	src := h.q.src
	limits, err := h.ownLimits(src, x)
	if err != nil {
		return err
	}
	columns := src.columnsIn(a.HeldArg)
	h.columns.addAll(columns)
	switch {
	case len(limits) > 0 && len(columns) > 1:
		return sql.UnsupportedUse("INCREASE of several columns with HELD", "add the INCREASE of each column")
	case len(limits) > 0:
		a.HoldLimit = h.ticks(limits[src.fieldOf(columns[0])])
	case len(h.heldBounds()) > 0:
		return sql.UnsupportedUse("INCREASE without HELD beside a held state or key",
			"a step would be spread over the pause before it. Say how long a reading stays true, as in INCREASE("+
				src.heldExample(a.HeldArg)+"). For a meter that is polled, 1s spreads each step")
	}

	h.setCounterSlots(call, a, c.Args)
	c.Name = expr.CounterState
	if gate != nil {
		call.Gate, err = h.boundCurve(gate)
	}
	return err
}

// addDivision sets h.Division, if a held value or the clock divides the time.
func (h *holdPlanner) addDivision(bound []*expr.Aggregate) (err error) {
	d, q := &exec.Division{Minute: int64(time.Minute / h.env.Precision.Unit())}, h.q
	for _, key := range h.heldKeys {
		c, err := h.boundCurve(key)
		if err != nil {
			return err
		}
		d.Keys = append(d.Keys, c)
	}
	if hasHeldState(q.Window) {
		if d.MinDuration, err = h.minDuration(q.Window); err != nil {
			return err
		}
		if d.State, err = h.boundCurve(q.windowInputs[0]); err != nil {
			return err
		}
	}
	if len(d.Keys) == 0 && d.State == nil && len(h.clocks.exprs) == 0 {
		return nil
	}

	// WHERE must not remove the rows of a key for the sake of another column, or the other way round.
	// It may only declare some values of a single column to be bad.
	if bounds := h.heldBounds(); len(bounds) > 0 {
		for _, e := range bounds {
			h.columns.addAll(q.src.columnsIn(e))
		}
		first := h.columns.exprs[0]
		if len(h.columns.exprs) > 1 || !contains(func(e sql.Expr) bool { return sql.Equal(e, first) }, h.where...) {
			err = h.checkKeepsValues(h.columns.exprs)
		}
	}
	for _, a := range bound {
		a.IsDivided = a.Function.Holds
		if name := strings.ToUpper(a.Function.Name); a.Function.MultiRow {
			err = sql.UnsupportedUse(name+" beside a held state or key", "it returns several rows; use MIN, MAX, FIRST or LAST")
		} else if a.Function.Interpolates && !a.Function.Holds && len(d.Keys) > 0 {
			err = sql.UnsupportedUse(name+" beside a held key", "it would bridge the time of other keys; use HELD_AVG or HELD_TOTAL")
		}
	}
	if err != nil {
		return err
	}

	h.Division = d
	d.Clocks, err = compileAll(h.env, h.clocks.exprs, q.src.scope)
	return err
}

// addInputs adds the columns of the carried curves to the request for the rows.
func (h *holdPlanner) addInputs(inputs *exprList) {
	for _, c := range h.carried {
		for i, column := range c.columns {
			c.Columns[i].Input = inputs.add(column)
		}
	}
}

// checkKeepsValues refuses a condition of WHERE that removes values of columns that are held together.
// A quality flag may arrive in a row of its own, which reading IS NOT NULL would remove.
func (h *holdPlanner) checkKeepsValues(columns []sql.Expr) error {
	if len(h.where) == 0 {
		return nil
	}
	condition := and(h.where)
	for _, column := range columns {
		if !h.q.src.keepsValues(condition, column) {
			return sql.UnsupportedUse(h.name+" of several columns with IS NOT NULL in WHERE",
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
