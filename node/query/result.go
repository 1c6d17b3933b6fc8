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

// Result is the answer to one statement, or the first rows of a long one. A handler
// writes them out at its own speed, asks for Next until there is no more, and closes
// the result.
type Result struct {
	// Columns are the columns of the answer, all of Rows values. Nil for a
	// statement that changes something.
	Columns []sql.Values
	Rows    int
	// Precision is the unit of every TIMESTAMP column.
	Precision sql.Precision
	// Affected counts the rows that an INSERT wrote; zero for other statements
	// that change something.
	Affected int64

	work *work  // memory that the rows take; nil: little
	rest supply // nil: there are no more rows
}

// supply is the rows of a result that follow.
type supply interface {
	// next is some of them; nil: there are no more.
	next(ctx context.Context) (*part, error)
}

// Next replaces the rows by those that follow. False: there are none. After an error
// the answer is not whole, which whoever reads it must not take it for.
func (r *Result) Next(ctx context.Context) (bool, error) {
	if r.rest == nil {
		return false, nil
	}
	r.Columns, r.Rows = nil, 0 // before the next ones are made
	r.work.share.Progress()
	p, err := r.rest.next(ctx)
	if err != nil || p == nil {
		r.rest = nil
		return false, err
	}
	r.Columns, r.Rows = p.columns, p.rows
	return true, nil
}

// OnEnd runs do if the answer is given up while it is written, because others need its
// memory. The writer has to be woken then. stop ends that.
func (r *Result) OnEnd(do func()) (stop func() bool) {
	if r.work == nil {
		return func() bool { return true }
	}
	return context.AfterFunc(r.work.life, do)
}

// Close gives back what the result holds.
func (r *Result) Close() {
	if r.work != nil {
		r.work.close()
	}
}

// Changed reports whether the statement was one that changes something and
// answers with a count instead of rows.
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

// The values and columns that the answers of SHOW are made of.
func text(s string) sql.Value    { return sql.Value{Type: sql.TypeVarchar, Text: s} }
func integer(n int64) sql.Value  { return sql.Value{Type: sql.TypeBigInt, Int: n} }
func instant(ts int64) sql.Value { return sql.Value{Type: sql.TypeTimestamp, Int: ts} }

func varchar(name string, length int) sql.Column {
	return sql.Column{Name: name, Type: sql.TypeVarchar, Length: length}
}

func column(name string, t sql.Type) sql.Column {
	return sql.Column{Name: name, Type: t, Length: t.Width()}
}

// pages is the rows of a query as its groups give them, page by page: group after
// group, the next page on its way while one is written. A page is asked for by where
// the last one ended, so another master can go on with it.
type pages struct {
	engine  *Engine
	request *request
	work    *work
	shape   *part      // without rows: what all pages look like
	groups  []id.Group // that are not through, the one at hand first
	parts   []*part    // the next page of each; nil: it is on its way
	coming  chan page  // the next page of the first group; nil: nobody has asked
	skip    uint64     // rows that an OFFSET still passes over
	left    uint64     // rows that a LIMIT still allows
}

type page struct {
	part *part
	err  error
}

// pageShare is the memory of a query that gives more than one page: one is written,
// one comes, each as it was sent and as it is read.
const pageShare = 4 * pageBytes

// open asks all groups for their first page.
func (e *Engine) open(ctx context.Context, w *work, q *sql.Select, r *request, groups []id.Group) (*pages, error) {
	found, parts, err := e.first(ctx, r, groups)
	if err != nil {
		return nil, err
	}
	s := &pages{engine: e, request: r, work: w, groups: found, parts: parts, shape: parts[0].shape(), left: math.MaxUint64}
	if q.Limit != nil {
		s.skip, s.left = q.Limit.Offset, q.Limit.Count
	}
	if slices.ContainsFunc(parts, func(p *part) bool { return p.more != nil }) {
		err = w.share.Grow(ctx, pageShare)
	}
	return s, err
}

// first runs a request on the group that a table of its name is in, and if that is a
// super table on all others.
func (e *Engine) first(ctx context.Context, r *request, groups []id.Group) ([]id.Group, []*part, error) {
	p, err := e.part(ctx, r)
	if err != nil {
		return nil, nil, err
	}
	asked, parts := []id.Group{r.group}, []*part{p}
	if !p.super {
		return asked, parts, nil
	}
	others := slices.DeleteFunc(slices.Clone(groups), func(g id.Group) bool { return g == r.group })
	more, err := e.parts(ctx, r, others)
	if err != nil {
		return nil, nil, err
	}
	for _, other := range more {
		if p.cut == nil && other.cut == nil && !alike(p, other) {
			return nil, nil, errAltered
		}
	}
	return append(asked, others...), append(parts, more...), nil
}

// shape is a part without its rows.
func (p *part) shape() *part {
	s := &part{columns: make([]sql.Values, len(p.columns)), keys: p.keys, precision: p.precision}
	for i := range s.columns {
		s.columns[i].Column = p.columns[i].Column
	}
	return s
}

// alike reports whether two parts have the same columns. Their names count, too: a
// group that was away may still have a super table that was made anew since, with its
// columns in another order.
func alike(a, b *part) bool {
	return slices.EqualFunc(a.columns, b.columns, func(a, b sql.Values) bool { return a.Type == b.Type && a.Name == b.Name }) && a.keys == b.keys
}

// page is the next one, without regard to limits; nil: there are no more. ctx must
// last until the page after it has come, too.
func (s *pages) page(ctx context.Context) (*part, error) {
	if len(s.groups) == 0 {
		return nil, nil
	}
	if s.coming != nil {
		var p page
		select {
		case p = <-s.coming:
			s.coming = nil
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
	coming := make(chan page, 1)
	s.coming = coming
	s.work.running.Go(func() { coming <- s.fetch(ctx, &next) })
	return p, nil
}

// fetch asks for the page after another one.
func (s *pages) fetch(ctx context.Context, r *request) page {
	ctx, cancel := context.WithTimeoutCause(ctx, s.engine.config.MaxWait, outcome.ErrWaited)
	defer cancel()
	ctx, done := s.work.during(ctx)
	defer done()
	p, err := s.engine.part(ctx, r)
	if err == nil && !alike(s.shape, p) {
		err = errAltered
	}
	return page{p, s.work.why(err)}
}

// next is the next rows that the limits leave; nil: there are no more.
func (s *pages) next(ctx context.Context) (*part, error) {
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
			cutPart(p, int(from), int(from+count))
		}
		if p.rows > 0 {
			return p, nil
		}
	}
	return nil, nil
}

// rows runs a query without aggregates. What comes in the order in which it is stored
// goes to the client page by page; what has to be sorted, or lose its repetitions, is
// collected before.
func (e *Engine) rows(ctx context.Context, w *work, q *sql.Select, r *request, groups []id.Group) (*Result, error) {
	s, err := e.open(ctx, w, q, r, groups)
	if err != nil {
		return nil, err
	}
	if q.Distinct || s.shape.keys > 0 || partitioned(q) {
		return s.collect(ctx, q)
	}
	// The time of the pages that follow is not that of this call.
	p, err := s.next(context.WithoutCancel(ctx))
	if err != nil {
		return nil, err
	}
	result := &Result{Columns: s.shape.columns, Precision: s.shape.precision}
	if p != nil {
		result.Columns, result.Rows, result.rest = p.columns, p.rows, s
	}
	return result, nil
}

// collect puts all pages together and in order.
func (s *pages) collect(ctx context.Context, q *sql.Select) (*Result, error) {
	c, err := newCollection(q, s.shape, s.work.share)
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
