package plan

import (
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file plans the edges: further fragments that find what a held column or a counter needs to know about the
// time outside the range of the query. Each value that they find has a slot.

// edge collects the calls of one exec.Edge.
type edge struct {
	isAfter bool
	within  block.Range
	where   []sql.Expr // beside those of the query
	calls   *exprList
	slots   []int
}

func (h *holdPlanner) newEdge(from, to int64, isAfter bool, where ...sql.Expr) *edge {
	e := &edge{isAfter: isAfter, within: block.Range{From: from, To: to}, where: where, calls: listOf(h.env.Memory)}
	h.edges = append(h.edges, e)
	return e
}

// slotOf returns the slot in which an edge stores the result of a call.
func (h *holdPlanner) slotOf(e *edge, name string, args ...sql.Expr) int {
	i := e.calls.add(&sql.Call{Name: name, Args: args})
	if i == len(e.slots) {
		e.slots = append(e.slots, h.Slots)
		h.Slots++
	}
	return e.slots[i]
}

// before returns the time d before the range, or the first possible time.
func (h *holdPlanner) before(d int64) int64 { return max(h.Span.From, math.MinInt64+d) - d }

// beginEdges creates the edges that all calls share.
func (h *holdPlanner) beginEdges() {
	h.values = h.newEdge(h.Span.From, h.Span.From, false)
	h.readingsBefore, h.readingsAfter = h.newReadingEdges()
	h.glitchArgs = map[int][]sql.Expr{}
}

func (h *holdPlanner) newReadingEdges(where ...sql.Expr) (before, after *edge) {
	return h.newEdge(math.MinInt64, h.Span.From, false, where...), h.newEdge(h.Span.To, math.MaxInt64, true, where...)
}

// slotBefore returns the slot for the last value of a held column. An older value than its limit is not needed.
func (h *holdPlanner) slotBefore(column sql.Expr, limit int64) int {
	h.values.within.From = min(h.values.within.From, h.before(limit))
	return h.slotOf(h.values, "last", column)
}

// setCounterSlots sets the slots of a call of INCREASE, which has these arguments.
func (h *holdPlanner) setCounterSlots(call *exec.HeldCall, a *expr.Aggregate, args []sql.Expr) {
	before, after := h.readingsBefore, h.readingsAfter
	if condition := h.hasReading(h.q.src, a.HeldArg); condition != nil {
		before, after = h.newReadingEdges(condition)
	}
	call.Before, call.After = h.slotOf(before, "last", a.HeldArg), h.slotOf(after, "first", a.HeldArg)
	if a.HasGlitches {
		h.glitchArgs[call.Index] = args
	}
}

// hasReading returns a condition that is true for each row in which a computed x has a value, or nil if it knows none.
// With it, an edge skips the blocks without the columns of x, as it does for a plain column. Otherwise it would
// decode the whole history of each table that lacks them.
func (p *planner) hasReading(src *source, x sql.Expr) (condition sql.Expr) {
	columns := src.columnsIn(x)
	if src.fieldOf(x) != nil || len(columns) == 0 {
		return nil
	}
	ofNulls := sql.Rewrite(x, func(e sql.Expr) sql.Expr {
		if src.isColumn(e) {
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

func (e *edge) isEmpty() bool { return len(e.slots) == 0 || e.within.From >= e.within.To }

// conditionsOf returns the conditions for the rows of an edge.
func (h *holdPlanner) conditionsOf(e *edge) []sql.Expr {
	return appendWithin(slices.Concat(h.where, e.where), h.q.src.time, e.within)
}

// planEdges sets h.Edges and h.Jumps. All slots and keys must be known.
func (h *holdPlanner) planEdges() error {
	for _, e := range slices.DeleteFunc(h.edges, (*edge).isEmpty) {
		f := fragmentOf(h.q.src.table, e.calls.exprs, h.conditionsOf(e))
		f.PartitionBy = h.tableKeys.exprs
		n, err := h.gather(h.q.src, f, route.GroupsOfRows)
		if err != nil {
			return err
		}
		h.Edges = append(h.Edges, exec.Edge{Node: n, Slots: e.slots, IsAfter: e.isAfter})
	}

	for _, within := range h.jumpRanges() {
		if err := h.planJumps(within); err != nil {
			return err
		}
	}
	return nil
}

// jumpRanges returns the time ranges of h.Jumps. A Holder knows the jumps within the query's range, but a Follower does not.
func (h *holdPlanner) jumpRanges() []block.Range {
	if len(h.glitchArgs) == 0 {
		return nil
	}
	margin := int64(expr.JumpMargin / h.env.Precision.Unit())
	from, to := h.before(margin), expr.Lapse(h.Span.To, margin)
	ranges := []block.Range{{From: from, To: h.Span.From}, {From: h.Span.To, To: to}}
	if h.Division != nil {
		ranges = []block.Range{{From: from, To: to}}
	}
	return slices.DeleteFunc(ranges, func(r block.Range) bool { return r.From >= r.To })
}

// planJumps adds an ordinary aggregation of a time range to h.Jumps.
func (h *holdPlanner) planJumps(within block.Range) error {
	e := &edge{within: within, calls: listOf(h.env.Memory)}
	for i := range h.Calls {
		call := &h.Calls[i]
		args, exists := h.glitchArgs[call.Index]
		if exists {
			call.Jumps = append(call.Jumps, h.slotOf(e, expr.CounterJumps, args...))
		}
	}

	env, keys, calls := *h.env, h.tableKeys.exprs, e.calls.exprs
	env.InFragment = true // it may call expr.CounterJumps
	bound, err := bindAggregates(&env, h.q.src, calls)
	if err != nil {
		return err
	}
	q := &query{Select: &sql.Select{}, src: h.q.src, where: h.conditionsOf(e)}
	in, a, err := h.aggregateInput(q, keys, calls, bound, noEmptyGroups, nil)
	if err != nil {
		return err
	}

	// An edge has a time before each value. _wstart is zero, and serves for all.
	columns := exec.Indexes(0, len(keys)+1)
	for i := range calls {
		columns = append(columns, len(keys), len(keys)+len(windowColumns)+i)
	}
	n := exec.Pick(describe(exec.Aggregate(in, a), calls...), columns)
	h.Jumps = append(h.Jumps, exec.JumpEdge{Edge: exec.Edge{Node: n, Slots: e.slots}, Within: within})
	return nil
}
