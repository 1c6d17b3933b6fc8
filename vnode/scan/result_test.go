package scan

import (
	"math"
	"math/big"
	"math/rand/v2"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// AVG of eight nanosecond timestamps used to be negative, because their sum overflows a BIGINT. The
// mean must match arbitrary-precision arithmetic, whether values are added one by one, by their sum
// modulo 2^64, or by merging aggregates.
func TestMeanOfLargeIntegers(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, kind := range []sql.Type{sql.TypeBigInt, sql.TypeUBigInt, sql.TypeInt} {
		for _, spread := range []int{0, 3, 40, 63} {
			var both Aggregate
			exact, n := new(big.Int), 0
			for range 2 {
				c := sql.Values{Column: sql.Column{Type: kind}}
				times := make([]int64, 1+r.IntN(100))
				base := r.Int64() - r.Int64()
				for range times {
					v := base + r.Int64()>>(63-spread)
					if kind == sql.TypeInt {
						v = int64(int32(v))
					}
					c.Ints = append(c.Ints, v)
					one := big.NewInt(v)
					if kind == sql.TypeUBigInt {
						one.SetUint64(uint64(v))
					}
					exact.Add(exact, one)
				}
				n += len(times)
				part := Aggregate{Type: kind}
				part.addValues(times, &c, 0, len(times))
				both.Merge(&part)
			}
			want, _ := new(big.Float).Quo(new(big.Float).SetInt(exact), big.NewFloat(float64(n))).Float64()
			if got := Mean(both.SumHigh, both.SumInt, both.Count); math.Abs(got-want) > 1e-15*math.Abs(want) {
				t.Errorf("%s, spread %d: got %v, want %v", kind, spread, got, want)
			}
		}
	}
}
