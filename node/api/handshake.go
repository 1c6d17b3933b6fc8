package api

import (
	"context"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/connlimit"
)

// A gatedConn lies below TLS, and makes the handshake take turns at a connlimit.Gate. A hello costs the host
// about a millisecond, so a flood could otherwise starve both the collectors and the heartbeats.
//
// Invariant: from its first Read until ungate, the connection has a turn exactly while it does no I/O.
// A client therefore cannot keep a turn by stalling, nor avoid one by splitting or joining its messages.
type gatedConn struct {
	net.Conn
	gate *connlimit.Gate
	from netip.Prefix

	// The server sets these before the first Read.
	ctx     context.Context // ends when the connection is evicted
	maxWait time.Duration   // the timeout of the handshake

	begun   atomic.Bool // the connection has had a turn
	ungated atomic.Bool
	leave   atomic.Pointer[func()] // ends the current turn; nil if there is none
}

// gatedConnOf returns the gatedConn below c, or nil if c does not use TLS.
func gatedConnOf(c net.Conn) *gatedConn { return findConn[*gatedConn](c) }

// NetConn returns the underlying connection.
func (c *gatedConn) NetConn() net.Conn { return c.Conn }

// Read implements net.Conn.
func (c *gatedConn) Read(b []byte) (int, error) { return c.betweenTurns(c.Conn.Read, b) }

// Write implements net.Conn.
func (c *gatedConn) Write(b []byte) (int, error) { return c.betweenTurns(c.Conn.Write, b) }

// betweenTurns ends the current turn, transfers b, and waits for the next turn.
func (c *gatedConn) betweenTurns(transfer func([]byte) (int, error), b []byte) (int, error) {
	c.endTurn()
	n, err := transfer(b)
	if err != nil || c.ungated.Load() {
		return n, err
	}

	// The socket's deadline does not end this wait. Without a timeout, the host would still be answering
	// dead connections long after a flood.
	ctx, cancel := context.WithTimeout(c.ctx, c.maxWait)
	defer cancel()
	leave, err := c.gate.Enter(ctx, c.from, c.begun.Swap(true))
	if err != nil {
		return 0, err
	}
	c.leave.Store(&leave)
	return n, nil
}

// ungate must be called once the first request has arrived, or the connection has ended.
func (c *gatedConn) ungate() {
	c.ungated.Store(true)
	c.endTurn()
}

func (c *gatedConn) endTurn() {
	if leave := c.leave.Swap(nil); leave != nil {
		(*leave)()
	}
}
