package expr

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file implements the exact aggregates of a distribution: PERCENTILE and HISTOGRAM.

// formatFixed prints f with six decimals, in at most maxNumberChars bytes.
func formatFixed(f float64) string {
	if math.Abs(f) >= 1e21 {
		return strconv.FormatFloat(f, 'e', 6, 64)
	}
	return strconv.FormatFloat(f, 'f', 6, 64)
}

// interpolate returns the value at the given fraction of the way from a to b.
func interpolate(a, b, fraction float64) float64 {
	if fraction == 0 {
		return a
	}
	return a + (b-a)*fraction
}

// percentiles keeps all values of each group. They are also its partial state, so that the keys of a group
// are not sent with each of its rows. The size of a page bounds that state, and its declared length does not.
type percentiles struct {
	states[[]float64]
	percents []*Expr // constants
	env      *Env
}

const floatBytes = 8

func bindPercentile(c *call, a *Aggregate) error {
	percents := c.args[1:]
	a.Column = doubleType
	if len(percents) > 1 {
		a.Column = varcharType(len(percents) * (maxNumberChars + len(", ")))
	}
	a.State = []col.Column{{Type: col.TypeVarBinary, Length: floatBytes}}
	a.create = func() Accumulator { return &percentiles{percents: percents, env: c.Env} }
	return nil
}

func (a *percentiles) Add(_ []int64, args []col.Values, runs []Run) error {
	for r := range denseRuns(runs, args[0].Nulls) {
		copyAsFloats(alloc.Extend(a.memory, &a.groups[r.Group], int(r.To-r.From)), &args[0], int(r.From))
	}
	return nil
}

func (a *percentiles) AppendState(dst []col.Values) {
	var b []byte
	for _, values := range a.groups {
		b = alloc.Grow(a.memory, b[:0], floatBytes*len(values))
		for _, v := range values {
			b = binary.LittleEndian.AppendUint64(b, math.Float64bits(v))
		}
		dst[0].AppendBytes(b)
	}
}

func (a *percentiles) Merge(state []col.Values, runs []Run) {
	for group, row := range eachRow(runs, nil) {
		b := state[0].Bytes(row)
		added := alloc.Extend(a.memory, &a.groups[group], len(b)/floatBytes)
		for i := range added {
			added[i] = math.Float64frombits(binary.LittleEndian.Uint64(b[floatBytes*i:]))
		}
	}
}

func (a *percentiles) AppendResult(dst *col.Values, group int32) error {
	values := a.groups[group]
	at := func(percent *Expr) float64 {
		index, fraction := math.Modf(asFloat(percent.value) * float64(len(values)-1) / 100)
		rank := int(index)
		SelectRank(values, rank, a.env.isCancelled)
		if values[rank] == 0 { // it may be -0, depending on the random pivots
			values[rank] = 0
		}
		if rank == len(values)-1 {
			return interpolate(values[rank], values[rank], fraction)
		}
		SelectRank(values[rank+1:], 0, a.env.isCancelled)
		return interpolate(values[rank], values[rank+1], fraction)
	}

	switch {
	case len(values) == 0:
		dst.AppendNull()
	case len(a.percents) == 1:
		dst.AppendValue(finite(at(a.percents[0])))
	default:
		var list []string
		for _, percent := range a.percents {
			list = append(list, formatFixed(at(percent)))
		}
		dst.AppendText("[" + strings.Join(list, ", ") + "]")
	}
	return nil
}

// SelectRank moves the value that sorting would put at index rank there, with no larger value before it
// and no smaller one behind it. NaN is the smallest. It returns early if cancelled returns true.
//
// It is quickselect. Random pivots make the expected time linear for every input.
func SelectRank(values []float64, rank int, cancelled func() bool) {
	for len(values) > 1 {
		pivot := FloatKey(values[rand.IntN(len(values))])
		smaller, ok := partition(values, pivot, cancelled)
		if !ok {
			return
		}
		if rank < smaller {
			values = values[:smaller]
			continue
		}
		equals, ok := partition(values[smaller:], pivot+1, cancelled)
		if !ok || rank < smaller+equals {
			return
		}
		values, rank = values[smaller+equals:], rank-smaller-equals
	}
}

// valuesPerCancelCheck is about 0.1 ms of partitioning.
const valuesPerCancelCheck = 1 << 15

// partition moves the values whose FloatKey is below bound to the front, and returns their number. ok
// is false if it was cancelled.
func partition(values []float64, bound int64, cancelled func() bool) (n int, ok bool) {
	for from := 0; from < len(values); from += valuesPerCancelCheck {
		if from > 0 && cancelled() {
			return 0, false
		}
		for i := from; i < min(from+valuesPerCancelCheck, len(values)); i++ {
			v := values[i]
			values[i], values[n] = values[n], v // in any case, because a branch would be mispredicted
			n += int(bit(FloatKey(v) < bound))
		}
	}
	return n, true
}

// maxBins bounds the finite bins of a histogram, as in TDengine.
const maxBins = 1000

// histogram counts the values in the bins (bounds[i], bounds[i+1]].
type histogram struct {
	states[optional[int64]] // the total of a group's bins; valid if the group has a row
	bounds                  []float64
	normalized              bool
	counts                  map[[2]int32]int64 // by group and bin; empty bins take no memory
}

func bindHistogram(c *call, a *Aggregate) error {
	bounds, err := binBounds(strings.ToLower(c.args[1].value.Text), []byte(c.args[2].value.Text))
	if err != nil {
		return c.invalidValue("%v", err)
	}
	for i := 1; i < len(bounds); i++ {
		if cmp.Compare(bounds[i-1], bounds[i]) >= 0 {
			return c.invalidValue("the bounds of the bins must increase")
		}
	}
	c.Memory.Charge(alloc.Size[float64](cap(bounds)))
	a.Column = varcharType(128)
	a.create = func() Accumulator {
		return &histogram{bounds: bounds, normalized: c.option(3, 0) == 1, counts: map[[2]int32]int64{}}
	}
	return nil
}

// binBounds returns the bounds that a JSON description specifies.
func binBounds(binType string, description []byte) (bounds []float64, err error) {
	if binType == "user_input" {
		if json.Unmarshal(description, &bounds) != nil || len(bounds) < 2 || len(bounds) > maxBins+1 {
			return nil, fmt.Errorf("bins must be a JSON array of 2 to %d numbers", maxBins+1)
		}
		return bounds, nil
	}

	var d struct {
		Start, Width, Factor float64
		Count                int
		Infinity             bool
	}
	valid := json.Unmarshal(description, &d) == nil && d.Count >= 1 && d.Count <= maxBins
	lacksFactor := binType == "log_bin" && d.Factor <= 0
	if !valid || lacksFactor {
		return nil, fmt.Errorf("bins must be a JSON object with a start, a width or a positive factor, and a count from 1 to %d", maxBins)
	}

	for i := range d.Count + 1 {
		if binType == "log_bin" {
			bounds = append(bounds, d.Start*math.Pow(d.Factor, float64(i)))
		} else {
			bounds = append(bounds, d.Start+d.Width*float64(i))
		}
	}
	if d.Infinity {
		bounds = append(bounds, math.Inf(-1), math.Inf(1))
	}
	slices.Sort(bounds)
	return bounds, nil
}

func (a *histogram) Add(_ []int64, args []col.Values, runs []Run) error {
	for group, i := range eachRow(runs, nil) {
		total := &a.groups[group]
		total.valid = true
		upper, _ := slices.BinarySearch(a.bounds, floatAt(&args[0], i))
		if upper > 0 && upper < len(a.bounds) && !args[0].Nulls.Get(i) {
			bin := [2]int32{group, int32(upper - 1)}
			alloc.Put(a.memory, a.counts, bin, a.counts[bin]+1)
			total.value++
		}
	}
	return nil
}

// infinities spells infinite bounds as TDengine does.
var infinities = strings.NewReplacer("+Inf", "inf", "-Inf", "-inf")

func (a *histogram) AppendResult(dst *col.Values, group int32) error {
	total := a.groups[group]
	if !total.valid {
		return nil
	}
	for bin, upper := range a.bounds[1:] {
		n := a.counts[[2]int32{group, int32(bin)}]
		count := strconv.FormatInt(n, 10)
		if a.normalized {
			count = formatFixed(float64(n) / float64(max(total.value, 1)))
		}
		dst.AppendText(infinities.Replace(fmt.Sprintf(`{"lower_bin":%.6g, "upper_bin":%.6g, "count":%s}`, a.bounds[bin], upper, count)))
	}
	return nil
}
