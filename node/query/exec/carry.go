package exec

import (
	"context"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// This file computes the argument of a held function that reads several columns. Each column may change in a row of
// its own, so a NULL first takes the previous value of its column:
//
//	time   running   kw       x = IF(running, kw, 0)   since
//	08:00  true      40       40                       08:00
//	08:10  NULL      55       55                       08:00
//	08:20  NULL      NULL     (55)                     NULL
//	08:30  false     NULL     0                        08:10
//
// since is the time of the oldest value, so x lapses with the first of its columns. It is NULL in a row that changes
// none of them.

// carriedCall is the state of a call with expr.HeldColumns.
type carriedCall struct {
	HeldCall
	memory *alloc.Allocator
	inputs []int         // the columns of the input that are held
	last   []expr.Sample // the last value of each in the current table
	filled *Batch        // their held values in the rows of the current batch
	since  col.Values
	rows   []int32
	args   Batch // the input of X; it shares memory with the input and with filled
}

// carry returns the rows of in, followed by x and since for each call that reads several columns. It makes these the
// inputs of the call. The rows must be sorted by the keys, and then by time.
func (h *holder) carry(in *Node) *Node {
	var calls []*carriedCall
	columns, width := slices.Clone(in.Columns), 0
	h.Aggregation = new(*h.Aggregation) // the plan stays as it is
	h.Calls = slices.Clone(h.Calls)
	for _, c := range h.Holding.Calls {
		call := &h.Calls[c.Index]
		if call.Input != expr.HeldColumns {
			continue
		}
		calls = append(calls, &carriedCall{
			HeldCall: c, memory: h.memory, inputs: call.Inputs, last: alloc.Make[expr.Sample](h.memory, len(c.Columns)),
			filled: NewBatch(h.memory, c.Columns), since: col.Values{Column: timeColumn, Memory: h.memory},
		})
		call.Inputs = Indexes(len(columns), 2)
		columns = append(columns, c.X.Column, timeColumn)
		width += evalWidth(c.X) + RowWidth(c.Columns) + 2*expr.Width(timeColumn)
	}
	if len(calls) == 0 {
		return in
	}

	return NewNode("Carry", columns, func(ctx context.Context, m *alloc.Allocator, emit Emit) error {
		tables, out := splitter{memory: m, keys: h.Keys}, NewBatch(m, columns)
		return runInSteps(ctx, m, in, width, func(b *Batch) error {
			err := tables.split(b, func(from, to int, begins bool) error {
				for _, c := range calls {
					if begins {
						c.begin(h.samplesOf(h.tableOf(b, h.Keys, from)))
					}
					c.fill(b, b.Columns[h.Time].Ints, from, to)
				}
				return nil
			})
			if err != nil {
				return err
			}

			out.Columns, out.Rows = append(out.Columns[:0], b.Columns...), b.Rows
			for _, c := range calls {
				out.Columns = append(out.Columns, *c.evaluate(b, h.Keys, h.Time), c.since)
			}
			return emit(out)
		})
	}, in)
}

// begin starts a table with the values in its slots.
func (c *carriedCall) begin(slots []expr.Sample) {
	for i := range c.last {
		s := slots[c.Slot+i]
		if s.Value.IsNull() {
			s.Time = math.MinInt64 // as if it had lapsed long ago
		}
		c.last[i].Time = s.Time
		expr.Keep(c.memory, &c.last[i].Value, s.Value)
	}
}

// fill appends the rows [from, to) of the current table to c.filled and c.since.
func (c *carriedCall) fill(b *Batch, times []int64, from, to int) {
	if from == 0 {
		Reset(c.filled)
		c.since.Reset()
	}
	copy(alloc.Extend(c.memory, &c.since.Ints, to-from), times[from:to])
	for i, input := range c.inputs {
		c.fillColumn(&c.filled.Columns[i], &b.Columns[input], &c.last[i], times, from, to)
	}

	for row := from; row < to; row++ {
		if !slices.ContainsFunc(c.inputs, func(input int) bool { return !b.Columns[input].Nulls.Get(row) }) {
			c.since.SetNull(row)
		}
	}
}

// fillColumn appends the held values of src to dst, and lowers c.since to their times. It advances last.
func (c *carriedCall) fillColumn(dst, src *col.Values, last *expr.Sample, times []int64, from, to int) {
	since := c.since.Ints
	row := from
	for ; row < to && src.Nulls.Get(row); row++ {
		since[row] = min(since[row], last.Time)
	}
	if row > from {
		expr.Repeat(dst, last.Value, row-from)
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
		since[row] = min(since[row], times[newest])
	}
	expr.Gather(dst, src, c.rows)
	last.Time = times[newest]
	expr.Keep(c.memory, &last.Value, src.Value(newest))
}

// evaluate returns x for the rows of b, which fill has seen.
func (c *carriedCall) evaluate(b *Batch, keys []int, time int) *col.Values {
	columns := c.args.Columns[:0]
	for _, key := range keys {
		columns = append(columns, b.Columns[key])
	}
	columns = append(columns, b.Columns[time])
	c.args = Batch{Columns: append(columns, c.filled.Columns...), Rows: b.Rows}
	return c.X.Eval(&c.args)
}
