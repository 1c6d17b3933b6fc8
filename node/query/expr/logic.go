package expr

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file implements three-valued logic, the NULL tests and the conditional expressions.

// condition converts x to BOOL. A text is NULL, and so is a JSON value that is not a boolean.
func (env *Env) condition(x *Expr) *Expr {
	switch x = env.coerce(x, boolType); {
	case x.Column.Type == col.TypeBool:
		return x
	case isBytes(x.Column.Type):
		return env.null(boolType)
	}
	return env.compare(less|greater, x, env.literal(integer(0)))
}

// not returns NOT x.
func (env *Env) not(x *Expr) *Expr {
	x = env.condition(x)
	if set := x.timeSet(); set != nil {
		return env.searchTimes(timeSet{input: set.input, comparisons: set.comparisons, x: set}).test
	}
	return env.compare(equal, x, env.literal(col.Bool(false)))
}

// connect is like logical for operands of type BOOL, and always evaluates both.
func (env *Env) connect(op sql.Op, x, y *Expr) *Expr {
	decisive := bit(op == sql.OpOr) // the value of an operand that settles the result
	result := env.node(boolType, []*Expr{x, y}, func(out *col.Values, b *Batch) {
		left, right := x.Eval(b), y.Eval(b)
		dst := alloc.Extend(out.Memory, &out.Ints, b.Rows)
		xs, ys, isOr := left.Ints[:len(dst)], right.Ints[:len(dst)], decisive
		for i := range dst {
			dst[i] = xs[i]&ys[i] | isOr&(xs[i]|ys[i])
		}

		if len(left.Nulls)+len(right.Nulls) == 0 {
			return
		}
		for i := range dst {
			leftNull, rightNull := left.Nulls.Get(i), right.Nulls.Get(i)
			settled := !leftNull && left.Ints[i] == decisive || !rightNull && right.Ints[i] == decisive
			if !settled && (leftNull || rightNull) {
				setNull(out, i)
			}
		}
	})

	if !result.isConstant {
		result.mayMatch = func(columns summaries, rows int) bool {
			if op == sql.OpOr {
				return x.MayMatch(columns, rows) || y.MayMatch(columns, rows)
			}
			return x.MayMatch(columns, rows) && y.MayMatch(columns, rows)
		}
	}
	return result
}

// testNull returns x IS NULL if wantNull is set, and x IS NOT NULL otherwise.
func (env *Env) testNull(x *Expr, wantNull bool) *Expr {
	result := env.node(boolType, []*Expr{x}, func(out *col.Values, b *Batch) {
		nulls := x.Eval(b).Nulls
		for i := range alloc.Extend(out.Memory, &out.Ints, b.Rows) {
			out.Ints[i] = bit(nulls.Get(i) == wantNull)
		}
	})
	if x.isInput {
		result.mayMatch = func(columns summaries, rows int) bool {
			s := columns(x.index)
			return s == nil || wantNull && s.Nulls > 0 || !wantNull && s.Nulls < rows
		}
	}
	return result
}

// choose returns the result that belongs to the first true condition. results has one more element
// than conditions, for the rows in which no condition is true.
func (env *Env) choose(e sql.Expr, conditions, results []*Expr) (*Expr, error) {
	column, err := env.unify(e, results)
	if err != nil {
		return nil, err
	}
	for i, x := range conditions {
		conditions[i] = env.condition(x)
	}
	return env.pickAmong(column, conditions, results, func(picks []int32, values []*col.Values) {
		for j, v := range slices.Backward(values[:len(conditions)]) {
			for i, is := range v.Ints[:len(picks)] {
				isTrue := bit(is != 0) &^ bit(v.Nulls.Get(i))
				picks[i] += (int32(j) - picks[i]) * int32(isTrue) // without a branch
			}
		}
	}), nil
}

// pickAmong returns a node that takes each row from one of results, which have the type of column.
// decide receives the values of conditions and then of results. It sets the index of each row's result
// in picks, which is preset to the last.
func (env *Env) pickAmong(column col.Column, conditions, results []*Expr, decide func(picks []int32, values []*col.Values)) *Expr {
	args := slices.Concat(conditions, results)
	values := alloc.Make[*col.Values](env.Memory, len(args))
	var picks []int32
	return env.node(column, args, func(out *col.Values, b *Batch) {
		for j, arg := range args {
			values[j] = arg.Eval(b)
		}
		picks = picks[:0]
		fill(alloc.Extend(out.Memory, &picks, b.Rows), int32(len(results)-1))
		decide(picks, values)
		appendPicked(out, values[len(conditions):], picks)
	})
}

// appendPicked sets row i of out, which is empty, to row i of values[picks[i]].
func appendPicked(out *col.Values, values []*col.Values, picks []int32) {
	switch out.Type.Storage() {
	case col.StoreInts:
		dst := alloc.Extend(out.Memory, &out.Ints, len(picks))
		for i, j := range picks {
			dst[i] = values[j].Ints[i]
		}
	case col.StoreFloats:
		dst := alloc.Extend(out.Memory, &out.Floats, len(picks))
		for i, j := range picks {
			dst[i] = values[j].Floats[i]
		}
	default:
		for i, j := range picks {
			out.Append(values[j], i, i+1)
		}
		return
	}
	if !slices.ContainsFunc(values, func(v *col.Values) bool { return len(v.Nulls) > 0 }) {
		return
	}
	for i, j := range picks {
		if values[j].Nulls.Get(i) {
			out.SetNull(i)
		}
	}
}

func compileIf(c *call) (*Expr, error) { return c.choose(c.source, c.args[:1], c.args[1:]) }

func compileNvl2(c *call) (*Expr, error) {
	return c.choose(c.source, []*Expr{c.testNull(c.args[0], false)}, c.args[1:])
}

func nullTest(wantNull bool) scalarFunc {
	return func(c *call) (*Expr, error) { return c.testNull(c.args[0], wantNull), nil }
}

func compileNullIf(c *call) (*Expr, error) {
	return c.share(c.args[0], func(x *Expr) (*Expr, error) {
		same, err := c.comparison(sql.OpEq, c.source.Args[0], x, c.source.Args[1], c.args[1])
		if err != nil {
			return nil, err
		}
		return c.choose(c.source, []*Expr{same}, []*Expr{c.null(x.Column), x})
	})
}

func compileCoalesce(c *call) (*Expr, error) {
	column, err := c.unify(c.source, c.args)
	if err != nil {
		return nil, err
	}
	return c.pickAmong(column, nil, c.args, func(picks []int32, values []*col.Values) {
		for j, v := range slices.Backward(values) {
			for i := range picks {
				if !v.Nulls.Get(i) {
					picks[i] = int32(j)
				}
			}
		}
	}), nil
}

// extremeArgument implements GREATEST and LEAST.
func extremeArgument(find func([]col.Value, func(a, b col.Value) int) col.Value) scalarFunc {
	return func(c *call) (*Expr, error) {
		column, err := c.unify(c.source, c.args)
		if err != nil {
			return nil, err
		}
		return c.apply(column, func(v []col.Value) col.Value { return find(v, Compare) })
	}
}
