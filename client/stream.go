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

// Stream is an answer as it comes, row by row, however long it is:
//
//	for s.Next() {
//		use(s.Row())
//	}
//	err := s.Err()
//
// Only if Err is nil then were these all rows.
type Stream struct {
	exchange *exchange
	first    bool // a row that was read ahead is still to be given
	err      error
}

// Stream runs any statement. Until its first row is here it goes from host to host as
// Query does; what goes wrong later ends the stream. It must be closed.
func (c *Client) Stream(ctx context.Context, statement string) (*Stream, error) {
	limited, cancel := context.WithCancelCause(ctx)
	tooLate := time.AfterFunc(c.config.statementTime(), func() { cancel(context.DeadlineExceeded) })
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
	if !tooLate.Stop() && err == nil { // it was late by a moment
		s.Close()
		err = fmt.Errorf("no host answered in time: %w", context.DeadlineExceeded)
	}
	if err != nil {
		cancel(nil)
		return nil, err
	}
	s.exchange.patience = c.config.Timeout
	end := s.exchange.cancel
	s.exchange.cancel = func() {
		end()
		cancel(nil)
	}
	return s, nil
}

// Columns are those of the answer.
func (s *Stream) Columns() []Column { return s.exchange.columns }

// Next moves to the next row. False: there is none, or Err is set.
func (s *Stream) Next() bool {
	if s.first {
		s.first = false
		return true
	}
	if s.err != nil {
		return false
	}
	ok, err := s.exchange.next()
	s.err = s.exchange.why(err)
	return ok
}

// Row is the row that Next has found, with cells as in Rows. It is valid until the next
// call of Next.
func (s *Stream) Row() []any { return s.exchange.row }

// Err is what ended the stream before its end.
func (s *Stream) Err() error { return s.err }

// Close lets go of the connection.
func (s *Stream) Close() { s.exchange.close() }

// exchange is the answer of one host to a statement, and the response that carries it.
type exchange struct {
	answer
	*response
}

// exchange sends a statement to one host and reads everything before the first row.
func (c *Client) exchange(ctx context.Context, host, statement string, patience time.Duration) (*exchange, error) {
	path := "/rest/sql"
	if c.config.Database != "" {
		path += "/" + url.PathEscape(c.config.Database)
	}
	var connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	r, err := c.ask(ctx, http.MethodPost, host, path, strings.NewReader(statement), patience)
	if err != nil {
		if !connected.Load() && !dialFailed(err) {
			return nil, fmt.Errorf("%w: %w", errUnsent, err)
		}
		return nil, err
	}
	x := &exchange{answer{from: r}, r}
	if err := x.open(r.status); err != nil {
		r.close()
		return nil, cmp.Or(r.checkTLS(x.start.Bytes()), r.why(err))
	}
	return x, nil
}

// codeNoVgroup is the refusal of a host that lacks a replica, which another may have.
const codeNoVgroup = 0x0332

// Get asks for a page that is no answer to a statement, of whichever host has it. It
// may be read for as long as some of it comes in time, and must be closed.
func (c *Client) Get(ctx context.Context, path string) (io.ReadCloser, error) {
	return c.transfer(ctx, http.MethodGet, path, nil, true)
}

// Post is Get with a body, which may be sent twice.
func (c *Client) Post(ctx context.Context, path string, body []byte) (io.ReadCloser, error) {
	return c.transfer(ctx, http.MethodPost, path, body, true)
}

// PostOnce is like Post, but gives up as soon as every host has been asked and one has refused.
func (c *Client) PostOnce(ctx context.Context, path string, body []byte) (io.ReadCloser, error) {
	return c.transfer(ctx, http.MethodPost, path, body, false)
}

// transfer asks one host after the other, of the first cluster only: a page names its vgroups and entries.
// When it gives up, it prefers a host's refusal to the error of a host that is down.
func (c *Client) transfer(ctx context.Context, method, path string, body []byte, patient bool) (io.ReadCloser, error) {
	began, pause := time.Now(), firstPause
	var refusal error
	for try := 1; ; try++ {
		host, at := c.first.next()
		answer, err := c.send(ctx, method, host, path, body)
		if err == nil {
			return answer, nil
		}
		var refused *Error
		said, round := errors.As(err, &refused), try%len(c.config.EndPoints) == 0
		if said {
			refusal = err
		}
		switch over := time.Since(began); {
		case ctx.Err() != nil, said && !refused.Temporary() && (refused.Code != codeNoVgroup || round):
			return nil, err
		case over > c.config.Timeout, round && over > c.config.Unreachable && dialFailed(err), round && !patient && refusal != nil:
			return nil, cmp.Or(refusal, err)
		}
		c.failed(ctx, c.first, at, err)
		if round {
			wait(ctx, pause)
			pause = min(2*pause, longestPause)
		}
	}
}

// send makes one attempt of a transfer.
func (c *Client) send(ctx context.Context, method, host, path string, body []byte) (io.ReadCloser, error) {
	r, err := c.ask(ctx, method, host, path, bytes.NewReader(body), 0) // the transport limits the wait for the header
	if err != nil {
		return nil, err
	}
	r.patience = c.config.Timeout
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
