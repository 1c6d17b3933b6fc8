package exec

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file computes a page of partial aggregates. Partial states can be merged in any division of
// the rows, so a page may end anywhere, and the next one starts with an empty groupTable.
//
// Three shortcuts keep the cost below that of reading every row:
//
//   - A block that lies in one pane is added from its summary.
//   - FIRST, LAST and LAST_ROW read each table from one end, until they have their values. leaf_sparse.go
//     handles those of many columns.
//   - INTERVAL with LIMIT n reads only the first n windows of each table.

// pageAggregation is the state of a Leaf with an Aggregation while it computes one page.
type pageAggregation struct {
	*pageScan
	groups     *groupTable
	emptyBytes int64 // the memory of groups before the first row
	keyColumns []int
	summaries  []*scan.ColumnSummary

	// The current chunk:
	tables []*catalog.Table
	keys   *Batch

	// The current table:
	partition int64 // negative until partitionOf has looked it up
	hasGroup  bool  // it has contributed a row, or needs none
	missing   []int // the outputs in NotNull that have had no value yet
	windows   int   // the windows that it has rows in
	windowEnd int64 // the scan time at which the last of them ends
	end       int64 // the scan time from which rows are beyond the limit
}

// limitRowsHint is the assumed number of rows of one table in one window.
const limitRowsHint = 16

// aggregate fills the page with partial states.
func (s *pageScan) aggregate(ctx context.Context) error {
	m := s.scratch.Fork(ctx)
	defer m.Release()
	keys := s.Columns[:len(s.TableKeys)+len(s.Aggregation.Keys)]
	a := &pageAggregation{
		pageScan:   s,
		groups:     newGroupTable(s.Aggregation, keys, m, s.scratch),
		keyColumns: Indexes(0, len(keys)),
		end:        math.MaxInt64,
	}
	a.groups.byPane = true
	a.emptyBytes = m.Used()

	reader := tableReader{firstRows: limitRowsHint * s.Limit, emptyRuns: s.EmptyGroups, begin: a.beginTable, after: a.afterPiece}
	reader.rows = func(_ int, b *Batch, _ int64) error { return a.addRows(ctx, b) }
	// The end of a table depends on its outputs only if windows are counted, or if a computed value is awaited.
	reader.shares = s.Limit == 0 && !slices.ContainsFunc(s.NotNull, func(output int) bool { return s.OutputFields[output] < 0 })
	if s.FirstValues {
		reader.firstRows, reader.block = 1, a.lacksMissingValues
		reader.needs, reader.selected = a.needsColumn, a.noteValues
	} else if len(s.Aggregation.Keys) == 0 {
		reader.block = func(i int, b *scan.Summary) bool { return a.addSummary(ctx, i, b) }
	}

	sparse := newSparseAggregation(a)
	err := s.inTableOrder(ctx, a.full, func(tables []*catalog.Table, keys *Batch) error {
		a.tables, a.keys = tables, keys
		if sparse != nil {
			return sparse.readChunk(ctx)
		}
		return s.read(ctx, tables, reader)
	})
	if err == nil && sparse != nil {
		err = sparse.finish()
	}
	if err != nil {
		return err
	}

	a.groups.appendStates(s.out)
	return nil
}

// stateBytes bounds the size of the page, in which each group repeats its key.
func (a *pageAggregation) stateBytes() int64 {
	return a.groups.memory.Used() - a.emptyBytes + a.groups.windowKeyBytes
}

func (a *pageAggregation) isLarge() bool { return a.stateBytes() >= int64(a.request.Bytes) }

func (a *pageAggregation) full() bool { return a.isLarge() || a.overdue() }

func (a *pageAggregation) beginTable(i int) block.Range {
	a.partition, a.missing = -1, append(a.missing[:0], a.NotNull...)
	a.windows, a.windowEnd = 0, math.MinInt64
	if len(a.TableKeys) > 0 { // otherwise the windows of earlier tables count towards the limit
		a.end = math.MaxInt64
	}
	a.hasGroup = a.EmptyGroups
	return a.between(a.startOf(a.tables[i]), a.end)
}

// partitionOf returns the partition of the current table, which has index i.
func (a *pageAggregation) partitionOf(i int) int64 {
	if a.partition < 0 {
		a.partition = int64(a.groups.partitionsOf(a.keys, a.keyColumns, []int32{int32(i)})[0])
	}
	return a.partition
}

// addRows adds a batch, whose runs are in a.shared.
func (a *pageAggregation) addRows(ctx context.Context, b *Batch) error {
	t := a.groups
	if len(a.Aggregation.Keys) > 0 {
		return t.add(ctx, b)
	}
	from := 0
	for k, partition := range t.partitionsOf(a.keys, a.keyColumns, a.shared.tables) {
		to := int(a.shared.ends[k])
		if err := t.assign(ctx, int64(partition), b, from, to); err != nil {
			return err
		}
		from = to
	}
	if b.Rows == 0 {
		t.growAccumulators()
		return nil
	}
	a.missing = slices.DeleteFunc(a.missing, func(output int) bool { return a.OutputFields[output] < 0 && hasValue(&b.Columns[output]) })
	return cmp.Or(t.flush(ctx, b), a.countWindows(b.Columns[a.Aggregation.Time].Ints...))
}

// noteValues is tableReader.selected for a Leaf with FirstValues.
func (a *pageAggregation) noteValues(fields *Batch, from int) {
	a.hasGroup = true
	a.missing = slices.DeleteFunc(a.missing, func(output int) bool {
		field := a.OutputFields[output]
		return field >= 0 && hasValueFrom(&fields.Columns[field], from, fields.Rows)
	})
}

// afterPiece is tableReader.after.
func (a *pageAggregation) afterPiece(i int, last int64, delivered bool) error {
	switch {
	case delivered && a.full():
		return a.endPage(a.tables[i], last)
	case last >= a.end, a.FirstValues && a.hasGroup && len(a.missing) == 0:
		return scan.ErrStop
	}
	return nil
}

func hasValue(v *col.Values) bool { return hasValueFrom(v, 0, v.Len()) }

func hasValueFrom(v *col.Values, from, to int) bool {
	for row := from; row < to; row++ {
		if !v.Nulls.Get(row) {
			return true
		}
	}
	return false
}

// countWindows counts the windows of the current table's next rows, and sets a.end at the limit.
func (a *pageAggregation) countWindows(times ...int64) error {
	for _, ts := range times {
		if a.windows == a.Limit {
			break
		}
		if a.scanTime(ts) < a.windowEnd {
			continue
		}
		if err := a.groups.seekPane(ts); err != nil {
			return err
		}
		a.windowEnd = max(a.scanTime(a.groups.pane.start), a.scanTime(a.groups.pane.end-1)) + 1
		a.windows++
		if a.windows == a.Limit {
			a.end = min(a.end, a.windowEnd)
		}
	}
	return nil
}

// lacksMissingValues reports whether a block has only NULL in the outputs that still need a value.
func (a *pageAggregation) lacksMissingValues(_ int, b *scan.Summary) bool {
	return a.hasGroup && !slices.ContainsFunc(a.missing, func(output int) bool {
		c := a.summaryOf(b, a.OutputFields[output])
		return c == nil || c.Nulls < b.Rows
	})
}

// needsColumn is scan.Visitor.Needs for a Leaf with FirstValues.
func (a *pageAggregation) needsColumn(column int) bool {
	if !a.hasGroup { // the first row counts, even if it has only NULLs
		return a.filterNeeds(column)
	}
	return slices.ContainsFunc(a.missing, func(output int) bool {
		field := a.OutputFields[output]
		if field < 0 { // a computed output may have a value in any row
			return true
		}
		return a.Fields[field].Kind == FieldColumn && a.Fields[field].Index == column
	})
}

// addSummary adds a block from its summary. It returns false, and adds nothing, if the block must be
// decoded. addRows then also reports any error, and ends the table or page if that is due.
func (a *pageAggregation) addSummary(ctx context.Context, i int, b *scan.Summary) bool {
	t := a.groups
	if t.Grid != nil && (t.seekPane(b.First) != nil || !t.pane.contains(b.Last)) || a.scanTime(b.First) >= a.end || a.isLarge() {
		return false
	}
	for call, acc := range t.accumulators {
		args := a.argumentSummaries(call, b)
		if s, ok := acc.(expr.Summarizer); !ok || slices.Contains(args, nil) || !s.CanSummarize(b, args) {
			return false
		}
	}
	if a.shared.Rows > 0 { // the rows of a group are added in order
		a.shared.err = a.deliver(ctx, a.shared.Batch)
		if a.shared.err != nil || t.Grid != nil && t.seekPane(b.First) != nil {
			return false
		}
	}
	if a.countWindows(b.First) != nil {
		return false
	}
	group := int32(a.partitionOf(i))
	if t.Grid != nil {
		group = t.groupOf(groupID{a.partition, t.pane.start})
	}
	t.growAccumulators()
	for call, acc := range t.accumulators {
		acc.(expr.Summarizer).AddSummary(group, b, a.argumentSummaries(call, b))
	}
	return true
}

// argumentSummaries returns the summaries of the arguments of a call, with nil for a computed one.
func (a *pageAggregation) argumentSummaries(call int, b *scan.Summary) []*scan.ColumnSummary {
	a.summaries = a.summaries[:0]
	for _, output := range a.Aggregation.Calls[call].Inputs {
		a.summaries = append(a.summaries, a.summaryOf(b, a.OutputFields[output]))
	}
	return a.summaries
}
