package scan

import (
	"cmp"
	"math"
	"math/bits"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file defines the result of an aggregation (aggregate.go): groups of time windows, with one
// Aggregate for each column. Partial results of blocks, goroutines and shards are combined with Merge.
// The types are not safe for concurrent use.

// Group holds the non-empty windows of the rows that share a grouping key, in ascending time
// order. It is unrelated to a Raft group.
type Group struct {
	Key     string
	Windows []Window
}

// Window holds the aggregates of one group in one time window.
type Window struct {
	Start, End  int64
	Rows        int64
	First, Last int64       // timestamps of its first and last row
	Columns     []Aggregate // in the order of AggregateRequest.Columns
}

// add counts rows whose timestamps range from first to last.
func (w *Window) add(rows, first, last int64) {
	if w.Rows == 0 {
		w.First, w.Last = first, last
	}
	w.Rows += rows
	w.First, w.Last = min(w.First, first), max(w.Last, last)
}

// Merge adds another shard's result for the same group and window to w.
func (w *Window) Merge(o *Window) {
	if o.Rows > 0 {
		w.add(o.Rows, o.First, o.Last)
	}
	for i := range w.Columns {
		w.Columns[i].Merge(&o.Columns[i])
	}
}

// Aggregate holds the count, sum, min, max, first and last of the non-NULL values of a column.
type Aggregate struct {
	Type      sql.Type
	Count     int64
	SumInt    int64   // sum of integers modulo 2^64, like BIGINT (UNSIGNED); true counts as 1
	SumHigh   int64   // upper 64 bits of the 128-bit sum whose lower 64 bits are SumInt
	SumFloat  float64 // sum of FLOAT or DOUBLE values
	FirstTime int64   // timestamp of First; if several tables have it, First is from any of them
	LastTime  int64

	min, max, first, last block.Scalar
}

func (a *Aggregate) value(s block.Scalar) sql.Value {
	if a.Count == 0 {
		return sql.Value{}
	}
	return sql.Value{Type: a.Type, Int: s.Int, Float: s.Float, Text: s.Text}
}

// Min returns the smallest value, or NULL. Text is compared bytewise.
func (a *Aggregate) Min() sql.Value { return a.value(a.min) }

// Max returns the largest value, or NULL.
func (a *Aggregate) Max() sql.Value { return a.value(a.max) }

// First returns the value with the smallest timestamp, or NULL.
func (a *Aggregate) First() sql.Value { return a.value(a.first) }

// Last returns the value with the largest timestamp, or NULL.
func (a *Aggregate) Last() sql.Value { return a.value(a.last) }

// Sum returns the sum of the values as a BIGINT, BIGINT UNSIGNED or DOUBLE, or NULL.
func (a *Aggregate) Sum() sql.Value {
	switch {
	case a.Count == 0:
		return sql.Value{}
	case a.Type.Storage() == sql.StoreFloats:
		return sql.Value{Type: sql.TypeDouble, Float: a.SumFloat}
	case unsigned(a.Type):
		return sql.Value{Type: sql.TypeUBigInt, Int: a.SumInt}
	}
	return sql.Value{Type: sql.TypeBigInt, Int: a.SumInt}
}

// Merge adds the aggregate of the same column from another shard or table to a.
func (a *Aggregate) Merge(o *Aggregate) {
	if o.Count == 0 {
		return
	}
	if a.Count == 0 {
		*a = *o
		return
	}
	a.Count += o.Count
	a.addSum(o.SumHigh, o.SumInt)
	a.SumFloat += o.SumFloat
	if compare(a.Type, o.min, a.min) < 0 {
		a.min = o.min
	}
	if compare(a.Type, o.max, a.max) > 0 {
		a.max = o.max
	}
	if o.FirstTime < a.FirstTime {
		a.first, a.FirstTime = o.first, o.FirstTime
	}
	if o.LastTime > a.LastTime {
		a.last, a.LastTime = o.last, o.LastTime
	}
}

// compare orders two values of one type.
func compare(t sql.Type, a, b block.Scalar) int {
	switch {
	case t.Storage() == sql.StoreFloats:
		return cmp.Compare(a.Float, b.Float)
	case t.Storage() == sql.StoreBytes:
		return cmp.Compare(a.Text, b.Text)
	case t == sql.TypeUBigInt:
		return cmp.Compare(uint64(a.Int), uint64(b.Int))
	}
	return cmp.Compare(a.Int, b.Int)
}

func unsigned(t sql.Type) bool { return t >= sql.TypeUTinyInt && t <= sql.TypeUBigInt }

// textBytes returns the length of the texts that an aggregate holds.
func (a *Aggregate) textBytes() int {
	return len(a.min.Text) + len(a.max.Text) + len(a.first.Text) + len(a.last.Text)
}

// addValues adds values [lo, hi) of a column to an empty aggregate.
func (a *Aggregate) addValues(times []int64, c *sql.Values, lo, hi int) {
	if len(c.Nulls) > 0 || c.Type.Storage() == sql.StoreBytes || c.Type == sql.TypeUBigInt {
		a.addEach(times, c, lo, hi)
		return
	}
	a.Count = int64(hi - lo)
	a.FirstTime, a.LastTime = times[lo], times[hi-1]
	if c.Type.Storage() == sql.StoreInts {
		values := c.Ints[lo:hi]
		low, high, sum := values[0], values[0], int64(0)
		for _, v := range values {
			low, high, sum = min(low, v), max(high, v), sum+v
		}
		a.min.Int, a.max.Int, a.SumInt = low, high, sum
		a.first.Int, a.last.Int = values[0], values[len(values)-1]
		sumHigh, ok := sumHighBits(c.Type, a.Count, low, high, sum)
		if a.SumHigh = sumHigh; !ok {
			a.SumInt = 0
			for _, v := range values {
				a.addSum(signExtension(c.Type, v), v)
			}
		}
		return
	}
	values := c.Floats[lo:hi]
	low, high, sum := block.FloatStats(values)
	if math.IsNaN(sum) { // a NaN or opposite infinities: min and max may be wrong
		a.Count = 0
		a.addEach(times, c, lo, hi)
		return
	}
	a.min.Float, a.max.Float, a.SumFloat = low, high, sum
	a.first.Float, a.last.Float = values[0], values[len(values)-1]
}

// addEach is the slow path of addValues. It adds one value at a time, and handles NULLs, texts,
// BIGINT UNSIGNED and NaN.
func (a *Aggregate) addEach(times []int64, c *sql.Values, lo, hi int) {
	for i := lo; i < hi; i++ {
		if c.Nulls.Get(i) {
			continue
		}
		one := Aggregate{Type: c.Type, Count: 1, FirstTime: times[i], LastTime: times[i]}
		switch c.Type.Storage() {
		case sql.StoreInts:
			one.SumInt, one.SumHigh, one.min.Int = c.Ints[i], signExtension(c.Type, c.Ints[i]), c.Ints[i]
		case sql.StoreFloats:
			one.SumFloat, one.min.Float = c.Floats[i], c.Floats[i]
		default:
			one.min.Text = string(c.Bytes(i))
		}
		one.max, one.first, one.last = one.min, one.min, one.min
		a.Merge(&one)
	}
}

// Integer sums have 128 bits: the value is SumHigh*2^64 + uint64(SumInt). AVG is therefore
// correct even if SUM, which is a BIGINT, overflows. Eight nanosecond timestamps are enough to
// cause that overflow.

// addSum adds the 128-bit number sumHigh*2^64 + uint64(low) to the sum.
func (a *Aggregate) addSum(sumHigh, low int64) {
	sum, carry := bits.Add64(uint64(a.SumInt), uint64(low), 0)
	a.SumInt, a.SumHigh = int64(sum), a.SumHigh+sumHigh+int64(carry)
}

// signExtension returns the upper 64 bits of v when it is extended to 128 bits.
func signExtension(t sql.Type, v int64) int64 {
	if v < 0 && !unsigned(t) {
		return -1
	}
	return 0
}

// sumHighBits returns the upper 64 bits of the sum of count values in [low, high], given their sum
// modulo 2^64. ok is false if the range is too wide to determine them.
func sumHighBits(t sql.Type, count, low, high, sum int64) (sumHigh int64, ok bool) {
	if overflow, _ := bits.Mul64(uint64(count), uint64(high-low)); overflow != 0 {
		return 0, false
	}
	// The sum is a base, count*low, plus the offsets of the values from low. The total of the
	// offsets fits into 64 bits.
	baseHigh, baseLow := bits.Mul64(uint64(count), uint64(low))
	baseHigh += uint64(count * signExtension(t, low))
	_, carry := bits.Add64(baseLow, uint64(sum)-baseLow, 0)
	return int64(baseHigh + carry), true
}

// Mean returns the mean of count integers whose 128-bit sum is sumHigh*2^64 + uint64(sum).
func Mean(sumHigh, sum, count int64) float64 {
	high, low, sign := uint64(sumHigh), uint64(sum), 1.0
	if sumHigh < 0 { // negate first: the halves of a small negative sum would cancel as floats
		var borrow uint64
		low, borrow = bits.Sub64(0, low, 0)
		high, _ = bits.Sub64(0, high, borrow)
		sign = -1
	}
	return sign * (float64(high)*(1<<64) + float64(low)) / float64(count)
}
