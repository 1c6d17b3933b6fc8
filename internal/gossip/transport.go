package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"

	"github.com/tarbitrator/tarbitrator/internal/connlimit"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/network"
)

// This file replaces memberlist's network transport with one that limits the size of packets, and
// the number and length of streams (TCP connections). Any machine can send to the gossip port, and
// memberlist authenticates the traffic only after the transport has accepted it.

// Limits on the resources that unauthenticated peers can use.
const (
	maxPacketBytes   = 2 << 10  // larger packets are dropped
	maxStreams       = 16       // accepted streams; a new one evicts the oldest of the busiest address (an exchange takes milliseconds)
	maxStreamBytes   = 64 << 10 // bytes read per stream; enough for the states of a hundred hosts
	acceptRetryDelay = 100 * time.Millisecond
)

// Ports holds the TCP and UDP sockets for gossip, which use the same port number.
type Ports struct {
	tcp net.Listener
	udp net.PacketConn
}

// Listen binds the gossip port. It is separate from New, so that a port conflict is reported early
// in startup.
func Listen(addr string) (*Ports, error) {
	tcp, err := network.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("listen for gossip on %s (gossipPort, TCP): %w", addr, err)
	}
	udp, err := network.ListenPacket("udp", tcp.Addr().String())
	if err != nil {
		tcp.Close()
		return nil, fmt.Errorf("listen for gossip on %s (gossipPort, UDP): %w", addr, err)
	}
	return &Ports{tcp: tcp, udp: udp}, nil
}

// Addr returns the address that the sockets are bound to.
func (p *Ports) Addr() netip.AddrPort {
	at := p.tcp.Addr().(*net.TCPAddr).AddrPort()
	return netip.AddrPortFrom(at.Addr().Unmap(), at.Port())
}

// Close closes both sockets. It is idempotent.
func (p *Ports) Close() { _ = errors.Join(p.tcp.Close(), p.udp.Close()) } // no data can be lost

// transport implements memberlist.Transport over Ports. It bounds the memory that unauthenticated
// traffic can use.
type transport struct {
	ports     *Ports
	advertise netip.AddrPort
	dial      func(addr string, timeout time.Duration) (net.Conn, error)
	packets   chan *memberlist.Packet // unbuffered; the socket buffer is the queue, and the kernel drops the excess
	streams   chan net.Conn
	limiter   *connlimit.Limiter // limits accepted streams; none is ever busy, so Admit always succeeds
	readers   sync.WaitGroup

	// routes maps the address that a member advertises to the one at which a join has reached it.
	// It is copy-on-write, and only setRoute writes it.
	routes atomic.Pointer[map[string]string]

	running context.Context // cancelled by close
	stop    context.CancelFunc
}

// newTransport returns a transport that receives nothing until serve is called. ctx cancels its
// dials, and Shutdown stops everything else.
func newTransport(ctx context.Context, ports *Ports, advertise netip.AddrPort) *transport {
	t := &transport{
		ports: ports, advertise: advertise,
		packets: make(chan *memberlist.Packet), streams: make(chan net.Conn), limiter: connlimit.New(maxStreams),
	}
	t.routes.Store(new(map[string]string))
	t.running, t.stop = context.WithCancel(context.Background())
	t.dial = func(addr string, timeout time.Duration) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		var d network.Dialer
		return d.DialContext(ctx, "tcp", addr)
	}
	return t
}

// serve starts reading from the sockets. The library must have registered the local host first.
// Otherwise a joining peer would not learn about this host, and would later leave without
// notifying it. Earlier traffic waits in the kernel.
func (t *transport) serve() {
	t.readers.Go(t.readPackets)
	t.readers.Go(t.acceptStreams)
}

// setRoute sends all further traffic for the member called name to at, where a join has just succeeded.
// A host advertises only one of its addresses, and cannot know whether a firewall admits it. With filtered IPv6,
// each join over IPv4 would otherwise find the host alive, and the next probe would find it silent.
func (t *transport) setRoute(members []serf.Member, name string, at netip.AddrPort) {
	routes := map[string]string{}
	for _, m := range members { // the routes of former members are dropped
		advertised := net.JoinHostPort(m.Addr.String(), fmt.Sprint(m.Port))
		memberName, _, _ := net.SplitHostPort(m.Tags[tagEndPoint]) // mergeDelegate has checked it
		if memberName == name && m.Port == at.Port() {
			routes[advertised] = at.String()
		} else if routes[advertised] == "" {
			routes[advertised] = t.route(advertised)
		}
	}
	t.routes.Store(&routes)
}

// route returns the address at which to reach the member that advertises addr.
func (t *transport) route(addr string) string { return cmp.Or((*t.routes.Load())[addr], addr) }

// FinalAdvertiseAddr implements memberlist.Transport.
func (t *transport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return t.advertise.Addr().AsSlice(), int(t.advertise.Port()), nil
}

// WriteTo implements memberlist.Transport.
func (t *transport) WriteTo(b []byte, addr string) (time.Time, error) {
	to, err := netip.ParseAddrPort(t.route(addr))
	if err != nil {
		return time.Time{}, fmt.Errorf("gossip to %q: %w", addr, err)
	}
	_, err = t.ports.udp.WriteTo(b, net.UDPAddrFromAddrPort(to))
	return time.Now(), err
}

// WriteToAddress implements memberlist.NodeAwareTransport.
func (t *transport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	return t.WriteTo(b, a.Addr)
}

// PacketCh implements memberlist.Transport.
func (t *transport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// DialTimeout implements memberlist.Transport.
func (t *transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.dial(addr, timeout)
}

// DialAddressTimeout implements memberlist.NodeAwareTransport.
func (t *transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	if a.Name == "" { // a join, which must be able to find a better route
		return t.dial(a.Addr, timeout)
	}
	return t.dial(t.route(a.Addr), timeout)
}

// StreamCh implements memberlist.Transport.
func (t *transport) StreamCh() <-chan net.Conn { return t.streams }

// Shutdown implements memberlist.Transport.
func (t *transport) Shutdown() error {
	t.close()
	return nil
}

// close closes the ports and the accepted streams, and waits for the goroutines that
// read the ports. It may be called twice.
func (t *transport) close() {
	t.stop()
	t.ports.Close()
	t.readers.Wait()
}

// readPackets passes packets to memberlist until the socket is closed.
func (t *transport) readPackets() {
	buffer := make([]byte, maxPacketBytes+1)
	for {
		n, from, err := t.ports.udp.ReadFrom(buffer)
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil || n == 0 || n > maxPacketBytes:
			continue // an error refers to an earlier packet that could not be delivered
		}
		p := &memberlist.Packet{Buf: slices.Clone(buffer[:n]), From: from, Timestamp: time.Now()}
		select {
		case t.packets <- p:
		case <-t.running.Done():
			return
		}
	}
}

// acceptStreams passes connections to memberlist until the listener is closed.
func (t *transport) acceptStreams() {
	for {
		c, err := t.ports.tcp.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil: // probably out of file descriptors; retry when some have been closed
			if loop.Pause(t.running, acceptRetryDelay) != nil {
				return
			}
			continue
		}
		select {
		case t.streams <- t.admit(c):
		case <-t.running.Done():
			return
		}
	}
}

// admit wraps an accepted connection, and closes another one if there are too many.
func (t *transport) admit(c net.Conn) *stream {
	s := &stream{Conn: c, left: io.LimitedReader{R: c, N: maxStreamBytes}}
	s.detach = context.AfterFunc(t.running, func() { c.Close() })
	slot, evicted := t.limiter.Admit(s)
	if evicted != nil {
		evicted.Close()
	}
	s.slot = slot
	return s
}

// stream is an accepted connection from which at most maxStreamBytes can be read.
// It is closed at the latest when its transport is.
type stream struct {
	net.Conn
	left   io.LimitedReader
	slot   *connlimit.Slot
	detach func() bool // cancels the close by the transport
}

// Read returns io.EOF after maxStreamBytes.
func (s *stream) Read(b []byte) (int, error) { return s.left.Read(b) }

// Close closes the connection and releases its slot.
func (s *stream) Close() error {
	s.detach()
	s.slot.Release()
	return s.Conn.Close()
}
