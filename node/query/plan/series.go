package plan

import (
	"cmp"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/calendar"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// This file plans the functions that walk through each partition in time order: series functions
// such as DIFF, and INTERP.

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

// interp returns a stage that holds the keys, the pseudo columns and the calls of INTERP.
func (p *planner) interp(q *query) (stage, error) {
	keys := listOf(p.env.Memory, q.partitionBy)
	found, names := dissect(p.env, q.results(), expr.KindInterp, keys)
	if q.Interp == nil || len(found.exprs) == 0 {
		return stage{}, errorf(errcode.InterpClause, "INTERP(column) and RANGE(...) EVERY(...) FILL(...) must be used together")
	}
	if rest := q.addImpliedKeys(keys, names.exprs); len(rest) > 0 {
		return stage{}, notGrouped(rest[0])
	}

	spec, err := p.instants(q.Interp)
	if err := cmp.Or(err, q.src.requireTime("INTERP")); err != nil {
		return stage{}, err
	}

	r := q.inTimeOrder(keys.exprs)
	spec.Keys, spec.Time = exec.Indexes(0, r.partition), r.columns.index(q.src.time)
	for _, e := range found.exprs {
		arg, skipNull, err := p.interpArguments(e.(*sql.Call))
		if err != nil {
			return stage{}, err
		}
		spec.Inputs = append(spec.Inputs, r.columns.add(arg))
		if skipNull {
			spec.NotNull = append(spec.NotNull, r.columns.add(arg))
		}
	}
	if spec.Required, err = q.readKeys(q.emptyPartitions(), keys.exprs); err != nil {
		return stage{}, err
	}

	in, err := p.readAround(q.src, r, spec)
	if err == nil {
		in, err = exec.Interp(in, spec)
	}
	if err != nil {
		return stage{}, err
	}

	values := in.Columns[len(spec.Keys)+len(interpColumns):]
	spec.Filling, err = p.filling(q.Interp.Fill, q.Interp.Values, values, exec.Indexes(0, len(values)))
	return stage{describe(in, found.exprs...), listOf(p.env.Memory, keys.exprs, interpColumns, found.exprs)}, err
}

// readAround answers a request from inTimeOrder. Outside the range of spec, it may omit all but
// the nearest rows of each partition.
func (p *planner) readAround(src *source, r request, spec *exec.Interpolation) (*exec.Node, error) {
	if !src.perTable(r.columns.exprs[:r.partition]...) {
		return src.read(r)
	}

	read := func(condition sql.Expr, newestFirst bool, rows int) (*exec.Node, error) {
		part := r
		part.where, part.order, part.limit = append(slices.Clip(r.where), condition), slices.Clone(r.order), rows
		part.order[r.partition].Desc = newestFirst
		n, err := src.read(part)
		if err != nil || rows == 0 {
			return n, err
		}
		return limit(n, exec.Indexes(0, r.partition), nil, &sql.Limit{Count: uint64(rows)}), nil
	}

	var notNull []sql.Expr
	for _, column := range spec.NotNull {
		notNull = append(notNull, &sql.IsNull{X: r.columns.exprs[column], Not: true})
	}
	usable := func(condition sql.Expr) sql.Expr { return and(append(slices.Clip(notNull), condition)) }

	from, to := integer(spec.From), integer(spec.To)
	// The second row before the range reveals a duplicate timestamp.
	before, errBefore := read(usable(&sql.Binary{Op: sql.OpLt, X: src.time, Y: from}), true, 2)
	within, errWithin := read(usable(&sql.Between{X: src.time, Low: from, High: to}), false, 0)
	after, errAfter := read(usable(&sql.Binary{Op: sql.OpGt, X: src.time, Y: to}), false, 1)
	if err := cmp.Or(errBefore, errWithin, errAfter); err != nil {
		return nil, err
	}

	extra := []*exec.Node{before, after}
	if len(notNull) > 0 && spec.Required == nil && spec.CanFill(false, false) {
		// One ignored row reveals a partition that has no others.
		ignored, err := read(&sql.Unary{Op: sql.OpNot, X: and(notNull)}, false, 1)
		if err != nil {
			return nil, err
		}
		extra = append(extra, ignored)
	}
	return exec.Merge(within, exec.Union(p.env, within.Columns, extra...), r.order), nil
}

// instants evaluates RANGE and EVERY.
func (p *planner) instants(clause *sql.Interp) (*exec.Interpolation, error) {
	from, okFrom, errFrom := constantTime(p.env, clause.From)
	to, okTo, errTo := constantTime(p.env, cmp.Or(clause.To, clause.From))
	if !okFrom || !okTo || from > to {
		return nil, cmp.Or(errFrom, errTo, invalid("RANGE takes constant times, the earlier one first"))
	}
	every, _ := clause.Every.Ticks(p.env.Precision)
	if from < to && every <= 0 {
		return nil, invalid("RANGE needs EVERY with a step of at least 1%s, and not in months or years", p.env.Precision)
	}

	spec := &exec.Interpolation{Filling: exec.Filling{Mode: clause.Fill}, From: from, To: to, Every: max(every, 1)}
	if days, inDays := clause.Every.Days(); inDays {
		precision := p.env.Precision
		start := precision.Time(from).In(p.env.Time.Zone)
		spec.Calendar = func(n int64) int64 { return precision.Of(calendar.AddDays(start, n*days)) }
	}
	return spec, nil
}

// interpArguments checks INTERP(value [, ignore_nulls]).
func (p *planner) interpArguments(c *sql.Call) (value sql.Expr, skipNull bool, err error) {
	if len(c.Args) == 0 || len(c.Args) > 2 {
		return nil, false, errorAt(c.Pos, errcode.ArgumentCount, "Invalid number of parameters: interp() takes one or two arguments")
	}
	if len(c.Args) == 1 {
		return c.Args[0], false, nil
	}
	option, _ := constant(p.env, c.Args[1])
	if option.Type != col.TypeBigInt || option.Int != 0 && option.Int != 1 {
		return nil, false, errorAt(c.Pos, errcode.ArgumentValue, "Invalid parameter value: the second argument of interp() must be 0 or 1")
	}
	return c.Args[0], option.Int == 1, nil
}
