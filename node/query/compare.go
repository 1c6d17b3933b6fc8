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

// This file compiles comparisons, BETWEEN, IN and LIKE for the expression compiler in eval.go.
// Predicates use SQL's three-valued logic and return the pair (is, known). If known is false, the
// result is NULL and is has no meaning.

// compareFunc compares v, the value of an operand at c, with another operand. Taking a value lets
// the caller evaluate an operand once for several comparisons.
type compareFunc func(v sql.Value, c *cursor) (is, known bool)

// comparisons maps each operator to a predicate on the result of compareValues.
var comparisons = map[sql.Op]func(order int) bool{
	sql.OpEq: func(c int) bool { return c == 0 }, sql.OpNe: func(c int) bool { return c != 0 },
	sql.OpLt: func(c int) bool { return c < 0 }, sql.OpLe: func(c int) bool { return c <= 0 },
	sql.OpGt: func(c int) bool { return c > 0 }, sql.OpGe: func(c int) bool { return c >= 0 },
}

// compileTest compiles the comparison of x with y, whose source expressions are ex and ey.
// A string constant that is compared with a timestamp or number is converted to that type.
func (k *compiler) compileTest(op sql.Op, ex sql.Expr, x operand, ey sql.Expr, y operand) (compareFunc, error) {
	as, err := k.convertConstant(ex, x, y.column.Type)
	if err != nil {
		return nil, err
	}
	if y, err = k.convertConstant(ey, y, as.column.Type); err != nil {
		return nil, err
	}
	predicate := comparisons[op]
	return func(v sql.Value, c *cursor) (bool, bool) {
		if as.isConstant {
			v = as.eval(c)
		}
		other := y.eval(c)
		if v.IsNull() || other.IsNull() {
			return false, false
		}
		return predicate(compareValues(v, other)), true
	}, nil
}

// comparison compiles x op y.
func (k *compiler) comparison(e *sql.Binary, x, y operand) (operand, error) {
	compare, err := k.compileTest(e.Op, e.X, x, e.Y, y)
	return boolean(func(c *cursor) (bool, bool) { return compare(x.eval(c), c) }, x.isConstant && y.isConstant), err
}

// between compiles BETWEEN. It evaluates X only once, because X may contain another BETWEEN.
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
	x = x.coerce(low.column.Type)
	above, err := k.compileTest(sql.OpGe, e.X, x, e.Low, low)
	if err != nil {
		return operand{}, err
	}
	below, err := k.compileTest(sql.OpLe, e.X, x, e.High, high)
	return boolean(func(c *cursor) (is, known bool) {
		v := x.eval(c)
		is, known = above(v, c)
		if is || !known { // otherwise the upper bound cannot change the result
			under, otherKnown := below(v, c)
			is, known = is && under, otherKnown && (known || !under)
		}
		return is != e.Not, known
	}, x.isConstant && low.isConstant && high.isConstant), err
}

// convertConstant converts a constant that is to be compared with a value of type other.
func (k *compiler) convertConstant(e sql.Expr, x operand, other sql.Type) (operand, error) {
	isText := x.column.Type.Storage() == sql.StoreBytes
	switch {
	case other == sql.TypeFloat && x.isConstant && !isText:
		if f, ok := number(k.value(x)); ok {
			return double(adjustForFloat(f)), nil
		}
		return x, nil
	case !isText || other.Storage() == sql.StoreBytes || other == sql.TypeNull:
		return x, nil
	case !x.isConstant:
		return operand{}, wrongTypeError(e, "cannot compare text with "+other.String())
	}
	v := k.value(x)
	if v.IsNull() {
		return x, nil
	}
	if len(v.Text) > maxRereadBytes {
		return operand{}, wrongTypeError(e, "too long for a number or a time")
	}
	if other == sql.TypeTimestamp {
		ts, err := sql.ParseTime(v.Text, k.moment.Zone, k.precision)
		return constant(timestampValue(ts), column("", sql.TypeTimestamp)), err
	}
	if n, err := strconv.ParseInt(v.Text, 10, 64); err == nil && other != sql.TypeFloat {
		return constant(integer(n), column("", sql.TypeBigInt)), nil
	}
	f, err := strconv.ParseFloat(v.Text, 64)
	if err != nil || math.IsNaN(f) { // it would equal every number
		return operand{}, wrongTypeError(e, "not a number")
	}
	if other == sql.TypeFloat {
		f = adjustForFloat(f)
	}
	return double(f), nil
}

func double(f float64) operand {
	return constant(sql.Value{Type: sql.TypeDouble, Float: f}, column("", sql.TypeDouble))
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

// compareValues orders two values, which must both be text or both be non-text. Integers are
// compared exactly, because a float64 cannot represent every BIGINT.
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

// in compiles X [NOT] IN (list). Constant items go into a hash set, because a list may have
// hundreds of thousands of items and is evaluated for every row.
func (k *compiler) in(e *sql.In) (operand, error) {
	x, err := k.compile(e.X)
	if err != nil {
		return operand{}, err
	}
	if x.isJSONMember {
		return operand{}, unsupported("IN with a key of a JSON tag")
	}
	set := newValueSet()
	var rest []compareFunc // X = item, for the items that are not in the set
	isConstant := x.isConstant
	for _, item := range e.List {
		y, err := k.compile(item)
		if err != nil {
			return operand{}, err
		}
		if y, err = k.convertConstant(item, y, x.column.Type); err != nil {
			return operand{}, err
		}
		if y.isConstant && sameKind(x.column.Type, y.column.Type) {
			set.add(k.value(y))
			continue
		}
		equal, err := k.compileTest(sql.OpEq, e.X, x, item, y)
		if err != nil {
			return operand{}, err
		}
		rest, isConstant = append(rest, equal), isConstant && y.isConstant
	}
	return boolean(func(c *cursor) (is, known bool) {
		v := x.eval(c)
		if v.IsNull() {
			return false, false
		}
		found, known := set.has(v), !set.null
		for i := 0; i < len(rest) && !found; i++ {
			is, otherKnown := rest[i](v, c)
			found, known = is && otherKnown, known && otherKnown
		}
		return found != e.Not, found || known
	}, isConstant), nil
}

// sameKind reports whether values of a and b can be compared without conversion.
func sameKind(a, b sql.Type) bool {
	return a == sql.TypeNull || b == sql.TypeNull || (a.Storage() == sql.StoreBytes) == (b.Storage() == sql.StoreBytes)
}

// valueSet is a set of constants with the equality of compareValues.
type valueSet struct {
	null    bool // the set contains NULL, so a miss yields NULL
	texts   map[string]bool
	ints    map[intKey]bool
	floats  map[float64]bool
	rounded map[float64]bool // ints converted to float64, for lookups of floats
}

func newValueSet() *valueSet {
	return &valueSet{texts: map[string]bool{}, ints: map[intKey]bool{}, floats: map[float64]bool{}, rounded: map[float64]bool{}}
}

// intKey represents any signed or unsigned 64-bit integer. large is set for a BIGINT
// UNSIGNED above the BIGINT range.
type intKey struct {
	bits  int64
	large bool
}

func intKeyOf(v sql.Value) intKey {
	return intKey{v.Int, v.Type == sql.TypeUBigInt && v.Int < 0}
}

func (s *valueSet) add(v sql.Value) {
	switch v.Type.Storage() {
	case sql.StoreBytes:
		s.texts[v.Text] = true
	case sql.StoreInts:
		f, _ := number(v)
		s.ints[intKeyOf(v)] = true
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
		return s.ints[intKeyOf(v)] || s.floats[f]
	}
	return s.floats[v.Float] || s.rounded[v.Float]
}

// maxRereadBytes bounds a constant that an expression reads many times: either side of LIKE when it
// backtracks, and a quoted number or time for each item of IN. Without the bound, their cost
// would be the square of the statement's length.
const maxRereadBytes = 256

// compileLike compiles x LIKE y and x NOT LIKE y.
func compileLike(e *sql.Binary, x, y operand) (operand, error) {
	for _, o := range []operand{x, y} {
		if t := o.column.Type; t != sql.TypeVarchar && t != sql.TypeNChar && t != sql.TypeNull {
			return operand{}, &sql.Error{Code: sql.CodeOperand, Text: "Invalid operation: " + sql.Brief(e) + ": LIKE requires text, not " + t.String()}
		}
		if o.isConstant && o.column.Length > maxRereadBytes {
			return operand{}, &sql.Error{Code: sql.CodeOperand, Text: fmt.Sprintf("Invalid operation: a LIKE constant has %d bytes, at most %d", o.column.Length, maxRereadBytes)}
		}
	}
	return boolean(func(c *cursor) (bool, bool) {
		a, b := x.eval(c), y.eval(c)
		return like(a.Text, b.Text, c.isCancelled) == (e.Op == sql.OpLike), !a.IsNull() && !b.IsNull()
	}, x.isConstant && y.isConstant), nil
}

// stepsPerCancelCheck is the number of steps between cancellation checks in like, about 0.1 ms.
const stepsPerCancelCheck = 1 << 15

// like reports whether s matches a LIKE pattern: % matches any text, _ matches one character,
// and a backslash escapes the next character. It backtracks only to the last %, so it takes
// O(len(s) * len(pattern)) time at worst. It returns false early if cancelled returns true.
func like(s, pattern string, cancelled func() bool) bool {
	at, from := 0, 0             // positions in s and pattern
	retryAt, retryFrom := -1, -1 // backtracking positions, after the last %
	for steps := 1; at < len(s) || from < len(pattern); steps++ {
		if steps%stepsPerCancelCheck == 0 && cancelled() {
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
		retryAt++ // % consumes one more byte, then skips to the next possible match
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

// matchOne matches the start of s against one pattern element other than %. It returns the
// bytes consumed from s and from pattern; width is zero if there is no match.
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
