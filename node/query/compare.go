package query

import (
	"cmp"
	"math"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// test compares v, the value of an operand at c, with another operand. A caller that has
// evaluated an operand once can so compare it with several others.
type test func(v sql.Value, c *cursor) (is, known bool)

// comparisons say which order of two values satisfies an operator.
var comparisons = map[sql.Op]func(order int) bool{
	sql.OpEq: func(c int) bool { return c == 0 }, sql.OpNe: func(c int) bool { return c != 0 },
	sql.OpLt: func(c int) bool { return c < 0 }, sql.OpLe: func(c int) bool { return c <= 0 },
	sql.OpGt: func(c int) bool { return c > 0 }, sql.OpGe: func(c int) bool { return c >= 0 },
}

// against prepares the comparison of x with y, which are written as ex and ey.
// Text that stands beside a time or a number is read as one.
func (k *compiler) against(op sql.Op, ex sql.Expr, x operand, ey sql.Expr, y operand) (test, error) {
	as, err := k.alike(ex, x, y.column.Type)
	if err != nil {
		return nil, err
	}
	if y, err = k.alike(ey, y, as.column.Type); err != nil {
		return nil, err
	}
	holds := comparisons[op]
	return func(v sql.Value, c *cursor) (bool, bool) {
		if as.fixed {
			v = as.eval(c)
		}
		other := y.eval(c)
		if v.IsNull() || other.IsNull() {
			return false, false
		}
		return holds(compareValues(v, other)), true
	}, nil
}

// comparison is x op y.
func (k *compiler) comparison(e *sql.Binary, x, y operand) (operand, error) {
	compare, err := k.against(e.Op, e.X, x, e.Y, y)
	return boolean(func(c *cursor) (bool, bool) { return compare(x.eval(c), c) }, x.fixed && y.fixed), err
}

// between evaluates X once, whatever it is: it may hold another BETWEEN.
func (k *compiler) between(e *sql.Between) (operand, error) {
	x, err := k.compile(e.X)
	if err != nil {
		return operand{}, err
	}
	low, err := k.compile(e.Low)
	if err != nil {
		return operand{}, err
	}
	high, err := k.compile(e.High)
	if err != nil {
		return operand{}, err
	}
	x = x.beside(low.column.Type)
	above, err := k.against(sql.OpGe, e.X, x, e.Low, low)
	if err != nil {
		return operand{}, err
	}
	below, err := k.against(sql.OpLe, e.X, x, e.High, high)
	return boolean(func(c *cursor) (is, known bool) {
		v := x.eval(c)
		is, known = above(v, c)
		if is || !known { // otherwise the other end changes nothing
			under, sure := below(v, c)
			is, known = is && under, sure && (known || !under)
		}
		return is != e.Not, known
	}, x.fixed && low.fixed && high.fixed), err
}

// alike converts a constant that is to be compared with a value of type other.
func (k *compiler) alike(e sql.Expr, x operand, other sql.Type) (operand, error) {
	isText := x.column.Type.Storage() == sql.StoreBytes
	switch {
	case other == sql.TypeFloat && x.fixed && !isText:
		if f, ok := number(k.value(x)); ok {
			return double(asFloat(f)), nil
		}
		return x, nil
	case !isText || other.Storage() == sql.StoreBytes || other == sql.TypeNull:
		return x, nil
	case !x.fixed:
		return operand{}, wrongType(e, "text is compared with "+other.String())
	}
	v := k.value(x)
	if v.IsNull() {
		return x, nil
	}
	if len(v.Text) > maxRereadBytes {
		return operand{}, wrongType(e, "too long for a number or a time")
	}
	if other == sql.TypeTimestamp {
		ts, err := sql.ParseTime(v.Text, k.moment.Zone, k.precision)
		return constant(instant(ts), column("", sql.TypeTimestamp)), err
	}
	if n, err := strconv.ParseInt(v.Text, 10, 64); err == nil && other != sql.TypeFloat {
		return constant(integer(n), column("", sql.TypeBigInt)), nil
	}
	f, err := strconv.ParseFloat(v.Text, 64)
	if err != nil || math.IsNaN(f) { // it would equal every number
		return operand{}, wrongType(e, "not a number")
	}
	if other == sql.TypeFloat {
		f = asFloat(f)
	}
	return double(f), nil
}

func double(f float64) operand {
	return constant(sql.Value{Type: sql.TypeDouble, Float: f}, column("", sql.TypeDouble))
}

// asFloat is the number that compares with the 32 bits of any FLOAT as f does
// with the decimal that this FLOAT is written as: 2.4 is the FLOAT that an INSERT
// made of 2.4, though that is a hair more.
func asFloat(f float64) float64 {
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

// compareValues orders two values of which both are text or both are not.
// Integers compare as integers: a float does not hold a BIGINT.
func compareValues(a, b sql.Value) int {
	switch {
	case a.Type == sql.TypeJSON && b.Type == sql.TypeJSON:
		return compareJSON(a.Text, b.Text)
	case a.Type.Storage() == sql.StoreBytes:
		return strings.Compare(a.Text, b.Text)
	case a.Type.Storage() == sql.StoreInts && b.Type.Storage() == sql.StoreInts:
		return compareInts(a, b)
	}
	x, _ := number(a)
	y, _ := number(b)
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
