// Package testrows provides sample columns and rows for the tests of vnode and its subpackages.
// Golden files depend on their exact values.
package testrows

import (
	"math"
	"math/rand/v2"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// SensorColumns are the columns of Sensor and Noisy.
var SensorColumns = []col.Column{{Name: "v", Type: col.TypeDouble}, {Name: "n", Type: col.TypeInt}}

// AllColumns has a column for each way in which values are stored.
var AllColumns = []col.Column{
	{Name: "b", Type: col.TypeBool}, {Name: "i", Type: col.TypeInt}, {Name: "l", Type: col.TypeBigInt},
	{Name: "u", Type: col.TypeUBigInt}, {Name: "f", Type: col.TypeFloat}, {Name: "d", Type: col.TypeDouble},
	{Name: "s", Type: col.TypeVarchar, Length: 64}, {Name: "c", Type: col.TypeNChar, Length: 8},
	{Name: "t", Type: col.TypeTimestamp},
}

// Sensor returns typical sensor data with one row per second. The double is a slow wave with
// noise and two decimals. The integer is one of ten random values.
func Sensor(n int, start int64, jitter int) *col.Rows {
	rng := rand.New(rand.NewPCG(uint64(n), uint64(jitter)))
	r := col.NewRows(SensorColumns, n)
	for i := range n {
		ts := start + int64(i)*1000
		if jitter > 0 {
			ts += int64(rng.IntN(2*jitter+1) - jitter)
		}
		v := 20 + 5*math.Sin(float64(i)/500) + rng.Float64()
		r.Timestamps = append(r.Timestamps, ts)
		r.Columns[0].Floats = append(r.Columns[0].Floats, math.Round(v*100)/100)
		r.Columns[1].Ints = append(r.Columns[1].Ints, int64(rng.IntN(10)))
	}
	return r
}

// Noisy is like Sensor, but the doubles are not short decimals.
func Noisy(n int) *col.Rows {
	rng := rand.New(rand.NewPCG(1, 2))
	r := Sensor(n, 1_700_000_000_000, 0)
	for i := range r.Columns[0].Floats {
		r.Columns[0].Floats[i] = 20 + rng.Float64()
	}
	return r
}

// TableColumns returns a timestamp column followed by columns.
func TableColumns(columns ...col.Column) []col.Column {
	return append([]col.Column{{Name: "ts", Type: col.TypeTimestamp, Length: 8}}, columns...)
}
