package exec

import (
	"context"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// This file computes expressions of held columns. Each column may change in a row of its own, so a NULL first takes
// the previous value of its column. With a limit of an hour:
//
//	time   running   kw       x = IF(running, kw, 0)   until
//	08:00  true      40       40                       09:00
//	08:10  NULL      55       55                       09:00
//	08:20  NULL      NULL     55                       09:00
//	08:30  false     NULL     0                        09:10
//
// x lapses with the first of its columns.

// Curve is an expression that has a value, or is unknown, at each instant of a table's time.
type Curve struct {
	X      *expr.Expr
	Inputs []col.Column // of X: Tags, Clocks and Columns
	Tags   []int        // indexes in Aggregation.Keys
	Clocks []int        // indexes in Division.Clocks
	// Columns is empty if X reads only tags and the clock, and never lapses.
	Columns []HeldColumn
}

// HeldColumn is a column of a Curve.
type HeldColumn struct {
	Input int // in the input of the aggregation, unless the curve is needed only before the time range
	Slot  int // has its last value before the time range
	Limit int64
}

// heldValue is a value with the time at which it lapses.
type heldValue struct {
	value col.Value
	until int64
}

// carrier computes a Curve for the rows of one table after another.
type carrier struct {
	*Curve
	memory  *alloc.Allocator
	fixed   []col.Value // the tags and the clocks
	last    []heldValue // of each column
	isStale bool        // a clock has changed since the last row of filled

	filled *Batch     // the inputs of X
	until  col.Values // for each row of filled
	rows   []int32
}

func newCarrier(m *alloc.Allocator, c *Curve) *carrier {
	return &carrier{
		Curve: c, memory: m, fixed: alloc.Make[col.Value](m, len(c.Tags)+len(c.Clocks)), last: alloc.Make[heldValue](m, len(c.Columns)),
		filled: NewBatch(m, c.Inputs), until: col.Values{Column: timeColumn, Memory: m},
	}
}

// begin starts a table with the values in its slots.
func (c *carrier) begin(h *heldTables, table int) {
	for i, key := range c.Tags {
		expr.Keep(c.memory, &c.fixed[i], h.tables.keys.Columns[key].Value(table))
	}
	slots := h.samplesOf(table)
	for i, column := range c.Columns {
		s, last := slots[column.Slot], &c.last[i]
		expr.Keep(c.memory, &last.value, s.Value)
		last.until = expr.Lapse(s.Time, column.Limit)
		if s.Value.IsNull() {
			last.until = math.MinInt64
		}
	}
	c.isStale = false
}

// setClocks takes the values of the clocks from a row.
func (c *carrier) setClocks(values *Batch, row int) {
	for i, index := range c.Clocks {
		if fixed, v := &c.fixed[len(c.Tags)+i], values.Columns[index].Value(row); v != *fixed {
			expr.Keep(c.memory, fixed, v)
			c.isStale = true
		}
	}
}

// lapse returns the time at which the first of the columns lapses, unless a row renews it.
func (c *carrier) lapse() int64 {
	until := int64(math.MaxInt64)
	for _, last := range c.last {
		until = min(until, last.until)
	}
	return until
}

// reset removes the rows of filled.
func (c *carrier) reset() {
	Reset(c.filled)
	c.until.Reset()
}

// extend appends n rows to filled, without the values of the columns. It returns their elements of until.
func (c *carrier) extend(n int, until int64) []int64 {
	for i, v := range c.fixed {
		expr.Repeat(&c.filled.Columns[i], v, n)
	}
	expr.Repeat(&c.until, col.Value{Type: col.TypeTimestamp, Int: until}, n)
	c.filled.Rows += n
	c.isStale = false
	return c.until.Ints[c.filled.Rows-n:]
}

// fillLast makes the last values the only row of filled.
func (c *carrier) fillLast() {
	c.reset()
	c.extend(1, c.lapse())
	for i, last := range c.last {
		c.filled.Columns[len(c.fixed)+i].AppendValue(last.value)
	}
}

// current returns the value after the last row so far, and the time at which it lapses. It overwrites filled.
func (c *carrier) current() (value col.Value, until int64) {
	until = c.lapse()
	if until == math.MinInt64 {
		c.isStale = false
		return col.Value{}, until
	}
	c.fillLast()
	return c.X.Eval(c.filled).Value(0), until
}

// fill appends the rows [from, to) of the current table to filled.
func (c *carrier) fill(b *Batch, times []int64, from, to int) {
	until := c.extend(to-from, math.MaxInt64)
	for i := range c.Columns {
		c.fillColumn(i, &b.Columns[c.Columns[i].Input], times, from, until)
	}
}

// fillArgument is fill for the argument of a call. It sets until to NULL in the rows that change no input.
func (c *carrier) fillArgument(b *Batch, times []int64, from, to int) {
	first, offset := from, c.filled.Rows-from
	if c.isStale {
		first++
	}
	c.fill(b, times, from, to)
	for row := first; row < to; row++ {
		if !slices.ContainsFunc(c.Columns, func(column HeldColumn) bool { return !b.Columns[column.Input].Nulls.Get(row) }) {
			c.until.SetNull(offset + row)
		}
	}
}

// fillColumn appends the held values of column i in the rows of src that begin with from. It lowers until, which has an
// element for each of these rows, to the times at which they lapse.
func (c *carrier) fillColumn(i int, src *col.Values, times []int64, from int, until []int64) {
	dst, last, limit := &c.filled.Columns[len(c.fixed)+i], &c.last[i], c.Columns[i].Limit
	row, to := from, from+len(until)
	for ; row < to && src.Nulls.Get(row); row++ {
		until[row-from] = min(until[row-from], last.until)
	}
	if row > from {
		expr.Repeat(dst, last.value, row-from)
	}
	if row == to {
		return
	}

	c.rows = alloc.Grow(c.memory, c.rows[:0], to-row)
	newest := row
	for ; row < to; row++ {
		if !src.Nulls.Get(row) {
			newest = row
		}
		c.rows = append(c.rows, int32(newest))
		until[row-from] = min(until[row-from], expr.Lapse(times[newest], limit))
	}
	expr.Gather(dst, src, c.rows)
	last.until = expr.Lapse(times[newest], limit)
	expr.Keep(c.memory, &last.value, src.Value(newest))
}

// width returns the bytes that a carrier of c needs for each row.
func (c *Curve) width() int { return evalWidth(c.X) + RowWidth(c.Inputs) + 2*expr.Width(timeColumn) }

// carry returns the rows of in, followed by x and until for each call with IsCarried. It makes these the
// inputs of the call. The rows must be sorted by the keys, and then by time.
func (h *holder) carry(in *Node) *Node {
	var carriers []*carrier
	columns, width := slices.Clone(in.Columns), 0
	h.Aggregation = new(*h.Aggregation) // the plan stays as it is
	h.Calls = slices.Clone(h.Calls)
	for _, c := range h.Holding.Calls {
		if call := &h.Calls[c.Index]; call.IsCarried {
			carriers = append(carriers, newCarrier(h.memory, c.Curve))
			call.Inputs = Indexes(len(columns), 2)
			columns = append(columns, c.Curve.X.Column, timeColumn)
			width += c.Curve.width()
		}
	}
	if len(carriers) == 0 {
		return in
	}

	return NewNode("Carry", columns, func(ctx context.Context, m *alloc.Allocator, emit Emit) error {
		tables, out := splitter{memory: m, keys: h.Keys}, NewBatch(m, columns)
		return runInSteps(ctx, m, in, width, func(b *Batch) error {
			err := tables.split(b, func(from, to int, begins bool) error {
				for _, c := range carriers {
					if begins {
						c.begin(h.heldTables, h.tableOf(b, h.Keys, from))
					}
					c.fillArgument(b, b.Columns[h.Time].Ints, from, to)
				}
				return nil
			})
			if err != nil {
				return err
			}

			out.Columns, out.Rows = append(out.Columns[:0], b.Columns...), b.Rows
			for _, c := range carriers {
				out.Columns = append(out.Columns, *c.X.Eval(c.filled), c.until)
				defer c.reset()
			}
			return emit(out)
		})
	}, in)
}
