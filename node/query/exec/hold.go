package exec

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file computes a Holding without a Division. It carries the values of the held functions and of INCREASE from
// each window to the next, and adds the windows without rows in which a value is known. Such a window is emitted at once,
// and needs no memory.

// holder is the state of such a Holding.
type holder struct {
	*heldTables
	carriers []*carrier // for the values before the time range

	// The tables that are not finished yet:
	chunk   *groupTable
	holders []expr.Holder // the accumulator of each call
	spare   int32         // the group for a window without rows

	out       *builder
	outTables []int32 // for each row of out; its keys are added last
}

// run emits the result for the rows or partial states of in.
func (h *holder) run(ctx context.Context, in *Node) error {
	h.carriers = h.newCarriers()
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

// beginChunk replaces h.chunk by an empty one. m must have no other user.
func (h *holder) beginChunk(m *alloc.Allocator) {
	m.Release()
	h.chunk, h.holders = newGroupTable(h.Aggregation, h.keys, m, m), h.holders[:0]
	for _, c := range h.Holding.Calls {
		h.holders = append(h.holders, h.chunk.accumulators[c.Index].(expr.Holder))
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
	return h.eachWaiting(next, func(table int) error {
		h.begin(table, nil)
		if !h.covers(h.Holding.Span.From) && !h.required.Get(table) { // no call has a value for it
			return h.jumpsErr
		}
		return h.finishTable(ctx, table, nil)
	})
}

// begin starts a table in all calls. groups are its windows that have rows.
func (h *holder) begin(table int, groups []int32) {
	h.surround(table, h.carriers)
	for i, c := range h.holders {
		c.Begin(groups, &h.around[i])
	}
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
	if h.jumpsErr != nil {
		return h.jumpsErr
	}
	appendRows(&Batch{Columns: h.out.Columns[:len(h.keys)]}, h.tables.keys, h.outTables)
	h.out.Rows, h.outTables = len(h.outTables), h.outTables[:0]
	return h.out.flush()
}
