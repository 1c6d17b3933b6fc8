package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"sync/atomic"
	"time"
)

// This file has the requests whose responses are read incrementally: Stream for the rows of a
// statement, and Get and Post for other API paths, such as backups. They fail over to another host
// only until they return. A later error goes to the caller.

// Stream iterates over the rows of a result as they arrive, so the result can be of any size:
//
//	for s.Next() {
//		use(s.Row())
//	}
//	err := s.Err()
//
// The result is complete only if Err returns nil after the loop.
// A Stream is not safe for concurrent use. It holds a connection until Close is called.
type Stream struct {
	exchange *exchange // the open HTTP response and its decoder
	first    bool      // the first row was read ahead and has not been returned yet
	err      error
}

// Stream runs any statement and returns an iterator over its result. Until the first row arrives, it
// fails over like Query. A later error ends the stream. The caller must close the stream.
func (c *Client) Stream(ctx context.Context, statement string) (*Stream, error) {
	// The statement timeout must end with the first row, but the request lives on. A context
	// deadline cannot be lifted, so a timer cancels the context instead.
	limited, cancel := context.WithCancelCause(context.WithValue(ctx, firstRowDeadline{}, time.Now().Add(c.config.statementTimeout())))
	timer := time.AfterFunc(c.config.statementTimeout(), func() { cancel(context.DeadlineExceeded) })

	s := &Stream{}
	err := c.run(limited, ctx, statement, func(x *exchange) error {
		var err error
		if s.first, err = x.next(); err != nil {
			x.close()
			return err
		}
		s.exchange = x
		return nil
	})

	if !timer.Stop() && err == nil && !copiesRows(statement) { // the timeout fired just as the attempt succeeded
		s.Close()
		err = fmt.Errorf("no host responded in time: %w", context.DeadlineExceeded)
	}
	if err != nil {
		cancel(nil)
		return nil, err
	}

	// From here on, the timeout applies to each read, and Close must also release limited.
	s.exchange.idleTimeout = c.config.Timeout
	end := s.exchange.cancel
	s.exchange.cancel = func() {
		end()
		cancel(nil)
	}
	return s, nil
}

// firstRowDeadline is the context key of the time at which Stream cancels a statement without a row.
type firstRowDeadline struct{}

// deadlineOf is like ctx.Deadline, but also considers firstRowDeadline.
func deadlineOf(ctx context.Context) (time.Time, bool) {
	deadline, ok := ctx.Deadline()
	if firstRow, has := ctx.Value(firstRowDeadline{}).(time.Time); has && (!ok || firstRow.Before(deadline)) {
		return firstRow, true
	}
	return deadline, ok
}

// Columns returns the columns of the result.
func (s *Stream) Columns() []Column { return s.exchange.columns }

// CompleteUntil is like the field of Rows.
func (s *Stream) CompleteUntil() time.Time { return s.exchange.completeUntil() }

// Next advances to the next row. It returns false at the end of the result or on an error; see Err.
func (s *Stream) Next() bool {
	if s.first {
		s.first = false
		return true
	}
	if s.err != nil {
		return false
	}
	ok, err := s.exchange.next()
	s.err = s.exchange.translateError(err)
	return ok
}

// Row returns the current row, with the cell types described at Rows. The slice is valid until the
// next call to Next.
func (s *Stream) Row() []any { return s.exchange.row }

// Err returns the error that ended the stream early, or nil.
func (s *Stream) Err() error { return s.err }

// Close releases the connection.
func (s *Stream) Close() { s.exchange.close() }

// exchange pairs one host's HTTP response to a statement with the decoder that reads it.
type exchange struct {
	resultDecoder // provides next, columns and row
	*response     // provides close, cancel, idleTimeout and translateError
}

// startExchange sends a statement to one host and reads everything before the first row.
func (c *Client) startExchange(ctx context.Context, host, statement string, idleTimeout time.Duration) (*exchange, error) {
	path := "/rest/sql"
	if c.config.Database != "" {
		path += "/" + url.PathEscape(c.config.Database)
	}
	if c.config.TimeZone != "" {
		path += "?conn_tz=" + url.QueryEscape(c.config.TimeZone)
	}

	var connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		// net/http notices only in the background that a host has died. A statement that it sent
		// before that would have an unknown outcome. If it cannot write anything, it dials again.
		closed := info.Reused && closedByHost(info.Conn)
		if connected.Store(!closed); closed {
			_ = info.Conn.Close() // fails only if net/http has closed it too
		}
	}})
	r, err := c.do(ctx, http.MethodPost, host, path, strings.NewReader(statement), idleTimeout)
	if err != nil {
		if !connected.Load() && !dialFailed(err) {
			return nil, fmt.Errorf("%w: %w", errUnsent, err)
		}
		return nil, err
	}
	x := &exchange{resultDecoder{from: r}, r}
	if err := x.open(r.status); err != nil {
		r.close()
		return nil, cmp.Or(r.checkTLS(x.prefix.Bytes()), r.translateError(err))
	}
	return x, nil
}

// codeNoVgroup is the error code of a host that lacks a replica, which another host may have.
const codeNoVgroup = 0x0332

// Get requests an API path other than the SQL endpoint, failing over between hosts, and returns the
// response body. Timeout applies to each read, not to the whole body. The caller must close the body.
//
// Unstable: it may change in any release.
func (c *Client) Get(ctx context.Context, path string) (io.ReadCloser, error) {
	return c.transfer(ctx, http.MethodGet, path, nil, true)
}

// Post is like Get but sends a POST with body. The request may be sent more than once.
//
// Unstable: it may change in any release.
func (c *Client) Post(ctx context.Context, path string, body []byte) (io.ReadCloser, error) {
	return c.transfer(ctx, http.MethodPost, path, body, true)
}

// PostOnce is like Post, but stops retrying once every host has been tried and at least one has
// rejected the request.
//
// Unstable: it may change in any release.
func (c *Client) PostOnce(ctx context.Context, path string, body []byte) (io.ReadCloser, error) {
	return c.transfer(ctx, http.MethodPost, path, body, false)
}

// transfer sends a request to one host after another until one succeeds. It uses only the primary
// cluster, because the requests refer to that cluster's vgroups and log entries. When it runs out of
// retries, it prefers a host's rejection to the error of a host that is down.
func (c *Client) transfer(ctx context.Context, method, path string, body []byte, keepRetrying bool) (io.ReadCloser, error) {
	began := time.Now()
	var refusal error
	for try := 1; ; try++ {
		host, at := c.primary.current()
		resp, err := c.send(ctx, method, host, path, body)
		if err == nil {
			return resp, nil
		}

		var serverErr *Error
		isServerErr, endOfRound := errors.As(err, &serverErr), try%len(c.config.EndPoints) == 0
		if isServerErr {
			refusal = err
		}

		elapsed := time.Since(began)
		// Another host may have a missing vgroup, so that error is final only once all were asked.
		final := isServerErr && !serverErr.Temporary() && (serverErr.Code != codeNoVgroup || endOfRound)
		staysUnreachable := endOfRound && elapsed > c.config.Unreachable && dialFailed(err)
		postOnceRefused := endOfRound && !keepRetrying && refusal != nil
		switch {
		case ctx.Err() != nil, final:
			return nil, err
		case elapsed > c.config.Timeout, staysUnreachable, postOnceRefused:
			return nil, cmp.Or(refusal, err)
		}

		c.advanceRoute(ctx, c.primary, at, err)
		if endOfRound {
			wait(ctx, backoff(try/len(c.config.EndPoints)))
		}
	}
}

// send makes one attempt of a transfer.
func (c *Client) send(ctx context.Context, method, host, path string, body []byte) (io.ReadCloser, error) {
	r, err := c.do(ctx, method, host, path, bytes.NewReader(body), 0) // the transport limits the wait for the header
	if err != nil {
		return nil, err
	}
	r.idleTimeout = c.config.Timeout
	if r.status == http.StatusOK && r.header.Get("Content-Type") == "application/octet-stream" {
		return r, nil
	}
	b, err := r.readAll()
	if err != nil {
		return nil, err
	}
	if _, err := decode(b, r.status); err != nil {
		return nil, err
	}
	return io.NopCloser(bytes.NewReader(b)), nil
}
