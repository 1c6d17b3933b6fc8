package fit

import (
	"fmt"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// Number converts a value between numeric types, and reports whether the result is exactly the same
// number. A value is an integer, or the math.Float64bits of a finite float.
func Number(value uint64, from, to col.Type) (_ uint64, exact bool) {
	x := math.Float64frombits(value)
	if from == col.TypeUBigInt {
		x = float64(value)
	} else if from.Integer() {
		x = float64(int64(value))
	}
	whole, isWhole := integerOf(x)
	if !to.Integer() {
		rounded := from.Integer() && whole != value
		return math.Float64bits(x), !rounded && to.HoldsFloat(x)
	}
	if from.Integer() {
		whole, isWhole = value, true
	}
	if to == col.TypeUBigInt {
		return whole, isWhole && x >= 0
	}
	overflows := x > 0 && int64(whole) < 0
	return whole, isWhole && !overflows && to.HoldsInt(int64(whole))
}

// integerOf returns x as an int64 or uint64, or zero and false if it is neither.
func integerOf(x float64) (uint64, bool) {
	switch {
	case x != math.Trunc(x), x < -0x1p63, x >= 0x1p64:
		return 0, false
	case x < 0:
		return uint64(int64(x)), true
	}
	return uint64(x), true
}

// InexactError reports a value for which Number has failed.
func InexactError(column col.Column, from col.Type) error {
	return fmt.Errorf("field type conflict: %q is %s, which cannot hold this %s exactly", column.Name, column.Type, from)
}
