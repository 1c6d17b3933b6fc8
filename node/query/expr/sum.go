package expr

import (
	"math"
	"math/bits"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file implements the additive aggregates: COUNT, SUM, AVG and the variances.

func bindCount(c *call, a *Aggregate) error {
	if x := c.args[0]; x.isConstant && !x.isNull() {
		a.Args = nil
	}
	a.Column, a.State = bigintType, []col.Column{bigintType}
	a.create = func() Accumulator { return &counter{} }
	return nil
}

// counter counts the values of its argument, or the rows if it has none.
type counter struct{ states[int64] }

func (a *counter) Add(_ []int64, args []col.Values, runs []Run) error {
	var nulls col.Bitmap
	if len(args) > 0 {
		nulls = args[0].Nulls
	}
	for r := range denseRuns(runs, nulls) {
		a.groups[r.Group] += int64(r.To - r.From)
	}
	return nil
}

func (a *counter) AppendResult(dst *col.Values, group int32) error {
	dst.AppendInt(a.groups[group])
	return nil
}

func (a *counter) AppendState(dst []col.Values) {
	copy(alloc.Extend(dst[0].Memory, &dst[0].Ints, len(a.groups)), a.groups)
}

func (a *counter) Merge(state []col.Values, runs []Run) {
	for group, i := range eachRow(runs, nil) {
		a.groups[group] += state[0].Ints[i]
	}
}

func (a *counter) CanSummarize(*scan.Summary, []*scan.ColumnSummary) bool { return true }

func (a *counter) AddSummary(group int32, b *scan.Summary, args []*scan.ColumnSummary) {
	a.groups[group] += int64(b.Rows)
	if len(args) > 0 {
		a.groups[group] -= int64(args[0].Nulls)
	}
}

// sumType returns the type of a sum of values of type t.
func sumType(t col.Type) col.Column {
	switch {
	case isFloat(t):
		return doubleType
	case isUnsigned(t):
		return fixedType(col.TypeUBigInt)
	}
	return bigintType
}

// bindSum binds SUM and AVG.
func bindSum(c *call, a *Aggregate) error {
	t, average := a.Column.Type, c.function.Name == "avg"
	a.Column = sumType(t)
	if average {
		a.Column = doubleType
	}
	if isFloat(t) {
		a.State = []col.Column{bigintType, doubleType}
		a.create = func() Accumulator { return &floatSum{average: average} }
	} else {
		a.State = []col.Column{bigintType, bigintType, bigintType}
		a.create = func() Accumulator { return &intSum{call: c, average: average, signMask: signMask(t)} }
	}
	return nil
}

// floatSum computes SUM or AVG of floats.
type floatSum struct {
	states[floatTotal]
	average bool
}

type floatTotal struct {
	count int64
	sum   float64
}

func (t *floatTotal) add(count int64, sum float64) { t.count, t.sum = t.count+count, t.sum+sum }

func sumFloats(values []float64) (sum float64) {
	for _, v := range values {
		sum += v
	}
	return sum
}

func (a *floatSum) Add(_ []int64, args []col.Values, runs []Run) error {
	values := args[0].Floats
	for r := range denseRuns(runs, args[0].Nulls) {
		a.groups[r.Group].add(int64(r.To-r.From), sumFloats(values[r.From:r.To]))
	}
	return nil
}

func (a *floatSum) AppendResult(dst *col.Values, group int32) error {
	t := a.groups[group]
	if a.average {
		t.sum /= float64(t.count)
	}
	appendIf(dst, t.count > 0, double(t.sum))
	return nil
}

func (a *floatSum) AppendState(dst []col.Values) {
	counts := alloc.Extend(dst[0].Memory, &dst[0].Ints, len(a.groups))
	sums := alloc.Extend(dst[1].Memory, &dst[1].Floats, len(a.groups))
	for i, t := range a.groups {
		counts[i], sums[i] = t.count, t.sum
	}
}

func (a *floatSum) Merge(state []col.Values, runs []Run) {
	for group, i := range eachRow(runs, nil) {
		a.groups[group].add(state[0].Ints[i], state[1].Floats[i])
	}
}

func (a *floatSum) CanSummarize(b *scan.Summary, args []*scan.ColumnSummary) bool {
	return isSummarized(b, args[0])
}

func (a *floatSum) AddSummary(group int32, b *scan.Summary, args []*scan.ColumnSummary) {
	if s := args[0]; s.Nulls < b.Rows {
		a.groups[group].add(int64(b.Rows-s.Nulls), s.Sum.Float)
	}
}

// narrow converts a sum of the first argument to its SQL type.
func (c *call) narrow(sum int128) (col.Value, error) {
	t := sumType(c.args[0].Column.Type).Type
	if sum != widen(sum.low, signMask(t)) {
		return col.Value{}, errorAt(c.source, errcode.OutOfRange,
			"Value out of range: "+sql.Brief(c.source)+" does not fit into "+t.String())
	}
	return col.Value{Type: t, Int: sum.low}, nil
}

// intSum computes SUM or AVG of integers. Sums have 128 bits, so that AVG is correct even if SUM
// overflows. Eight nanosecond timestamps are enough to cause that overflow.
type intSum struct {
	states[intTotal]
	call     *call
	average  bool
	signMask int64
}

type intTotal struct {
	count int64
	sum   int128
}

func (t *intTotal) add(count int64, sum int128) { t.count, t.sum = t.count+count, t.sum.plus(sum) }

// sumInts adds fewer than 2^31 values. Values of 32 bits, the common case, cannot carry.
func sumInts(values []int64, signMask int64) (sum int128) {
	var low, used int64
	for _, v := range values {
		low, used = low+v, used|v
	}
	if used>>32 == 0 {
		return int128{low: low}
	}
	for _, v := range values {
		sum = sum.plus(widen(v, signMask))
	}
	return sum
}

func (a *intSum) Add(_ []int64, args []col.Values, runs []Run) error {
	values, mask := args[0].Ints, a.signMask
	for r := range denseRuns(runs, args[0].Nulls) {
		a.groups[r.Group].add(int64(r.To-r.From), sumInts(values[r.From:r.To], mask))
	}
	return nil
}

func (a *intSum) AppendResult(dst *col.Values, group int32) error {
	t := a.groups[group]
	if a.average {
		appendIf(dst, t.count > 0, double(t.sum.float()/float64(t.count)))
		return nil
	}
	sum, err := a.call.narrow(t.sum)
	appendIf(dst, t.count > 0, sum)
	return err
}

func (a *intSum) AppendState(dst []col.Values) {
	n := len(a.groups)
	counts := alloc.Extend(dst[0].Memory, &dst[0].Ints, n)
	highs := alloc.Extend(dst[1].Memory, &dst[1].Ints, n)
	lows := alloc.Extend(dst[2].Memory, &dst[2].Ints, n)
	for i, t := range a.groups {
		counts[i], highs[i], lows[i] = t.count, t.sum.high, t.sum.low
	}
}

func (a *intSum) Merge(state []col.Values, runs []Run) {
	for group, i := range eachRow(runs, nil) {
		a.groups[group].add(state[0].Ints[i], int128{state[1].Ints[i], state[2].Ints[i]})
	}
}

// CanSummarize reports whether the sum modulo 2^64 determines the sum. The sum is count*Min plus
// the offsets of the values from Min, so the total of those offsets must fit into 64 bits.
func (a *intSum) CanSummarize(b *scan.Summary, args []*scan.ColumnSummary) bool {
	s := args[0]
	overflow, _ := bits.Mul64(uint64(b.Rows-s.Nulls), uint64(s.Max.Int-s.Min.Int))
	return isSummarized(b, s) && overflow == 0
}

func (a *intSum) AddSummary(group int32, b *scan.Summary, args []*scan.ColumnSummary) {
	s := args[0]
	if count := int64(b.Rows - s.Nulls); count > 0 {
		high, low := bits.Mul64(uint64(count), uint64(s.Min.Int))
		base := int128{int64(high) + count*widen(s.Min.Int, a.signMask).high, int64(low)}
		a.groups[group].add(count, base.plus(int128{low: s.Sum.Int - base.low}))
	}
}

// moments holds the count, the mean and the sum of squared deviations of some numbers. Unlike a sum
// of squares, it stays accurate if the mean is large.
type moments struct{ count, mean, squares float64 }

// merge uses the pairwise update of Chan, Golub and LeVeque (1979).
func (m *moments) merge(o moments) {
	if o.count > 0 {
		delta, weight := o.mean-m.mean, o.count/(m.count+o.count)
		*m = moments{m.count + o.count, m.mean + delta*weight, m.squares + o.squares + m.count*weight*delta*delta}
	}
}

func (m moments) variance() float64        { return m.squares / m.count }
func (m moments) sampleVariance() float64  { return m.squares / max(m.count-1, 0) }
func (m moments) deviation() float64       { return math.Sqrt(m.variance()) }
func (m moments) sampleDeviation() float64 { return math.Sqrt(m.sampleVariance()) }

func bindDispersion(result func(moments) float64) aggregateFunc {
	return func(_ *call, a *Aggregate) error {
		a.Column, a.State = doubleType, []col.Column{doubleType, doubleType, doubleType}
		a.create = func() Accumulator { return &dispersion{result: result} }
		return nil
	}
}

// dispersion computes a variance or a standard deviation.
type dispersion struct {
	states[moments]
	result func(moments) float64
}

func (a *dispersion) Add(_ []int64, args []col.Values, runs []Run) error {
	v := &args[0]
	for r := range denseRuns(runs, v.Nulls) {
		m, origin := moments{count: float64(r.To - r.From)}, floatAt(v, int(r.From))
		for i := r.From; i < r.To; i++ {
			m.mean += floatAt(v, int(i)) - origin
		}
		m.mean = origin + m.mean/m.count
		for i := r.From; i < r.To; i++ {
			delta := floatAt(v, int(i)) - m.mean
			m.squares += delta * delta
		}
		a.groups[r.Group].merge(m)
	}
	return nil
}

func (a *dispersion) AppendResult(dst *col.Values, group int32) error {
	dst.AppendValue(finite(a.result(a.groups[group])))
	return nil
}

func (a *dispersion) AppendState(dst []col.Values) {
	for _, m := range a.groups {
		for i, f := range [...]float64{m.count, m.mean, m.squares} {
			dst[i].AppendFloat(f)
		}
	}
}

func (a *dispersion) Merge(state []col.Values, runs []Run) {
	for group, i := range eachRow(runs, nil) {
		a.groups[group].merge(moments{state[0].Floats[i], state[1].Floats[i], state[2].Floats[i]})
	}
}
