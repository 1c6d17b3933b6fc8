package client

import (
	"context"
	"fmt"
	"io"
	"net/http/httptrace"
	"sync"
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

// exchange is one statement at one host, and its answer. A host that is silent for
// longer than patience has had its time.
type exchange struct {
	answer
	host     string
	body     io.ReadCloser
	patience time.Duration // zero: as long as the context lasts
	watch    *time.Timer   // cancels
	silent   <-chan struct{}
	cancel   func()
}

// exchange asks one host and reads everything before the first row.
func (c *Client) exchange(ctx context.Context, host, statement string, patience time.Duration) (*exchange, error) {
	ctx, cancel := context.WithCancel(ctx)
	silent := make(chan struct{})
	var once sync.Once
	x := &exchange{host: host, patience: patience, silent: silent, cancel: cancel}
	x.watch = time.AfterFunc(time.Hour, func() {
		once.Do(func() { close(silent) })
		cancel()
	})
	x.wait()
	var connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	req, err := c.request(ctx, host, statement)
	if err != nil {
		x.close()
		return nil, err
	}
	resp, err := c.ask(req) //nolint:bodyclose // close does it
	if err != nil {
		x.close()
		if !connected.Load() && !dialFailed(err) {
			return nil, fmt.Errorf("%w: %w", errUnsent, x.why(err))
		}
		return nil, x.why(err)
	}
	x.body, x.from = resp.Body, x
	if err := x.open(resp.StatusCode); err != nil {
		x.close()
		if wantsTLS(resp.StatusCode, x.buffer[:x.end]) {
			return nil, fmt.Errorf("ask %s: %w: that host takes encrypted connections only", host, ErrTLS)
		}
		return nil, x.why(err)
	}
	return x, nil
}

// wait gives the host its time anew.
func (x *exchange) wait() {
	if x.patience > 0 {
		x.watch.Reset(x.patience)
	} else {
		x.watch.Stop()
	}
}

// Read implements io.Reader for the answer.
func (x *exchange) Read(b []byte) (int, error) {
	x.wait()
	return x.body.Read(b)
}

// why is err, or that the host was silent, which explains it.
func (x *exchange) why(err error) error {
	if err == nil || dialFailed(err) {
		return err
	}
	select {
	case <-x.silent:
		return fmt.Errorf("%s does not answer: %w", x.host, context.DeadlineExceeded)
	default:
		return err
	}
}

// close lets go of the connection. One whose answer was read to its end is used again.
func (x *exchange) close() {
	x.watch.Stop()
	if x.body != nil {
		x.body.Close()
	}
	x.cancel()
}
