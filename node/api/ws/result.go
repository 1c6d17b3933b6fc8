package ws

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/query"
)

// This file holds the results that a client is fetching.

var (
	errNoResult       = errors.New("result is nil")
	errTooManyResults = fmt.Errorf("the connection has %d open results: close those that are no longer needed", maxResults)
	errResultAborted  = errors.New("the result is incomplete: the query was killed, or was not read while other statements needed its memory")
)

// columnBytes is the memory of one column's or placeholder's description, including its JSON.
const columnBytes = 256

// A cursor is an open result. It has a lock because an aborted query must release its memory at once,
// even if the connection is idle or is itself waiting for that memory.
type cursor struct {
	mu     sync.Mutex
	result *query.Result // nil once closed
	row    int           // the first unsent row of the current page
	charge api.Charge
}

// openResult takes ownership of result, and describes it in out.
func (c *conn) openResult(result *query.Result, out *response) error {
	r := &cursor{result: result, charge: api.Charge{Stream: c.stream}}
	err := r.charge.Add(result.UnreservedBytes() + columnBytes*len(result.Columns))
	if len(c.results) >= maxResults {
		err = errTooManyResults
	}
	if err != nil {
		r.close()
		return err
	}
	c.lastID++
	out.ID, c.results[c.lastID] = c.lastID, r
	result.OnEnd(r.close)
	return r.describe(out)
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
	if out.block, err = r.nextBlock(ctx, &out.charge); out.block == nil {
		c.freeResult(id)
	}
	return err
}

func (r *cursor) describe(out *response) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.result == nil {
		return errResultAborted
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
		return nil, errResultAborted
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

// close releases the result. It is idempotent.
func (r *cursor) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.result != nil {
		r.result.Close()
		r.result = nil
		r.charge.Release()
	}
}
