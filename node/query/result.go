package query

import (
	"context"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file defines Result, which a protocol handler reads one page at a time. A Result is used by
// one goroutine at a time. Unless it is small, it holds reserved memory until Close.

// Result is the result of a statement. A long result holds one page at a time: the caller
// consumes the rows and calls Next until it returns false. The caller must call Close.
type Result struct {
	// Columns holds the current page, with Rows values in each column. It is nil for a
	// statement that returns no result set.
	Columns []col.Values
	Rows    int
	// Precision is the unit of every TIMESTAMP column.
	Precision col.Precision
	// Affected is the number of rows that an INSERT wrote or a DELETE removed. It is zero for
	// other statements.
	Affected int64
	// Database is the database that USE has selected. It is empty for other statements.
	Database string

	permit *access.Permit // nil unless Run has returned rows

	work  *memory.Work  // memory reservation; nil for a small result
	query *runningQuery // nil unless the statement is a query

	// The operators of a query:
	next   func() (*exec.Batch, error) // nil after the last batch
	stop   func()
	page   *exec.Batch      // holds Columns
	memory *alloc.Allocator // for the plan and page
}

// start runs a plan until it has filled the first page.
func (r *Result) start(ctx context.Context, root *exec.Node) error {
	r.page = exec.NewBatch(r.memory, root.Columns)
	r.next, r.stop = exec.Pull(ctx, r.memory, root)
	err := r.fill(ctx)
	if err != nil {
		r.stop()
	}
	return err
}

// fill replaces the current page with the next one, which may be empty at the end.
func (r *Result) fill(context.Context) (err error) {
	defer alloc.Recover(&err)
	exec.Reset(r.page)
	r.Rows = 0
	for exec.Bytes(r.page) < exec.PageBytes {
		b, err := r.next()
		if err != nil {
			return err
		}
		if b == nil {
			r.next = nil
			break
		}
		exec.Append(r.page, b, 0, b.Rows)
	}
	r.Columns, r.Rows = r.page.Columns, r.page.Rows
	return nil
}

// Next replaces the rows with the next page, and returns false if there is none. It reuses the memory
// of Columns. After an error the result is incomplete, and the caller must not present it as complete.
func (r *Result) Next(ctx context.Context) (bool, error) {
	if r.next == nil {
		return false, nil
	}
	if r.work != nil {
		r.work.Share.MarkComputing()
		defer r.work.Share.MarkResultRead()
	}
	err := r.query.compute(ctx, r.fill)
	if err == nil {
		err = r.Err(ctx) // the page may hold rows that were written after a REVOKE
	}
	if err != nil {
		r.next = nil
	}
	return r.Rows > 0, outcome.OfRead(err)
}

// Err returns an error if the client must get no more rows, because the query was stopped or the
// account has lost its right to them. Next checks that too.
func (r *Result) Err(ctx context.Context) error {
	if r.query != nil && r.query.ctx.Err() != nil {
		return context.Cause(r.query.ctx)
	}
	if r.permit == nil {
		return nil
	}
	return r.permit.Check(ctx)
}

// MarkProgress records that the client is still reading the current page. A result without progress
// may be aborted to free memory for other statements.
func (r *Result) MarkProgress() {
	if r.query != nil {
		cpu.Release(r.query.ctx)
	}
	if r.work != nil {
		r.work.Share.MarkResultRead()
	}
}

// Yield waits for the query's next turn at the processor, which lasts until MarkProgress, Next or Close.
// A protocol calls it before it encodes a further part of a long result.
func (r *Result) Yield() {
	if r.query == nil || r.work == nil {
		return
	}
	r.work.Share.MarkComputing()
	_ = cpu.Yield(r.query.ctx) // Next and OnEnd report a cancellation
}

// OnEnd arranges for do to run if a result with reserved memory is closed, killed, or aborted to free
// memory for other statements. do should interrupt a blocked write of the response.
// Calling stop cancels the arrangement.
func (r *Result) OnEnd(do func()) (stop func() bool) {
	if r.work == nil {
		return func() bool { return true }
	}
	return r.work.OnEnd(do)
}

// Close stops the query and releases the result's memory.
func (r *Result) Close() {
	if r.query != nil {
		r.query.end()
		r.query, r.next = nil, nil
	}
	if r.stop != nil {
		r.stop()
	}
	r.memory.Release()
	if r.work != nil {
		r.work.Close()
	}
}

// UnreservedBytes returns the size of a result that is too small to hold reserved memory, and zero for
// any other. A caller that keeps many results open must account for it.
func (r *Result) UnreservedBytes() int {
	if r.work != nil {
		return 0
	}
	return (&route.Part{Columns: r.Columns, Rows: r.Rows}).Bytes()
}

// IsRowCount reports whether the statement returns an affected row count instead of a result set.
func (r *Result) IsRowCount() bool { return r.Columns == nil }

// ResultOf returns a Result with the rows of p.
func ResultOf(p *route.Part) *Result {
	return &Result{Columns: p.Columns, Rows: p.Rows, Precision: p.Precision}
}

// SortByName sorts the rows of p by their first column.
func SortByName(ctx context.Context, p *route.Part) error {
	p.Pick(exec.SortedRows(ctx, nil, &exec.Batch{Columns: p.Columns, Rows: p.Rows}, []exec.SortKey{{Column: 0}}))
	return context.Cause(ctx)
}
