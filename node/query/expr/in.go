package expr

import "github.com/tarbitrator/tarbitrator/internal/sql"

// This file compiles IN and NOT IN. The set of constants is built during compilation and is
// read-only afterwards. A lookup in it must agree with the = operator.

// compileIn compiles X [NOT] IN (list). Constant items go into a hash set, because a list may have
// hundreds of thousands of items and is evaluated for every row.
func (comp *Compiler) compileIn(e *sql.In) (Operand, error) {
	x, err := comp.Compile(e.X)
	if err != nil {
		return Operand{}, err
	}
	if x.IsJSONMember {
		return Operand{}, sql.Unsupported("IN with a key of a JSON tag")
	}
	set := newValueSet()
	var rest []compareFunc // X = item, for the items that are not in the set
	isConstant := x.isConstant
	for _, item := range e.List {
		y, err := comp.Compile(item)
		if err != nil {
			return Operand{}, err
		}
		if y, err = comp.convertConstant(item, y, x.Column.Type); err != nil {
			return Operand{}, err
		}
		if y.isConstant && sameKind(x.Column.Type, y.Column.Type) {
			set.add(comp.value(y))
			continue
		}
		equal, err := comp.newCompareFunc(sql.OpEq, e.X, x, item, y)
		if err != nil {
			return Operand{}, err
		}
		rest, isConstant = append(rest, equal), isConstant && y.isConstant
	}
	// SQL's three-valued logic applies: known is false if the result is NULL.
	return boolean(func(c *Cursor) (is, known bool) {
		v := x.Eval(c)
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

// valueSet is a set of constants with the equality of Compare.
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
		f, _ := Number(v)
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
		f, _ := Number(v)
		return s.ints[intKeyOf(v)] || s.floats[f]
	}
	return s.floats[v.Float] || s.rounded[v.Float]
}
