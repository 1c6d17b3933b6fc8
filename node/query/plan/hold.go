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

// holding plans what the calls of HELD_AVG among bound need beyond the rows of q: a second fragment finds
// the last values before its time range. holding returns nil if there is no such call.
func (p *planner) holding(q *query, keys []sql.Expr, bound []*expr.Aggregate) (*exec.Holding, error) {
	now := p.env.Precision.Of(p.env.Time.Now)
	h := &exec.Holding{Span: block.Range{From: q.span.From, To: min(q.span.To, now)}}
	var lastValues []sql.Expr
	var limit int64
	for i, a := range bound {
		if a.HoldLimit > 0 {
			h.Calls = append(h.Calls, i)
			lastValues = append(lastValues, &sql.Call{Name: "last", Args: a.Args})
			limit = max(limit, a.HoldLimit)
		}
	}

	switch {
	case len(h.Calls) == 0:
		return nil, nil
	case q.src.table == nil:
		return nil, sql.UnsupportedUse("HELD_AVG of a subquery or a join", "apply it to the table, inside the subquery")
	case !q.src.identifiesTable(keys) || !q.src.perTable(keys...):
		return nil, invalid("HELD_AVG follows the values of one table: " +
			"write PARTITION BY tbname (dbname, tbname for several databases), " +
			"and combine the tables in an outer query")
	case q.Window != nil && q.Window.Kind != sql.WindowInterval:
		return nil, sql.UnsupportedUse("HELD_AVG with this window", "use INTERVAL")
	case slices.ContainsFunc(lastValues, q.src.readsSeveralColumns):
		return nil, sql.UnsupportedUse("HELD_AVG of several columns",
			"each may change in a row of its own; select HELD_AVG of each with a short INTERVAL, and combine them in an outer query")
	}

	_, where, err := splitTimeRange(p.env, q.src, q.where)
	switch {
	case err != nil:
		return nil, err
	case contains(q.src.isTime, where...):
		return nil, sql.UnsupportedUse("HELD_AVG with a condition on time that is not one range",
			"select it with INTERVAL, and choose the windows in an outer query")
	}
	if err := sql.CheckHeldCondition(and(where), func(r *sql.Ref) bool { return !q.src.perTable(r) }); err != nil {
		return nil, err
	}
	if h.Span.From == math.MinInt64 || q.span.From >= q.span.To {
		return h, nil
	}

	// A value that is older than the longest limit is no longer held when the range begins. The max prevents an
	// overflow.
	before := block.Range{From: max(h.Span.From, math.MinInt64+limit) - limit, To: h.Span.From}
	f := fragmentOf(q.src.table, lastValues, appendWithin(slices.Clip(where), q.src.time, before))
	f.PartitionBy = keys
	h.Previous, err = p.gather(q.src, f, route.GroupsOfRows)
	return h, err
}

// withoutPreviousHeld returns the aggregates of a fragment, with HELD_AVG in place of PREV_HELD. Both have the same
// partial state, and a leader of release 0.4.0 knows only the first.
func withoutPreviousHeld(values []sql.Expr) []sql.Expr {
	values = slices.Clone(values)
	for i, e := range values {
		if c, ok := e.(*sql.Call); ok && c.Name == "prev_held" {
			mean := *c
			mean.Name = sql.HeldAvg
			values[i] = &mean
		}
	}
	return values
}

// readsSeveralColumns reports whether e depends on more than one column that is not a tag.
func (s *source) readsSeveralColumns(e sql.Expr) bool {
	columns := map[string]bool{}
	sql.Walk(e, func(e sql.Expr) bool {
		if f := s.fieldOf(e); f != nil && !f.perTable() {
			columns[f.Name] = true
		}
		return true
	})
	return len(columns) > 1
}
