// Package udpcopy hides packet loss on a distant TCP connection that carries little data.
//
// TCP needs more than a round trip to replace a lost packet, and delivers nothing that follows it in
// the meantime. A Conn therefore also sends its bytes in UDP datagrams, with their offset in the
// stream. The receiver takes each byte from the path that delivers it first.
//
// The dialler starts to copy when its kernel reports loss on a long path. The acceptor copies while
// it receives copies. If UDP is blocked, the connection works as plain TCP. Datagrams are
// authenticated but not encrypted; the format is in docs/internals/format/wire.md.
//
// Invariant: Read returns exactly the bytes of the TCP stream, once and in order.
package udpcopy

import (
	"bytes"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/rate"
)

const (
	copies   = 2  // datagrams for each piece of the stream
	maxEarly = 32 // pieces that wait for Read; further ones are dropped

	// Copies have no congestion control, so they are limited to 32 kbit/s, with headers.
	byteCost      = time.Second / 4000
	maxBurst      = 2 * time.Second
	ipHeaderBytes = 28

	// writePause lets the caller batch its next messages. Each Write costs three packets, whose
	// headers would otherwise fill a slow line.
	writePause = 25 * time.Millisecond

	minRTT      = 100 * time.Millisecond // on a shorter path, TCP recovers soon enough
	dialledFor  = 10 * time.Minute       // how long the dialler copies after a retransmission
	acceptedFor = 10 * time.Second       // how long the acceptor copies after it has received a copy

	// lossyUserTimeout replaces TCP_USER_TIMEOUT once a connection has copied. A few losses in a row
	// must not close it, because a new handshake would take longer than the retransmission.
	lossyUserTimeout = 20 * time.Second
)

// A Conn is a TCP connection with copies over UDP. One goroutine may read while another writes. The
// caller must not set a read deadline, because the Conn uses that to interrupt Read.
type Conn struct {
	net.Conn
	key      Key
	listener *Listener      // nil on the dialler
	receiver sync.WaitGroup // the goroutine that reads mu.socket

	// Owned by Write.
	written     uint64
	retransmits uint32 // the kernel's count at the last Write
	copied      bool   // lossyUserTimeout is set
	budget      rate.Bucket

	mu struct {
		sync.Mutex
		fromTCP   uint64  // bytes read from TCP. Invariant: fromTCP <= delivered.
		delivered uint64  // bytes returned by Read
		early     []piece // copies that arrived before the original

		copyUntil time.Time
		newest    uint64         // acceptor: the highest end of a received piece
		replyTo   netip.AddrPort // acceptor: the source of that piece
		socket    *net.UDPConn   // dialler: nil until the first copy
		closed    bool
	}
}

// Dialled wraps the dialler's side of a connection. Both sides must wrap it at the same position
// in the stream.
func Dialled(tcp net.Conn, key Key) *Conn { return &Conn{Conn: tcp, key: key} }

// Read returns the next bytes of the stream.
func (c *Conn) Read(b []byte) (int, error) {
	for len(b) > 0 {
		if n := c.readEarly(b); n > 0 {
			return n, nil
		}
		n, err := c.Conn.Read(b)
		if errors.Is(err, os.ErrDeadlineExceeded) { // a copy has arrived
			err = c.Conn.SetReadDeadline(time.Time{})
		}
		if n = c.dropDelivered(b[:n]); n > 0 || err != nil {
			return n, err
		}
	}
	return 0, nil
}

// readEarly reads from the copy that continues the stream, if there is one.
func (c *Conn) readEarly(b []byte) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.early = slices.DeleteFunc(c.mu.early, func(p piece) bool { return p.end() <= c.mu.delivered })
	for _, p := range c.mu.early {
		if p.offset <= c.mu.delivered {
			n := copy(b, p.data[c.mu.delivered-p.offset:])
			c.mu.delivered += uint64(n)
			return n
		}
	}
	return 0
}

// dropDelivered takes the next bytes from TCP, moves those that Read has not returned yet to the
// start of b, and returns their number.
func (c *Conn) dropDelivered(b []byte) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	skip := min(c.mu.delivered-c.mu.fromTCP, uint64(len(b)))
	c.mu.fromTCP += uint64(len(b))
	c.mu.delivered = max(c.mu.delivered, c.mu.fromTCP)
	return copy(b, b[skip:])
}

// receive passes a copy to Read, if it is authentic and new.
func (c *Conn) receive(datagram []byte, from netip.AddrPort) {
	p, ok := c.key.decodeDatagram(datagram, c.listener != nil)
	if !ok {
		return
	}
	c.mu.Lock()
	// Neither a replay nor a forged source address may direct copies at a third party.
	if c.listener != nil && p.end() > c.mu.newest && from.Addr().Unmap() == addrPort(c.RemoteAddr()).Addr() {
		c.mu.newest, c.mu.replyTo, c.mu.copyUntil = p.end(), from, time.Now().Add(acceptedFor)
	}
	keep := p.end() > c.mu.delivered && len(c.mu.early) < maxEarly &&
		!slices.ContainsFunc(c.mu.early, func(q piece) bool { return q.offset == p.offset })
	if keep {
		c.mu.early = append(c.mu.early, piece{p.offset, bytes.Clone(p.data)})
	}
	c.mu.Unlock()
	if keep {
		_ = c.Conn.SetReadDeadline(time.Unix(1, 0)) // it fails only on a closed connection
	}
}

// Write sends b over TCP. On a lossy path, it also sends b over UDP and pauses for writePause.
func (c *Conn) Write(b []byte) (int, error) {
	if now := time.Now(); c.shouldCopy(now) {
		c.sendCopies(now, b)
		defer time.Sleep(writePause)
	}
	n, err := c.Conn.Write(b)
	c.written += uint64(n)
	return n, err
}

// shouldCopy reports whether the path has recently been found to be lossy.
func (c *Conn) shouldCopy(now time.Time) bool {
	lost := false
	if c.listener == nil {
		rtt, retransmits := pathStats(c.Conn)
		lost, c.retransmits = rtt >= minRTT && retransmits != c.retransmits, retransmits
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if lost {
		c.mu.copyUntil = now.Add(dialledFor)
	}
	return now.Before(c.mu.copyUntil)
}

// sendCopies sends as much of b as the rate limit allows.
func (c *Conn) sendCopies(now time.Time, b []byte) {
	if !c.copied {
		c.copied = true
		setUserTimeout(c.Conn, lossyUserTimeout)
		if c.listener == nil {
			c.openSocket()
		}
	}
	offset := c.written
	for data := range slices.Chunk(b, maxPieceBytes) {
		if c.budget.Debt(now) > maxBurst {
			return
		}
		datagram := c.key.encodeDatagram(piece{offset, data}, c.listener == nil)
		for range copies {
			c.budget.Take(now, time.Duration(ipHeaderBytes+len(datagram))*byteCost)
			c.send(datagram)
		}
		offset += uint64(len(data))
	}
}

// send sends one datagram. It ignores errors, because TCP carries the same bytes.
func (c *Conn) send(datagram []byte) {
	c.mu.Lock()
	socket, replyTo := c.mu.socket, c.mu.replyTo
	c.mu.Unlock()
	if c.listener != nil {
		_, _ = c.listener.socket.WriteToUDPAddrPort(datagram, replyTo)
	} else if socket != nil {
		_, _ = socket.Write(datagram)
	}
}

// openSocket opens the dialler's UDP socket. If that fails, the connection remains plain TCP.
func (c *Conn) openSocket() {
	socket, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(addrPort(c.RemoteAddr())))
	if err != nil {
		return
	}
	c.mu.Lock()
	closed := c.mu.closed
	if !closed {
		c.mu.socket = socket
		c.receiver.Go(func() { readDatagrams(socket, c.receive) })
	}
	c.mu.Unlock()
	if closed {
		_ = socket.Close() // a UDP socket has nothing to flush
	}
}

// Close closes the connection. It may be called concurrently with Read and Write.
func (c *Conn) Close() error {
	c.mu.Lock()
	socket := c.mu.socket
	c.mu.closed = true
	c.mu.Unlock()
	if socket != nil {
		_ = socket.Close() // a UDP socket has nothing to flush
		c.receiver.Wait()
	}
	if c.listener != nil {
		c.listener.conns.CompareAndDelete(c.key.id(), c)
	}
	return c.Conn.Close()
}
