package vnode

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// errEnough ends a scan of one table early.
var errEnough = errors.New("enough rows")

// Scan gives the rows that a request asks for to yield. It shows what this
// replica has applied; take the read barrier first (Read) for more. Its memory
// does not grow with the number of rows.
func (v *Vnode) Scan(ctx context.Context, req ScanRequest, yield Yield) error {
	s := &scan{req: &req, yield: yield}
	return v.reading(ctx, s.run)
}

// run opens a view and gives its rows. After a repair it goes on behind those that it has given.
func (s *scan) run(ctx context.Context, on *state) error {
	req := s.req
	in, err := on.read(req.Table, req.Shape, req.Tables, req.Columns, req.Range)
	if err != nil {
		return err
	}
	defer in.view.Close()
	slices.SortFunc(in.tables, func(a, b *Table) int { return cmp.Compare(a.Name, b.Name) })
	s.r, req.Shape = in.reader(), in.schema.Shape()
	defer s.r.close()
	s.out = sql.NewRows(s.r.wanted, 0)
	s.batch = batchRows(s.r.wanted)
	for _, t := range in.tables {
		switch {
		case s.table == nil || t.Name > s.table.Name:
			s.left, s.rest = req.Limit, in.span
		case t.Name < s.table.Name:
			continue
		}
		if s.table, s.span = t, s.rest; req.Descending {
			err = s.backward(ctx, t)
		} else if err = s.r.readDecoded(ctx, t, s.span, s.add); err == nil {
			err = s.flush()
		}
		if err != nil && !errors.Is(err, errEnough) {
			return err
		}
	}
	return nil
}

// scan carries one Scan.
type scan struct {
	req   *ScanRequest
	r     *reader
	batch int // the most rows that are handed over at once
	span  Range
	yield Yield

	table   *Table
	left    int       // of req.Limit
	rest    Range     // of span, behind the rows that were handed over
	out     *sql.Rows // what is collected for yield
	window  sql.Rows  // the current window of a backward scan
	filter  rowFilter
	limited sql.Rows // the part of the last batch that is within req.Limit
}

// batchBytes is about how much memory a batch takes at most, unless a few rows do.
const batchBytes = 2 << 20

// batchRows is how many rows with these columns make a batch.
func batchRows(columns []sql.Column) int {
	width := 8
	for _, c := range columns {
		width += 8
		if c.Type.Storage() == sql.StoreBytes {
			width += min(bytesOf(c), 64<<10)
		}
	}
	return min(max(batchBytes/width, 16), BatchRows)
}

// add collects a run, and hands over what is collected when it is enough.
func (s *scan) add(r run) error {
	if r.whole && s.out.Len() == 0 && r.hi >= s.batch/8 && r.hi <= BatchRows && s.req.Filter == nil &&
		(s.left == 0 || r.hi < s.left) {
		// A large block as it is: no need to copy it.
		return s.hand(r.block.rows)
	}
	for r.lo < r.hi {
		n := min(r.hi-r.lo, s.batch-s.out.Len())
		s.out.Append(r.block.rows, r.lo, r.lo+n)
		r.lo += n
		if s.out.Len() == s.batch || s.left > 0 && s.req.Filter == nil && s.out.Len() >= s.left {
			if err := s.flush(); err != nil {
				return err
			}
		}
	}
	return nil
}

// flush filters what is collected and hands it over.
func (s *scan) flush() error {
	if s.out.Len() == 0 {
		return nil
	}
	defer s.out.Reset()
	s.filter.apply(s.req.Filter, s.table, s.out)
	return s.hand(s.out)
}

// rowFilter applies the Filter of a request. It holds scratch memory only.
type rowFilter struct{ keep []bool }

// apply removes the rows that filter rejects. A nil filter rejects none.
func (f *rowFilter) apply(filter func(*Table, *sql.Rows, []bool), t *Table, rows *sql.Rows) {
	if filter == nil || rows.Len() == 0 {
		return
	}
	f.keep = resize(f.keep, rows.Len())
	for i := range f.keep {
		f.keep[i] = true
	}
	filter(t, rows, f.keep)
	keepRows(rows, f.keep)
}

// hand passes rows to yield, up to the limit. It returns errEnough once the limit is reached.
func (s *scan) hand(rows *sql.Rows) error {
	if rows.Len() == 0 {
		return nil
	}
	if last := rows.Timestamps[rows.Len()-1]; s.req.Descending {
		s.rest.To = last
	} else {
		s.rest.From = last + 1
	}
	if s.req.Limit <= 0 {
		return s.yield(s.table, rows)
	}
	if rows.Len() > s.left {
		s.limited.Init(s.r.wanted)
		s.limited.Append(rows, 0, s.left)
		rows = &s.limited
	}
	s.left -= rows.Len()
	if err := s.yield(s.table, rows); err != nil || s.left > 0 {
		return err
	}
	return errEnough
}

// The rows of one window of a backward scan, in batches: below a quarter of one the
// next window is longer, above manyBatches it is given up and a shorter one tried, so
// that memory stays bounded.
const manyBatches = 4

// errTooMany ends a window of a backward scan that has too many rows.
var errTooMany = errors.New("too many rows in the window")

// backward reads a table against the order of time: window after window from
// the end, each read forwards and turned around. A window starts where a block
// starts or before, so that it is not empty.
func (s *scan) backward(ctx context.Context, t *Table) error {
	to := s.span.To
	window, shrunk := uint64(0), false
	for to > s.span.From {
		first, ok, err := s.r.latest(t, Range{From: s.span.From, To: to})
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
		err = s.readWindow(ctx, t, Range{From: from, To: to})
		if errors.Is(err, errTooMany) {
			window, shrunk = max(1, (uint64(to)-uint64(from))/16), true
			continue
		}
		if err != nil {
			return err
		}
		if s.window.Len() < s.batch/4 {
			window = min(max(window, uint64(to)-uint64(from))*2, 1<<62)
		}
		if err := s.handReversed(&s.window); err != nil {
			return err
		}
		to, shrunk = from, false
	}
	return nil
}

// readWindow replaces s.window with the rows of a table in a range, in order of time.
func (s *scan) readWindow(ctx context.Context, t *Table, span Range) error {
	s.window.Init(s.r.wanted)
	return s.r.readDecoded(ctx, t, span, func(r run) error {
		s.window.Append(r.block.rows, r.lo, r.hi)
		if s.window.Len() > manyBatches*s.batch {
			return errTooMany
		}
		return nil
	})
}

// handReversed hands rows over, the last one first.
func (s *scan) handReversed(rows *sql.Rows) error {
	s.filter.apply(s.req.Filter, s.table, rows)
	for end := rows.Len(); end > 0; {
		n := min(end, s.batch)
		if s.left > 0 {
			n = min(n, s.left)
		}
		copyReversed(s.out, rows, end-n, end)
		end -= n
		err := s.hand(s.out)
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

// keepRows leaves the rows to keep.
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
