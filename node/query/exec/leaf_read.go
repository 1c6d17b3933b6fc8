package exec

import (
	"cmp"
	"context"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file turns the scan of some tables into batches. A scan delivers pieces, each of one table, and a piece often
// has a single row. The rows that pass the filter therefore collect in a batch that several tables share. Outputs,
// keys and aggregates are computed once for that batch:
//
//	pieces   a1 │ b1 b2 │ c1 │ d1 … d900
//	batches  a1 b1 b2 c1     │ d1 … d900    a long piece is a batch of its own, and is not copied

// tableReader receives the rows of a list of tables. i is an index in that list.
type tableReader struct {
	firstRows int // as in scan.Query
	// shares lets a batch have the rows of several tables. rows must then not end the table or the page.
	shares bool
	// emptyRuns gives each table a run in some batch, even if it has no rows.
	emptyRuns bool
	// begin returns the time range to read of a table.
	begin func(i int) block.Range
	// block, if set, may handle a block by its summary, and then returns true.
	block func(i int, b *scan.Summary) bool
	// needs, if set, replaces pageScan.filterNeeds as scan.Visitor.Needs.
	needs func(column int) bool
	// selected, if set, sees the Fields of each piece after the filter. They are the rows of b that begin at from.
	selected func(b *Batch, from int)
	// rows receives the outputs of a batch, possibly none. pageScan.shared has its runs. i and last are the table and the
	// scan time of the last row that was read. It returns scan.ErrStop to skip the rest of the table.
	rows func(i int, outputs *Batch, last int64) error
	// after, if set, follows each piece, and may end the table or, if all rows have been delivered, the page.
	after func(i int, last int64, delivered bool) error
}

// sharedBatch holds the Fields of the rows that have not been delivered yet. Run k belongs to the table with the
// index tables[k], and ends before the row ends[k].
type sharedBatch struct {
	*Batch
	tables, ends []int32

	reader   tableReader
	current  int   // the table that is being read
	last     int64 // the scan time of the last row that was read
	rowsRead int   // since the last delivery
	maxRuns  int   // each may add a group
	steps    int   // pieces and summaries
	isLate   bool  // the page is overdue, or the query cancelled
	err      error // of a delivery during scan.Visitor.Block
	matches  []int32
	times    col.Values
}

const (
	ownBatchRows    = 128  // a piece of this size is not worth copying
	sharedBatchRows = 1024 // a batch is delivered once this many rows were read for it
	stepsPerYield   = 16
)

// read scans tables, and skips the blocks in which no row can pass the filter.
func (s *pageScan) read(ctx context.Context, tables []*catalog.Table, r tableReader) error {
	b, step := &s.shared, batchRows(s.width)
	b.reader, b.isLate, b.maxRuns = r, s.overdue(), batchRows(RowWidth(s.Columns))
	visitor := scan.Visitor{
		Table: func(i int) block.Range {
			b.current = i
			if r.emptyRuns {
				b.endRun(s.scratch, b.Rows)
			}
			return r.begin(i)
		},
		Rows: func(rows *col.Rows) error {
			s.chargeDecoded(rows)
			err := b.err
			for from := 0; from < rows.Len() && err == nil; from += step {
				err = s.addPiece(ctx, tables[b.current], rows, from, min(from+step, rows.Len()), step)
			}
			return err
		},
		Needs: s.filterNeeds,
	}
	if r.needs != nil {
		visitor.Needs = r.needs
	}

	if s.Filter != nil || r.block != nil {
		visitor.Block = func(summary *scan.Summary) bool {
			if s.step(ctx); b.isLate || b.err != nil { // only a piece can end the page
				return false
			}
			if s.Filter != nil {
				return !s.Filter.MayMatch(func(field int) *scan.ColumnSummary { return s.summaryOf(summary, field) }, summary.Rows)
			}
			return r.block(b.current, summary)
		}
	}

	if err := cmp.Or(s.visit(ctx, tables, r.firstRows, visitor), b.err); err != nil || len(b.tables) == 0 {
		return err
	}
	return s.deliver(ctx, b.Batch)
}

// step counts a piece or a summary. Now and then it yields, and reads the clock.
func (s *pageScan) step(ctx context.Context) {
	b := &s.shared
	b.steps++
	if b.steps%stepsPerYield == 0 {
		b.isLate = cpu.Yield(ctx) != nil || s.overdue()
	}
}

// endRun makes the rows before end that have no run yet belong to the current table.
func (b *sharedBatch) endRun(m *alloc.Allocator, end int) {
	if n := len(b.tables) - 1; n >= 0 && int(b.tables[n]) == b.current {
		b.ends[n] = int32(end)
		return
	}
	b.tables, b.ends = alloc.Append(m, b.tables, int32(b.current)), alloc.Append(m, b.ends, int32(end))
}

// addPiece takes the rows [from, to) of t. A batch has at most maxRows rows.
func (s *pageScan) addPiece(ctx context.Context, t *catalog.Table, rows *col.Rows, from, to, maxRows int) error {
	b, r, n := &s.shared, &s.shared.reader, to-from
	s.rowsRead += int64(n)
	s.step(ctx)
	if s.Filter != nil {
		s.in.Rows = n
		for i := range s.FilterFields {
			s.loadField(i, t, rows, s.Fields[i].Index, from, to)
		}
		b.matches = s.Filter.Matches(&s.in, alloc.Grow(s.scratch, b.matches[:0], n))
		n = len(b.matches)
	}

	isOwnBatch := n == to-from && (n >= ownBatchRows || !r.shares)
	if b.Rows > 0 && (isOwnBatch || b.Rows+n > maxRows) {
		if err := s.deliver(ctx, b.Batch); err != nil {
			return err
		}
	}
	fields := b.Batch
	if isOwnBatch {
		fields, s.in.Rows = &s.in, n
		for i := s.FilterFields; i < len(s.Fields); i++ {
			s.loadField(i, t, rows, s.Fields[i].Index, from, to)
		}
	} else if n > 0 {
		s.appendSelected(t, rows, from, to, n)
	}

	if n > 0 {
		b.endRun(s.scratch, fields.Rows)
		if r.selected != nil {
			r.selected(fields, fields.Rows-n)
		}
	}
	b.rowsRead += to - from
	b.last = s.scanTime(rows.Timestamps[to-1])
	delivers := isOwnBatch || !r.shares || b.isLate || b.rowsRead >= min(sharedBatchRows, maxRows) || len(b.tables) >= b.maxRuns
	if delivers {
		if err := s.deliver(ctx, fields); err != nil {
			return err
		}
	}
	if r.after == nil {
		return nil
	}
	return r.after(b.current, b.last, delivers)
}

// appendSelected appends those n of the rows [from, to) of t that have passed the filter to s.shared.
func (s *pageScan) appendSelected(t *catalog.Table, rows *col.Rows, from, to, n int) {
	b := &s.shared
	for i := 0; n < to-from && from > 0 && i < n; i++ {
		b.matches[i] += int32(from)
	}
	b.times.Type, b.times.Ints = col.TypeTimestamp, rows.Timestamps
	for i := range s.Fields {
		f, dst, src := &s.Fields[i], &b.Columns[i], &b.times
		if f.Kind == FieldColumn {
			src = &rows.Columns[f.Index]
		}
		switch {
		case f.FilterOnly:
		case f.Kind >= FieldTag:
			expr.Repeat(dst, s.valueOf(f, s.src.Schema, t), n)
		case n == to-from:
			dst.Append(src, from, to)
		default:
			expr.Gather(dst, src, b.matches)
		}
	}
	b.Rows += n
}

// deliver passes the outputs for fields to the reader, and empties s.shared.
func (s *pageScan) deliver(ctx context.Context, fields *Batch) error {
	b := &s.shared
	outputs := eval(&s.outputs, s.Outputs, fields)
	err := cmp.Or(cpu.Yield(ctx), b.reader.rows(b.current, outputs, b.last))
	if b.Rows > 0 {
		Reset(b.Batch)
	}
	b.tables, b.ends, b.rowsRead = b.tables[:0], b.ends[:0], 0
	return err
}
