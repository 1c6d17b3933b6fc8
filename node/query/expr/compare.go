package expr

import (
	"bytes"
	"cmp"
	"math"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file implements comparisons, and defines the order of values (Compare).
//
// Timestamps and booleans count as numbers. As in TDengine, a text that is compared with a number
// counts as the number that it starts with, or as 0, so evaluation cannot fail. A text constant must
// be a valid number, because it is otherwise a mistake, such as a column name in quotes.

// outcomes is the set of orders for which a comparison is true.
type outcomes int64

const (
	less outcomes = 1 << iota
	equal
	greater
)

var comparisons = map[sql.Op]outcomes{
	sql.OpEq: equal, sql.OpNe: less | greater,
	sql.OpLt: less, sql.OpLe: less | equal,
	sql.OpGt: greater, sql.OpGe: greater | equal,
}

// IsComparison reports whether op is one of =, <>, <, <=, > and >=.
func IsComparison(op sql.Op) bool { return comparisons[op] != 0 }

// has reports whether o contains order, which is -1, 0 or 1.
func (o outcomes) has(order int) bool { return o>>(order+1)&1 != 0 }

// mirror returns the outcomes for swapped operands.
func (o outcomes) mirror() outcomes { return o&equal | (o&less)<<2 | (o&greater)>>2 }

// comparison returns "x op y", after converting either side to suit the other side.
// ex and ey are the syntax trees of x and y, used only in error messages.
func (env *Env) comparison(op sql.Op, ex sql.Expr, x *Expr, ey sql.Expr, y *Expr) (*Expr, error) {
	if x.Column.Type == col.TypeJSON || y.Column.Type == col.TypeJSON {
		return env.compareMembers(comparisons[op], x, y), env.checkComparison(ex, x, y)
	}
	x, err := env.convertOperand(ex, x, y.Column.Type)
	if err != nil {
		return nil, err
	}
	if y, err = env.convertOperand(ey, y, x.Column.Type); err != nil {
		return nil, err
	}
	return env.compare(comparisons[op], x, y), env.checkComparison(ex, x, y)
}

// isNull reports whether x is known to be NULL in every row.
func (x *Expr) isNull() bool {
	return x.Column.Type == col.TypeNull || x.isConstant && x.value.IsNull()
}

// compare compares operands that convertOperand has prepared.
func (env *Env) compare(want outcomes, x, y *Expr) *Expr {
	if x.isNull() || y.isNull() {
		return env.null(boolType)
	}

	// The cases below look for a constant only on the right.
	if x.isConstant {
		want, x, y = want.mirror(), y, x
	}

	var result *Expr
	switch a, b := x.Column.Type, y.Column.Type; {
	case isBytes(a) != isBytes(b): // the minimum and maximum of texts do not bound their numbers
		return env.strict(boolType, []*Expr{x, y}, func(v []col.Value) col.Value {
			left, right := asNumber(v[0]), asNumber(v[1])
			if left.IsNull() || right.IsNull() {
				return col.Value{}
			}
			return col.Bool(want.has(Compare(left, right)))
		})
	case isBytes(a):
		result = env.compareTexts(want, x, y)
	case (x.hidesDigits() || y.hidesDigits()) && x.isWhole() && y.isWhole(): // rounding keeps the sign of the difference
		return compareNumbers(env, want, env.exactArithmetic(sql.OpSub, x, y), env.literal(double(0)), 0.0)
	case isFloat(a) || isFloat(b):
		bound, _ := Number(y.value)
		result = compareNumbers(env, want, env.floats(x), env.floats(y), bound)
	case a == col.TypeUBigInt || b == col.TypeUBigInt:
		result = env.strict(boolType, []*Expr{x, y}, func(v []col.Value) col.Value { return col.Bool(want.has(compareInts(v[0], v[1]))) })
	default:
		result = compareNumbers(env, want, x, y, y.value.Int)
		if a == col.TypeTimestamp && x.isInput && y.isConstant {
			env.describeTimes(timeSet{input: x, test: result, comparisons: 1, want: want, bound: y.value.Int})
		}
	}

	// A block can be skipped if no value between its minimum and its maximum gives a wanted outcome.
	if x.isInput && y.isConstant {
		result.mayMatch = rangeFilter(x, func(low, high col.Value) bool {
			from, to := Compare(low, y.value), Compare(high, y.value)
			spansConstant := from < 0 && to > 0
			return want.has(from) || want.has(to) || want.has(0) && spansConstant
		})
	}
	return result
}

// rangeFilter returns a filter that tests the minimum and maximum of the input column x.
func rangeFilter(x *Expr, mayMatch func(low, high col.Value) bool) blockFilter {
	return func(columns summaries, rows int) bool {
		s, t := columns(x.index), x.Column.Type
		return s == nil || s.Nulls < rows && (!s.HasValues || mayMatch(scalarValue(t, s.Min), scalarValue(t, s.Max)))
	}
}

// compareNumbers compares operands that are stored as T. bound is the value of y if y is constant.
func compareNumbers[T number](env *Env, want outcomes, x, y *Expr, bound T) *Expr {
	return env.node(boolType, []*Expr{x, y}, func(out *col.Values, b *Batch) {
		left, dst := x.Eval(b), alloc.Extend(out.Memory, &out.Ints, b.Rows)
		if y.isConstant {
			compareToBound(dst, want, *numbers[T](left), bound)
		} else {
			right := y.Eval(b)
			others := *numbers[T](right)
			for i, v := range *numbers[T](left) {
				dst[i] = holds(want, v, others[i])
			}
			copyNulls(out, right)
		}
		copyNulls(out, left)
	})
}

// compareToBound is the hot loop of a filter. It needs one comparison per value, because each
// operator is >, >= or =, or the negation of one.
func compareToBound[T number](dst []int64, want outcomes, values []T, bound T) {
	dst, negate := dst[:len(values)], int64(want&less)
	switch want {
	case greater, less | equal:
		for i, v := range values {
			dst[i] = bit(v > bound) ^ negate
		}
	case greater | equal, less:
		for i, v := range values {
			dst[i] = bit(v >= bound) ^ negate
		}
	default:
		for i, v := range values {
			dst[i] = bit(v == bound) ^ negate
		}
	}
}

// holds returns 1 if the order of a and b is in want, and 0 otherwise.
func holds[T number](want outcomes, a, b T) int64 {
	return int64(want) >> ((bit(a >= b) + bit(a > b)) & 3) & 1
}

func (env *Env) compareTexts(want outcomes, x, y *Expr) *Expr {
	oneRow := &Batch{Rows: 1}
	return env.node(boolType, []*Expr{x, y}, func(out *col.Values, b *Batch) {
		left, dst, stride := x.Eval(b), alloc.Extend(out.Memory, &out.Ints, b.Rows), 1
		if y.isConstant && !x.isConstant {
			b, stride = oneRow, 0 // do not copy the constant for each row
		}
		right := y.Eval(b)
		for i := range dst {
			dst[i] = bit(want.has(bytes.Compare(left.Bytes(i), right.Bytes(i*stride))))
		}
		copyNulls(out, left, right)
	})
}

// convertOperand prepares x, compiled from e, for comparison with a value of type other. See
// sql.TimeContext.Comparand for a constant, and convertText for any other text.
func (env *Env) convertOperand(e sql.Expr, x *Expr, other col.Type) (*Expr, error) {
	parsesText := isBytes(x.Column.Type) && !isBytes(other)
	switch {
	case other == col.TypeNull || x.isNull():
		return x, nil
	case parsesText && !x.isConstant:
		return env.convertText(e, x, other)
	case !x.isConstant:
		return x, nil
	case parsesText && len(x.value.Text) > maxRereadBytes:
		return nil, invalid(e, errcode.ValueType, "too long for a number or a time")
	}
	if other == col.TypeTimestamp {
		if err := CheckQuotedDate(e); err != nil {
			return nil, err
		}
	}
	l, isLiteral := e.(*sql.Literal)
	if !isLiteral {
		l = &sql.Literal{Value: x.value}
		if env.StrictText && other.Storage() == col.StoreInts && math.Abs(x.value.Float) >= 1<<53 {
			return nil, invalid(e, errcode.ValueType, "arithmetic is not exact above 2^53: write the integer itself")
		}
		if x.hidesDigits() {
			return x, nil
		}
	}
	v, err := env.Time.Comparand(l, other, env.Precision)
	if err != nil || v == x.value {
		return x, err
	}
	env.Memory.Charge(int64(len(v.Text)))
	return env.literal(v), nil
}

// convertsText reports whether x is a text whose value in each row may be used as a number.
func (env *Env) convertsText(x *Expr) bool {
	return isText(x.Column.Type) && !x.isConstant && !env.StrictText
}

// convertText casts a text that is not constant to TIMESTAMP or FLOAT. For the other numeric types it
// returns x, and compare converts each value.
func (env *Env) convertText(e sql.Expr, x *Expr, other col.Type) (*Expr, error) {
	switch {
	case !env.convertsText(x):
		return nil, invalid(e, errcode.ValueType, "%s is not implicitly converted to %s here", x.Column.Type, other)
	case other == col.TypeTimestamp || other == col.TypeFloat:
		return env.cast(x, fixedType(other)), nil
	}
	return x, nil
}

// Compare returns -1 if a < b, 0 if a = b, and 1 if a > b. NaN is less than every other number. The
// values must both be text or both be non-text, and the caller handles NULL. Two integers are
// compared exactly, because a float64 cannot represent every BIGINT.
func Compare(a, b col.Value) int {
	switch {
	case a.Type == col.TypeJSON && b.Type == col.TypeJSON:
		return compareJSON(a.Text, b.Text)
	case a.Type.Storage() == col.StoreBytes:
		return strings.Compare(a.Text, b.Text)
	case a.Type.Storage() == col.StoreInts && b.Type.Storage() == col.StoreInts:
		return compareInts(a, b)
	}
	x, _ := Number(a)
	y, _ := Number(b)
	return cmp.Compare(x, y)
}

// compareInts compares signed or unsigned integers. A BIGINT UNSIGNED of 2^63 or more is stored as
// a negative int64. Such large values exceed all others, and keep their order among themselves.
func compareInts(a, b col.Value) int {
	largeA, largeB := a.Type == col.TypeUBigInt && a.Int < 0, b.Type == col.TypeUBigInt && b.Int < 0
	switch {
	case largeA == largeB:
		return cmp.Compare(a.Int, b.Int)
	case largeA:
		return 1
	}
	return -1
}

// maxRereadBytes bounds a constant that an expression reads many times: either side of LIKE when it
// backtracks, and a quoted number or time for each item of IN. Without the bound, their cost
// would be the square of the statement's length.
const maxRereadBytes = 256
