package bubble

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// This file is a TCP connection in memory. net.Pipe has no buffer, so two ends that both write first would wait forever.

// bufferBytes is how much one end can write while the other does not read.
const bufferBytes = 1 << 20

// A conn is one end of a connection.
type conn struct {
	local, remote net.Addr
	in, out       *stream
}

// A stream is one direction of a connection.
type stream struct {
	mu             sync.Mutex
	changed        sync.Cond // signals every change of the fields below, and the expiry of a deadline
	data           bytes.Buffer
	reader, writer end
}

// An end is the state of the reader or the writer of a stream.
type end struct {
	closed   bool
	deadline time.Time
	timer    *time.Timer // fires at the deadline; may be nil
}

func newConns(client, server net.Addr) (*conn, *conn) {
	up, down := new(stream), new(stream)
	up.changed.L, down.changed.L = &up.mu, &down.mu
	return &conn{client, server, down, up}, &conn{server, client, up, down}
}

// err returns why e cannot read or write, or nil.
func (e *end) err() error {
	switch {
	case e.closed:
		return net.ErrClosed
	case !e.deadline.IsZero() && !time.Now().Before(e.deadline):
		return os.ErrDeadlineExceeded
	}
	return nil
}

func (c *conn) Read(b []byte) (int, error) {
	s := c.in
	s.mu.Lock()
	defer s.mu.Unlock()
	for ; s.reader.err() == nil; s.changed.Wait() {
		switch {
		case s.data.Len() > 0 || len(b) == 0:
			s.changed.Broadcast()
			return s.data.Read(b)
		case s.writer.closed:
			return 0, io.EOF
		}
	}
	return 0, opError("read", c.remote, s.reader.err())
}

func (c *conn) Write(b []byte) (written int, _ error) {
	s := c.out
	s.mu.Lock()
	defer s.mu.Unlock()
	for ; s.writer.err() == nil; s.changed.Wait() {
		if s.reader.closed {
			return written, opError("write", c.remote, os.NewSyscallError("write", syscall.EPIPE))
		}
		if part := b[written:min(len(b), written+bufferBytes-s.data.Len())]; len(part) > 0 {
			s.data.Write(part)
			s.changed.Broadcast()
			written += len(part)
		}
		if written == len(b) {
			return written, nil
		}
	}
	return written, opError("write", c.remote, s.writer.err())
}

// setDeadline sets the deadline of e, which is an end of s.
func (s *stream) setDeadline(e *end, deadline time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e.closed {
		return net.ErrClosed
	}

	e.stopTimer()
	e.deadline = deadline
	if !deadline.IsZero() {
		e.timer = time.AfterFunc(time.Until(deadline), func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.changed.Broadcast()
		})
	}
	return nil
}

func (e *end) stopTimer() {
	if e.timer != nil {
		e.timer.Stop()
	}
}

// close closes e, which is an end of s.
func (s *stream) close(e *end) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e.stopTimer()
	e.closed = true
	s.changed.Broadcast()
}

func (c *conn) Close() error {
	c.in.close(&c.in.reader)
	return c.CloseWrite()
}

// CloseWrite is net.TCPConn.CloseWrite.
func (c *conn) CloseWrite() error {
	c.out.close(&c.out.writer)
	return nil
}

func (c *conn) LocalAddr() net.Addr                { return c.local }
func (c *conn) RemoteAddr() net.Addr               { return c.remote }
func (c *conn) SetReadDeadline(t time.Time) error  { return c.in.setDeadline(&c.in.reader, t) }
func (c *conn) SetWriteDeadline(t time.Time) error { return c.out.setDeadline(&c.out.writer, t) }

func (c *conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}
