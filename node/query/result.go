package query

import (
	"context"
	"iter"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/outcome"
)

// This file defines Result, the helpers that build small results, and the coordinator's side of a
// non-aggregate SELECT, which starts at Engine.rows. A Result and its pageStream are used by one
// goroutine at a time. At most one other goroutine prefetches the next page and delivers it over a
// channel; Close waits for it.

// Result is the result of a statement. A long result holds one page at a time: the caller
// consumes the rows and calls Next until it returns false. The caller must call Close.
type Result struct {
	// Columns holds the current page, with Rows values in each column. It is nil for a
	// statement that returns no result set.
	Columns []sql.Values
	Rows    int
	// Precision is the unit of every TIMESTAMP column.
	Precision sql.Precision
	// Affected is the number of rows that an INSERT wrote or a DELETE removed. It is zero for
	// other statements.
	Affected int64

	work *work      // memory reservation; nil for a small result
	rest pageSource // remaining pages; nil if there are none
}

// pageSource produces the remaining pages of a result.
type pageSource interface {
	// next returns the next page, or nil after the last.
	next(ctx context.Context) (*part, error)
}

// Next replaces the rows with the next page, and returns false if there is none. After an
// error the result is incomplete, and the caller must not present it as complete.
func (r *Result) Next(ctx context.Context) (bool, error) {
	if r.rest == nil {
		return false, nil
	}
	r.Columns, r.Rows = nil, 0 // drop this page before building the next
	r.work.share.Progress()
	p, err := r.rest.next(ctx)
	if err != nil || p == nil {
		r.rest = nil
		return false, err
	}
	r.Columns, r.Rows = p.columns, p.rows
	return true, nil
}

// OnEnd arranges for do to run if the result is aborted to free memory for other statements.
// do should interrupt a blocked write of the response. Calling stop cancels the arrangement.
func (r *Result) OnEnd(do func()) (stop func() bool) {
	if r.work == nil {
		return func() bool { return true }
	}
	return context.AfterFunc(r.work.ctx, do)
}

// Close stops prefetching and releases the result's memory.
func (r *Result) Close() {
	if r.work != nil {
		r.work.close()
	}
}

// Changed reports whether the statement returns an affected row count instead of a result set.
func (r *Result) Changed() bool { return r.Columns == nil }

// newTable returns a part with these columns and no rows.
func newTable(columns ...sql.Column) *part {
	p := &part{columns: make([]sql.Values, len(columns))}
	for i, c := range columns {
		p.columns[i].Column = c
	}
	return p
}

// add appends one row. A missing value at the end of the row is NULL. It is meant
// for small results, such as those of SHOW; scans append whole columns.
func (p *part) add(row ...sql.Value) {
	for i := range p.columns {
		if i < len(row) {
			p.columns[i].AppendValue(row[i])
		} else {
			p.columns[i].AppendNull()
		}
	}
	p.rows++
}

// values iterates over the rows of p. It reuses the slice for each row.
func (p *part) values() iter.Seq2[int, []sql.Value] {
	return func(yield func(int, []sql.Value) bool) {
		row := make([]sql.Value, len(p.columns))
		for i := range p.rows {
			for c := range row {
				row[c] = p.columns[c].Value(i)
			}
			if !yield(i, row) {
				return
			}
		}
	}
}

// declarations returns the names and types of columns.
func declarations(columns []sql.Values) []sql.Column {
	list := make([]sql.Column, len(columns))
	for i := range columns {
		list[i] = columns[i].Column
	}
	return list
}

// result returns a Result with the rows of p.
func (p *part) result() *Result {
	return &Result{Columns: p.columns, Rows: p.rows, Precision: p.precision}
}

// text returns a VARCHAR value. It and the following helpers build results such as those of SHOW.
func text(s string) sql.Value           { return sql.Value{Type: sql.TypeVarchar, Text: s} }
func integer(n int64) sql.Value         { return sql.Value{Type: sql.TypeBigInt, Int: n} }
func timestampValue(ts int64) sql.Value { return sql.Value{Type: sql.TypeTimestamp, Int: ts} }

func varchar(name string, length int) sql.Column {
	return sql.Column{Name: name, Type: sql.TypeVarchar, Length: length}
}

func column(name string, t sql.Type) sql.Column {
	return sql.Column{Name: name, Type: t, Length: t.Width()}
}

// pageStream streams the rows of a query, one vgroup after another. It prefetches the next page
// while the current one is written. Each request carries the position at which the previous
// page ended, so a new leader can resume the scan.
type pageStream struct {
	engine   *Engine
	request  *request
	work     *work
	layout   *part      // the columns of every page, without rows
	groups   []id.Group // unfinished vgroups; the current one is first
	parts    []*part    // next page of each vgroup; nil while it is being fetched
	prefetch chan page  // prefetched page of groups[0]; nil if no fetch is pending
	skip     uint64     // remaining OFFSET
	left     uint64     // remaining LIMIT
}

type page struct {
	part *part
	err  error
}

// pageShare is the memory of a query with more than one page. It covers the current and the
// prefetched page, each in encoded and decoded form.
const pageShare = 4 * pageBytes

// openPages fetches the first page from each vgroup that holds the table.
func (e *Engine) openPages(ctx context.Context, w *work, q *sql.Select, r *request, groups []id.Group) (*pageStream, error) {
	found, parts, err := e.firstParts(ctx, r, groups)
	if err != nil {
		return nil, err
	}
	s := &pageStream{engine: e, request: r, work: w, groups: found, parts: parts, layout: parts[0].emptyClone(), left: math.MaxUint64}
	if q.Limit != nil {
		s.skip, s.left = q.Limit.Offset, q.Limit.Count
	}
	if slices.ContainsFunc(parts, func(p *part) bool { return p.more != nil }) {
		err = w.share.Grow(ctx, pageShare)
	}
	return s, err
}

// firstParts runs r on r.group and, if it names a super table, on all other groups. It returns the
// groups that it queried and their parts.
func (e *Engine) firstParts(ctx context.Context, r *request, groups []id.Group) ([]id.Group, []*part, error) {
	p, err := e.part(ctx, r)
	if err != nil {
		return nil, nil, err
	}
	queried, parts := []id.Group{r.group}, []*part{p}
	if !p.super {
		return queried, parts, nil
	}
	others := slices.DeleteFunc(slices.Clone(groups), func(g id.Group) bool { return g == r.group })
	more, err := e.parts(ctx, r, others)
	if err != nil {
		return nil, nil, err
	}
	for _, other := range more {
		if p.splitAt == nil && other.splitAt == nil && !sameLayout(p, other) {
			return nil, nil, errAltered
		}
	}
	return append(queried, others...), append(parts, more...), nil
}

// emptyClone returns an empty part with the columns of p.
func (p *part) emptyClone() *part {
	s := &part{columns: make([]sql.Values, len(p.columns)), keys: p.keys, precision: p.precision}
	for i := range s.columns {
		s.columns[i].Column = p.columns[i].Column
	}
	return s
}

// sameLayout reports whether two parts have the same columns. It compares names as well as types:
// a vgroup that was offline may still have an old super table that has since been recreated
// with a different column order.
func sameLayout(a, b *part) bool {
	return slices.EqualFunc(a.columns, b.columns, func(a, b sql.Values) bool { return a.Type == b.Type && a.Name == b.Name }) && a.keys == b.keys
}

// page returns the next page, ignoring limits, or nil after the last. ctx is also used to
// prefetch the following page, and must stay valid until that has arrived.
func (s *pageStream) page(ctx context.Context) (*part, error) {
	if len(s.groups) == 0 {
		return nil, nil
	}
	if s.prefetch != nil {
		var p page
		select {
		case p = <-s.prefetch:
			s.prefetch = nil
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
		if p.err != nil {
			return nil, p.err
		}
		s.parts[0] = p.part
	}
	p := s.parts[0]
	s.parts[0] = nil
	if p.more == nil {
		s.groups, s.parts = s.groups[1:], s.parts[1:]
		return p, nil
	}
	next := *s.request
	next.group, next.after = s.groups[0], p.more
	next.share = nil // its memory is part of pageShare
	prefetch := make(chan page, 1)
	s.prefetch = prefetch
	s.work.running.Go(func() { prefetch <- s.fetch(ctx, &next) })
	return p, nil
}

// fetch requests a page other than the first.
func (s *pageStream) fetch(ctx context.Context, r *request) page {
	ctx, cancel := context.WithTimeoutCause(ctx, s.engine.config.MaxWait, outcome.ErrWaitTimeout)
	defer cancel()
	ctx, done := s.work.childContext(ctx)
	defer done()
	p, err := s.engine.part(ctx, r)
	if err == nil && !sameLayout(s.layout, p) {
		err = errAltered
	}
	return page{p, s.work.abortCause(err)}
}

// next returns the next non-empty page after applying OFFSET and LIMIT, or nil after the last.
func (s *pageStream) next(ctx context.Context) (*part, error) {
	for s.left > 0 {
		p, err := s.page(ctx)
		if p == nil || err != nil {
			return nil, err
		}
		from := min(s.skip, uint64(p.rows))
		s.skip -= from
		count := min(s.left, uint64(p.rows)-from)
		s.left -= count
		if count < uint64(p.rows) {
			sliceRows(p, int(from), int(from+count))
		}
		if p.rows > 0 {
			return p, nil
		}
	}
	return nil, nil
}

// rows runs a non-aggregate query. Rows in storage order are streamed page by page. Rows that
// need sorting, deduplication or per-partition limits are collected first.
func (e *Engine) rows(ctx context.Context, w *work, q *sql.Select, r *request, groups []id.Group) (*Result, error) {
	s, err := e.openPages(ctx, w, q, r, groups)
	if err != nil {
		return nil, err
	}
	if q.Distinct || s.layout.keys > 0 || hasPartitionColumns(q) {
		return s.collect(ctx, q)
	}
	// Later pages must not be bound by the deadline of this call.
	p, err := s.next(context.WithoutCancel(ctx))
	if err != nil {
		return nil, err
	}
	result := &Result{Columns: s.layout.columns, Precision: s.layout.precision}
	if p != nil {
		result.Columns, result.Rows, result.rest = p.columns, p.rows, s
	}
	return result, nil
}

// collect reads all pages into a collection and returns its final result.
func (s *pageStream) collect(ctx context.Context, q *sql.Select) (*Result, error) {
	c, err := newCollection(q, s.layout, s.work.share)
	if err != nil {
		return nil, err
	}
	for {
		p, err := s.page(ctx)
		if err != nil {
			return nil, err
		}
		if p == nil {
			break
		}
		if err := c.add(ctx, p); err != nil {
			return nil, err
		}
	}
	return c.finish().result(), nil
}
