package query

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/memory"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file runs an aggregate query on the coordinator, the host that received the statement. All
// state belongs to the goroutine of the statement. Engine.selectAggregates takes these steps:
//
//  1. Fetch each vgroup's result, called a part: rows of partial aggregates such as sums and counts.
//     A part that is too large for one message is requested again in halves, called slices.
//  2. Merge the rows that have the same partition keys and time window into one group (group.go).
//     A *group is thus a future row of the result, whereas an id.Group identifies a vgroup.
//  3. Drop the groups that HAVING, SLIMIT or a per-partition LIMIT excludes.
//  4. Evaluate the select list for each group.
//  5. Apply ORDER BY, DISTINCT and an overall LIMIT.

// errAltered reports that a super table was altered while a query was running.
var errAltered = &sql.Error{Code: sql.CodeInvalid, Text: "the table was altered while the query ran; retry the query"}

// selectAggregates runs an aggregate query: it fetches the parts of the vgroups, reserves the memory for
// merging them, and returns the whole result.
func (e *Engine) selectAggregates(ctx context.Context, pl *planner, q *sql.Select, r *route.Request, vgroups []id.Group) (*Result, error) {
	found, parts, err := e.firstParts(ctx, r, vgroups)
	if err != nil {
		return nil, err
	}
	var complete []*route.Part
	for i, g := range found {
		one := *r
		one.Group = g
		if complete, err = e.fetchSlices(ctx, &one, parts[i], complete); err != nil {
			return nil, err
		}
	}
	bytes := 0
	for _, p := range complete {
		bytes += p.Bytes()
	}
	const mergeFactor = 5 // merging takes five times the size of the parts: boxed values, maps and the result
	if bytes *= mergeFactor; bytes > memory.InitialShareBytes {
		if err := r.Share.Grow(ctx, int64(bytes)); err != nil {
			return nil, err
		}
	}
	pl.Cancelled = cancelCheck(ctx)
	result, err := pl.finishAggregates(q, complete, (&memory.Reservation{Share: r.Share}).GrowFunc(ctx))
	return result, causeOr(ctx, err)
}

// fetchSlices appends p to a list of parts. If p was too large for one message, it fetches both
// halves recursively and appends those instead.
func (e *Engine) fetchSlices(ctx context.Context, r *route.Request, p *route.Part, to []*route.Part) ([]*route.Part, error) {
	if p.SplitAt == nil {
		return append(to, p), nil
	}
	a, b, ok := r.Slice.Split(*p.SplitAt)
	if !ok {
		return nil, route.ErrBadResponse
	}
	for _, half := range []route.Slice{a, b} {
		one := *r
		one.Slice = half
		p, err := e.fetchPart(ctx, &one)
		if err == nil {
			to, err = e.fetchSlices(ctx, &one, p, to)
		}
		if err != nil {
			return nil, err
		}
	}
	return to, nil
}

// finishAggregates merges the parts of a query with aggregates and evaluates
// its select list over the groups. It calls reserve for the bytes of the result.
func (pl *planner) finishAggregates(q *sql.Select, parts []*route.Part, reserve func(bytes int64) error) (*Result, error) {
	keys := partitionKeys(q)
	for _, p := range parts {
		// After the keys and the fixed columns, a part has aggWidth columns per aggregated column.
		n := len(p.Columns) - len(keys) - partFixed
		if n < 0 || n%aggWidth != 0 || len(p.Columns) != len(parts[0].Columns) {
			return nil, errAltered
		}
	}
	pl.Precision = parts[0].Precision
	calls := aggregateCalls(q)
	scope := &groupScope{keys: keys, calls: calls, columns: parts[0].Columns, windowed: q.Window != nil}
	pl.Scope = scope
	counts := slices.ContainsFunc(calls, func(c *sql.Call) bool { return c.Name == "count" })
	// Without partitions or windows, COUNT over no rows still returns one row.
	groups := mergeGroups(parts, len(keys), counts && len(keys) == 0 && q.Window == nil)
	if q.Having != nil {
		having, err := pl.Compile(q.Having)
		if err != nil {
			return nil, err
		}
		groups = slices.DeleteFunc(groups, func(g *group) bool {
			scope.current = g
			return pl.IsCancelled() || !expr.AllTrue([]expr.Operand{having}, &expr.Cursor{Cancelled: pl.Cancelled})
		})
	}
	groups = limitGroups(groups, q)

	out, order, err := pl.compileOutputs(q.Items, q.OrderBy)
	if err != nil {
		return nil, err
	}
	p := newPartFor(out)
	p.Precision = pl.Precision
	if err := cmp.Or(pl.evalGroups(p, out, scope, groups, reserve), scope.err); err != nil {
		return nil, err
	}
	if len(order) > 0 {
		sortPart(p, order)
	}
	p.Columns = p.Columns[:len(q.Items)]
	if q.Distinct {
		distinct(p)
	}
	if !limitsPerPartition(q) {
		limitPart(p, q.Limit)
	}
	return resultOf(p), nil
}

// evalGroups evaluates the expressions out for each group, and adds the row to t. It counts 8 bytes
// per value plus any text, and reserves memory in batches: whenever the count reaches a quarter of
// the memory that every query starts with.
func (pl *planner) evalGroups(t *route.Part, out []expr.Operand, scope *groupScope, groups []*group, reserve func(bytes int64) error) error {
	if _, err := rowWidth(t.Columns); err != nil {
		return err
	}
	row, unreserved := make([]sql.Value, len(out)), 0
	for _, g := range groups {
		if pl.IsCancelled() {
			break
		}
		scope.current = g
		for i := range out {
			row[i] = convertStorage(out[i].Eval(&expr.Cursor{Cancelled: pl.Cancelled}), t.Columns[i].Type)
			unreserved += 8 + len(row[i].Text)
		}
		if unreserved >= memory.InitialShareBytes/4 {
			if err := reserve(3 * int64(unreserved)); err != nil { // slices grow, and sorting copies them
				return err
			}
			unreserved = 0
		}
		t.AddRow(row...)
	}
	return nil
}

// compileOutputs compiles a select list and its sort keys. A key that is not selected becomes
// an extra column after the selected ones.
func (pl *planner) compileOutputs(items []sql.Item, orderBy []sql.Order) (out []expr.Operand, order []sortKey, err error) {
	names := make([]string, 0, len(items))
	for _, item := range items {
		o, err := pl.Compile(item.Expr)
		if err != nil {
			return nil, nil, err
		}
		o.Column.Name = item.Name()
		out, names = append(out, o), append(names, o.Column.Name)
	}
	for _, o := range orderBy {
		at := pl.outputIndex(o.Expr, names)
		if at < 0 {
			key, err := pl.Compile(o.Expr)
			if err != nil {
				return nil, nil, err
			}
			out = append(out, key)
			at = len(out) - 1
		}
		order = append(order, sortKey{column: at, order: o})
	}
	return out, order, nil
}

// newPartFor returns an empty part with a column for each operand.
func newPartFor(out []expr.Operand) *route.Part {
	p := &route.Part{Columns: make([]sql.Values, len(out))}
	for i, o := range out {
		p.Columns[i].Column = o.Column
	}
	return p
}

// convertStorage converts v to the storage class of column type t. Evaluation uses only wide types.
func convertStorage(v sql.Value, t sql.Type) sql.Value {
	if v.IsNull() || v.Type.Storage() == t.Storage() {
		return v
	}
	f, _ := expr.Number(v)
	switch t.Storage() {
	case sql.StoreFloats:
		return sql.Value{Type: t, Float: f}
	case sql.StoreInts:
		if math.IsNaN(f) {
			return sql.Value{}
		}
		return sql.Value{Type: t, Int: int64(f)}
	}
	return v
}

// limitGroups applies SLIMIT and a per-partition LIMIT. groups must be sorted by partition.
func limitGroups(groups []*group, q *sql.Select) []*group {
	if q.SLimit == nil && !limitsPerPartition(q) {
		return groups
	}
	var partitions [][]*group
	last := ""
	for i, g := range groups {
		if key := keyOf(g.keys); i == 0 || key != last {
			partitions = append(partitions, nil)
			last = key
		}
		partitions[len(partitions)-1] = append(partitions[len(partitions)-1], g)
	}
	from, to := bounds(q.SLimit, len(partitions))
	var kept []*group
	for _, partition := range partitions[from:to] {
		first, end := 0, len(partition)
		if limitsPerPartition(q) {
			first, end = bounds(q.Limit, len(partition))
		}
		kept = append(kept, partition[first:end]...)
	}
	return kept
}
