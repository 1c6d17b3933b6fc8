package fit

import (
	"math"
	"math/big"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// encode returns x as a value of type t, if t can hold it.
func encode(x *big.Float, t col.Type) (uint64, bool) {
	if t == col.TypeUBigInt {
		u, accuracy := x.Uint64()
		return u, x.IsInt() && accuracy == big.Exact
	}
	if t.Integer() {
		i, accuracy := x.Int64()
		return uint64(i), accuracy == big.Exact && t.HoldsInt(i)
	}
	f, accuracy := x.Float64()
	return math.Float64bits(f), accuracy == big.Exact && t.HoldsFloat(f)
}

func TestNumberAgreesWithExactArithmetic(t *testing.T) {
	types := []col.Type{col.TypeTinyInt, col.TypeInt, col.TypeBigInt, col.TypeUTinyInt, col.TypeUInt, col.TypeUBigInt, col.TypeFloat, col.TypeDouble}
	var numbers []*big.Float
	for exponent := range 130 {
		for _, offset := range []float64{-1, 0, 0.5, 1} {
			for _, sign := range []float64{-1, 1} {
				numbers = append(numbers, new(big.Float).SetPrec(200).Add(big.NewFloat(math.Ldexp(sign, exponent)), big.NewFloat(offset)))
			}
		}
	}
	for _, x := range numbers {
		for _, from := range types {
			value, valid := encode(x, from)
			if !valid {
				continue
			}
			for _, to := range types {
				want, fits := encode(x, to)
				if got, exact := Number(value, from, to); exact != fits || fits && got != want {
					t.Errorf("%v from %s to %s: got %#x, %t, want %#x, %t", x, from, to, got, exact, want, fits)
				}
			}
		}
	}
}
