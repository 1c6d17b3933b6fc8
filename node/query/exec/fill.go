package exec

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file invents values where there are no rows: Fill for empty windows, and Interp for instants.

// maxFilledRows bounds the windows or instants of one partition, as in TDengine.
const maxFilledRows = 10_000_000

func tooManyFilledRows(what string) error {
	return &sql.Error{Code: errcode.FillRange, Text: fmt.Sprintf(
		"Invalid time range for FILL: it has more than %d %s: narrow the range or use a longer step", maxFilledRows, what)}
}

// Filling says how missing values are replaced.
type Filling struct {
	Mode   sql.Fill
	Values []col.Value // one for each filled column; NULL unless Mode is VALUE
}

// point is a value at a time.
type point struct {
	time  int64
	value col.Value
}

// at returns the value of a column at time ts, between two points. A missing point has a NULL value.
func (f *Filling) at(column int, ts int64, before, after point) col.Value {
	switch f.Mode {
	case sql.FillPrev:
		return before.value
	case sql.FillNext:
		return after.value
	case sql.FillLinear:
		return interpolate(ts, before, after)
	}
	return f.Values[column]
}

// interpolate returns the value at ts on the line through a and b, or NULL unless both are numbers.
// An integer result is truncated toward zero.
func interpolate(ts int64, a, b point) col.Value {
	x, okX := expr.Number(a.value)
	y, okY := expr.Number(b.value)
	if !okX || !okY || a.value.Type == col.TypeBool {
		return col.Value{}
	}
	v := a.value
	switch f := x + (y-x)*float64(ts-a.time)/float64(b.time-a.time); {
	case f == x: // also keeps an integer that a float64 cannot represent
	case f == y:
		v = b.value
	case v.Type == col.TypeFloat:
		v.Float = float64(float32(f))
	case v.Type == col.TypeDouble:
		v.Float = f
	case v.Type == col.TypeUBigInt:
		v.Int = int64(uint64(f))
	default:
		v.Int = int64(f)
	}
	return v
}

// Fill adds a row for each window in span that a partition lacks. The input is sorted like the
// output of Aggregate. It has the given number of keys, WindowColumns, and the columns to fill.
// Except with LINEAR, a NULL in an existing window is replaced too. required, if set, returns the
// keys of one partition, which is filled if the input is empty.
func Fill(in, required *Node, keys int, grid *Grid, span block.Range, f Filling) (*Node, error) {
	if span.From >= span.To {
		return in, nil
	}
	if span.From == math.MinInt64 || span.To == math.MaxInt64 {
		return nil, &sql.Error{Code: errcode.FillRange, Text: "Invalid time range for FILL: WHERE must give both a start and an end time"}
	}

	first, errFirst := grid.paneOf(span.From)
	last, errLast := grid.paneOf(span.To - 1)
	if errFirst != nil || errLast != nil || uint64(last.last-first.first) >= maxFilledRows {
		return nil, tooManyFilledRows("windows")
	}

	return NewNode("Fill", in.Columns, func(ctx context.Context, m *alloc.Allocator, emit Emit) error {
		w := &windowFiller{Filling: f, grid: grid, first: first.first, last: last.last, keys: keys,
			rows: NewBatch(m, in.Columns), out: newBuilder(m, in.Columns, emit)}
		s := splitter{memory: m, keys: Indexes(0, keys)}
		err := in.Run(ctx, m, func(b *Batch) error {
			return s.split(b, func(from, to int, begins bool) error {
				if begins && w.rows.Rows > 0 {
					if err := w.emitPartition(w.rows); err != nil {
						return err
					}
				}
				Append(w.rows, b, from, to)
				return nil
			})
		})

		if err == nil && w.rows.Rows > 0 {
			err = w.emitPartition(w.rows)
		} else if err == nil && required != nil {
			err = required.Run(ctx, m, w.emitPartition)
		}
		if err != nil {
			return err
		}
		return w.out.flush()
	}, withKeys(in, required)...), nil
}

// windowFiller is the state of a running Fill.
type windowFiller struct {
	Filling
	grid        *Grid
	first, last int64 // the windows to return
	keys        int
	rows        *Batch // the existing windows of the current partition
	out         *builder
}

// emitPartition emits all windows of the current partition, and then forgets it. The first row of keys
// begins with the keys of the partition.
func (w *windowFiller) emitPartition(keys *Batch) error {
	defer Reset(w.rows)
	base := w.keys + len(WindowColumns)
	starts, ends, values := w.rows.Columns[w.keys].Ints, w.rows.Columns[w.keys+1].Ints, w.rows.Columns[base:]
	before := make([]point, len(values)) // the last usable value of each column
	after := make([]int, len(values))    // the row of its next usable value
	usable := func(column, row int) bool { return w.Mode == sql.FillLinear || !values[column].Nulls.Get(row) }

	row := 0
	for window := w.first; window <= w.last; window++ {
		if w.grid.omits(window) {
			continue
		}

		start, end := w.grid.start(window), w.grid.end(window)
		exists := row < len(starts) && starts[row] == start && ends[row] == end
		Append(&Batch{Columns: w.out.Columns[:w.keys]}, keys, 0, 1)
		appendWindow(w.out.Columns[w.keys:], start, end)
		for c := range values {
			if exists && usable(c, row) {
				before[c] = point{start, values[c].Value(row)}
				w.out.Columns[base+c].AppendValue(before[c].value)
				continue
			}
			after[c] = max(after[c], row)
			for after[c] < len(starts) && !usable(c, after[c]) {
				after[c]++
			}
			var next point
			if after[c] < len(starts) {
				next = point{starts[after[c]], values[c].Value(after[c])}
			}
			w.out.Columns[base+c].AppendValue(w.at(c, start, before[c], next))
		}

		if exists {
			row++
		}
		if err := w.out.added(1); err != nil {
			return err
		}
	}
	return nil
}

// Interpolation describes INTERP in terms of the columns of its input.
type Interpolation struct {
	Filling
	Keys, Inputs    []int
	Time            int
	From, To, Every int64 // the instants; To is inclusive
	// Calendar, if set, returns instant n, which is From + n*Every except for changes of the clocks.
	Calendar func(n int64) int64
	// SkipsNull means that a row with NULL in the first of Inputs only shows that its partition exists.
	SkipsNull bool
	// Required, if set, returns the keys of one partition, which is filled if the input is empty.
	Required *Node
}

// instant returns instant n. Instant 0 is From.
func (p *Interpolation) instant(n int64) int64 {
	if p.Calendar == nil || n == 0 {
		return p.From + n*p.Every
	}
	return p.Calendar(n)
}

// lastUntil returns the number of the last instant that is not after ts. ts must not be before From.
func (p *Interpolation) lastUntil(ts int64) uint64 {
	n := uint64(ts-p.From) / uint64(p.Every)
	if p.Calendar == nil || n >= maxFilledRows {
		return n
	}
	for n > 0 && p.instant(int64(n)) > ts {
		n--
	}
	// The first comparison ends the loop at an overflow.
	for next := p.instant(int64(n) + 1); next >= p.instant(int64(n)) && next <= ts; next = p.instant(int64(n) + 1) {
		n++
	}
	return n
}

// InterpColumns follow the keys in the output of Interp.
var InterpColumns = []col.Column{
	{Name: "_irowts", Type: col.TypeTimestamp, Length: 8},
	{Name: "_isfilled", Type: col.TypeBool, Length: 1},
}

// Interp returns the values of each partition at regular instants. It omits an instant if a row that
// the fill mode needs does not exist. The input must be sorted by the keys and then by time. The
// output has the keys, InterpColumns and the values.
func Interp(in *Node, spec *Interpolation) (*Node, error) {
	steps := spec.lastUntil(spec.To)
	if steps >= maxFilledRows {
		return nil, tooManyFilledRows("instants")
	}
	columns := slices.Concat(pick(in.Columns, spec.Keys), InterpColumns, pick(in.Columns, spec.Inputs))

	return NewNode("Interpolate", columns, func(ctx context.Context, m *alloc.Allocator, emit Emit) error {
		p := &interpolator{Interpolation: spec, count: int64(steps) + 1,
			key: NewBatch(m, pick(in.Columns, spec.Keys)), previous: NewBatch(m, in.Columns), out: newBuilder(m, columns, emit)}
		s, errDone := splitter{memory: m, keys: spec.Keys}, errors.New("last instant reached")
		err := in.Run(ctx, m, func(b *Batch) error {
			if len(spec.Keys) == 0 && p.done == p.count {
				return errDone
			}
			return s.split(b, func(from, to int, begins bool) error { return p.add(b, from, to, begins) })
		})
		if err != nil && !errors.Is(err, errDone) {
			return err
		}

		if !p.open && spec.Required != nil {
			err := spec.Required.Run(ctx, m, func(keys *Batch) error {
				return p.beginPartition(rowRef{Batch: keys}, Indexes(0, len(keys.Columns)))
			})
			if err != nil {
				return err
			}
		}

		if err := p.endPartition(); err != nil {
			return err
		}
		return p.out.flush()
	}, withKeys(in, spec.Required)...), nil
}

// rowRef refers to a row of a batch. The zero value means that there is no row.
type rowRef struct {
	*Batch
	row int
}

func (r rowRef) exists() bool { return r.Batch != nil }

// value returns a column of the row, or NULL if there is no row.
func (r rowRef) value(column int) col.Value {
	if !r.exists() {
		return col.Value{}
	}
	return r.Columns[column].Value(r.row)
}

// interpolator is the state of a running Interp.
type interpolator struct {
	*Interpolation
	count, done int64  // the instants of a partition, and those that the current one has passed
	open        bool   // there is a current partition
	key         *Batch // one row with its keys
	previous    *Batch // a copy of its last row so far, if any
	out         *builder
}

func (p *interpolator) lastRow() rowRef {
	if p.previous.Rows == 0 {
		return rowRef{}
	}
	return rowRef{Batch: p.previous}
}

// beginPartition ends the current partition, and starts the one whose keys are these columns of r.
func (p *interpolator) beginPartition(r rowRef, keys []int) error {
	if err := p.endPartition(); err != nil {
		return err
	}
	Reset(p.previous)
	p.open, p.done = true, 0
	Reset(p.key)
	Append(p.key, &Batch{Columns: pick(r.Columns, keys)}, r.row, r.row+1)
	return nil
}

// endPartition emits the remaining instants of the current partition, if there is one.
func (p *interpolator) endPartition() error {
	if !p.open {
		return nil
	}
	return p.emitUntil(p.lastRow(), rowRef{})
}

// add consumes the rows [from, to) of one partition.
func (p *interpolator) add(b *Batch, from, to int, begins bool) error {
	if begins {
		if err := p.beginPartition(rowRef{b, from}, p.Keys); err != nil {
			return err
		}
	}
	before := p.lastRow()
	for row := from; row < to; row++ {
		if p.SkipsNull && b.Columns[p.Inputs[0]].Nulls.Get(row) {
			continue
		}
		after := rowRef{b, row}
		if ts := after.value(p.Time); ts == before.value(p.Time) && (p.done < p.count || ts.Int <= p.To) {
			return &sql.Error{Code: errcode.DuplicateTime, Text: "Duplicate timestamps not allowed in INTERP: add PARTITION BY tbname"}
		}
		if err := p.emitUntil(before, after); err != nil {
			return err
		}
		before = after
	}
	if before.Batch == b {
		Reset(p.previous)
		Append(p.previous, b, before.row, before.row+1)
	}
	return nil
}

// emitUntil emits the instants up to the row after, or all remaining ones if there is no such row.
func (p *interpolator) emitUntil(before, after rowRef) error {
	beforeTime, afterTime := before.value(p.Time).Int, after.value(p.Time).Int
	for ; p.done < p.count; p.done++ {
		ts := p.instant(p.done)
		if after.exists() && ts > afterTime {
			break
		}
		if p.done > 0 && ts == p.instant(p.done-1) { // the zone has skipped a whole day
			continue
		}

		exact, nearest := after.exists() && ts == afterTime, after
		if !after.exists() || before.exists() && ts-beforeTime <= afterTime-ts {
			nearest = before
		}
		if !exact && !p.CanFill(before.exists(), after.exists()) {
			// Skip to the first instant that is not before the next row.
			if !after.exists() || afterTime > p.To {
				p.done = p.count
				break
			}
			p.done = int64(p.lastUntil(afterTime - 1))
			continue
		}

		columns := p.out.Columns
		Append(&Batch{Columns: columns[:len(p.Keys)]}, p.key, 0, 1)
		columns = columns[len(p.Keys):]
		columns[0].AppendInt(ts)
		columns[1].AppendValue(col.Bool(!exact))
		for i, c := range p.Inputs {
			v := nearest.value(c)
			if !exact && p.Mode != sql.FillNear {
				v = p.at(i, ts, point{beforeTime, before.value(c)}, point{afterTime, after.value(c)})
			}
			columns[len(InterpColumns)+i].AppendValue(v)
		}
		if err := p.out.added(1); err != nil {
			return err
		}
	}
	return nil
}

// CanFill reports whether the fill mode yields a value, given that a row exists before or after an instant.
func (p *Interpolation) CanFill(before, after bool) bool {
	switch p.Mode {
	case sql.FillPrev:
		return before
	case sql.FillNext:
		return after
	case sql.FillLinear:
		return before && after
	case sql.FillNear:
		return before || after
	}
	return p.Mode != sql.FillNone
}
