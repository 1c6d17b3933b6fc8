package exec

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file carries the values of the held functions and of INCREASE from each window to the next, and adds the
// windows without rows in which a value is known. It runs on the coordinator.
//
// The tables arrive one after the other, and each is finished and emitted before its memory is needed for further ones.
// A window without rows is emitted at once, and needs no memory.

// Holding describes the calls of an Aggregation that have expr.Function.Holds. Each partition must lie within one table.
type Holding struct {
	Calls []HeldCall
	Span  block.Range // the time range of the query, but no later than now
	// Edges find the nearest values outside Span. Each table has Slots places for them.
	Edges []Edge
	Slots int
	// Order lists the keys by which the input is sorted. They identify a table.
	Order []int
	// Windows is the number of windows that are needed of each table; zero means all.
	Windows int
}

// HeldCall is one call of a Holding.
type HeldCall struct {
	Index int // in Aggregation.Calls
	// Slot is the first of the call's slots. If X is set, there is one for each of Columns. Otherwise the slot has the
	// argument of the call before Holding.Span, and for INCREASE a second slot has the argument after it.
	Slot    int
	Columns []col.Column
	// X computes the argument from the keys, the row time and Columns.
	X *expr.Expr
}

// Edge returns the partial states of LAST before a time range, or of FIRST after it. Its columns are the keys, one that is
// ignored, and a time and a value for each of Slots. A table may have several rows.
type Edge struct {
	*Node
	Slots   []int
	IsAfter bool
}

// chunkGroups is the number of groups after which a holder finishes its tables, at the start of the next one.
const chunkGroups = 4096

// holder is the state of a Holding.
type holder struct {
	*Aggregation
	memory     *alloc.Allocator
	keys       []col.Column
	keyColumns []int
	order      []SortKey

	tables    *keyTable       // those that have a row or a value in an edge, or are required
	samples   [][]expr.Sample // the slots of each table; nil if it has no value
	noSamples []expr.Sample
	required  col.Bitmap // the tables that have a group in any case
	waiting   []int32    // the tables that were known before the input and are not finished, in order
	arguments []*Batch   // for each call with X, a buffer for one row of its input

	// The tables that are not finished yet:
	chunk   *groupTable
	holders []expr.Holder // the accumulator of each call
	spare   int32         // the group for a window without rows

	out       *builder
	outTables []int32 // for each row of out; its keys are added last
}

func newHolder(a *Aggregation, keys []col.Column, m *alloc.Allocator, out *builder) *holder {
	h := &holder{
		Aggregation: a, memory: m, keys: keys, keyColumns: Indexes(0, len(keys)), tables: newKeyTable(m, m, keys), out: out,
		noSamples: alloc.Make[expr.Sample](m, a.Holding.Slots), arguments: alloc.Make[*Batch](m, len(a.Holding.Calls)),
	}
	for _, key := range a.Holding.Order {
		h.order = append(h.order, SortKey{Column: key})
	}
	for i, c := range a.Holding.Calls {
		if c.X != nil {
			h.arguments[i] = NewBatch(m, slices.Concat(keys, []col.Column{timeColumn}, c.Columns))
		}
	}
	return h
}

// run emits the result for the rows or partial states of in.
func (h *holder) run(ctx context.Context, in *Node) error {
	if err := h.readEdges(ctx); err != nil {
		return err
	}
	if h.Required != nil {
		if err := h.Required.Run(ctx, h.memory, h.require); err != nil {
			return err
		}
	}
	h.waiting = SortedRows(ctx, h.memory, h.tables.keys, h.order)
	in = h.carry(in)

	chunkMemory := h.memory.Fork(ctx)
	defer chunkMemory.Release()
	h.beginChunk(chunkMemory)
	tables, partition := splitter{memory: h.memory, keys: h.Keys}, int64(0)
	err := in.Run(ctx, h.memory, func(b *Batch) error {
		err := tables.split(b, func(from, to int, begins bool) error {
			if begins && h.chunk.groupCount() >= chunkGroups {
				if err := h.chunk.flush(ctx, b); err != nil {
					return err
				}
				if err := h.finishChunk(ctx); err != nil {
					return err
				}
				h.beginChunk(chunkMemory)
			}
			if begins {
				partition = int64(h.chunk.partitionsOf(b, h.Keys, []int32{int32(from)})[0])
			}
			return h.chunk.assign(ctx, partition, b, from, to)
		})
		if err != nil {
			return err
		}
		return h.chunk.flush(ctx, b)
	})
	if err != nil {
		return err
	}

	if err := h.finishChunk(ctx); err != nil {
		return err
	}
	if err := h.finishWaiting(ctx, -1); err != nil {
		return err
	}
	return h.flush()
}

func (h *holder) require(keys *Batch) error {
	for row := range keys.Rows {
		h.required.Set(h.tableOf(keys, h.keyColumns, row))
	}
	return nil
}

// beginChunk replaces h.chunk by an empty one. m must have no other user.
func (h *holder) beginChunk(m *alloc.Allocator) {
	m.Release()
	h.chunk, h.holders = newGroupTable(h.Aggregation, h.keys, m, m), h.holders[:0]
	for _, c := range h.Holding.Calls {
		h.holders = append(h.holders, h.chunk.accumulators[c.Index].(expr.Holder))
	}
}

var timeColumn = col.Column{Type: col.TypeTimestamp, Length: 8}

// tableOf returns the number of the table whose keys are in the given columns of a row.
func (h *holder) tableOf(b *Batch, keys []int, row int) int {
	table := int(h.tables.add(b, keys, []int32{int32(row)})[0])
	if table == len(h.samples) {
		h.samples = alloc.Append(h.memory, h.samples, nil)
	}
	return table
}

// samplesOf returns the slots of a table, which are read-only.
func (h *holder) samplesOf(table int) []expr.Sample {
	if h.samples[table] == nil {
		return h.noSamples
	}
	return h.samples[table]
}

// readEdges fills the slots of all tables.
func (h *holder) readEdges(ctx context.Context) error {
	for _, e := range h.Holding.Edges {
		if err := e.Run(ctx, h.memory, func(b *Batch) error { h.addEdge(e, b); return nil }); err != nil {
			return err
		}
	}
	return nil
}

func (h *holder) addEdge(e Edge, b *Batch) {
	states := b.Columns[len(h.keyColumns)+1:]
	for row := range b.Rows {
		var samples []expr.Sample
		for i, slot := range e.Slots {
			times, values := &states[2*i], &states[2*i+1]
			if times.Nulls.Get(row) {
				continue
			}
			if samples == nil {
				table := h.tableOf(b, h.keyColumns, row)
				if h.samples[table] == nil {
					h.samples[table] = alloc.Make[expr.Sample](h.memory, h.Holding.Slots)
				}
				samples = h.samples[table]
			}

			s, ts := &samples[slot], times.Ints[row]
			if isNearer := (ts < s.Time) == e.IsAfter; isNearer || s.Value.IsNull() {
				s.Time = ts
				expr.Keep(h.memory, &s.Value, values.Value(row))
			}
		}
	}
}

// finishChunk emits the tables of h.chunk, all of whose rows have been added. Their groups are already in order.
func (h *holder) finishChunk(ctx context.Context) error {
	t := h.chunk
	groups := rowNumbers(t.scratch, t.groupCount())
	t.complete(groups)
	h.spare = int32(len(groups))
	for _, acc := range t.accumulators {
		acc.Grow(len(groups) + 1)
	}

	for len(groups) > 0 {
		partition, n := t.group(groups[0]).partition, 1
		for n < len(groups) && t.group(groups[n]).partition == partition {
			n++
		}
		table := h.tableOf(t.partitions.keys, h.keyColumns, int(partition))
		if err := h.finishWaiting(ctx, table); err != nil {
			return err
		}
		h.begin(table, groups[:n])
		if err := h.finishTable(ctx, table, groups[:n]); err != nil {
			return err
		}
		groups = groups[n:]
	}
	return nil
}

// finishWaiting emits the tables without rows that precede next, or all of them if next is negative.
func (h *holder) finishWaiting(ctx context.Context, next int) error {
	for ; len(h.waiting) > 0; h.waiting = h.waiting[1:] {
		table := int(h.waiting[0])
		if next >= 0 && compareRows(h.order, h.tables.keys, table, h.tables.keys, next) > 0 {
			break
		}
		if table == next {
			continue
		}

		// Such a table is part of the result only if a call has a value for it.
		if h.begin(table, nil); h.covers(h.Holding.Span.From) || h.required.Get(table) {
			if err := h.finishTable(ctx, table, nil); err != nil {
				return err
			}
		}
	}
	return nil
}

// begin starts a table in all calls. groups are its windows that have rows.
func (h *holder) begin(table int, groups []int32) {
	samples := h.samplesOf(table)
	for i, c := range h.Holding.Calls {
		before, after := samples[c.Slot], expr.Sample{}
		if c.X != nil {
			before = h.evaluate(c.X, h.arguments[i], table, samples[c.Slot:][:len(c.Columns)])
		} else if h.Calls[c.Index].HoldLimit == 0 {
			after = samples[c.Slot+1]
		}
		h.holders[i].Begin(groups, before, after)
	}
}

// evaluate computes x from the keys of a table and the last values of some columns. in is a buffer for them.
func (h *holder) evaluate(x *expr.Expr, in *Batch, table int, columns []expr.Sample) expr.Sample {
	Reset(in)
	keys := len(h.keyColumns)
	oldest, newest := columns[0].Time, columns[0].Time
	for i, s := range columns {
		if s.Value.IsNull() {
			return expr.Sample{}
		}
		oldest, newest = min(oldest, s.Time), max(newest, s.Time)
		in.Columns[keys+1+i].AppendValue(s.Value)
	}
	Append(&Batch{Columns: in.Columns[:keys]}, h.tables.keys, table, table+1)
	in.Columns[keys].AppendInt(newest)
	in.Rows = 1
	return expr.Sample{Time: oldest, Value: x.Eval(in).Value(0)}
}

// covers reports whether a call has a value at ts, which lies after the windows so far.
func (h *holder) covers(ts int64) bool {
	return ts < h.Holding.Span.To && slices.ContainsFunc(h.holders, func(c expr.Holder) bool { return c.Covers(ts) })
}

// finishTable emits the windows of a table in time order. groups are those that have rows.
func (h *holder) finishTable(ctx context.Context, table int, groups []int32) error {
	t, span := h.chunk, h.Holding.Span
	if h.Grid == nil {
		index := h.spare
		if len(groups) > 0 {
			index = groups[0]
		}
		return cmp.Or(h.finishWindow(table, index, group{}, span), cpu.Yield(ctx))
	}

	const windowsPerYield = 256
	for at, n := span.From, 0; n < cmp.Or(h.Holding.Windows, math.MaxInt); n++ {
		index, window := h.spare, group{}
		switch nextHasRows := len(groups) > 0 && t.groups[groups[0]].start <= at; {
		case !nextHasRows && h.covers(at):
			if err := t.seekPane(at); err != nil {
				return err
			}
			window.start, window.end = t.pane.start, t.pane.end
		case len(groups) > 0:
			index, groups = groups[0], groups[1:]
			window = t.groups[index]
		default:
			return nil
		}

		err := h.finishWindow(table, index, window, block.Range{From: max(window.start, span.From), To: min(window.end, span.To)})
		if err == nil && n%windowsPerYield == 0 {
			err = cpu.Yield(ctx)
		}
		if err != nil {
			return err
		}
		at = window.end
	}
	return nil
}

// finishWindow extends the group with an index to span, and emits it.
func (h *holder) finishWindow(table int, index int32, window group, span block.Range) error {
	for _, c := range h.holders {
		c.Hold(index, span.From, span.To)
	}
	columns := h.out.Columns[len(h.keys):]
	appendWindow(columns, window.start, window.end)
	for i, acc := range h.chunk.accumulators {
		if err := acc.AppendResult(&columns[len(WindowColumns)+i], index); err != nil {
			return err
		}
	}
	for _, c := range h.holders {
		c.Clear(h.spare)
	}

	h.outTables = alloc.Append(h.memory, h.outTables, int32(table))
	if len(h.outTables) < h.out.maxRows {
		return nil
	}
	return h.flush()
}

// flush adds the keys to the rows of h.out, and emits them.
func (h *holder) flush() error {
	appendRows(&Batch{Columns: h.out.Columns[:len(h.keys)]}, h.tables.keys, h.outTables)
	h.out.Rows, h.outTables = len(h.outTables), h.outTables[:0]
	return h.out.flush()
}
