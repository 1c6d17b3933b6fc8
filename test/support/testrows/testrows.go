// Package testrows provides sample columns and rows for the tests of vnode and its subpackages.
// Golden files depend on their exact values.
package testrows

import (
	"math"
	"math/rand/v2"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// SensorColumns are the columns of Sensor and Noisy.
var SensorColumns = []sql.Column{{Name: "v", Type: sql.TypeDouble}, {Name: "n", Type: sql.TypeInt}}

// AllColumns has a column for each way in which values are stored.
var AllColumns = []sql.Column{
	{Name: "b", Type: sql.TypeBool}, {Name: "i", Type: sql.TypeInt}, {Name: "l", Type: sql.TypeBigInt},
	{Name: "u", Type: sql.TypeUBigInt}, {Name: "f", Type: sql.TypeFloat}, {Name: "d", Type: sql.TypeDouble},
	{Name: "s", Type: sql.TypeVarchar, Length: 64}, {Name: "c", Type: sql.TypeNChar, Length: 8},
	{Name: "t", Type: sql.TypeTimestamp},
}

// Sensor returns typical sensor data with one row per second. The double is a slow wave with
// noise and two decimals. The integer is one of ten random values.
func Sensor(n int, start int64, jitter int) *sql.Rows {
	rng := rand.New(rand.NewPCG(uint64(n), uint64(jitter)))
	r := sql.NewRows(SensorColumns, n)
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
func Noisy(n int) *sql.Rows {
	rng := rand.New(rand.NewPCG(1, 2))
	r := Sensor(n, 1_700_000_000_000, 0)
	for i := range r.Columns[0].Floats {
		r.Columns[0].Floats[i] = 20 + rng.Float64()
	}
	return r
}

// TableColumns returns a timestamp column followed by columns.
func TableColumns(columns ...sql.Column) []sql.Column {
	return append([]sql.Column{{Name: "ts", Type: sql.TypeTimestamp, Length: 8}}, columns...)
}
