package block

import (
	"math"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// MODIFY COLUMN turns an integer column into DOUBLE without rewriting its blocks. The Decoder converts
// their values whenever the output column is DOUBLE, so no reader sees the integers.

// toDouble returns the DOUBLE that is nearest to an integer of the stored type.
func toDouble(n int64, stored col.Type) float64 {
	if stored == col.TypeUBigInt {
		return float64(uint64(n))
	}
	return float64(n)
}

// appendInt appends a stored integer to v, which has the stored type or DOUBLE.
func appendInt(v *col.Values, n int64, stored col.Type) {
	if v.Type == col.TypeDouble {
		v.Floats = append(v.Floats, toDouble(n, stored))
	} else {
		v.Ints = append(v.Ints, n)
	}
}

// convertInts moves the integers that were decoded into a DOUBLE column to v.Floats.
func convertInts(v *col.Values, stored col.Type) {
	v.Floats = Resize(v.Floats, len(v.Ints))
	for i, n := range v.Ints {
		v.Floats[i] = toDouble(n, stored)
	}
	v.Ints = v.Ints[:0]
}

// ConvertAggregates turns the aggregates of an integer column into those of its values as DOUBLE. It
// discards them if the sum could be inexact.
func (c *ColumnHeader) ConvertAggregates(stored col.Type) {
	const limit = 1 << 53 / MaxRows
	for _, s := range [...]*Scalar{&c.Min, &c.Max, &c.First, &c.Last, &c.Sum} {
		*s = Scalar{Float: toDouble(s.Int, stored)}
	}
	// The order of Min and Max is that of signed integers.
	if max(math.Abs(c.Min.Float), math.Abs(c.Max.Float)) > limit {
		c.HasAggregates = false
	}
}
