package query

import (
	"context"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/memory"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file defines Result, which a protocol handler reads one page at a time. A Result is used by
// one goroutine at a time. Unless it is small, it holds reserved memory until Close.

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

	work *memory.Work // memory reservation; nil for a small result
	rest pageSource   // remaining pages; nil if there are none
}

// pageSource produces the remaining pages of a result.
type pageSource interface {
	// next returns the next page, or nil after the last.
	next(ctx context.Context) (*route.Part, error)
}

// Next replaces the rows with the next page, and returns false if there is none. After an
// error the result is incomplete, and the caller must not present it as complete.
func (r *Result) Next(ctx context.Context) (bool, error) {
	if r.rest == nil {
		return false, nil
	}
	r.Columns, r.Rows = nil, 0 // drop this page before building the next
	r.work.Share.MarkComputing()
	defer r.work.Share.MarkResultRead()
	p, err := r.rest.next(ctx)
	if err != nil || p == nil {
		r.rest = nil
		return false, err
	}
	r.Columns, r.Rows = p.Columns, p.Rows
	return true, nil
}

// MarkProgress records that the client is still reading the current page. A result without progress
// may be aborted to free memory for other statements.
func (r *Result) MarkProgress() {
	if r.work != nil {
		r.work.Share.MarkResultRead()
	}
}

// OnEnd arranges for do to run if a result with reserved memory is closed, or is aborted to free
// memory for other statements. do should interrupt a blocked write of the response.
// Calling stop cancels the arrangement.
func (r *Result) OnEnd(do func()) (stop func() bool) {
	if r.work == nil {
		return func() bool { return true }
	}
	return r.work.OnEnd(do)
}

// Close stops prefetching and releases the result's memory.
func (r *Result) Close() {
	if r.work != nil {
		r.work.Close()
	}
}

// IsRowCount reports whether the statement returns an affected row count instead of a result set.
func (r *Result) IsRowCount() bool { return r.Columns == nil }

// resultOf returns a Result with the rows of p.
func resultOf(p *route.Part) *Result {
	return &Result{Columns: p.Columns, Rows: p.Rows, Precision: p.Precision}
}

// bufferedPages serves a fully materialized result in pages, so that the memory budget can observe
// whether the client is making progress.
type bufferedPages struct {
	all *route.Part
	at  int
}

func (b *bufferedPages) next(context.Context) (*route.Part, error) {
	if b.at == b.all.Rows {
		return nil, nil
	}
	to := min(b.all.Rows, b.at+max(1, pageBytes*b.all.Rows/max(1, b.all.Bytes())))
	p := b.all.EmptyClone()
	p.Rows = to - b.at
	for i := range p.Columns {
		p.Columns[i].Append(&b.all.Columns[i], b.at, to)
	}
	b.at = to
	return p, nil
}

// paged splits r into pages if it is larger than pageBytes.
func (r *Result) paged(ctx context.Context) *Result {
	all := &route.Part{Columns: r.Columns, Rows: r.Rows}
	if all.Bytes() <= pageBytes {
		return r
	}
	b := &bufferedPages{all: all}
	first, _ := b.next(ctx) // bufferedPages.next never fails
	r.Columns, r.Rows, r.rest = first.Columns, first.Rows, b
	return r
}
