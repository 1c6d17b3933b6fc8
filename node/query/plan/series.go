package plan

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// This file plans the series functions such as DIFF, which walk through each partition in time order.

// whereWithTime returns the conditions of q, and one that drops rows without a timestamp. Only a
// subquery or a join can have such rows.
func (q *query) whereWithTime() []sql.Expr {
	if q.src.table != nil {
		return slices.Clip(q.where)
	}
	return append(slices.Clip(q.where), &sql.IsNull{X: q.src.time, Not: true})
}

// inTimeOrder returns a request for the rows of q, sorted by keys and then by time. The keys, which
// must be distinct, are its first columns.
func (q *query) inTimeOrder(keys []sql.Expr) request {
	r := request{columns: listOf(q.src.memory), where: q.whereWithTime(), partition: len(keys)}
	r.order = ascending(append(r.columns.addAll(keys), r.columns.add(q.src.time))...)
	return r
}

// series returns a stage that holds the series functions of q, and the fields that q uses beside them.
func (p *planner) series(q *query) (stage, error) {
	found, names := dissect(p.env, q.results(), expr.KindSeries, listOf(p.env.Memory))
	if err := p.env.Err(); err != nil {
		return stage{}, err
	}
	for _, e := range found.exprs {
		if err := q.src.requireTimeFor(e); err != nil {
			return stage{}, err
		}
	}

	r := q.inTimeOrder(q.partitionBy)
	r.columns.addAll(names.exprs)
	var bound []exec.SeriesCall
	for _, e := range found.exprs {
		s, err := p.env.BindSeries(e.(*sql.Call), q.src.scope)
		if err != nil {
			return stage{}, err
		}
		bound = append(bound, exec.SeriesCall{Series: s, Input: r.columns.add(s.Arg)})
	}

	q.limitSeriesInput(&r, bound)
	in, err := q.src.read(r)
	if err != nil {
		return stage{}, err
	}
	n := exec.Series(in, exec.Indexes(0, r.partition), r.columns.index(q.src.time), bound)
	return stage{describe(n, found.exprs...), listOf(p.env.Memory, r.columns.exprs, found.exprs)}, nil
}

// limitSeriesInput limits r to the first rows of each partition, if these suffice for the LIMIT of q.
func (q *query) limitSeriesInput(r *request, calls []exec.SeriesCall) {
	needed := rowsNeeded(q.Limit)
	oldestFirst := len(q.orderBy) == 0 || len(q.orderBy) == 1 && q.src.isTime(q.orderBy[0]) && !q.OrderBy[0].Desc
	if needed == 0 || !oldestFirst || q.Distinct || len(q.having) > 0 || q.src.table == nil {
		return
	}
	first := calls[0] // the other calls can only add rows to the result
	leading, nulls, ok := first.Omits()
	if !ok || nulls && (len(calls) > 1 || contains(isRandom, first.Arg)) {
		return
	}
	r.limit = needed + leading
	if nulls {
		r.where = append(r.where, &sql.IsNull{X: first.Arg, Not: true})
	}
}
