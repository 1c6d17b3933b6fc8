package vnode

import (
	"cmp"
	"context"
	"errors"
	"math"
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

// Range is the timestamps From to To-1. The zero Range is all of time.
type Range struct{ From, To int64 }

// whole is r with its zero value spelt out.
func (r Range) whole() Range {
	if r == (Range{}) {
		return Range{From: math.MinInt64, To: math.MaxInt64}
	}
	return r
}

// ScanRequest asks for rows.
type ScanRequest struct {
	// Table is a table or a super table; the rows of a super table come table
	// by table, in the order of their names.
	Table string
	// Shape is what the request was planned by. If the table has another one it fails with
	// ErrSchemaChanged.
	Shape Shape
	// Tables, if set, picks among the child tables of a super table.
	Tables func(*Table) bool
	Range  Range
	// Columns are those wanted, in this order; nil means all. The timestamp is
	// always there. A column that Filter looks at must be among them.
	Columns []string
	// Filter, if set, is given batches of rows and clears keep[i] for each row
	// that is not wanted. It must not keep rows.
	Filter func(t *Table, rows *sql.Rows, keep []bool)
	// Descending turns the order of time around within each table.
	Descending bool
	// Limit, if positive, is the most rows wanted of each table, after Filter.
	Limit int
}

// Yield takes one batch of rows of one table, in order of time. The batch is
// valid until Yield returns; at most BatchRows rows. An error ends the scan and
// is returned by it.
type Yield func(t *Table, rows *sql.Rows) error

// BatchRows is the most rows that a scan hands over at once; fewer if they are wide.
const BatchRows = 4096

// AggregateRequest asks for count, min, max, sum, first and last of columns.
type AggregateRequest struct {
	Table   string
	Shape   Shape
	Tables  func(*Table) bool
	Range   Range
	Columns []string // those to aggregate; nil: none, only rows are counted
	// Filter is that of ScanRequest; with it every block has to be read. It
	// sees the columns of Columns. Filter and Group are called by several
	// goroutines at once, each with tables of its own.
	Filter func(t *Table, rows *sql.Rows, keep []bool)
	// Window, if set, says which window a timestamp falls into, as
	// [start, end). It must give the same window for every timestamp in it.
	// Without it all of Range is one window.
	Window func(ts int64) (start, end int64)
	// Group, if set, says to which group the rows of a table belong; without
	// it all are in the group "".
	Group func(*Table) string
	// Memory, if set, is told how many bytes more the answer takes, before it does. An
	// error ends the request. Several goroutines call it at once.
	Memory func(bytes int64) error
	// GroupRows, if set, says so of each row instead, in keys. Like Filter it sees
	// the columns of Columns, and every block has to be read.
	GroupRows func(t *Table, rows *sql.Rows, keys []string)

	ignoreGaps bool // rows that the disk has lost for good are left out
}

// Group is the windows of one group that have rows, in order of time.
type Group struct {
	Key     string
	Windows []Window
}

// Window is what is known about the rows of one group in one window.
type Window struct {
	Start, End  int64
	Rows        int64
	First, Last int64       // timestamps of its first and last row
	Columns     []Aggregate // in the order of AggregateRequest.Columns
}

// add counts rows from first to last.
func (w *Window) add(rows, first, last int64) {
	if w.Rows == 0 {
		w.First, w.Last = first, last
	}
	w.Rows += rows
	w.First, w.Last = min(w.First, first), max(w.Last, last)
}

// Merge adds what another shard knows about the same group and window.
func (w *Window) Merge(o *Window) {
	if o.Rows > 0 {
		w.add(o.Rows, o.First, o.Last)
	}
	for i := range w.Columns {
		w.Columns[i].Merge(&o.Columns[i])
	}
}

// Aggregate is count, sum, min, max, first and last over the values of a column
// that are not NULL.
type Aggregate struct {
	Type      sql.Type
	Count     int64
	SumInt    int64   // of integers, modulo 2^64 as BIGINT (UNSIGNED) is; booleans count 1
	SumOver   int64   // what SumInt lacks, in units of 2^64
	SumFloat  float64 // of FLOAT and DOUBLE
	FirstTime int64   // of First; when several tables have it, any of theirs
	LastTime  int64

	min, max, first, last scalar
}

// scalar is a value of a column whose type is known.
type scalar struct {
	int   int64
	float float64
	text  string
}

func (a *Aggregate) value(s scalar) sql.Value {
	if a.Count == 0 {
		return sql.Value{}
	}
	return sql.Value{Type: a.Type, Int: s.int, Float: s.float, Text: s.text}
}

// Min is the smallest value, or NULL. Texts compare by their bytes.
func (a *Aggregate) Min() sql.Value { return a.value(a.min) }

// Max is the largest value, or NULL.
func (a *Aggregate) Max() sql.Value { return a.value(a.max) }

// First is the value with the smallest timestamp, or NULL.
func (a *Aggregate) First() sql.Value { return a.value(a.first) }

// Last is the value with the largest timestamp, or NULL.
func (a *Aggregate) Last() sql.Value { return a.value(a.last) }

// Sum is the sum of the values, or NULL: BIGINT, BIGINT UNSIGNED or DOUBLE.
func (a *Aggregate) Sum() sql.Value {
	switch {
	case a.Count == 0:
		return sql.Value{}
	case a.Type.Storage() == sql.StoreFloats:
		return sql.Value{Type: sql.TypeDouble, Float: a.SumFloat}
	case unsigned(a.Type):
		return sql.Value{Type: sql.TypeUBigInt, Int: a.SumInt}
	}
	return sql.Value{Type: sql.TypeBigInt, Int: a.SumInt}
}

// Merge adds what another shard or table knows about the same column.
func (a *Aggregate) Merge(o *Aggregate) {
	if o.Count == 0 {
		return
	}
	if a.Count == 0 {
		*a = *o
		return
	}
	a.Count += o.Count
	a.addSum(o.SumOver, o.SumInt)
	a.SumFloat += o.SumFloat
	if compare(a.Type, o.min, a.min) < 0 {
		a.min = o.min
	}
	if compare(a.Type, o.max, a.max) > 0 {
		a.max = o.max
	}
	if o.FirstTime < a.FirstTime {
		a.first, a.FirstTime = o.first, o.FirstTime
	}
	if o.LastTime > a.LastTime {
		a.last, a.LastTime = o.last, o.LastTime
	}
}

// compare orders two values of one type.
func compare(t sql.Type, a, b scalar) int {
	switch {
	case t.Storage() == sql.StoreFloats:
		return cmp.Compare(a.float, b.float)
	case t.Storage() == sql.StoreBytes:
		return cmp.Compare(a.text, b.text)
	case t == sql.TypeUBigInt:
		return cmp.Compare(uint64(a.int), uint64(b.int))
	}
	return cmp.Compare(a.int, b.int)
}

func unsigned(t sql.Type) bool { return t >= sql.TypeUTinyInt && t <= sql.TypeUBigInt }
