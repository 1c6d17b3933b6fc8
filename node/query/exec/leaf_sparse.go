package exec

import (
	"context"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file computes FIRST, LAST and LAST_ROW of many columns. With a field for each sensor, a super table
// may have 20,000 columns and 20,000 tables, and each table has values in two columns. Padding every row
// with NULLs would cost their product. So the scan omits absent columns, and only the accumulators of the
// present ones see a batch.
//
// FIRST and LAST ignore NULL, so that changes nothing for them. LAST_ROW must not keep a value from an
// earlier row. It therefore receives only rows that are later than all before, and finish removes the values
// that the last of them lacks.

// sparseAggregation replaces the tableReader of a pageAggregation.
type sparseAggregation struct {
	*pageAggregation
	callOf   []int // by index in Stored, the call that reads the column, or -1
	absent   []int // the calls that read only a FieldAbsent
	common   []int // the other calls that read no stored column
	lastRow  bool
	stepRows int // the rows that the filter evaluates at once

	times      []int64 // by group, the timestamp of the row that LAST_ROW has picked, or noTime
	runs       []expr.Run
	matches    []int32
	inputs     []col.Values
	current    int              // the index of the current table in the chunk
	present    []int            // as in scan.Visitor.Present
	finished   []*catalog.Table // by index in Stored, the last table that has had a value there
	unfinished int              // the calls for which the current table has had no value yet
}

const noTime = math.MinInt64

// newSparseAggregation returns nil unless a reads many columns, and applies one function directly to each.
func newSparseAggregation(a *pageAggregation) *sparseAggregation {
	if !a.FirstValues || len(a.Stored) <= catalog.ManyColumns || slices.Contains(a.OutputFields, -1) {
		return nil
	}

	s := &sparseAggregation{pageAggregation: a, lastRow: len(a.NotNull) == 0}
	s.callOf = alloc.Make[int](a.scratch, len(a.Stored))
	for i := range s.callOf {
		s.callOf[i] = -1
	}

	isStored := func(output int) bool { return a.Fields[a.OutputFields[output]].Kind == FieldColumn }
	for i, c := range a.Aggregation.Calls {
		switch {
		case c.Function != a.Aggregation.Calls[0].Function:
			return nil
		case len(c.Inputs) == 1 && a.Fields[a.OutputFields[c.Inputs[0]]].Kind == FieldAbsent:
			s.absent = alloc.Append(a.scratch, s.absent, i)
		case !slices.ContainsFunc(c.Inputs, isStored):
			s.common = alloc.Append(a.scratch, s.common, i)
		case len(c.Inputs) > 1: // a column beside the selector
			return nil
		default:
			stored := a.Fields[a.OutputFields[c.Inputs[0]]].Index
			if s.callOf[stored] >= 0 {
				return nil
			}
			s.callOf[stored] = i
		}
	}

	s.finished = alloc.Make[*catalog.Table](a.scratch, len(a.Stored))
	s.stepRows = batchRows(RowWidth(columnsOfFields(a.Fields[:a.FilterFields])) + evalWidth(a.Filter))
	return s
}

// readChunk adds the tables of the current chunk.
func (s *sparseAggregation) readChunk(ctx context.Context) error {
	return s.visit(ctx, s.tables, 1, scan.Visitor{
		Table: func(i int) block.Range {
			s.current, s.partition = i, -1
			s.unfinished = len(s.Aggregation.Calls) - len(s.common) - len(s.absent)
			if s.EmptyGroups {
				s.group()
			}
			return s.between(s.startOf(s.tables[i]), math.MaxInt64)
		},
		Needs:   s.needsColumn,
		Present: func(indexes []int) { s.present = indexes },
		Block: func(b *scan.Summary) bool {
			return !s.overdue() && cpu.Yield(ctx) == nil && s.canSkip(b) // only Rows can end the page
		},
		Rows: func(rows *col.Rows) error {
			s.chargeDecoded(rows)
			for from := 0; from < rows.Len(); from += s.stepRows {
				if err := s.add(ctx, rows, from, min(from+s.stepRows, rows.Len())); err != nil {
					return err
				}
			}
			return nil
		},
	})
}

// storedIndex returns the index in Stored of column j of the current batch or summary.
func (s *sparseAggregation) storedIndex(j int) int {
	if s.present == nil {
		return j
	}
	return s.present[j]
}

// columnOf returns the index of a stored field in the current batch or summary. ok is false if it is absent.
func (s *sparseAggregation) columnOf(f *Field) (j int, ok bool) {
	if s.present == nil {
		return f.Index, true
	}
	return slices.BinarySearch(s.present, f.Index)
}

// needsValue reports whether a call reads a stored column, and the current table has had no value there.
func (s *sparseAggregation) needsValue(stored int) bool {
	return s.callOf[stored] >= 0 && s.finished[stored] != s.tables[s.current]
}

// needsColumn is scan.Visitor.Needs.
func (s *sparseAggregation) needsColumn(column int) bool {
	if s.partition < 0 { // the first row counts, even if it has only NULLs
		return s.filterNeeds(column)
	}
	return column != scan.Timestamp && s.needsValue(column)
}

// canSkip reports whether a block cannot change the result.
func (s *sparseAggregation) canSkip(b *scan.Summary) bool {
	summaryOf := func(field int) *scan.ColumnSummary {
		if s.Fields[field].Kind != FieldColumn {
			return s.summaryOf(b, field)
		}
		if j, ok := s.columnOf(&s.Fields[field]); ok {
			return &b.Columns[j]
		}
		return &scan.ColumnSummary{Nulls: b.Rows}
	}
	if s.Filter != nil && !s.Filter.MayMatch(summaryOf, b.Rows) {
		return true
	}
	for j := range b.Columns {
		if b.Columns[j].Nulls < b.Rows && s.needsValue(s.storedIndex(j)) {
			return false
		}
	}
	return s.partition >= 0 // otherwise its first row counts, even if it has only NULLs
}

// group returns the group of the current table, and creates it if necessary.
func (s *sparseAggregation) group() int32 {
	group := s.partitionOf(s.current)
	if int(group) == len(s.times) {
		s.times = alloc.Append(s.scratch, s.times, noTime)
		s.groups.growAccumulators()
		if group == 0 { // one group may exceed the size of a page, and must not end it after each table
			s.emptyBytes = s.groups.memory.Used()
		}
	}
	return int32(group)
}

// add adds the rows [from, to). It returns scan.ErrStop if the table has no more to contribute.
func (s *sparseAggregation) add(ctx context.Context, rows *col.Rows, from, to int) error {
	s.rowsRead += int64(to - from)
	s.selectRuns(rows, from, to)
	if len(s.runs) > 0 {
		if err := s.accumulate(rows); err != nil {
			return err
		}
	}
	switch {
	case s.full():
		return s.endPage(s.tables[s.current], s.scanTime(rows.Timestamps[to-1]))
	case len(s.runs) > 0 && (s.lastRow || s.unfinished == 0):
		return scan.ErrStop
	}
	return cpu.Yield(ctx)
}

// selectRuns sets s.runs to those of the rows [from, to) that pass the filter.
func (s *sparseAggregation) selectRuns(rows *col.Rows, from, to int) {
	s.runs = s.runs[:0]
	if s.Filter == nil {
		s.runs = append(s.runs, expr.Run{Group: s.group(), From: int32(from), To: int32(to)})
		return
	}
	for field := range s.FilterFields {
		s.load(field, rows, from, to)
	}
	s.in.Rows = to - from
	s.matches = s.Filter.Matches(&s.in, alloc.Grow(s.scratch, s.matches[:0], to-from))
	for _, row := range s.matches {
		row += int32(from)
		s.runs = alloc.Append(s.scratch, s.runs, expr.Run{Group: s.group(), From: row, To: row + 1})
	}
}

// load sets a field of s.in to the rows [from, to).
func (s *sparseAggregation) load(field int, rows *col.Rows, from, to int) {
	f := &s.Fields[field]
	if j, ok := s.columnOf(f); ok || f.Kind != FieldColumn {
		s.loadField(field, s.tables[s.current], rows, j, from, to)
		return
	}
	buffer := &s.copies.Columns[field]
	buffer.Reset()
	buffer.AppendNulls(to - from)
	s.in.Columns[field] = *buffer
}

// accumulate adds s.runs, which is not empty.
func (s *sparseAggregation) accumulate(rows *col.Rows) error {
	group, first := s.runs[0].Group, int(s.runs[0].From)
	if s.lastRow {
		if rows.Timestamps[first] <= s.times[group] {
			return nil
		}
		s.times[group] = rows.Timestamps[first]
	}

	for _, call := range s.common { // the timestamp and the tags depend only on the first row in scan order
		s.inputs = s.inputs[:0]
		for _, output := range s.Aggregation.Calls[call].Inputs {
			field := s.OutputFields[output]
			s.load(field, rows, first, first+1)
			s.inputs = append(s.inputs, s.in.Columns[field])
		}
		if err := s.groups.accumulators[call].Add(rows.Timestamps[first:], s.inputs, []expr.Run{{Group: group, To: 1}}); err != nil {
			return err
		}
	}

	for j := range rows.Columns {
		stored := s.storedIndex(j)
		if !s.needsValue(stored) {
			continue
		}
		if err := s.groups.accumulators[s.callOf[stored]].Add(rows.Timestamps, rows.Columns[j:j+1], s.runs); err != nil {
			return err
		}
		if hasValueIn(&rows.Columns[j], s.runs) {
			s.finished[stored] = s.tables[s.current]
			s.unfinished--
		}
	}
	return nil
}

func hasValueIn(v *col.Values, runs []expr.Run) bool {
	for _, r := range runs {
		for row := r.From; row < r.To; row++ {
			if !v.Nulls.Get(int(row)) {
				return true
			}
		}
	}
	return false
}

// finish offers NULL to each LAST_ROW, at the time of its group's row. Of rows with equal timestamps the
// first is picked, so that replaces only the values of earlier rows.
func (s *sparseAggregation) finish() error {
	if !s.lastRow {
		return nil
	}
	s.runs = s.runs[:0]
	for group, ts := range s.times {
		if ts != noTime {
			row := int32(group)
			s.runs = alloc.Append(s.scratch, s.runs, expr.Run{Group: row, From: row, To: row + 1})
		}
	}
	nulls := NewBatch(s.scratch, []col.Column{{Type: col.TypeBigInt}})
	nulls.Columns[0].AppendNulls(len(s.times))
	for _, call := range slices.Concat(s.callOf, s.absent) {
		if call >= 0 {
			if err := s.groups.accumulators[call].Add(s.times, nulls.Columns, s.runs); err != nil {
				return err
			}
		}
	}
	return nil
}
