package exec

import (
	"context"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file has the groups of a Division. It finds the group of each piece, decides which groups are part of
// the result, and emits them.

// PartialColumn is true for a window of a held state that may be longer than it seems. Such a window touches an end
// of the time range, now, or an unknown state.
var PartialColumn = col.Column{Name: "_wpartial", Type: col.TypeBool, Length: 1}

// keyColumns returns the types of the held keys.
func (d *Division) keyColumns() (columns []col.Column) {
	for _, c := range d.Keys {
		columns = append(columns, c.X.Column)
	}
	return columns
}

// dividedGroups holds the groups of the tables that are not emitted yet.
type dividedGroups struct {
	source      *Aggregation
	ordinary    *Aggregation // source with the calls that see only rows
	chunkMemory *alloc.Allocator
	out         *builder

	chunk        *groupTable
	batch        *Batch             // the input to which the runs of chunk refer
	followers    []expr.Follower    // for each held call
	accumulators []expr.Accumulator // for each call
	states       col.Values         // of each window of a held state
	isNeeded     col.Bitmap         // the groups that are part of the result
	isPartial    col.Bitmap

	// The current table:
	firstGroup int
	group      int32       // of the last piece, or -1
	partition  int64       // of that group
	entered    []col.Value // the held keys and the state of that group
	key        *Batch      // one row with all its keys
	allKeys    []int
	oneRun     [1]expr.Run
}

// newDividedGroups returns the groups for h. labels is the number of held keys, with the state.
func newDividedGroups(h *heldTables, labels int, out *builder) *dividedGroups {
	plan := h.Holding.Division
	g := &dividedGroups{
		source: h.Aggregation, ordinary: new(*h.Aggregation), out: out, entered: alloc.Make[col.Value](h.memory, labels),
		key: NewBatch(h.memory, slices.Concat(h.keys, plan.keyColumns())),
	}
	g.allKeys = Indexes(0, len(g.key.Columns))
	g.ordinary.Calls = slices.DeleteFunc(slices.Clone(h.Calls), func(c AggregateCall) bool { return c.IsDivided })
	if plan.State != nil {
		g.ordinary.Sequence = &Sequence{} // findGroup creates the windows
	}
	return g
}

func (g *dividedGroups) hasState() bool { return g.ordinary.Sequence != nil }

// beginChunk removes all groups.
func (g *dividedGroups) beginChunk() {
	m := g.chunkMemory
	m.Release()
	keys := g.out.Columns[:len(g.allKeys)]
	g.chunk = newGroupTable(g.ordinary, route.Declarations(keys), m, m)
	g.states = col.Values{Column: g.out.Columns[len(g.out.Columns)-1].Column, Memory: m}
	g.followers, g.accumulators, g.isNeeded, g.isPartial = g.followers[:0], g.accumulators[:0], nil, nil

	ordinary := g.chunk.accumulators
	for _, c := range g.source.Calls {
		if c.IsDivided {
			f := c.New(m).(expr.Follower)
			g.followers, g.accumulators = append(g.followers, f), append(g.accumulators, f)
		} else {
			g.accumulators, ordinary = append(g.accumulators, ordinary[0]), ordinary[1:]
		}
	}
}

// beginGroups starts the groups of a table.
func (g *dividedGroups) beginGroups(h *heldTables, table int) {
	g.firstGroup, g.group = g.chunk.groupCount(), -1
	Reset(g.key)
	Append(&Batch{Columns: g.key.Columns[:len(h.keys)]}, h.tables.keys, table, table+1)
	g.key.Rows = 1
}

// findGroup sets g.group for a piece that begins at ts. values begins with its held keys and its state.
func (g *dividedGroups) findGroup(values []heldValue, ts int64) error {
	t, hasChanged := g.chunk, g.group < 0
	for i := range g.entered {
		hasChanged = hasChanged || g.entered[i] != values[i].value
		g.entered[i] = values[i].value
	}
	if hasChanged {
		heldKeys := g.key.Columns[len(g.source.Keys):]
		for i := range heldKeys {
			heldKeys[i].Reset()
			heldKeys[i].AppendValue(g.entered[i])
		}
		g.partition = int64(t.partitionsOf(g.key, g.allKeys, []int32{0})[0])
	}

	switch {
	case t.Grid != nil:
		if err := t.seekPane(ts); err != nil {
			return err
		}
		g.group = t.groupOf(groupID{g.partition, t.pane.first})
	case !g.hasState():
		g.group = int32(g.partition)
	case hasChanged:
		g.group = int32(len(t.groups))
		t.groups = alloc.Append(t.memory, t.groups, group{groupID: groupID{g.partition, int64(g.group)}, start: ts})
		g.states.AppendValue(g.entered[len(g.entered)-1])
	}
	for _, f := range g.followers {
		f.Grow(t.groupCount())
	}
	return nil
}

// windowEnd returns the time at which INTERVAL ends the current group.
func (g *dividedGroups) windowEnd() int64 {
	if g.chunk.Grid == nil {
		return math.MaxInt64
	}
	return g.chunk.pane.end
}

// extendGroup records that a piece of the current group has ended at ts.
func (g *dividedGroups) extendGroup(ts int64) {
	if g.hasState() {
		g.chunk.groups[g.group].end = ts
	}
}

// runOf returns the run that assigns some rows to the current group. It is valid until the next call.
func (g *dividedGroups) runOf(from, to int) []expr.Run {
	g.oneRun[0] = expr.Run{Group: g.group, From: int32(from), To: int32(to)}
	return g.oneRun[:]
}

// addRowsToGroup assigns some rows of g.batch to the current group, for the ordinary calls. flushRows must follow.
func (g *dividedGroups) addRowsToGroup(from, to int) {
	g.chunk.addRun(g.group, from, to)
	g.isNeeded.Set(int(g.group))
}

// flushRows adds the assigned rows to the ordinary calls.
func (g *dividedGroups) flushRows(ctx context.Context) error {
	if len(g.chunk.runs) == 0 {
		return nil
	}
	return g.chunk.flush(ctx, g.batch)
}

// endGroups decides which groups of the current table are needed, and emits the chunk if it is full.
func (g *dividedGroups) endGroups(ctx context.Context) error {
	count, hasAnything := g.chunk.groupCount(), false
	for i := g.firstGroup; i < count; i++ {
		if slices.ContainsFunc(g.followers, func(f expr.Follower) bool { return f.Knows(int32(i)) }) {
			g.isNeeded.Set(i)
		}
		hasAnything = hasAnything || g.isNeeded.Get(i) || g.hasState() && !g.states.Nulls.Get(i)
	}
	if g.hasState() && hasAnything {
		g.selectWindows()
	}
	if count < chunkGroups {
		return nil
	}

	if err := g.emitChunk(ctx); err != nil {
		return err
	}
	g.beginChunk()
	return nil
}

// selectWindows applies TRUE_FOR to the windows of a held state. A partial window stays, because it may be longer.
func (g *dividedGroups) selectWindows() {
	windows, isUnknown := g.chunk.groups, g.states.Nulls.Get
	for i := g.firstGroup; i < len(windows); i++ {
		w := &windows[i]
		if i == g.firstGroup || i == len(windows)-1 || isUnknown(i-1) || isUnknown(i) || isUnknown(i+1) {
			g.isPartial.Set(i)
		} else if w.end-w.start < g.source.Holding.Division.MinDuration {
			w.window = unfinished
		}
		g.isNeeded.Set(i)
	}
}

// emitChunk emits the needed groups.
func (g *dividedGroups) emitChunk(ctx context.Context) error {
	if err := g.flushRows(ctx); err != nil {
		return err
	}
	t, out := g.chunk, g.out
	order := slices.DeleteFunc(t.sortedGroups(ctx), func(i int32) bool { return !g.isNeeded.Get(int(i)) })
	t.complete(order)

	for groups := range slices.Chunk(order, out.maxRows) {
		if err := t.appendResults(out.Batch, g.accumulators, groups); err != nil {
			return err
		}
		if g.hasState() {
			last := len(out.Columns) - 1
			for _, i := range groups {
				out.Columns[last-1].AppendValue(col.Bool(g.isPartial.Get(int(i))))
			}
			expr.Gather(&out.Columns[last], &g.states, groups)
		}
		if err := out.flush(); err != nil {
			return err
		}
	}
	return nil
}
