package expr

import (
	"cmp"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file implements three-valued logic, the NULL tests and the conditional expressions.

// condition converts x to BOOL. A text is NULL, and so is a JSON value that is not a boolean.
func (env *Env) condition(x *Expr) *Expr {
	switch x = env.coerce(x, boolType); {
	case x.Column.Type == sql.TypeBool:
		return x
	case isBytes(x.Column.Type):
		return env.null(boolType)
	}
	return env.compare(less|greater, x, env.literal(integer(0)))
}

// not returns NOT x.
func (env *Env) not(x *Expr) *Expr {
	return env.compare(equal, env.condition(x), env.literal(sql.Bool(false)))
}

// logical returns x AND y, or x OR y.
func (env *Env) logical(op sql.Op, x, y *Expr) *Expr {
	x, y = env.condition(x), env.condition(y)
	decisive := bit(op == sql.OpOr) // the value of an operand that settles the result
	result := env.node(boolType, []*Expr{x, y}, func(out *sql.Values, b *Batch) {
		left, right := x.Eval(b), y.Eval(b)
		dst := alloc.Extend(out.Memory, &out.Ints, b.Rows)
		for i := range dst {
			dst[i] = left.Ints[i]&right.Ints[i] | decisive&(left.Ints[i]|right.Ints[i])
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
	result := env.node(boolType, []*Expr{x}, func(out *sql.Values, b *Batch) {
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
	args := slices.Concat(conditions, results)
	values := alloc.Make[*sql.Values](env.Memory, len(args))
	tests, branches := values[:len(conditions)], values[len(conditions):]
	return env.node(column, args, func(out *sql.Values, b *Batch) {
		for j, arg := range args {
			values[j] = arg.Eval(b)
		}
		for i := range b.Rows {
			j := 0
			for j < len(tests) && (tests[j].Ints[i] == 0 || tests[j].Nulls.Get(i)) {
				j++
			}
			out.Append(branches[j], i, i+1)
		}
	}), nil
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
	return c.perValue(column, c.args, func(v []sql.Value) sql.Value { return cmp.Or(v...) }), nil
}

// extremeArgument implements GREATEST and LEAST.
func extremeArgument(find func([]sql.Value, func(a, b sql.Value) int) sql.Value) scalarFunc {
	return func(c *call) (*Expr, error) {
		column, err := c.unify(c.source, c.args)
		if err != nil {
			return nil, err
		}
		return c.apply(column, func(v []sql.Value) sql.Value { return find(v, Compare) })
	}
}
