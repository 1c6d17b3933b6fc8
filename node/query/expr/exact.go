package expr

import (
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file keeps numbers from being rounded by an implicit conversion to DOUBLE. Where that conversion
// is unavoidable, Env.StrictText refuses it. The refusal depends on types and constants and not on
// stored values, so all vgroups decide alike.

// isLarge reports whether v is a number that a DOUBLE may not distinguish from the next integer.
func isLarge(v sql.Value) bool {
	f, _ := Number(v)
	return math.Abs(f) >= 1<<53
}

// mayRound reports whether x may hold a large integer.
func (x *Expr) mayRound() bool {
	switch x.Column.Type {
	case sql.TypeBigInt, sql.TypeUBigInt, sql.TypeTimestamp:
		return !x.isConstant || isLarge(x.value)
	}
	return x.Column.Type == sql.TypeJSON
}

func inexactError(e sql.Expr) error {
	return invalid(e, sql.CodeValueType, "it is evaluated as a DOUBLE, which is not exact above 2^53: "+
		"compare the tag itself with an integer, or CAST it to DOUBLE to accept rounding")
}

// checkExact applies StrictText to operands of e that are about to be converted to DOUBLE.
func (env *Env) checkExact(e sql.Expr, operands ...*Expr) error {
	if env.StrictText && slices.ContainsFunc(operands, (*Expr).mayRound) {
		return inexactError(e)
	}
	return nil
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
		return y.Column.Type == sql.TypeJSON && isLarge(x.value)
	case y.isConstant: // INSERT rounded a stored float in the same way
		return !x.isInput && isLarge(y.value)
	}
	return y.mayRound()
}
