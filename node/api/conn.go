package api

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/connlimit"
	"github.com/tarbitrator/tarbitrator/internal/rate"
)

// This file manages client connections: their limit, their write deadlines, and each account's
// share of the requests in progress. At the limit, a new connection evicts one that is waiting,
// never a busy one. The connlimit.Limiter owns these states.

// The states of a waiting connection, in eviction order.
//
// Invariant: a connection is busy only while it counts against an account (beginRequest).
//
//	 accepted           a request            answered
//	──────────▶ connNew ─────────▶ connSlow ◀─────────▶ connIdle
//	                                 │  ▲    a request
//	                       logged in ▼  │ waits for its client
//	                                 busy
const (
	connNew  = iota // waiting for its first request
	connIdle        // waiting for the next request
	connSlow        // in a request: not logged in, or waiting for the client to send or read
)

// writeTimeout applies to each writeChunkBytes of a response. There is no timeout for the whole
// response, so a client that keeps reading receives all of it.
const (
	writeTimeout    = 30 * time.Second
	writeChunkBytes = 64 << 10
)

// clientConn is a client connection of any protocol.
type clientConn struct {
	net.Conn
	*connlimit.Slot              // its place in the limiter; the Mark methods change its state
	from            netip.Prefix // address as counted by the limiter; invalid for a Unix socket
	local           bool         // the client is on this machine

	requests *rate.Pool // per-account request limit; nil if there is none
	account  string     // account charged for the current request; used only by its handler
	rebound  bool       // Server.mayBeRebound of the current request; likewise

	loginValid atomic.Pointer[func() bool] // of the current request or Stream; nil before its login

	cancel atomic.Pointer[context.CancelFunc] // ends the context of its requests; nil until net/http serves it

	hijacked atomic.Bool // a Stream has taken the connection over from net/http
	plain    atomic.Bool // the port has TLS, and the client was admitted without it

	serverDeadline atomic.Pointer[time.Time] // write deadline set by the server, such as for a TLS handshake
	writeDeadline  atomic.Int64              // write deadline of Conn in Unix nanoseconds; 0 forces a renewal
}

func newClientConn(nc net.Conn) *clientConn {
	return &clientConn{Conn: nc, from: connlimit.AddressOf(nc), local: isLocalConn(nc)}
}

// newContext returns the context for the requests of c. Close cancels it.
func (c *clientConn) newContext(parent context.Context) context.Context {
	ctx, cancel := context.WithCancel(parent)
	c.cancel.Store(&cancel)
	return context.WithValue(ctx, connKey{}, c)
}

// Close closes the connection and cancels its request. net/http does not notice an eviction while
// input is unread, so waiting requests could otherwise outnumber the connections without limit.
func (c *clientConn) Close() error {
	err := c.Conn.Close()
	if cancel := c.cancel.Load(); cancel != nil {
		(*cancel)()
	}
	return err
}

// isLocalConn reports whether the peer is on this machine: its address is a loopback address,
// equals the local address, or is not an IP address.
func isLocalConn(nc net.Conn) bool {
	from, err := netip.ParseAddrPort(nc.RemoteAddr().String())
	if err != nil {
		return true
	}
	to, err := netip.ParseAddrPort(nc.LocalAddr().String())
	return from.Addr().Unmap().IsLoopback() || err == nil && from.Addr() == to.Addr()
}

// Write implements net.Conn. It times out if the client stops reading.
func (c *clientConn) Write(b []byte) (written int, err error) {
	if c.MarkWaitingIfBusy(connSlow) {
		defer c.MarkBusy()
	}
	for len(b) > 0 && err == nil {
		if err := c.extendWriteDeadline(time.Now()); err != nil {
			return written, err
		}
		var n int
		n, err = c.Conn.Write(b[:min(len(b), writeChunkBytes)])
		written += n
		b = b[n:]
	}
	return written, err
}

// extendWriteDeadline moves the deadline to writeTimeout after now. It does nothing if it did so
// within the last second, because setting a deadline costs as much as writing a small response.
func (c *clientConn) extendWriteDeadline(now time.Time) error {
	const minRemaining = writeTimeout - time.Second
	limit := c.writeDeadline.Load()
	if limit-now.UnixNano() > int64(minRemaining) {
		return nil
	}
	until := now.Add(writeTimeout)
	if requested := c.serverDeadline.Load(); requested != nil && !requested.IsZero() && requested.Before(until) {
		return c.Conn.SetWriteDeadline(*requested)
	}
	c.writeDeadline.Store(until.UnixNano())
	return c.Conn.SetWriteDeadline(until)
}

// SetWriteDeadline implements net.Conn. http.Server clears the deadline after every response
// even if it has set none; such calls are ignored.
func (c *clientConn) SetWriteDeadline(t time.Time) error {
	if t.IsZero() && c.serverDeadline.Load() == nil {
		return nil
	}
	c.serverDeadline.Store(&t)
	c.writeDeadline.Store(0)
	return c.Conn.SetWriteDeadline(t)
}

// CloseWrite half-closes the connection, so that the client can read the response before
// the connection is reset.
func (c *clientConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// closeIfHijacked closes a hijacked connection and frees its slot. It is idempotent.
func (c *clientConn) closeIfHijacked() {
	if c.hijacked.Load() {
		_ = c.Close() // it may be closed already
		c.Release()
	}
}

// connKey is the context key for a request's clientConn.
type connKey struct{}

// clientConnOf returns the clientConn underlying c, which may be a TLS connection, or nil.
func clientConnOf(c net.Conn) *clientConn { return findConn[*clientConn](c) }

// findConn returns the layer of c that has the type T, or nil.
func findConn[T net.Conn](c net.Conn) T {
	layer, found := c.(T)
	if outer, wraps := c.(interface{ NetConn() net.Conn }); wraps && !found {
		return findConn[T](outer.NetConn())
	}
	return layer
}

// markWaiting marks the request's connection as slow, and thus evictable, until done is called.
// It is used while an authenticated request waits for its client.
func markWaiting(ctx context.Context) (done func()) {
	c, _ := ctx.Value(connKey{}).(*clientConn)
	if c == nil || !c.MarkWaitingIfBusy(connSlow) {
		return func() {}
	}
	return c.MarkBusy
}

// AllowThinLink adapts an authenticated request to a slow or metered link. It extends the time for
// reading the body by its transfer time at bytesPerSecond, and stops the TCP keep-alive probes of the
// connection, which would cost 600 KB a day. IdleTimeout still closes a dead connection.
func (s *Server) AllowThinLink(r *http.Request, maxBytes, bytesPerSecond int64) {
	c, _ := r.Context().Value(connKey{}).(*clientConn)
	if c == nil {
		return
	}
	// These calls fail only on a closed connection, and then reading the body fails too.
	if tcp, ok := c.Conn.(*net.TCPConn); ok {
		_ = tcp.SetKeepAlive(false)
	}
	transfer := time.Duration(min(r.ContentLength, maxBytes)/bytesPerSecond) * time.Second
	if transfer > 0 && s.config.BodyTimeout > 0 {
		_ = c.SetReadDeadline(time.Now().Add(s.config.BodyTimeout + transfer))
	}
}

var errTooManyRequests = fmt.Errorf("%w: this account is using its full share of the host's connections", ErrOverloaded)

// beginRequest counts an authenticated request against its account until its handler returns, and makes
// its connection busy. A busy connection is never evicted, so one account must not make all connections busy.
func beginRequest(r *http.Request, account string) error {
	c, _ := r.Context().Value(connKey{}).(*clientConn)
	if c == nil || c.account != "" {
		return nil
	}
	if c.requests != nil {
		if !c.requests.Reserve(account, 1) {
			drain(r)
			return errTooManyRequests
		}
		c.account = account
	}
	c.MarkBusy()
	return nil
}

func (c *clientConn) endRequest() {
	c.loginValid.Store(nil)
	if c.account != "" {
		c.requests.Release(c.account, 1)
		c.account = ""
	}
}

// limitedListener is a listener that enforces a connection limit.
type limitedListener struct {
	net.Listener
	limiter  *connlimit.Limiter
	requests *rate.Pool
}

// Accept returns the next connection that the limiter admits. It closes rejected and
// evicted connections.
func (l limitedListener) Accept() (net.Conn, error) {
	for {
		nc, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		c := newClientConn(nc)
		slot, evicted := l.limiter.Admit(c)
		if evicted != nil {
			evicted.Close()
		}
		if slot != nil {
			c.Slot, c.requests = slot, l.requests
			return c, nil
		}
		nc.Close()
	}
}

// clientAddress returns the address of a request, or the zero Prefix if it did not come over a network.
func clientAddress(ctx context.Context) netip.Prefix {
	conn, _ := ctx.Value(connKey{}).(*clientConn)
	if conn == nil {
		return netip.Prefix{}
	}
	return conn.from
}
