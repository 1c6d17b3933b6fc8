package expr

import (
	"math"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file compiles IN and NOT IN. The set of constants is built during compilation and is
// read-only afterwards. A lookup in it must agree with the = operator.

// compileIn compiles x [NOT] IN (list). Constant items go into a hash set, because a list may have
// hundreds of thousands of items. Every other item becomes "OR x = item".
func (c *compiler) compileIn(e *sql.In, x *Expr) (*Expr, error) {
	if x.Column.Type == col.TypeJSON {
		return nil, sql.Unsupported("IN with a key of a JSON tag")
	}

	set := newValueSet(c.Memory)
	var rest []*Expr
	for _, item := range e.List {
		if err := c.Err(); err != nil {
			return nil, err
		}
		before := c.Memory.Used()
		y, err := c.compile(item)
		if err != nil {
			return nil, err
		}

		_, isLiteral := item.(*sql.Literal)
		inSet := y.isConstant && !y.hidesDigits() && (!x.hidesDigits() || !isLarge(asNumber(y.value)))
		if inSet && (y.isNull() || isBytes(y.Column.Type) || !isBytes(x.Column.Type) || isLiteral && c.convertsText(x)) {
			if y, err = c.convertOperand(item, y, x.Column.Type); err != nil {
				return nil, err
			}
			if err := c.checkComparison(e.X, x, y); err != nil {
				return nil, err
			}
			c.Memory.Free(c.Memory.Used() - before) // only the value is kept
			set.add(y.value)
			continue
		}

		switch same, err := c.comparison(sql.OpEq, e.X, x, item, y); {
		case err != nil:
			return nil, err
		case !same.isConstant:
			rest = append(rest, same)
		case same.isNull():
			set.null = true
		case same.value.Int != 0: // x is a quoted number, as in '10' IN (10)
			set.add(x.value)
		}
	}

	result := c.inSet(x, set)
	for _, same := range rest {
		result = c.logical(sql.OpOr, result, same)
	}
	if e.Not {
		result = c.not(result)
	}
	return result, nil
}

// inSet returns x IN set.
func (env *Env) inSet(x *Expr, set *valueSet) *Expr {
	if x.isNull() {
		return env.null(boolType)
	}
	result := env.node(boolType, []*Expr{x}, func(out *col.Values, b *Batch) {
		v, found := x.Eval(b), false
		for i := range alloc.Extend(out.Memory, &out.Ints, b.Rows) {
			repeats := i > 0 && len(v.Ints) > 0 && v.Ints[i] == v.Ints[i-1] && !v.Nulls.Get(i-1)
			if !repeats {
				found = set.has(v, i)
			}
			out.Ints[i] = bit(found)
			if !found && (set.null || set.hasNumbers() && isBytes(v.Type) && asNumber(v.Value(i)).IsNull()) {
				out.SetNull(i)
			}
		}
		copyNulls(out, v)
	})
	if x.isInput && !isBytes(x.Column.Type) {
		result.mayMatch = rangeFilter(x, func(low, high col.Value) bool {
			return asFloat(low) <= set.high && asFloat(high) >= set.low
		})
	}
	return result
}

// valueSet is a set of constants with the equality of Compare.
type valueSet struct {
	memory    *alloc.Allocator
	null      bool // the set contains NULL, so a miss yields NULL
	texts     map[string]bool
	ints      map[intKey]bool
	floats    map[float64]bool
	rounded   map[float64]bool // ints converted to float64, for lookups of floats
	low, high float64          // the range of the numbers
}

func newValueSet(m *alloc.Allocator) *valueSet {
	return alloc.New(m, valueSet{
		memory: m,
		texts:  map[string]bool{}, ints: map[intKey]bool{}, floats: map[float64]bool{}, rounded: map[float64]bool{},
		low: math.Inf(1), high: math.Inf(-1),
	})
}

// intKey represents any signed or unsigned 64-bit integer. large is set for a BIGINT
// UNSIGNED above the BIGINT range.
type intKey struct {
	bits  int64
	large bool
}

func intKeyOf(t col.Type, n int64) intKey { return intKey{n, t == col.TypeUBigInt && n < 0} }

func (s *valueSet) add(v col.Value) {
	f, isNumber := Number(v)
	if isNumber {
		s.low, s.high = min(s.low, f), max(s.high, f)
	}
	switch v.Type.Storage() {
	case col.StoreBytes:
		s.memory.Charge(int64(len(v.Text)))
		alloc.Put(s.memory, s.texts, v.Text, true)
	case col.StoreInts:
		alloc.Put(s.memory, s.ints, intKeyOf(v.Type, v.Int), true)
		alloc.Put(s.memory, s.rounded, f, true)
	case col.StoreFloats:
		alloc.Put(s.memory, s.floats, f, true)
	default:
		s.null = true
	}
}

// has reports whether a value of v is in the set.
func (s *valueSet) has(v *col.Values, row int) bool {
	if isBytes(v.Type) {
		return s.texts[string(v.Bytes(row))] || s.hasNumbers() && s.hasNumber(asNumber(v.Value(row)))
	}
	f := floatAt(v, row)
	return f >= s.low && f <= s.high && s.hasNumber(v.Value(row))
}

func (s *valueSet) hasNumbers() bool { return s.low <= s.high }

func (s *valueSet) hasNumber(v col.Value) bool {
	if v.IsNull() {
		return false
	}
	if isFloat(v.Type) {
		return s.floats[v.Float] || s.rounded[v.Float]
	}
	return s.ints[intKeyOf(v.Type, v.Int)] || s.floats[asFloat(v)]
}
