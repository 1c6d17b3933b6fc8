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
// order, in pieces of type Run: consecutive rows of one block. A Scanner collects them into batches,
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

// Scan executes the scan on a snapshot, from the resume point on. (The method is unrelated to the type
// Run.) It sets req.SchemaHash, so that opening another snapshot for req fails if the schema changes.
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
	if r.whole && s.out.Len() == 0 && r.Hi >= s.maxBatchRows/8 && r.Hi <= BatchRows && s.req.Filter == nil &&
		(s.limitLeft == 0 || r.Hi < s.limitLeft) {
		// Yield a large block directly, without copying it.
		return s.emit(r.Block.Values)
	}
	for r.Lo < r.Hi {
		n := min(r.Hi-r.Lo, s.maxBatchRows-s.out.Len())
		s.out.Append(r.Block.Values, r.Lo, r.Lo+n)
		r.Lo += n
		if s.out.Len() == s.maxBatchRows || s.limitLeft > 0 && s.req.Filter == nil && s.out.Len() >= s.limitLeft {
			if err := s.flush(); err != nil {
				return err
			}
		}
	}
	return nil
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

// emit passes rows to yield, up to the limit. It returns ErrStop once the limit is reached.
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

// maxWindowBatches limits the rows in one window of a backward scan, in batches. A window with more
// rows is abandoned and a shorter one is tried, which bounds memory. After a window with less
// than a quarter of a batch, the next one is longer.
const maxWindowBatches = 4

// errWindowTooLarge ends a window of a backward scan that has too many rows.
var errWindowTooLarge = errors.New("too many rows in the window")

// scanBackward reads a table in descending time order. It works in windows from the end of the range,
// reading each forwards and reversing it. A window starts at or before the start of a block, so
// it is not empty, unless it had to be shortened.
func (s *Scanner) scanBackward(ctx context.Context, t *catalog.Table) error {
	to := s.span.To
	// window is the length of time to try next. shrunk means that the last try had too many rows.
	window, shrunk := uint64(0), false
	for to > s.span.From {
		first, ok, err := s.reader.latest(t, block.Range{From: s.span.From, To: to})
		if err != nil || !ok {
			return err
		}
		from := s.span.From
		if window < uint64(to)-uint64(from) {
			from = to - int64(window)
		}
		if !shrunk {
			from = max(s.span.From, min(from, first))
		}
		err = s.readWindow(ctx, t, block.Range{From: from, To: to})
		if errors.Is(err, errWindowTooLarge) {
			window, shrunk = max(1, (uint64(to)-uint64(from))/16), true
			continue
		}
		if err != nil {
			return err
		}
		if s.windowRows.Len() < s.maxBatchRows/4 {
			window = min(max(window, uint64(to)-uint64(from))*2, 1<<62)
		}
		if err := s.emitReversed(&s.windowRows); err != nil {
			return err
		}
		to, shrunk = from, false
	}
	return nil
}

// readWindow replaces s.windowRows with the rows of a table in a range, in order of time.
func (s *Scanner) readWindow(ctx context.Context, t *catalog.Table, span block.Range) error {
	s.windowRows.Init(s.reader.wanted)
	return s.reader.readDecoded(ctx, t, span, func(r RowRun) error {
		s.windowRows.Append(r.Block.Values, r.Lo, r.Hi)
		if s.windowRows.Len() > maxWindowBatches*s.maxBatchRows {
			return errWindowTooLarge
		}
		return nil
	})
}

// emitReversed filters rows and yields them in reverse order.
func (s *Scanner) emitReversed(rows *sql.Rows) error {
	s.filter.apply(s.req.Filter, s.table, rows)
	for end := rows.Len(); end > 0; {
		n := min(end, s.maxBatchRows)
		if s.limitLeft > 0 {
			n = min(n, s.limitLeft)
		}
		copyReversed(s.out, rows, end-n, end)
		end -= n
		err := s.emit(s.out)
		s.out.Reset()
		if err != nil {
			return err
		}
	}
	return nil
}

// copyReversed fills dst, which is empty, with rows [from, to) of src in reverse order.
func copyReversed(dst, src *sql.Rows, from, to int) {
	dst.Timestamps = append(dst.Timestamps, src.Timestamps[from:to]...)
	slices.Reverse(dst.Timestamps)
	for j := range dst.Columns {
		d, c := &dst.Columns[j], &src.Columns[j]
		if len(c.Nulls) > 0 || c.Type.Storage() == sql.StoreBytes {
			for i := to - 1; i >= from; i-- {
				d.Append(c, i, i+1)
			}
			continue
		}
		d.Append(c, from, to)
		slices.Reverse(d.Ints)
		slices.Reverse(d.Floats)
	}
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
