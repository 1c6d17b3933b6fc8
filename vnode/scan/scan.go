package scan

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file executes a Query. A Reader (reader.go) supplies the rows of one table in time order, in
// chunks of type RowRun: consecutive rows of one block. A Scanner offers whole blocks to the Visitor as
// summaries, and collects the other rows into batches.
//
// A scan can hit a damaged block after it has delivered some rows. Vnode.Visit then repairs the block
// from another replica, opens a new Snapshot, and passes it to the same Scanner, which resumes.
//
// Invariant: no table, summary or row is delivered twice.

// Scanner is the state of one call of Vnode.Visit, and belongs to that goroutine.
type Scanner struct {
	query   Query
	visitor Visitor
	resumePoint

	// Working state, which a resumed scan does not depend on:
	reader       Reader
	layout       *layout // the columns of out and windowRows; full unless Visitor.Present is set
	maxBatchRows int
	batchLimit   int      // the size of the next batch; grows from Query.FirstRows to maxBatchRows
	out          col.Rows // the next batch
	windowRows   col.Rows // the current window of a backward scan
	summary      Summary
	tails        Packer // combines short blocks in memory
	maxBlockSpan int64
}

// resumePoint is the progress of a scan. For example, if an ascending scan of [0, 100) has delivered
// the rows of a table up to time 30, then remaining is [31, 100).
type resumePoint struct {
	table     int         // index of the current table in Query.Tables
	begun     bool        // Visitor.Table has been called for it
	remaining block.Range // its time range that is still to be delivered
	declined  bool        // Visitor.Block has declined the next rows
}

// scanners holds closed Scanners, so that a short query does not allocate buffers.
var scanners = sync.Pool{New: func() any { return new(Scanner) }}

// NewScanner returns a Scanner that passes the result of q to visitor. The caller must close it.
func NewScanner(q Query, visitor Visitor) *Scanner {
	s, _ := scanners.Get().(*Scanner)
	s.query, s.visitor, s.resumePoint = q, visitor, resumePoint{}
	return s
}

// Close releases the buffers of s, which must not be used afterwards.
func (s *Scanner) Close() {
	s.query, s.visitor, s.tails = Query{}, Visitor{}, Packer{}
	if batchRows(s.reader.wanted) == BatchRows { // the buffers of wide rows are too large to keep
		scanners.Put(s)
	}
}

// Scan executes the query on a snapshot that was opened for it, from the resume point on.
func (s *Scanner) Scan(ctx context.Context, in *Snapshot) error {
	s.reader.attach(in)
	defer s.reader.detach()
	s.reader.onHold, s.tails.r.onHold = s.visitor.Held, s.visitor.Held
	s.maxBlockSpan = in.MaxBlockSpan
	if s.visitor.Present == nil { // otherwise each table has its own
		s.setLayout(nil)
	}
	for s.table < len(in.Tables) {
		if t := in.Tables[s.table]; t != nil {
			if err := s.scanTable(ctx, t, in.Span); err != nil && !errors.Is(err, ErrStop) {
				return err
			}
		}
		s.resumePoint = resumePoint{table: s.table + 1}
	}
	return nil
}

// setLayout empties the buffers, and gives them the columns of l.
func (s *Scanner) setLayout(l *layout) {
	columns := l.columnsOf(s.reader.wanted)
	s.layout = l
	s.out.Init(columns)
	s.windowRows.Init(columns)
	s.maxBatchRows = batchRows(columns)
	s.batchLimit = min(s.batchLimit, s.maxBatchRows)
}

// scanTable delivers the remaining rows of the current table that lie in span.
func (s *Scanner) scanTable(ctx context.Context, t *catalog.Table, span block.Range) error {
	if !s.begun {
		s.begun, s.remaining = true, span
		if s.visitor.Table != nil {
			s.remaining = s.visitor.Table(s.table)
		}
	}
	s.remaining = block.Range{From: max(s.remaining.From, span.From), To: min(s.remaining.To, span.To)}
	if s.remaining.From >= s.remaining.To {
		return nil
	}

	if s.visitor.Present != nil {
		s.setLayout(newLayout(s.reader.wanted, nil))
	}
	s.batchLimit = s.maxBatchRows
	if s.query.FirstRows > 0 {
		s.batchLimit = min(s.query.FirstRows, s.maxBatchRows)
	}

	s.reader.openIterators(t, s.remaining.From, s.remaining.To-1)
	if s.query.Descending {
		return s.scanBackward(ctx)
	}
	if err := s.skipFirstRows(); err != nil || s.remaining.From == s.remaining.To {
		return err
	}
	if err := s.read(ctx, s.remaining, s.addRun); err != nil {
		return err
	}
	return s.flush()
}

// needs is Visitor.Needs for the ID of a column.
func (s *Scanner) needs(id uint16) bool {
	if id == store.TimeColumn {
		return s.visitor.Needs == nil || s.visitor.Needs(Timestamp)
	}
	rank, wanted := slices.BinarySearch(s.reader.sortedIDs, id)
	return wanted && s.visitor.Needs != nil && s.visitor.Needs(s.reader.wantedAt(rank))
}

// skipFirstRows removes from the start of s.remaining the time that is known to have no needed value.
func (s *Scanner) skipFirstRows() error {
	if s.needs(store.TimeColumn) { // the read itself finds the first row
		return nil
	}
	from := s.remaining.To
	for _, it := range s.reader.iterators {
		start, err := it.source.ValuesStart(it.series, s.remaining, s.needs)
		if err != nil {
			return err
		}
		from = min(from, start)
	}
	s.remaining.From = from
	return nil
}

// skipLastRows is skipFirstRows for the end of s.remaining.
func (s *Scanner) skipLastRows() error {
	to := s.remaining.From
	for _, it := range s.reader.iterators {
		end, err := it.source.ValuesEnd(it.series, s.remaining, s.needs)
		if err != nil {
			return err
		}
		to = max(to, end)
	}
	s.remaining.To = to
	return nil
}

// maxCompactedColumns bounds the work and memory of compacting a tail, which decodes all columns.
const maxCompactedColumns = 64

// read passes the runs of the current table in span to take. It first combines the unflushed blocks.
func (s *Scanner) read(ctx context.Context, span block.Range, take func(RowRun) error) error {
	if len(s.reader.schema.Live()) <= maxCompactedColumns {
		for _, it := range s.reader.iterators {
			if err := mergeHead(s.reader.view, it.series, span, s.packTail); err != nil {
				return err
			}
		}
	}
	return s.reader.readRuns(ctx, span, take)
}

func (s *Scanner) packTail(r *store.Reader, series store.Series, emit func(*store.Block) error) error {
	return s.tails.PackAll(r, series, s.reader.schema, s.maxBlockSpan, emit)
}

// batchBytes is the approximate memory limit of a batch. A few very wide rows may exceed it.
const batchBytes = 2 << 20

// batchRows returns the number of rows in a batch with the given columns.
func batchRows(columns []col.Column) int {
	width := 8
	for _, c := range columns {
		width += 8
		if c.Type.Storage() == col.StoreBytes {
			width += min(catalog.MaxTextSize(c), 64<<10)
		}
	}
	return min(max(batchBytes/width, 16), BatchRows)
}

// addRun delivers or buffers the next run of an ascending scan.
func (s *Scanner) addRun(r RowRun) error {
	if done, err := s.offer(r); done || err != nil {
		return err
	}
	return s.decode(r, s.addDecoded)
}

// decode passes the values of a run to take, in s.layout. It first widens that if necessary.
func (s *Scanner) decode(r RowRun, take func(RowRun) error) error {
	r, err := s.reader.decodeValues(r)
	if err != nil {
		return err
	}
	if !s.layout.covers(r.Cursor.layout) {
		if err := s.flush(); err != nil {
			return err
		}
		windowBegun := s.windowRows.Len() > 0
		s.setLayout(union(s.reader.wanted, s.layout, r.Cursor.layout))
		if windowBegun {
			return errWindowTooLarge
		}
	}
	return s.reader.padRun(r, s.layout, valuesOnly, take)
}

// minDirectRows is the size from which a decoded block is a batch of its own, which saves a copy.
const minDirectRows = 128

// addDecoded buffers a decoded run, and flushes the buffer when it is full.
func (s *Scanner) addDecoded(r RowRun) error {
	if n := r.Hi - r.Lo; n == r.Cursor.Values.Len() && n >= minDirectRows && n <= s.batchLimit {
		if err := s.flush(); err != nil {
			return err
		}
		return s.emit(r.Cursor.Values)
	}
	for r.Lo < r.Hi {
		n := min(r.Hi-r.Lo, s.batchLimit-s.out.Len())
		s.out.Append(r.Cursor.Values, r.Lo, r.Lo+n)
		r.Lo += n
		if s.out.Len() == s.batchLimit {
			if err := s.flush(); err != nil {
				return err
			}
		}
	}
	return nil
}

// flush delivers the buffered rows.
func (s *Scanner) flush() error {
	if s.out.Len() == 0 {
		return nil
	}
	defer s.out.Reset()
	return s.emit(&s.out)
}

// emit delivers a batch, which is not empty.
func (s *Scanner) emit(rows *col.Rows) error {
	end := rows.Timestamps[rows.Len()-1]
	s.advancePast(end, end)
	s.batchLimit = min(4*s.batchLimit, s.maxBatchRows)
	if s.visitor.Present != nil {
		s.visitor.Present(s.layout.presentIndexes())
	}
	return s.visitor.Rows(rows)
}

// advancePast moves the resume point past the timestamps from first to last.
func (s *Scanner) advancePast(first, last int64) {
	s.declined = false
	if s.query.Descending {
		s.remaining.To = first
	} else {
		s.remaining.From = last + 1
	}
}

// offer passes the summary of the next run to the visitor if the run is a suitable block. It reports
// whether the visitor accepted the summary in place of the rows.
func (s *Scanner) offer(r RowRun) (done bool, err error) {
	c, span := r.Cursor, s.reader.span
	if s.visitor.Block == nil || !r.whole || c.First < span.From || c.Last >= span.To {
		return false, nil
	}
	if c.Rows < block.AggregateRows && len(s.reader.wanted) > 0 {
		return false, nil
	}
	if err := s.flush(); err != nil || s.declined {
		return false, err
	}
	if err := s.reader.summarize(c, &s.summary, s.visitor.Present); err != nil {
		return false, err
	}
	if !s.visitor.Block(&s.summary) {
		s.declined = true
		return false, nil
	}
	s.advancePast(c.First, c.Last)
	return true, nil
}
