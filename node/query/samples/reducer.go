package samples

import (
	"math"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// reducer implements exec.Reducer. A position is the end of a window. The reducer holds the samples of one
// window at a time. Its work grows with the samples and the points, and not with the empty windows.
type reducer struct {
	route.Sampling
	function    *function // nil if the points are samples
	rangeMillis int64
	precision   col.Precision
	hasBits     bool // the input has a third column
	memory      *alloc.Allocator

	table   string
	end     int64           // of the current window
	emitted int64           // the value of end at Begin or at the last flush
	samples []promql.FPoint // those from index first on are the current window's so far
	first   int
	points  []byte // encoded, and not yet emitted
	work    int    // since the last flush, in visited samples

	out    *exec.Batch
	times  []int64 // buffers for converted rows
	values []float64
}

// A reducer emits at least after maxWork, which takes a fraction of a millisecond. The caller can then
// yield or end its page. A window counts as windowWork more than its samples.
const (
	maxWork    = 1 << 16
	windowWork = maxWork / maxRowPoints
)

// minMovedSamples is the number of past samples from which the window is moved to the start of its buffer.
const minMovedSamples = 256

func newReducer(m *alloc.Allocator, in []col.Column, s route.Sampling, p col.Precision) (*reducer, error) {
	if !isInput(in) {
		return nil, exec.ErrAltered
	}
	r := &reducer{
		Sampling:    s,
		rangeMillis: s.Range.Milliseconds(),
		precision:   p,
		hasBits:     len(in) > 2,
		memory:      m,
		out:         exec.NewBatch(m, Columns),
	}
	if s.Function == "" {
		return r, nil
	}
	if !CanCompute(s.Function, s.Argument) {
		return nil, &sql.Error{Code: errcode.Invalid, Text: "this host cannot compute the PromQL function " + s.Function + "; upgrade it"}
	}
	r.function = newFunction(m, s)
	return r, nil
}

func isInput(columns []col.Column) bool {
	if len(columns) < 2 || columns[0].Type != col.TypeTimestamp || !IsValue(columns[1].Type) {
		return false
	}
	return len(columns) == 2 || columns[2].Type == col.TypeUBigInt
}

// IsValue reports whether a column of type t can hold the values of samples.
func IsValue(t col.Type) bool { return t.Numeric() || t == col.TypeBool }

// endFrom returns the first end of a window at or after t. It may be after r.Last.
func (r *reducer) endFrom(t int64) int64 {
	if t <= r.First {
		return r.First
	}
	steps := (min(t, r.Last+1) - r.First + r.Step - 1) / r.Step
	return r.First + steps*r.Step
}

func (r *reducer) millis(timestamp int64) int64 {
	perMilli := int64(time.Millisecond / r.precision.Unit())
	if timestamp%perMilli < 0 {
		return timestamp/perMilli - 1
	}
	return timestamp / perMilli
}

// Range implements exec.Reducer.
func (r *reducer) Range(position int64) block.Range {
	end := r.endFrom(position)
	if end > r.Last {
		return block.Range{}
	}
	return block.Range{From: Timestamp(end-r.rangeMillis+1, r.precision), To: Timestamp(r.Last+1, r.precision)}
}

// Needs implements exec.Reducer.
func (r *reducer) Needs(first, last int64) bool {
	end := r.endFrom(r.millis(first))
	return end <= r.Last && end-r.rangeMillis < r.millis(last)
}

// Begin implements exec.Reducer.
func (r *reducer) Begin(table string, position int64) {
	r.table = table
	r.end = r.endFrom(position)
	r.emitted = r.end
	r.samples, r.first = r.samples[:0], 0
	if r.function != nil {
		r.function.begin()
	}
}

// Add implements exec.Reducer. A window is complete when a row of a later millisecond arrives.
func (r *reducer) Add(rows *exec.Batch, emit exec.EmitUpTo) error {
	times, values := r.timesOf(&rows.Columns[0], rows.Rows), r.valuesOf(&rows.Columns[1], rows.Rows)
	for i := 0; i < len(times) && r.end <= r.Last; {
		switch start := r.end - r.rangeMillis; {
		case times[i] > r.end:
			if err := r.nextWindow(times[i], emit); err != nil {
				return err
			}
		case times[i] <= start:
			skipped, _ := slices.BinarySearch(times[i:], start+1)
			i += skipped
		default:
			i += r.extendWindow(times[i:], values[i:], rows, i)
		}
	}
	r.work += len(times)
	if r.work < maxWork { // a series with a single row of output is not copied again
		return nil
	}
	return r.flush(emit)
}

// End implements exec.Reducer.
func (r *reducer) End(emit exec.EmitUpTo) error {
	for r.first < len(r.samples) && r.end <= r.Last {
		if err := r.nextWindow(r.Last+1, emit); err != nil {
			return err
		}
	}
	return r.flush(emit)
}

func (r *reducer) timesOf(column *col.Values, rows int) []int64 {
	if r.precision == col.Millisecond {
		return column.Ints[:rows]
	}
	r.times = alloc.Grow(r.memory, r.times[:0], rows)
	for _, timestamp := range column.Ints[:rows] {
		r.times = append(r.times, r.millis(timestamp))
	}
	return r.times
}

func (r *reducer) valuesOf(column *col.Values, rows int) []float64 {
	if column.Type.Storage() == col.StoreFloats {
		return column.Floats[:rows]
	}
	r.values = alloc.Grow(r.memory, r.values[:0], rows)
	for _, n := range column.Ints[:rows] {
		if column.Type == col.TypeUBigInt {
			r.values = append(r.values, float64(uint64(n)))
		} else {
			r.values = append(r.values, float64(n))
		}
	}
	return r.values
}

// extendWindow adds the rows up to the end of the window, and returns their number. times and values
// start at the given row.
func (r *reducer) extendWindow(times []int64, values []float64, rows *exec.Batch, row int) int {
	n := 1
	for n < len(times) && times[n] <= r.end {
		n++
	}
	if r.first > max(len(r.samples)/2, minMovedSamples) {
		r.samples, r.first = slices.Delete(r.samples, 0, r.first), 0
	}
	if nulls := rows.Columns[1].Nulls; len(nulls) == 0 && r.precision == col.Millisecond { // the usual case
		added := alloc.Extend(r.memory, &r.samples, n)
		for i := range added {
			added[i] = promql.FPoint{T: times[i], F: values[i]}
		}
	} else {
		for i, t := range times[:n] {
			if !nulls.Get(row + i) {
				r.addSample(t, values[i])
			} else if r.hasBits && !rows.Columns[2].Nulls.Get(row+i) {
				r.addSample(t, math.Float64frombits(uint64(rows.Columns[2].Ints[row+i])))
			}
		}
	}
	if r.function == nil {
		r.first = max(r.first, len(r.samples)-1)
	}
	return n
}

// addSample adds a sample, which replaces an earlier one of the same millisecond.
func (r *reducer) addSample(t int64, v float64) {
	if last := len(r.samples) - 1; last >= r.first && r.samples[last].T == t {
		r.samples = r.samples[:last]
	}
	if !value.IsStaleNaN(v) || r.function == nil { // a function ignores stale markers, but they end a lookback
		r.samples = alloc.Append(r.memory, r.samples, promql.FPoint{T: t, F: v})
	}
}

// nextWindow computes the point of the current window, which is complete. It moves to the next window
// that can have another point, given the time of the next row.
func (r *reducer) nextWindow(nextRow int64, emit exec.EmitUpTo) error {
	switch window := r.samples[r.first:]; {
	case len(window) == 0:
	case r.function == nil:
		r.addPoint(window[len(window)-1])
		r.first = len(r.samples) // the engine finds that sample for later steps too
	default:
		result, ok, err := r.function.evaluate(window, r.end)
		if err != nil {
			return err
		}
		if ok {
			r.addPoint(promql.FPoint{T: r.end, F: result})
		}
		r.work += len(window)
	}

	r.end += r.Step
	for r.first < len(r.samples) && r.samples[r.first].T <= r.end-r.rangeMillis {
		r.first++
	}
	if r.first == len(r.samples) && nextRow > r.end {
		r.end = r.endFrom(nextRow)
	}

	r.work += windowWork
	if r.work < maxWork {
		return nil
	}
	return r.flush(emit)
}

func (r *reducer) addPoint(p promql.FPoint) {
	r.points = appendEncoded(alloc.Grow(r.memory, r.points, pointBytes), p)
}

// flush emits the points of the windows that have ended since the last flush, if there are such windows.
func (r *reducer) flush(emit exec.EmitUpTo) error {
	if r.end == r.emitted {
		return nil
	}
	exec.Reset(r.out)
	if len(r.points) > 0 {
		r.out.Columns[0].AppendText(r.table)
		r.out.Columns[1].AppendBytes(r.points)
		r.out.Rows = 1
	}
	r.points, r.work = r.points[:0], 0
	r.emitted = r.end
	return emit(r.out, r.end)
}
