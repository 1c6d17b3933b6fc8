package exec

import (
	"context"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file carries the values of HELD_AVG from each window to the next, and adds the windows without rows
// in which a value is held. It runs on the coordinator, after all rows have been added.

// Holding describes the calls of HELD_AVG in an Aggregation. Each partition must lie within one table.
type Holding struct {
	Calls []int       // indexes in Aggregation.Calls
	Span  block.Range // the time range of the query, but no later than now
	// Previous, if set, returns the values before Span. Its columns are the keys, one that is ignored, and a
	// time and a value for each of Calls. A partition may have several rows.
	Previous *Node
}

// holder is the state of groupTable.hold.
type holder struct {
	*groupTable
	values []expr.Held // for each partition, the current value of each call
}

// hold completes the calls of HELD_AVG.
func (t *groupTable) hold(ctx context.Context) error {
	h := &holder{groupTable: t}
	if previous := t.Holding.Previous; previous != nil {
		if err := previous.Run(ctx, t.memory, h.addPrevious); err != nil {
			return err
		}
	}

	if t.Grid == nil {
		for partition := range int32(t.groupCount()) {
			h.holdGroup(partition, t.Holding.Span)
		}
		return nil
	}

	windows := alloc.Make[[]int32](t.scratch, t.partitions.keys.Rows) // the groups of each partition
	for order := t.sortedGroups(ctx); len(order) > 0; {
		partition, n := t.groups[order[0]].partition, 1
		for n < len(order) && t.groups[order[n]].partition == partition {
			n++
		}
		windows[partition], order = order[:n], order[n:]
	}

	for partition, groups := range windows {
		if err := h.holdPartition(ctx, int64(partition), groups); err != nil {
			return err
		}
	}
	return nil
}

// valuesOf returns the current value of each call in a partition.
func (h *holder) valuesOf(partition int64) []expr.Held {
	calls := len(h.Holding.Calls)
	for len(h.values) < (int(partition)+1)*calls {
		h.values = alloc.Append(h.memory, h.values, expr.NotHeld)
	}
	return h.values[int(partition)*calls:][:calls]
}

// addPrevious adds rows of Holding.Previous. It creates the partitions that have a value but no rows.
func (h *holder) addPrevious(b *Batch) error {
	keys := Indexes(0, len(h.Keys))
	states := b.Columns[len(keys)+1:]
	for row := range b.Rows {
		var values []expr.Held
		for i, call := range h.Holding.Calls {
			times := &states[2*i]
			if times.Nulls.Get(row) {
				continue
			}
			if values == nil {
				values = h.valuesOf(int64(h.partitionsOf(b, keys, []int32{int32(row)})[0]))
			}
			if v := expr.HeldFrom(states[2*i+1].Value(row), times.Ints[row], h.Calls[call].HoldLimit); v.Until > values[i].Until {
				values[i] = v
			}
		}
	}
	return nil
}

// holdPartition visits the windows of a partition in time order. groups are those that have rows.
func (h *holder) holdPartition(ctx context.Context, partition int64, groups []int32) error {
	span := h.Holding.Span
	for at := span.From; ; {
		isHeld := at < span.To && slices.ContainsFunc(h.valuesOf(partition), func(v expr.Held) bool { return at < v.Until })
		nextHasRows := len(groups) > 0 && h.groups[groups[0]].start <= at
		var index int32
		switch {
		case isHeld && !nextHasRows:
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

// holdGroup extends a group to span, and advances the values of its partition.
func (h *holder) holdGroup(index int32, span block.Range) {
	values := h.valuesOf(h.group(index).partition)
	for i, call := range h.Holding.Calls {
		acc := h.accumulators[call]
		acc.Grow(h.groupCount())
		values[i] = acc.(expr.Holder).Hold(index, values[i], span.From, span.To)
	}
}
