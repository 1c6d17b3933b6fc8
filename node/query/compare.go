package query

import (
	"cmp"
	"fmt"
	"math"
	"strconv"
	"strings"
	"unicode/utf8"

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

// in prepares X [NOT] IN (list). Constants, which is what lists are made of,
// become a set: a list may have hundreds of thousands of items and is met once
// for every row.
func (k *compiler) in(e *sql.In) (operand, error) {
	x, err := k.compile(e.X)
	if err != nil {
		return operand{}, err
	}
	if x.member {
		return operand{}, unsupported("IN with a key of a JSON tag")
	}
	set := newValueSet()
	var rest []test // X = item, for items that are no constants of X's kind
	fixed := x.fixed
	for _, item := range e.List {
		y, err := k.compile(item)
		if err != nil {
			return operand{}, err
		}
		if y, err = k.alike(item, y, x.column.Type); err != nil {
			return operand{}, err
		}
		if y.fixed && sameKind(x.column.Type, y.column.Type) {
			set.add(k.value(y))
			continue
		}
		equal, err := k.against(sql.OpEq, e.X, x, item, y)
		if err != nil {
			return operand{}, err
		}
		rest, fixed = append(rest, equal), fixed && y.fixed
	}
	return boolean(func(c *cursor) (is, known bool) {
		v := x.eval(c)
		if v.IsNull() {
			return false, false
		}
		found, known := set.has(v), !set.null
		for i := 0; i < len(rest) && !found; i++ {
			is, sure := rest[i](v, c)
			found, known = is && sure, known && sure
		}
		return found != e.Not, found || known
	}, fixed), nil
}

// sameKind reports whether values of two types are compared as they are.
func sameKind(a, b sql.Type) bool {
	return a == sql.TypeNull || b == sql.TypeNull || (a.Storage() == sql.StoreBytes) == (b.Storage() == sql.StoreBytes)
}

// valueSet holds constants and finds what compareValues takes for equal to one
// of them.
type valueSet struct {
	null    bool // NULL is among them: what is not found is not known
	texts   map[string]bool
	ints    map[wholeNumber]bool
	floats  map[float64]bool
	rounded map[float64]bool // ints, as a float meets them
}

func newValueSet() *valueSet {
	return &valueSet{texts: map[string]bool{}, ints: map[wholeNumber]bool{}, floats: map[float64]bool{}, rounded: map[float64]bool{}}
}

// wholeNumber is any integer: bits of a BIGINT, or, if large, of a BIGINT
// UNSIGNED that is not a BIGINT.
type wholeNumber struct {
	bits  int64
	large bool
}

func wholeOf(v sql.Value) wholeNumber {
	return wholeNumber{v.Int, v.Type == sql.TypeUBigInt && v.Int < 0}
}

func (s *valueSet) add(v sql.Value) {
	switch v.Type.Storage() {
	case sql.StoreBytes:
		s.texts[v.Text] = true
	case sql.StoreInts:
		f, _ := number(v)
		s.ints[wholeOf(v)] = true
		s.rounded[f] = true
	case sql.StoreFloats:
		s.floats[v.Float] = true
	default:
		s.null = true
	}
}

// has reports whether v, which is not NULL, is in the set.
func (s *valueSet) has(v sql.Value) bool {
	switch v.Type.Storage() {
	case sql.StoreBytes:
		return s.texts[v.Text]
	case sql.StoreInts:
		f, _ := number(v)
		return s.ints[wholeOf(v)] || s.floats[f]
	}
	return s.floats[v.Float] || s.rounded[v.Float]
}

// maxRereadBytes bounds a constant that an expression reads many times: either side of LIKE when it
// backtracks, and a quoted number or time for each item of IN. Without the bound, their cost
// would be the square of the statement's length.
const maxRereadBytes = 256

// likeness is x LIKE y, or NOT LIKE.
func likeness(e *sql.Binary, x, y operand) (operand, error) {
	for _, o := range []operand{x, y} {
		if t := o.column.Type; t != sql.TypeVarchar && t != sql.TypeNChar && t != sql.TypeNull {
			return operand{}, &sql.Error{Code: sql.CodeOperand, Text: "Invalid operation: " + sql.Brief(e) + ": LIKE is for text, not for " + t.String()}
		}
		if o.fixed && o.column.Length > maxRereadBytes {
			return operand{}, &sql.Error{Code: sql.CodeOperand, Text: fmt.Sprintf("Invalid operation: a constant of LIKE has %d bytes, at most %d", o.column.Length, maxRereadBytes)}
		}
	}
	return boolean(func(c *cursor) (bool, bool) {
		a, b := x.eval(c), y.eval(c)
		return like(a.Text, b.Text, c.left) == (e.Op == sql.OpLike), !a.IsNull() && !b.IsNull()
	}, x.fixed && y.fixed), nil
}

// stepsAtOnce is how far like goes without asking whether anybody waits: a tenth
// of a millisecond.
const stepsAtOnce = 1 << 15

// like reports whether s matches a pattern of LIKE: % is any text, _ any
// character, a backslash takes the next character as it is. It goes back at
// most to the last %, so its time is the product of the two lengths at worst;
// it gives up when gone says so.
func like(s, pattern string, gone func() bool) bool {
	at, from := 0, 0             // how far s and pattern match
	retryAt, retryFrom := -1, -1 // where to go on if they no longer do: after the last %
	for steps := 1; at < len(s) || from < len(pattern); steps++ {
		if steps%stepsAtOnce == 0 && gone() {
			return false
		}
		if from < len(pattern) && pattern[from] == '%' {
			from++
			if from == len(pattern) {
				return true
			}
			retryAt, retryFrom = at, from
			continue
		}
		if size, width := matchOne(s[at:], pattern[from:]); width > 0 {
			at += size
			from += width
			continue
		}
		if retryAt < 0 || retryAt >= len(s) {
			return false
		}
		retryAt++ // % takes one byte more, or all to the next that can begin a match
		if b := pattern[retryFrom]; b != '_' && b != '\\' {
			skip := strings.IndexByte(s[retryAt:], b)
			if skip < 0 {
				return false
			}
			retryAt += skip
		}
		at, from = retryAt, retryFrom
	}
	return true
}

// matchOne matches the start of s with one element of a pattern that is no %:
// how much of both it took, zero width if it does not match.
func matchOne(s, pattern string) (size, width int) {
	if s == "" || pattern == "" {
		return 0, 0
	}
	switch {
	case pattern[0] == '_':
		_, size = utf8.DecodeRuneInString(s)
		return size, 1
	case pattern[0] == '\\' && len(pattern) > 1:
		if s[0] == pattern[1] {
			return 1, 2
		}
		return 0, 0
	case s[0] == pattern[0]:
		return 1, 1
	}
	return 0, 0
}
