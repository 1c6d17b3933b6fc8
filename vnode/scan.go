package vnode

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file has two parts. The first implements Scan, which batches, filters, limits and, if
// requested, reverses the runs of a reader (reader.go). A scan runs in the caller's goroutine on an
// immutable view of the store. After a repair it continues on a new view, and yields no row twice.
// The second part declares the requests and results of both Scan and Aggregate (aggregate.go).

// errStop stops a scan or walk early. It does not indicate a failure.
var errStop = errors.New("enough rows")

// Scan passes the requested rows to yield. It reads the state that this replica has applied; call
// Read first for a linearizable read. Its memory use does not grow with the number of rows.
func (v *Vnode) Scan(ctx context.Context, req ScanRequest, yield Yield) error {
	scanner := newScanner(&req, yield)
	return v.WithRepair(ctx, func(ctx context.Context, s *View) error {
		in, err := s.read(req.Table, req.SchemaHash, req.Tables, req.Columns, req.Range)
		if err != nil {
			return err
		}
		defer in.view.Close()
		return scanner.run(ctx, in)
	})
}

// newScanner returns a Scanner that passes the requested rows to yield. Run sets req.SchemaHash, so that
// a later snapshot for req has the same schema.
func newScanner(req *ScanRequest, yield Yield) *scan { return &scan{req: req, yield: yield} }

// run yields the rows of a snapshot. When it is called again after a repair, it resumes after
// the last row that it yielded.
func (s *scan) run(ctx context.Context, in *querySnapshot) (err error) {
	req := s.req
	slices.SortFunc(in.tables, func(a, b *Table) int { return cmp.Compare(a.Name, b.Name) })
	s.r, req.SchemaHash = in.reader(), in.schema.Hash()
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
		if err != nil && !errors.Is(err, errStop) {
			return err
		}
	}
	return nil
}

// scan is the state of one Scan call.
type scan struct {
	req   *ScanRequest
	r     *reader
	batch int // the maximum number of rows in a batch
	span  Range
	yield Yield

	table   *Table
	left    int       // rows remaining of req.Limit
	rest    Range     // the part of span that was not yielded yet
	out     *sql.Rows // rows buffered for yield
	window  sql.Rows  // the current window of a backward scan
	filter  rowFilter
	limited sql.Rows // the part of the last batch that is within req.Limit
}

// batchBytes is the approximate memory limit of a batch. A few very wide rows may exceed it.
const batchBytes = 2 << 20

// batchRows returns the number of rows in a batch with the given columns.
func batchRows(columns []sql.Column) int {
	width := 8
	for _, c := range columns {
		width += 8
		if c.Type.Storage() == sql.StoreBytes {
			width += min(maxTextSize(c), 64<<10)
		}
	}
	return min(max(batchBytes/width, 16), BatchRows)
}

// add buffers a run, and flushes the buffer when it is full or reaches the limit.
func (s *scan) add(r run) error {
	if r.whole && s.out.Len() == 0 && r.hi >= s.batch/8 && r.hi <= BatchRows && s.req.Filter == nil &&
		(s.left == 0 || r.hi < s.left) {
		// Yield a large block directly, without copying it.
		return s.emit(r.block.rows)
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

// flush filters the buffered rows and yields them.
func (s *scan) flush() error {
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

// emit passes rows to yield, up to the limit. It returns errStop once the limit is reached.
func (s *scan) emit(rows *sql.Rows) error {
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
	return errStop
}

// maxWindowBatches limits the rows in one window of a backward scan, in batches. A window with more
// rows is abandoned and a shorter one is tried, which bounds memory. After a window with less
// than a quarter of a batch, the next one is longer.
const maxWindowBatches = 4

// errWindowTooLarge ends a window of a backward scan that has too many rows.
var errWindowTooLarge = errors.New("too many rows in the window")

// backward reads a table in descending time order. It works in windows from the end of the range,
// reading each forwards and reversing it. A window starts at or before the start of a block, so
// it is not empty, unless it had to be shortened.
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
		if errors.Is(err, errWindowTooLarge) {
			window, shrunk = max(1, (uint64(to)-uint64(from))/16), true
			continue
		}
		if err != nil {
			return err
		}
		if s.window.Len() < s.batch/4 {
			window = min(max(window, uint64(to)-uint64(from))*2, 1<<62)
		}
		if err := s.emitReversed(&s.window); err != nil {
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
		if s.window.Len() > maxWindowBatches*s.batch {
			return errWindowTooLarge
		}
		return nil
	})
}

// emitReversed filters rows and yields them in reverse order.
func (s *scan) emitReversed(rows *sql.Rows) error {
	s.filter.apply(s.req.Filter, s.table, rows)
	for end := rows.Len(); end > 0; {
		n := min(end, s.batch)
		if s.left > 0 {
			n = min(n, s.left)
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

// Range is the half-open interval of timestamps [From, To). The zero Range covers all time.
type Range struct{ From, To int64 }

// whole returns r, with the zero Range replaced by explicit bounds.
func (r Range) whole() Range {
	if r == (Range{}) {
		return Range{From: math.MinInt64, To: math.MaxInt64}
	}
	return r
}

// ScanRequest selects the rows of a Scan.
type ScanRequest struct {
	// Table names a table or a super table. The rows of a super table are returned one child
	// table at a time, in order of name.
	Table string
	// SchemaHash identifies the schema that the request was planned with. If the table has another
	// schema, the request fails with ErrSchemaChanged.
	SchemaHash SchemaHash
	// Tables, if set, selects child tables of a super table.
	Tables func(*Table) bool
	Range  Range
	// Columns lists the columns to return, in order; nil means all. The timestamp is always
	// included. The list must contain every column that Filter reads.
	Columns []string
	// Filter, if set, is called for each batch and clears keep[i] to reject row i. It must not
	// retain rows.
	Filter func(t *Table, rows *sql.Rows, keep []bool)
	// Descending returns the rows of each table in descending time order.
	Descending bool
	// Limit, if positive, is the maximum number of rows per table, counted after Filter.
	Limit int
}

// Yield receives a batch of at most BatchRows rows of one table, sorted by time. The batch is
// valid until Yield returns. If Yield returns an error, the scan stops and returns that error.
type Yield func(t *Table, rows *sql.Rows) error

// BatchRows is the maximum number of rows in a batch of a scan. Batches of wide rows are smaller.
const BatchRows = 4096

// AggregateRequest requests the count, min, max, sum, first and last of columns. Table, SchemaHash,
// Tables and Range are as in ScanRequest.
type AggregateRequest struct {
	Table      string
	SchemaHash SchemaHash
	Tables     func(*Table) bool
	Range      Range
	Columns    []string // the columns to aggregate; if nil, only rows are counted
	// Filter is as in ScanRequest, and sees the columns in Columns. Setting it forces every block
	// to be read. Filter and Group are called concurrently, each goroutine with different tables.
	Filter func(t *Table, rows *sql.Rows, keep []bool)
	// Window, if set, returns the window [start, end) that contains a timestamp. It must return
	// the same window for every timestamp in it. If it is nil, all of Range is one window.
	Window func(ts int64) (start, end int64)
	// Group, if set, returns the group key for the rows of a table. If it is nil, the key is "".
	Group func(*Table) string
	// Memory, if set, is called with the number of additional bytes before the result grows. An
	// error aborts the request. It is called concurrently.
	Memory func(bytes int64) error
	// GroupRows, if set, replaces Group and stores the group key of each row in keys. Like
	// Filter, it sees the columns in Columns and forces every block to be read.
	GroupRows func(t *Table, rows *sql.Rows, keys []string)
}

// Group holds the non-empty windows of one group, in ascending time order.
type Group struct {
	Key     string
	Windows []Window
}

// Window holds the aggregates of one group in one time window.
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

// Merge adds another shard's result for the same group and window to w.
func (w *Window) Merge(o *Window) {
	if o.Rows > 0 {
		w.add(o.Rows, o.First, o.Last)
	}
	for i := range w.Columns {
		w.Columns[i].Merge(&o.Columns[i])
	}
}

// Aggregate holds the count, sum, min, max, first and last of the non-NULL values of a column.
type Aggregate struct {
	Type      sql.Type
	Count     int64
	SumInt    int64   // sum of integers modulo 2^64, like BIGINT (UNSIGNED); true counts as 1
	SumOver   int64   // overflow of SumInt, in units of 2^64
	SumFloat  float64 // sum of FLOAT or DOUBLE values
	FirstTime int64   // timestamp of First; if several tables have it, First is from any of them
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

// Min returns the smallest value, or NULL. Text is compared bytewise.
func (a *Aggregate) Min() sql.Value { return a.value(a.min) }

// Max returns the largest value, or NULL.
func (a *Aggregate) Max() sql.Value { return a.value(a.max) }

// First returns the value with the smallest timestamp, or NULL.
func (a *Aggregate) First() sql.Value { return a.value(a.first) }

// Last returns the value with the largest timestamp, or NULL.
func (a *Aggregate) Last() sql.Value { return a.value(a.last) }

// Sum returns the sum of the values as a BIGINT, BIGINT UNSIGNED or DOUBLE, or NULL.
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

// Merge adds the aggregate of the same column from another shard or table to a.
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
