package scan

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file returns the rows of a query. A Reader (reader.go) supplies the rows of one table in time
// order, in chunks of type RowRun: consecutive rows of one block. A Scanner collects them into batches,
// applies the filter, limit and order of the Request, and passes each batch to a callback, yield.
//
// A scan can hit a damaged block after it has yielded some rows. Vnode.Scan then repairs the block
// from another replica, opens a new Snapshot, and passes it to the same Scanner, which resumes.
//
// Invariant: no row is yielded twice.

// ErrStop stops a scan or walk early. It does not indicate a failure.
var ErrStop = errors.New("enough rows")

// Scanner is the state of one call of Vnode.Scan, and belongs to that goroutine.
type Scanner struct {
	req   *Request
	yield Yield

	// The resume point. Tables are scanned in order of name, so those before table are done. For
	// example, an ascending scan of [0, 100) with Limit 10 has yielded 4 rows of table, the last at
	// time 30. Then remaining is [31, 100) and limitLeft is 6.
	table     *catalog.Table // the current table; nil before the first
	remaining block.Range    // its time range that is still to be yielded
	limitLeft int            // rows that it may still yield; zero if there is no req.Limit

	// Working state, which a resumed scan does not depend on:
	reader       *Reader     // reads the current snapshot
	span         block.Range // the time range to read of table in this snapshot
	maxBatchRows int
	out          *sql.Rows // rows buffered for yield
	windowRows   sql.Rows  // the current window of a backward scan
	filter       rowFilter
	limited      sql.Rows // the part of the last batch that is within req.Limit
}

// NewScanner returns a Scanner that passes the requested rows to yield.
func NewScanner(req *Request, yield Yield) *Scanner { return &Scanner{req: req, yield: yield} }

// Scan executes the scan on a snapshot, from the resume point on.
// It sets req.SchemaHash, so that opening another snapshot for req fails if the schema changes.
func (s *Scanner) Scan(ctx context.Context, in *Snapshot) (err error) {
	req := s.req
	slices.SortFunc(in.Tables, func(a, b *catalog.Table) int { return cmp.Compare(a.Name, b.Name) })
	s.reader, req.SchemaHash = in.reader(), in.Schema.Hash()
	defer s.reader.Close()
	s.out = sql.NewRows(s.reader.wanted, 0)
	s.maxBatchRows = batchRows(s.reader.wanted)
	for _, t := range in.Tables {
		switch {
		case s.table == nil || t.Name > s.table.Name: // not started yet
			s.limitLeft, s.remaining = req.Limit, in.Span
		case t.Name < s.table.Name: // finished before the repair
			continue
		}
		s.table, s.span = t, s.remaining
		if req.Descending {
			err = s.scanBackward(ctx, t)
		} else if err = s.reader.readDecoded(ctx, t, s.span, s.add); err == nil {
			err = s.flush()
		}
		if err != nil && !errors.Is(err, ErrStop) {
			return err
		}
	}
	return nil
}

// batchBytes is the approximate memory limit of a batch. A few very wide rows may exceed it.
const batchBytes = 2 << 20

// batchRows returns the number of rows in a batch with the given columns.
func batchRows(columns []sql.Column) int {
	width := 8
	for _, c := range columns {
		width += 8
		if c.Type.Storage() == sql.StoreBytes {
			width += min(catalog.MaxTextSize(c), 64<<10)
		}
	}
	return min(max(batchBytes/width, 16), BatchRows)
}

// add buffers a run, and flushes the buffer when it is full or reaches the limit.
func (s *Scanner) add(r RowRun) error {
	if s.canYieldDirectly(r) {
		return s.emit(r.Cursor.Values)
	}
	for r.Lo < r.Hi {
		n := min(r.Hi-r.Lo, s.maxBatchRows-s.out.Len())
		s.out.Append(r.Cursor.Values, r.Lo, r.Lo+n)
		r.Lo += n
		reachedLimit := s.limitLeft > 0 && s.req.Filter == nil && s.out.Len() >= s.limitLeft
		if s.out.Len() == s.maxBatchRows || reachedLimit {
			if err := s.flush(); err != nil {
				return err
			}
		}
	}
	return nil
}

// canYieldDirectly reports whether r is a whole block that can serve as the next batch without a copy.
func (s *Scanner) canYieldDirectly(r RowRun) bool {
	batchSized := r.Hi >= s.maxBatchRows/8 && r.Hi <= BatchRows
	withinLimit := s.limitLeft == 0 || r.Hi < s.limitLeft
	return r.whole && s.out.Len() == 0 && batchSized && s.req.Filter == nil && withinLimit
}

// flush filters the buffered rows and yields them.
func (s *Scanner) flush() error {
	if s.out.Len() == 0 {
		return nil
	}
	defer s.out.Reset()
	s.filter.apply(s.req.Filter, s.table, s.out)
	return s.emit(s.out)
}

// rowFilter applies the Filter of a request. It holds scratch memory only.
type rowFilter struct{ keep []bool }

// apply removes the rows that filter rejects. A nil filter rejects none.
func (f *rowFilter) apply(filter func(*catalog.Table, *sql.Rows, []bool), t *catalog.Table, rows *sql.Rows) {
	if filter == nil || rows.Len() == 0 {
		return
	}
	f.keep = block.Resize(f.keep, rows.Len())
	for i := range f.keep {
		f.keep[i] = true
	}
	filter(t, rows, f.keep)
	keepRows(rows, f.keep)
}

// emit advances the resume point and passes rows to yield, up to the limit. The limit applies to each
// table separately: emit returns ErrStop once it is reached, and Scan continues with the next table.
func (s *Scanner) emit(rows *sql.Rows) error {
	if rows.Len() == 0 {
		return nil
	}
	if last := rows.Timestamps[rows.Len()-1]; s.req.Descending {
		s.remaining.To = last
	} else {
		s.remaining.From = last + 1
	}
	if s.req.Limit <= 0 {
		return s.yield(s.table, rows)
	}
	if rows.Len() > s.limitLeft {
		s.limited.Init(s.reader.wanted)
		s.limited.Append(rows, 0, s.limitLeft)
		rows = &s.limited
	}
	s.limitLeft -= rows.Len()
	if err := s.yield(s.table, rows); err != nil || s.limitLeft > 0 {
		return err
	}
	return ErrStop
}

// keepRows removes, in place, each row i for which keep[i] is false.
func keepRows(rows *sql.Rows, keep []bool) {
	if !slices.Contains(keep, false) {
		return
	}
	n := 0
	for i, k := range keep {
		if k {
			rows.Timestamps[n] = rows.Timestamps[i]
			n++
		}
	}
	rows.Timestamps = rows.Timestamps[:n]
	for i := range rows.Columns {
		keepValues(&rows.Columns[i], keep)
	}
}

func keepValues(c *sql.Values, keep []bool) {
	old := *c
	*c = sql.Values{Column: old.Column, Ints: old.Ints[:0], Floats: old.Floats[:0]}
	for i := 0; i < len(keep); {
		if !keep[i] {
			i++
			continue
		}
		end := i
		for end < len(keep) && keep[end] {
			end++
		}
		c.Append(&old, i, end)
		i = end
	}
}
