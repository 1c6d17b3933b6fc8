package exec

import (
	"context"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file describes an aggregation that follows the values of each table through time, and finds the values
// outside its time range. hold.go or divide.go then computes the groups. All of it runs on the coordinator.
//
// The tables arrive one after the other, and each is finished and emitted before its memory is needed for further ones.

// Holding describes what an Aggregation holds. Its keys must identify a table.
type Holding struct {
	Calls []HeldCall
	Span  block.Range // the time range of the query, but no later than now
	// Edges find the nearest values outside Span. Each table has Slots places for them.
	Edges []Edge
	Slots int
	// Jumps find the jumps of each counter that its call does not see in time. They read many rows, so each runs only if a call needs it.
	Jumps []JumpEdge
	// Order lists the keys by which the input is sorted. They identify a table.
	Order []int
	// Windows is the number of windows that are needed of each table; zero means all.
	Windows int
	// Division is set if the groups or the arguments depend on held values or on the clock.
	Division *Division
}

// HeldCall is a call with expr.Function.Holds.
type HeldCall struct {
	Index int    // in Aggregation.Calls
	Curve *Curve // the argument of a held function

	// INCREASE has slots for the nearest readings, and it may have a gate; see expr.Follower.
	Before, After int
	Jumps         []int // a slot for each of Holding.Jumps, if the call has expr.Aggregate.HasGlitches
	Gate          *Curve
}

// Edge returns the partial states of LAST before a time range, or of FIRST after it. Its columns are the keys, one that is
// ignored, and a time and a value for each of Slots. A table may have several rows.
type Edge struct {
	*Node
	Slots   []int
	IsAfter bool
}

// JumpEdge is an Edge whose values are the results of expr.CounterJumps for the rows in a time range.
type JumpEdge struct {
	Edge
	Within block.Range
}

// inputs returns the operators that h runs beside the input of its aggregation.
func (h *Holding) inputs() (nodes []*Node) {
	for _, e := range h.Edges {
		nodes = append(nodes, e.Node)
	}
	for _, e := range h.Jumps {
		nodes = append(nodes, e.Node)
	}
	return nodes
}

// chunkGroups is the number of groups after which the tables so far are emitted, at the start of the next one.
const chunkGroups = 4096

var timeColumn = col.Column{Type: col.TypeTimestamp, Length: 8}

// heldTables numbers the tables of a Holding, and has their slots.
type heldTables struct {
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

	current  int           // the table of around
	around   []expr.Around // for each of Holding.Calls
	hasJumps col.Bitmap    // the elements of Holding.Jumps that have run
	jumpsErr error         // their first error, which must be checked before a group is emitted
}

// readHeldTables runs the edges of a, and finds its required tables.
func readHeldTables(ctx context.Context, a *Aggregation, keys []col.Column, m *alloc.Allocator) (*heldTables, error) {
	h := &heldTables{
		Aggregation: a, memory: m, keys: keys, keyColumns: Indexes(0, len(keys)), tables: newKeyTable(m, m, keys),
		noSamples: alloc.Make[expr.Sample](m, a.Holding.Slots), around: alloc.Make[expr.Around](m, len(a.Holding.Calls)),
	}
	for _, key := range a.Holding.Order {
		h.order = append(h.order, SortKey{Column: key})
	}
	for i, c := range a.Holding.Calls {
		h.around[i].Jumps = func(from, to int64) []col.Value { return h.jumps(ctx, c, from, to) }
	}

	for _, e := range a.Holding.Edges {
		if err := h.readEdge(ctx, e); err != nil {
			return nil, err
		}
	}
	if h.Required != nil {
		if err := h.Required.Run(ctx, m, h.require); err != nil {
			return nil, err
		}
	}
	h.waiting = SortedRows(ctx, m, h.tables.keys, h.order)
	return h, nil
}

func (h *heldTables) require(keys *Batch) error {
	for row := range keys.Rows {
		h.required.Set(h.tableOf(keys, h.keyColumns, row))
	}
	return nil
}

// tableOf returns the number of the table whose keys are in the given columns of a row.
func (h *heldTables) tableOf(b *Batch, keys []int, row int) int {
	table := int(h.tables.add(b, keys, []int32{int32(row)})[0])
	if table == len(h.samples) {
		h.samples = alloc.Append(h.memory, h.samples, nil)
	}
	return table
}

// samplesOf returns the slots of a table, which are read-only.
func (h *heldTables) samplesOf(table int) []expr.Sample {
	if h.samples[table] == nil {
		return h.noSamples
	}
	return h.samples[table]
}

// readEdge fills the slots of an edge for all tables.
func (h *heldTables) readEdge(ctx context.Context, e Edge) error {
	return e.Run(ctx, h.memory, func(b *Batch) error { h.addEdge(e, b); return nil })
}

func (h *heldTables) addEdge(e Edge, b *Batch) {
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

// jumps implements expr.Around.Jumps for the current table.
func (h *heldTables) jumps(ctx context.Context, c HeldCall, from, to int64) (found []col.Value) {
	for i, e := range h.Holding.Jumps {
		if to < e.Within.From || from >= e.Within.To {
			continue
		}
		if !h.hasJumps.Get(i) && h.jumpsErr == nil {
			h.hasJumps.Set(i)
			h.jumpsErr = h.readEdge(ctx, e.Edge)
		}
		found = append(found, h.samplesOf(h.current)[c.Jumps[i]].Value)
	}
	return found
}

// surround sets h.around for a table. carriers has an element for each call, which is nil for INCREASE.
func (h *heldTables) surround(table int, carriers []*carrier) {
	h.current = table
	samples := h.samplesOf(table)
	for i, c := range h.Holding.Calls {
		if around := &h.around[i]; c.Curve == nil {
			around.Before, around.After = samples[c.Before], samples[c.After]
		} else {
			carriers[i].begin(h, table)
			around.Held = expr.HeldUntil(carriers[i].current())
		}
	}
}

// newCarriers returns the carriers for surround.
func (h *heldTables) newCarriers() []*carrier {
	carriers := alloc.Make[*carrier](h.memory, len(h.Holding.Calls))
	for i, c := range h.Holding.Calls {
		if c.Curve != nil {
			carriers[i] = newCarrier(h.memory, c.Curve)
		}
	}
	return carriers
}

// eachWaiting visits the tables without rows that precede next, or all of them if next is negative.
func (h *heldTables) eachWaiting(next int, visit func(table int) error) error {
	for ; len(h.waiting) > 0; h.waiting = h.waiting[1:] {
		table := int(h.waiting[0])
		if next >= 0 && compareRows(h.order, h.tables.keys, table, h.tables.keys, next) > 0 {
			break
		}
		if table == next {
			continue
		}
		if err := visit(table); err != nil {
			return err
		}
	}
	return nil
}
