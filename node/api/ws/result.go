package ws

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/query"
)

// This file holds the results that a client is fetching.

var (
	errNoResult       = errors.New("result is nil")
	errTooManyResults = fmt.Errorf("the connection has %d open results: close those that are no longer needed", maxResults)
	errResultAborted  = errors.New("it was not read while other statements needed its memory")
	errResultExpired  = fmt.Errorf("it expired after %s without a fetch; run the query again", resultIdleTimeout)
)

// columnBytes is the memory of one column's or placeholder's description, including its JSON.
const columnBytes = 256

// A cursor is an open result. It has a lock because an aborted query must release its memory at once,
// even if the connection is idle or is itself waiting for that memory.
type cursor struct {
	// Only the connection's goroutine uses these fields.
	fetched     bool
	block       []byte // between fetch and fetch_block
	blockCharge api.Charge

	mu     sync.Mutex
	result *query.Result // nil once closed
	row    int           // the first unsent row of the current page
	charge api.Charge
	idle   *time.Timer // calls expire; stopped during a fetch
	err    error       // why result is nil
}

func newCursor(result *query.Result, stream *api.Stream) *cursor {
	r := &cursor{result: result, charge: api.Charge{Stream: stream}, blockCharge: api.Charge{Stream: stream}}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.idle = time.AfterFunc(resultIdleTimeout, r.expire)
	return r
}

// openResult takes ownership of result, and describes it in out.
func (c *conn) openResult(ctx context.Context, result *query.Result, out *response) error {
	if len(c.results) >= maxResults {
		c.freeOldestUnread()
	}
	r := newCursor(result, c.stream)
	err := r.charge.Add(result.UnreservedBytes() + columnBytes*len(result.Columns))
	if len(c.results) >= maxResults {
		err = errTooManyResults
	}
	if err != nil {
		r.close()
		return err
	}
	c.lastResult++
	out.ID, c.results[c.lastResult] = c.lastResult, r
	result.OnEnd(func() { r.abort(ctx) })
	return r.describe(out)
}

// freeOldestUnread frees the oldest result that was never fetched, if there is one. JDBC up to 3.4 does
// not free such results, so the test query of a connection pool would make its connection unusable.
func (c *conn) freeOldestUnread() {
	oldest := uint64(math.MaxUint64)
	for id, r := range c.results {
		if !r.fetched {
			oldest = min(oldest, id)
		}
	}
	c.freeResult(oldest)
}

func (c *conn) freeResult(id uint64) {
	if r := c.results[id]; r != nil {
		r.close()
		delete(c.results, id)
	}
}

// fetch puts the next block of a result into out. It frees the result at its end, and after an error.
func (c *conn) fetch(ctx context.Context, id uint64, out *response) (err error) {
	r := c.results[id]
	if r == nil {
		return errNoResult
	}
	r.fetched = true
	r.dropBlock()
	if out.block, err = r.nextBlock(ctx, &out.charge); out.block == nil {
		c.freeResult(id)
	}
	return err
}

func (r *cursor) describe(out *response) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.result == nil {
		return r.err
	}
	for i := range r.result.Columns {
		column := &r.result.Columns[i]
		out.Names = append(out.Names, column.Name)
		out.Types = append(out.Types, int(wireType(column)))
		out.Lengths = append(out.Lengths, column.DisplayLength())
	}
	out.FieldsCount, out.Precision = len(out.Names), r.result.Precision
	out.Precisions, out.Scales = make([]int, out.FieldsCount), make([]int, out.FieldsCount)
	return nil
}

// nextBlock returns the next rows, or nil at the end. It adds their memory to charge.
func (r *cursor) nextBlock(ctx context.Context, charge *api.Charge) ([]byte, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.result == nil {
		return nil, r.err
	}
	r.idle.Stop()
	defer r.idle.Reset(resultIdleTimeout)
	if err := r.result.Err(ctx); err != nil {
		return nil, incomplete(err)
	}
	if r.row == r.result.Rows {
		if more, err := r.result.Next(ctx); err != nil || !more {
			return nil, err
		}
		r.row = 0
	}
	r.result.MarkProgress()
	from := r.row
	to, size := blockEnd(r.result.Columns, from, r.result.Rows)
	if err := charge.Add(2 * size); err != nil { // the block, and its copy in the message
		return nil, err
	}
	r.row = to
	return encodeBlock(r.result.Columns, from, to, size)
}

func (r *cursor) dropBlock() {
	r.block = nil
	r.blockCharge.Release()
}

// close releases the result. It is idempotent.
func (r *cursor) close() {
	r.dropBlock()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closeLocked(errNoResult)
}

func (r *cursor) expire() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closeLocked(incomplete(errResultExpired))
}

// abort releases a result whose query was stopped.
func (r *cursor) abort(ctx context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.result != nil {
		r.closeLocked(incomplete(cmp.Or(r.result.Err(ctx), errResultAborted)))
	}
}

// closeLocked releases the result if it is open. The next fetch fails with err.
func (r *cursor) closeLocked(err error) {
	if r.result != nil {
		r.idle.Stop()
		r.result.Close()
		r.result, r.err = nil, err
		r.charge.Release()
	}
}

// incomplete returns the error for a fetch of a result that has ended early. It has the code of cause.
func incomplete(cause error) error {
	failure := api.Describe(cause)
	return &sql.Error{Code: sql.Code(failure.Code), Text: "the result is incomplete: " + failure.Text}
}
