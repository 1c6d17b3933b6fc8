package exec

import (
	"context"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file carries the values of the held functions and of INCREASE from each window to the next, and adds the
// windows without rows in which a value is known. It runs on the coordinator.

// Holding describes the calls of an Aggregation that have expr.Function.Holds. Each partition must lie within one table.
type Holding struct {
	Calls []HeldCall
	Span  block.Range // the time range of the query, but no later than now
	// Edges find the nearest values outside Span. Each table has Slots places for them.
	Edges []Edge
	Slots int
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

// holder is the state of a Holding.
type holder struct {
	*groupTable
	keyColumns []int
	tables     *keyTable       // the tables that have a row or a value in an edge
	samples    [][]expr.Sample // the slots of each table; nil if it has no value
	noSamples  []expr.Sample
	holders    []expr.Holder // the accumulator of each call
	arguments  []*Batch      // for each call with X, a buffer for one row of its input
}

func newHolder(t *groupTable, keys []col.Column) *holder {
	h := &holder{
		groupTable: t, keyColumns: Indexes(0, len(keys)), tables: newKeyTable(t.memory, t.scratch, keys),
		noSamples: alloc.Make[expr.Sample](t.scratch, t.Holding.Slots), arguments: alloc.Make[*Batch](t.scratch, len(t.Holding.Calls)),
	}
	for i, c := range t.Holding.Calls {
		h.holders = alloc.Append(t.scratch, h.holders, t.accumulators[c.Index].(expr.Holder))
		if c.X != nil {
			h.arguments[i] = NewBatch(t.scratch, slices.Concat(keys, []col.Column{timeColumn}, c.Columns))
		}
	}
	return h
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

// hold completes the calls, after all rows have been added.
func (h *holder) hold(ctx context.Context) error {
	h.growAccumulators()
	windows := alloc.Make[[]int32](h.scratch, h.partitions.keys.Rows) // the groups of each partition
	for order := h.sortedGroups(ctx); len(order) > 0; {
		partition, n := h.group(order[0]).partition, 1
		for n < len(order) && h.group(order[n]).partition == partition {
			n++
		}
		windows[partition], order = order[:n], order[n:]
	}

	hasRows := alloc.Make[bool](h.scratch, len(h.samples))
	for partition, groups := range windows {
		table := h.tableOf(h.partitions.keys, h.keyColumns, partition)
		if table < len(hasRows) {
			hasRows[table] = true
		}
		h.begin(table, groups)
		if err := h.holdPartition(ctx, int64(partition), groups); err != nil {
			return err
		}
	}

	// A table without rows is part of the result only if a call has a value for it.
	for table := range hasRows {
		if hasRows[table] {
			continue
		}
		if h.begin(table, nil); !h.covers(h.Holding.Span.From) {
			continue
		}
		partition := h.partitionsOf(h.tables.keys, h.keyColumns, []int32{int32(table)})[0]
		if err := h.holdPartition(ctx, int64(partition), nil); err != nil {
			return err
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

// holdPartition visits the windows of a partition in time order. groups are those that have rows.
func (h *holder) holdPartition(ctx context.Context, partition int64, groups []int32) error {
	span := h.Holding.Span
	if h.Grid == nil {
		h.holdGroup(int32(partition), span)
		return cpu.Yield(ctx)
	}

	for at := span.From; ; {
		nextHasRows := len(groups) > 0 && h.groups[groups[0]].start <= at
		var index int32
		switch {
		case !nextHasRows && h.covers(at):
			if err := h.seekPane(at); err != nil {
				return err
			}
			index = h.groupOf(groupID{partition, h.pane.last})
		case len(groups) > 0:
			index, groups = groups[0], groups[1:]
		default:
			return nil
		}
		g := h.groups[index]
		h.holdGroup(index, block.Range{From: max(g.start, span.From), To: min(g.end, span.To)})
		at = g.end
		if err := cpu.Yield(ctx); err != nil {
			return err
		}
	}
}

// holdGroup extends a group to span.
func (h *holder) holdGroup(index int32, span block.Range) {
	for i, c := range h.Holding.Calls {
		h.accumulators[c.Index].Grow(h.groupCount())
		h.holders[i].Hold(index, span.From, span.To)
	}
}
