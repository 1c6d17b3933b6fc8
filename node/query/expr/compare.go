package expr

import (
	"cmp"
	"math"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file compiles comparisons and BETWEEN, and defines the order of values. Predicates use SQL's
// three-valued logic and return the pair (is, known). If known is false, the result is NULL, and
// the first value must be ignored.

// compareFunc compares v, the value of an operand at c, with another operand. Taking a value lets
// the caller evaluate an operand once for several comparisons.
type compareFunc func(v sql.Value, c *Cursor) (is, known bool)

// comparisons maps each operator to a predicate on the result of Compare.
var comparisons = map[sql.Op]func(order int) bool{
	sql.OpEq: func(c int) bool { return c == 0 }, sql.OpNe: func(c int) bool { return c != 0 },
	sql.OpLt: func(c int) bool { return c < 0 }, sql.OpLe: func(c int) bool { return c <= 0 },
	sql.OpGt: func(c int) bool { return c > 0 }, sql.OpGe: func(c int) bool { return c >= 0 },
}

// compileTest compiles the comparison of x with y, whose source expressions are ex and ey.
// A string constant that is compared with a timestamp or number is converted to that type.
func (comp *Compiler) compileTest(op sql.Op, ex sql.Expr, x Operand, ey sql.Expr, y Operand) (compareFunc, error) {
	as, err := comp.convertConstant(ex, x, y.Column.Type)
	if err != nil {
		return nil, err
	}
	if y, err = comp.convertConstant(ey, y, as.Column.Type); err != nil {
		return nil, err
	}
	predicate := comparisons[op]
	return func(v sql.Value, c *Cursor) (bool, bool) {
		if as.isConstant {
			v = as.Eval(c)
		}
		other := y.Eval(c)
		if v.IsNull() || other.IsNull() {
			return false, false
		}
		return predicate(Compare(v, other)), true
	}, nil
}

// compileComparison compiles x op y.
func (comp *Compiler) compileComparison(e *sql.Binary, x, y Operand) (Operand, error) {
	compare, err := comp.compileTest(e.Op, e.X, x, e.Y, y)
	return boolean(func(c *Cursor) (bool, bool) { return compare(x.Eval(c), c) }, x.isConstant && y.isConstant), err
}

// compileBetween compiles BETWEEN. It evaluates X only once, because X may contain another BETWEEN.
func (comp *Compiler) compileBetween(e *sql.Between) (Operand, error) {
	x, err := comp.Compile(e.X)
	if err != nil {
		return Operand{}, err
	}
	low, err := comp.Compile(e.Low)
	if err != nil {
		return Operand{}, err
	}
	high, err := comp.Compile(e.High)
	if err != nil {
		return Operand{}, err
	}
	x = x.Coerce(low.Column.Type)
	above, err := comp.compileTest(sql.OpGe, e.X, x, e.Low, low)
	if err != nil {
		return Operand{}, err
	}
	below, err := comp.compileTest(sql.OpLe, e.X, x, e.High, high)
	return boolean(func(c *Cursor) (is, known bool) {
		v := x.Eval(c)
		is, known = above(v, c)
		if is || !known { // otherwise the upper bound cannot change the result
			under, otherKnown := below(v, c)
			// Three-valued AND: the result is known if both sides are, or if the upper test is false.
			is, known = is && under, otherKnown && (known || !under)
		}
		return is != e.Not, known
	}, x.isConstant && low.isConstant && high.isConstant), err
}

// convertConstant converts a constant that is to be compared with a value of type other.
// For example, '2024-01-01' becomes a timestamp in ts > '2024-01-01', and '5' a number in n = '5'.
// Text that is not constant can be compared only with text.
func (comp *Compiler) convertConstant(e sql.Expr, x Operand, other sql.Type) (Operand, error) {
	isText := x.Column.Type.Storage() == sql.StoreBytes
	switch {
	case other == sql.TypeFloat && x.isConstant && !isText:
		if f, ok := Number(comp.value(x)); ok {
			return double(adjustForFloat(f)), nil
		}
		return x, nil
	case !isText || other.Storage() == sql.StoreBytes || other == sql.TypeNull:
		return x, nil
	case !x.isConstant:
		return Operand{}, wrongTypeError(e, "cannot compare text with "+other.String())
	}
	v := comp.value(x)
	if v.IsNull() {
		return x, nil
	}
	if len(v.Text) > maxRereadBytes {
		return Operand{}, wrongTypeError(e, "too long for a number or a time")
	}
	if other == sql.TypeTimestamp {
		ts, err := sql.ParseTime(v.Text, comp.Time.Zone, comp.Precision)
		return constant(timestampValue(ts), fixedType(sql.TypeTimestamp)), err
	}
	if n, err := strconv.ParseInt(v.Text, 10, 64); err == nil && other != sql.TypeFloat {
		return constant(integer(n), fixedType(sql.TypeBigInt)), nil
	}
	f, err := strconv.ParseFloat(v.Text, 64)
	if err != nil || math.IsNaN(f) { // it would equal every number
		return Operand{}, wrongTypeError(e, "not a number")
	}
	if other == sql.TypeFloat {
		f = adjustForFloat(f)
	}
	return double(f), nil
}

func double(f float64) Operand {
	return constant(sql.Value{Type: sql.TypeDouble, Float: f}, fixedType(sql.TypeDouble))
}

// adjustForFloat adjusts f for comparison with FLOAT values. The result compares with any float32
// as f compares with that float32's shortest decimal form. The literal 2.4 therefore equals
// a FLOAT inserted as 2.4, although the stored value is slightly larger.
func adjustForFloat(f float64) float64 {
	near := float32(f)
	if math.IsInf(float64(near), 0) || near != near {
		return f
	}
	written, _ := strconv.ParseFloat(strconv.FormatFloat(float64(near), 'g', -1, 32), 64)
	switch {
	case f > written:
		return math.Nextafter(float64(near), math.Inf(1)) // between near and the next FLOAT
	case f < written:
		return math.Nextafter(float64(near), math.Inf(-1))
	}
	return float64(near)
}

// Compare orders two values, which must both be text or both be non-text. Integers are
// compared exactly, because a float64 cannot represent every BIGINT.
func Compare(a, b sql.Value) int {
	switch {
	case a.Type == sql.TypeJSON && b.Type == sql.TypeJSON:
		return compareJSON(a.Text, b.Text)
	case a.Type.Storage() == sql.StoreBytes:
		return strings.Compare(a.Text, b.Text)
	case a.Type.Storage() == sql.StoreInts && b.Type.Storage() == sql.StoreInts:
		return compareInts(a, b)
	}
	x, _ := Number(a)
	y, _ := Number(b)
	switch {
	case x < y:
		return -1
	case x > y:
		return 1
	}
	return 0
}

func compareInts(a, b sql.Value) int {
	largeA, largeB := a.Type == sql.TypeUBigInt && a.Int < 0, b.Type == sql.TypeUBigInt && b.Int < 0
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

// IsComparison reports whether op is one of =, <>, <, <=, > and >=.
func IsComparison(op sql.Op) bool { return comparisons[op] != nil }
