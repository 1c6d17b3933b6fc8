package expr

import (
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file keeps numbers from being rounded by an implicit conversion to DOUBLE. Where that conversion
// is unavoidable, Env.StrictText refuses it. The refusal depends on types and constants and not on
// stored values, so all vgroups decide alike.

// isLarge reports whether v is a number that a DOUBLE may not distinguish from the next integer.
func isLarge(v col.Value) bool {
	f, _ := Number(v)
	return math.Abs(f) >= 1<<53
}

// mayRound reports whether x may hold a large integer.
func (x *Expr) mayRound() bool {
	switch x.Column.Type {
	case col.TypeBigInt, col.TypeUBigInt, col.TypeTimestamp:
		return !x.isConstant || isLarge(x.value)
	}
	return x.Column.Type == col.TypeJSON
}

func inexactError(e sql.Expr) error {
	return invalid(e, errcode.ValueType, "it is evaluated as a DOUBLE, which is not exact above 2^53: "+
		"compare the tag itself with an integer, or CAST it to DOUBLE to accept rounding")
}

// checkExact applies StrictText to operands of e that are about to be converted to DOUBLE.
func (env *Env) checkExact(e sql.Expr, operands ...*Expr) error {
	if env.StrictText && slices.ContainsFunc(operands, (*Expr).mayRound) {
		return inexactError(e)
	}
	return nil
}

// bound returns the largest magnitude of a number that is computed from integers and constants. It is
// zero for a stored float or a CAST to one. A function has the largest bound of its arguments, unless it
// calls boundResult.
func (x *Expr) bound() float64 {
	switch {
	case x.isConstant:
		f, _ := Number(x.value)
		return math.Abs(f)
	case isFloat(x.Column.Type):
		return x.floatBound
	}
	return math.Ldexp(1, 8*x.Column.Type.Width())
}

// isApproximate reports whether x comes from a float, of which users expect rounding.
func (x *Expr) isApproximate() bool { return !x.isConstant && x.bound() == 0 }

// operatorBound returns the bound of "x op y". It takes a divisor that is not constant for an integer.
func operatorBound(op sql.Op, x, y *Expr) float64 {
	a, b := x.bound(), y.bound()
	switch op {
	case sql.OpMul:
		return a * b
	case sql.OpMod:
		return min(a, b)
	case sql.OpDiv:
		if y.isConstant && b != 0 {
			return a / b
		}
		return a
	}
	return a + b
}

// boundResult sets the bound of the result of e, and applies StrictText to it and to the operands.
func (env *Env) boundResult(e sql.Expr, result *Expr, bound float64, operands ...*Expr) error {
	result.floatBound = max(bound, 1)
	if slices.ContainsFunc(operands, (*Expr).isApproximate) {
		result.floatBound = 0
	}
	if env.StrictText && isLarge(double(result.bound())) {
		return inexactError(e)
	}
	return env.checkExact(e, operands...)
}

// checkComparison applies StrictText to the prepared operands of a comparison.
func (env *Env) checkComparison(e sql.Expr, x, y *Expr) error {
	inexact := comparesRounded(x, y) || comparesRounded(y, x)
	if env.StrictText && inexact {
		return inexactError(e)
	}
	return nil
}

// comparesRounded reports whether x is a float that rounding may make equal to y.
func comparesRounded(x, y *Expr) bool {
	switch {
	case !isFloat(x.Column.Type):
		return false
	case x.isConstant: // convertOperand has handled the other types
		return y.Column.Type == col.TypeJSON && isLarge(x.value)
	case y.isConstant: // INSERT rounded a stored float in the same way
		return !x.isInput && isLarge(y.value)
	}
	return y.mayRound()
}

// Alternative is one source of a value: a branch of CASE, or a column of one query of a UNION.
type Alternative struct {
	Type     col.Type
	Constant col.Value // NULL unless the value is known
}

// fits reports whether t, which is BIGINT UNSIGNED or FLOAT, holds every value of a exactly.
func (a Alternative) fits(t col.Type) bool {
	switch v := a.Constant; {
	case a.Type == t, a.Type == col.TypeNull:
		return true
	case t == col.TypeUBigInt:
		isNatural := v.Type.Integer() && v.Int >= 0
		return isNatural || isUnsigned(a.Type)
	default:
		return v.Type.Numeric() && !isLarge(v) && Compare(convertNumber(v, t), v) == 0
	}
}

// NarrowType refines common, the CommonType of the alternatives: a constant that fits does not turn
// a BIGINT UNSIGNED or a FLOAT into a DOUBLE.
func NarrowType(common col.Column, alternatives []Alternative) col.Column {
	i := slices.IndexFunc(alternatives, func(a Alternative) bool { return a.Type == col.TypeUBigInt || a.Type == col.TypeFloat })
	if i < 0 || common.Type != col.TypeDouble {
		return common
	}
	t := alternatives[i].Type
	if slices.ContainsFunc(alternatives, func(a Alternative) bool { return !a.fits(t) }) {
		return common
	}
	return col.Column{Name: common.Name, Type: t, Length: t.Width()}
}

// ExactInteger returns the value of e if it is a literal of a whole number, such as 9007199254740993.0,
// and the type to is stored as an integer. A conversion by way of DOUBLE would lose the last digits.
func ExactInteger(e sql.Expr, to col.Type) (col.Value, bool) {
	l, ok := e.(*sql.Literal)
	if !ok || to.Storage() != col.StoreInts || !isFloat(l.Value.Type) {
		return col.Value{}, false
	}
	return wholeNumber(l)
}

// wholeNumber reads the digits of a number, which may be quoted, as a 64-bit integer if it is one.
func wholeNumber(l *sql.Literal) (col.Value, bool) {
	v, err := sql.TimeContext{}.Comparand(l, col.TypeBigInt, 0) // the precision applies only to times
	return v, err == nil && v.Type.Integer()
}
