package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/connlimit"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file turns a TCP connection into a conn by running the handshake (handshake.go) on it.
//
//	outgoing   dial, on the caller's goroutine; link.go decides when
//	incoming   accept ──▶ handleConn ──▶ serve, for a Member or a Client (register.go)
//	                                 └─▶ serveUnauthenticated, for a Stranger
//
// Any client can open a connection, so handshakes are limited in number and in time. admission.go
// decides which peers are accepted. Each accepted connection has its own goroutine, and Net.mu is
// never held during a handshake.

// dial connects to addr and performs the handshake as self. If p.UUID is zero, it accepts a peer
// with any data directory. The caller must serve the connection.
func (n *Net) dial(ctx context.Context, addr string, class Class, self Identity, p Peer) (*conn, error) {
	timeout := handshakeTimeout
	// A data host may have other addresses, which should be tried soon. An arbitrator may be distant, so it keeps
	// the longer timeout.
	if self.Cluster != 0 && !p.UUID.IsZero() && !p.Arbitrator {
		timeout = dialTimeout
	}
	dialCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	nc, err := n.cfg.Dial(dialCtx, addr)
	if err != nil {
		return nil, err
	}

	// The handshake takes no context, so it is interrupted by closing the connection.
	stop := context.AfterFunc(ctx, func() { nc.Close() })
	defer stop()
	if err := nc.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		nc.Close()
		return nil, fmt.Errorf("set deadline: %w", err)
	}

	hello := n.newHello(class, self, p.UUID)
	if p.Arbitrator {
		hello.votes = self.VotesKeys()
	}
	s, err := dialHandshake(nc, hello, credentials{n.key, self, p.AdmissionKey}, n.lineageExchange())
	if err != nil {
		nc.Close()
		n.notifyIfStale(err)
		return nil, fmt.Errorf("handshake with %s: %w", addr, explainHandshakeError(ctx, err))
	}

	if err := nc.SetDeadline(time.Time{}); err != nil {
		nc.Close()
		return nil, fmt.Errorf("set deadline: %w", err)
	}
	c := newConn(n, nc, s, addr)
	setSocketOptions(nc, maxSilentIntervals*c.keepAliveInterval)
	return c, nil
}

// explainHandshakeError rewrites a handshake error for operators if the peer did not respond in this protocol.
func explainHandshakeError(ctx context.Context, err error) error {
	switch {
	case errors.Is(err, errNotPeer):
		return errors.New("the server at this address is neither a tnode nor a tarbitrator")
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(ctx.Err(), context.DeadlineExceeded):
		return errors.New("connected but got no response: the process is frozen, or is neither a tnode nor a tarbitrator")
	case errors.Is(err, io.EOF):
		return fmt.Errorf("connection closed by the peer: %w", err)
	}
	return err
}

// newHello returns this side's first handshake message.
func (n *Net) newHello(class Class, self Identity, expected id.UUID) hello {
	return hello{
		class:         class,
		cluster:       self.Cluster,
		host:          self.Host,
		secretVersion: self.SecretVersion,
		expected:      expected,
		addr:          n.cfg.Addr,
		level:         level.Newest,
		identityKey:   [32]byte(n.key.PublicKey().Bytes()),
	}
}

// accept serves the connections on l until l is closed.
func (n *Net) accept(ctx context.Context, l net.Listener) error {
	for {
		nc, err := l.Accept()
		if err == nil {
			// Register before starting the goroutine, because eviction depends on arrival order.
			if slot := n.acquireSlot(nc); slot != nil {
				n.wg.Go(func() { n.handleConn(nc, slot) })
			} else {
				nc.Close()
			}
			continue
		}

		if errors.Is(err, net.ErrClosed) || ctx.Err() != nil {
			return fmt.Errorf("accept connection: %w", err)
		}
		// The process is probably out of file descriptors. Retry when some have been closed.
		n.warnLimited("cannot accept connections", "err", err)
		_ = loop.Pause(ctx, 100*time.Millisecond) // the next iteration notices that ctx has ended
	}
}

// handleConn performs the handshake on an accepted connection and then serves it.
func (n *Net) handleConn(nc net.Conn, slot *connlimit.Slot) {
	c, err := n.handshakeAccepted(nc, slot)
	n.releaseSlot(nc, slot)
	if err != nil {
		nc.Close()
		n.reportHandshakeError(nc, err)
		return
	}

	if c.remote.Role == Stranger {
		n.serveUnauthenticated(c)
		return
	}
	if c.remote.Introduced && !c.remote.Keyed {
		n.serveIntroduced(c)
		return
	}
	n.serve(c)
}

// serveIntroduced serves the host of an unknown cluster that has proved no admission key. Any client can make up
// such a cluster.
func (n *Net) serveIntroduced(c *conn) {
	slot, evicted := n.introduced.Admit(c)
	defer slot.Release()
	if evicted != nil {
		evicted.Close()
	}

	if !n.register(c) {
		c.Close()
		return
	}
	n.unregister(c, c.serve())
}

// reportHandshakeError logs why the handshake of an accepted connection failed, unless the failure
// is harmless or is reported elsewhere.
func (n *Net) reportHandshakeError(nc net.Conn, err error) {
	var refused *refusedError
	var stale *staleError
	var clone *cloneError
	switch {
	case errors.As(err, &clone):
		n.notifyIfStale(err)
		n.warnLimited("cloned data directory refused: the original is running",
			"clone_addr", nc.RemoteAddr().String(), "original_addr", clone.first,
			"action", "stop tnode on the machine with the copy")
	case errors.Is(err, io.EOF): // a probe of whether the port is open
	case errors.Is(err, ErrSelf): // the dialler logs it
	case errors.As(err, &stale): // reported through Verify or OnRejectedAsStale
		n.notifyIfStale(err)
	case errors.As(err, &refused):
		n.warnLimited("connection refused", "remote", nc.RemoteAddr().String(), "reason", refused.Error())
	default:
		n.warnLimited("handshake failed", "remote", nc.RemoteAddr().String(), "err", err)
	}
}

// rankHelloReceived is the connlimit rank of a connection that has sent its hello. Silent connections are
// evicted before it.
const rankHelloReceived = 1

// handshakeAccepted performs the acceptor's side of the handshake on nc.
func (n *Net) handshakeAccepted(nc net.Conn, slot *connlimit.Slot) (*conn, error) {
	if err := nc.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return nil, fmt.Errorf("set deadline: %w", err)
	}

	n.mu.Lock()
	self := n.mu.self
	n.mu.Unlock()
	decide := func(h *hello) decision {
		slot.MarkWaiting(rankHelloReceived)
		return n.decide(h, self)
	}
	s, err := acceptHandshake(nc, n.newHello(0, self, id.UUID{}), n.key, decide, n.lineageExchange())
	if err != nil {
		return nil, err
	}

	s.remote.Source = ipOf(nc.RemoteAddr())
	s.remote.Local = s.remote.Source.IsLoopback()
	if err := nc.SetDeadline(time.Time{}); err != nil {
		return nil, fmt.Errorf("set deadline: %w", err)
	}
	c := newConn(n, nc, s, "")
	setSocketOptions(nc, maxSilentIntervals*c.keepAliveInterval)
	return c, nil
}

// ipOf returns the IP address in a, or the zero address if a has none.
func ipOf(a net.Addr) netip.Addr {
	at, _ := netip.ParseAddrPort(a.String())
	return at.Addr().Unmap()
}

// acquireSlot registers a connection before its handshake. It returns nil if the Net has stopped. At the
// limit it evicts another connection; a legitimate handshake needs only a few round trips.
func (n *Net) acquireSlot(nc net.Conn) *connlimit.Slot {
	n.mu.Lock()
	stopped := n.mu.stopped
	if !stopped {
		n.mu.handshaking[nc] = struct{}{}
	}
	n.mu.Unlock()
	if stopped {
		return nil
	}

	slot, evicted := n.handshaking.Admit(nc) // always succeeds, because no slot is ever busy
	if evicted != nil {
		evicted.Close()
	}
	return slot
}

func (n *Net) releaseSlot(nc net.Conn, slot *connlimit.Slot) {
	slot.Release()
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.mu.handshaking, nc)
}

// serveUnauthenticated serves the calls of an unauthenticated peer for at most unauthLifetime. It
// creates no link.
func (n *Net) serveUnauthenticated(c *conn) {
	slot, evicted := n.unauth.Admit(c)
	defer slot.Release()
	if evicted != nil {
		evicted.Close()
	}

	n.mu.Lock()
	ok := !n.mu.stopped
	if ok {
		n.mu.unauth[c] = struct{}{}
	}
	n.mu.Unlock()

	if !ok || c.SetReadDeadline(time.Now().Add(unauthLifetime)) != nil {
		c.Close()
	} else {
		_ = c.serve() // a disconnect is not worth logging
	}

	n.mu.Lock()
	delete(n.mu.unauth, c)
	n.mu.Unlock()
}

// warnLimited logs a warning that unauthenticated peers can cause, at most once per warnInterval.
func (n *Net) warnLimited(msg string, args ...any) {
	n.mu.Lock()
	now := time.Now()
	quiet := now.Sub(n.mu.warnLimited.last) < warnInterval
	skipped := n.mu.warnLimited.skipped
	if quiet {
		n.mu.warnLimited.skipped++
	} else {
		n.mu.warnLimited.last, n.mu.warnLimited.skipped = now, 0
	}
	n.mu.Unlock()
	if !quiet {
		n.log.Warn(msg, append(args, "skipped", skipped)...)
	}
}
