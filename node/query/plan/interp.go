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

// This file plans INTERP. Each call gives what it would give alone. Calls that ignore different NULLs see different rows,
// so they are interpolated apart, and their results are then joined by their instant.

// interpCall is a call of INTERP.
type interpCall struct {
	index   int // among all calls
	arg     sql.Expr
	notNull sql.Expr // arg if the call ignores NULL, and otherwise nil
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

	var lanes [][]interpCall // the calls that see the same rows
	var args []sql.Expr
	for i, e := range found.exprs {
		c, err := p.interpArguments(e.(*sql.Call))
		if err != nil {
			return stage{}, err
		}
		lane := slices.IndexFunc(lanes, func(calls []interpCall) bool { return sql.Equal(calls[0].notNull, c.notNull) })
		if lane < 0 {
			lane, lanes = len(lanes), append(lanes, nil)
		}
		c.index = i
		lanes[lane], args = append(lanes[lane], c), append(args, c.arg)
	}
	typed, err := compileAll(p.env, args, q.src.scope)
	if err == nil {
		spec.Filling, err = p.filling(q.Interp.Fill, q.Interp.Values, exec.ColumnsOf(typed), exec.Indexes(0, len(args)))
	}
	if err != nil {
		return stage{}, err
	}

	var stages []stage
	for _, calls := range lanes {
		s, err := p.interpolate(q, keys.exprs, *spec, calls, found.exprs)
		if err != nil {
			return stage{}, err
		}
		stages = append(stages, s)
	}
	if len(stages) == 1 {
		return stages[0], nil
	}
	return p.joinInstants(stages, keys.exprs, found.exprs, exec.ColumnsOf(typed))
}

// interpolate returns the stage for some calls that see the same rows. spec has the values of FILL for all calls.
func (p *planner) interpolate(q *query, keys []sql.Expr, spec exec.Interpolation, calls []interpCall, all []sql.Expr) (_ stage, err error) {
	r, values := q.inTimeOrder(keys), spec.Values
	spec.Keys, spec.Time, spec.Values = exec.Indexes(0, r.partition), r.columns.index(q.src.time), nil
	var own []sql.Expr
	for _, c := range calls {
		spec.Inputs = append(spec.Inputs, r.columns.add(c.arg))
		spec.Values = append(spec.Values, values[c.index])
		own = append(own, all[c.index])
	}
	spec.SkipsNull = calls[0].notNull != nil
	if spec.Required, err = q.readKeys(q.emptyPartitions(), keys); err != nil {
		return stage{}, err
	}

	in, err := p.readAround(q.src, r, &spec)
	if err == nil {
		in, err = exec.Interp(in, &spec)
	}
	if err != nil {
		return stage{}, err
	}
	return stage{describe(in, own...), listOf(p.env.Memory, keys, interpColumns, own)}, nil
}

// joinInstants combines stages from interpolate, of which each has some of the calls. types are those of the calls.
// A call is NULL at an instant that its stage lacks. _isfilled is true if it is in any stage.
func (p *planner) joinInstants(stages []stage, keys, calls []sql.Expr, types []col.Column) (stage, error) {
	all := listOf(p.env.Memory, keys, interpColumns, calls)
	var inputs []*exec.Node
	for _, s := range stages {
		padded := slices.Clone(all.exprs)
		for i, e := range padded {
			if s.holds.index(e) < 0 {
				padded[i] = &sql.Literal{}
			}
		}
		compiled, err := compileAll(p.env, padded, s.scope)
		if err != nil {
			return stage{}, err
		}
		inputs = append(inputs, exec.Project(s.Node, compiled))
	}
	columns := slices.Concat(stages[0].Columns[:len(keys)+len(interpColumns)], types)
	in := stage{exec.Union(p.env, columns, inputs...), all}

	a := &exec.Aggregation{Keys: exec.Indexes(0, len(keys)+1), Time: len(keys)}
	output := slices.Clone(a.Keys)
	for i := len(a.Keys); i < len(columns); i++ {
		largest, err := p.env.BindAggregate(&sql.Call{Name: "max", Args: all.exprs[i : i+1]}, in.scope)
		if err != nil {
			return stage{}, err
		}
		a.Calls, output = append(a.Calls, exec.AggregateCall{Aggregate: largest, Inputs: []int{i}}), append(output, i+len(windowColumns))
	}
	return stage{exec.Pick(exec.Aggregate(in.Node, a), output), all}, nil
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
	if spec.SkipsNull {
		notNull = append(notNull, &sql.IsNull{X: r.columns.exprs[spec.Inputs[0]], Not: true})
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
func (p *planner) interpArguments(c *sql.Call) (interpCall, error) {
	if len(c.Args) == 0 || len(c.Args) > 2 {
		return interpCall{}, errorAt(c.Pos, errcode.ArgumentCount, "Invalid number of parameters: interp() takes one or two arguments")
	}
	call := interpCall{arg: c.Args[0]}
	if len(c.Args) == 1 {
		return call, nil
	}
	option, _ := constant(p.env, c.Args[1])
	if option.Type != col.TypeBigInt || option.Int != 0 && option.Int != 1 {
		return call, errorAt(c.Pos, errcode.ArgumentValue, "Invalid parameter value: the second argument of interp() must be 0 or 1")
	}
	if option.Int == 1 {
		call.notNull = call.arg
	}
	return call, nil
}
