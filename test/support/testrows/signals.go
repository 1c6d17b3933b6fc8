package testrows

import (
	"math"
	"math/rand/v2"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// A Signal is a kind of sensor data with one column.
type Signal struct {
	Name   string
	Type   col.Type
	Jitter int64 // a timestamp is late by up to this many thousandths of the interval
	// Value returns the value of row i. walk is a random walk with steps of about 1, and starts at 0.
	Value func(i int, walk float64) float64
}

// Signals are typical of a plant.
var Signals = []Signal{
	{"decimals", col.TypeDouble, 0, twoDecimals},
	{"jittered decimals", col.TypeDouble, 20, twoDecimals},
	{"widened decimals", col.TypeDouble, 0, func(i int, walk float64) float64 { return float64(float32(twoDecimals(i, walk))) }},
	{"scaled counts", col.TypeDouble, 0, func(_ int, walk float64) float64 { return math.Round(13000+3*walk) * 100 / 27648 }},
	{"switch", col.TypeDouble, 0, func(_ int, walk float64) float64 { return float64(int(1000+walk/100) % 2) }},
	{"widened floats", col.TypeDouble, 0, func(_ int, walk float64) float64 { return float64(float32(50 + 0.03*walk)) }},
	{"energy counter", col.TypeBigInt, 0, func(i int, walk float64) float64 { return 1e9 + 250*float64(i) + 5*walk }},
	{"percent gauge", col.TypeBigInt, 0, func(_ int, walk float64) float64 { return math.Abs(math.Mod(math.Abs(50+walk), 200) - 100) }},
}

func twoDecimals(_ int, walk float64) float64 { return math.Round(5000+3*walk) / 100 }

// Rows returns n rows of a column named v. The timestamps start at zero, and interval is a multiple of 1,000.
func (s Signal) Rows(rng *rand.Rand, n int, interval int64) *col.Rows {
	rows, walk := col.NewRows([]col.Column{{Name: "v", Type: s.Type}}, n), 0.0
	for i := range n {
		walk += rng.NormFloat64()
		rows.Timestamps = append(rows.Timestamps, int64(i)*interval+rng.Int64N(s.Jitter+1)*interval/1000)
		if c := &rows.Columns[0]; s.Type.Storage() == col.StoreInts {
			c.Ints = append(c.Ints, int64(s.Value(i, walk)))
		} else {
			c.Floats = append(c.Floats, s.Value(i, walk))
		}
	}
	return rows
}
