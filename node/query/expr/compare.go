package expr

import (
	"cmp"
	"math"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file compiles comparisons and BETWEEN into closures, and defines the order of values
// (Compare). It has no mutable state. An Operand is a compiled expression, and a Cursor is the row
// at which it is evaluated.
//
// Text is compared only with text, and numbers with numbers; timestamps and booleans count as
// numbers. convertConstant enforces that during compilation, so evaluation cannot fail.
//
// A comparison with NULL is NULL, so a predicate returns the pair (is, known):
//
//	TRUE    (true, true)
//	FALSE   (false, true)
//	NULL    (either, false)

// compareFunc evaluates one comparison at row c. The operator and the right side are built in, and
// v is the value of the left side. BETWEEN and IN can thus evaluate their left side once and use
// it in several comparisons.
type compareFunc func(v sql.Value, c *Cursor) (is, known bool)

// comparisons maps each operator to a predicate on the result of Compare.
var comparisons = map[sql.Op]func(order int) bool{
	sql.OpEq: func(c int) bool { return c == 0 }, sql.OpNe: func(c int) bool { return c != 0 },
	sql.OpLt: func(c int) bool { return c < 0 }, sql.OpLe: func(c int) bool { return c <= 0 },
	sql.OpGt: func(c int) bool { return c > 0 }, sql.OpGe: func(c int) bool { return c >= 0 },
}

// newCompareFunc compiles "x op y" into a compareFunc, after converting a constant on either side to
// suit the other side. ex and ey are the syntax trees of x and y, used only in error messages.
func (comp *Compiler) newCompareFunc(op sql.Op, ex sql.Expr, x Operand, ey sql.Expr, y Operand) (compareFunc, error) {
	left, err := comp.convertConstant(ex, x, y.Column.Type)
	if err != nil {
		return nil, err
	}
	if y, err = comp.convertConstant(ey, y, left.Column.Type); err != nil {
		return nil, err
	}
	predicate := comparisons[op]
	return func(v sql.Value, c *Cursor) (bool, bool) {
		if left.isConstant {
			v = left.Eval(c) // the caller passed the unconverted constant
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
	compare, err := comp.newCompareFunc(e.Op, e.X, x, e.Y, y)
	return boolean(func(c *Cursor) (bool, bool) { return compare(x.Eval(c), c) }, x.isConstant && y.isConstant), err
}

// compileBetween compiles X [NOT] BETWEEN Low AND High as [NOT] (X >= Low AND X <= High). It
// evaluates X only once, or else each BETWEEN nested in X would double the cost.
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
	x = x.Coerce(low.Column.Type) // affects only a member of a JSON tag
	above, err := comp.newCompareFunc(sql.OpGe, e.X, x, e.Low, low)
	if err != nil {
		return Operand{}, err
	}
	below, err := comp.newCompareFunc(sql.OpLe, e.X, x, e.High, high)
	return boolean(func(c *Cursor) (is, known bool) {
		v := x.Eval(c)
		is, known = above(v, c)
		if is || !known { // otherwise the upper bound cannot change the result
			under, otherKnown := below(v, c)
			// Three-valued AND: the result is known if both sides are, or if the upper test is false.
			is, known = is && under, otherKnown && (known || !under)
		}
		return is != e.Not, known // NOT BETWEEN inverts the result
	}, x.isConstant && low.isConstant && high.isConstant), err
}

// convertConstant prepares x, compiled from e, for comparison with a value of type other:
//
//	x                   other                 result
//	numeric constant    FLOAT                 adjusted by adjustForFloat
//	text constant       TIMESTAMP             parsed as a time: ts > '2024-01-01'
//	text constant       FLOAT                 parsed as a number, then adjusted
//	text constant       another number        parsed as a BIGINT, or else a DOUBLE: n = '5'
//	non-constant text   number or TIMESTAMP   an error
//
// In all other cases, and if x is a NULL constant, it returns x unchanged.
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
	if err != nil || math.IsNaN(f) { // Compare would find NaN equal to every number
		return Operand{}, wrongTypeError(e, "not a number")
	}
	if other == sql.TypeFloat {
		f = adjustForFloat(f)
	}
	return double(f), nil
}

// double returns f as a constant of type DOUBLE.
func double(f float64) Operand {
	return constant(sql.Value{Type: sql.TypeDouble, Float: f}, fixedType(sql.TypeDouble))
}

// adjustForFloat returns the number to use in place of the constant f in a comparison with a FLOAT
// (32-bit) column. A FLOAT inserted as 2.4 is stored as 2.4000000953..., so an exact test for
// v = 2.4 would fail. The adjustment makes a FLOAT compare like its shortest decimal form.
//
// near is the float32 nearest to f, and written is its shortest decimal form, here 2.4:
//
//	f = 2.4          near itself, so v = f
//	f = 2.40000001   the float64 just above near, so v < f
//	f = 2.39999999   the float64 just below near, so v > f
func adjustForFloat(f float64) float64 {
	near := float32(f)
	if math.IsInf(float64(near), 0) || near != near { // beyond the range of FLOAT, or NaN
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

// Compare returns a negative number if a < b, zero if a = b, and a positive number if a > b. The
// values must both be text or both be non-text, and the caller handles NULL. Two integers are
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

// compareInts compares signed or unsigned integers. A BIGINT UNSIGNED of 2^63 or more is stored as
// a negative int64. Such large values exceed all others, and keep their order among themselves.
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
