package bubble

import (
	"context"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// This file has the addresses of the network in memory, and the sockets that are bound to them. It delivers
// without delay or loss, and returns the errors of Linux.

// memory is the network of all bubbles. Its sockets belong to the bubble that has opened them, and no two bubbles
// use the same address at once.
var memory = &memoryNetwork{bound: map[string]any{}}

// The lengths of the queues of a socket.
const (
	backlog    = 1024 // of connections; Dial waits while it is full
	maxPackets = 256  // further packets are dropped
)

type memoryNetwork struct {
	mu        sync.Mutex
	bound     map[string]any // a *listener or a *packetConn, by keyOf
	ephemeral int            // counts the ports that the network has chosen
}

func keyOf(a net.Addr) string { return a.Network() + " " + a.String() }

// resolve parses an IPv4 address, and chooses a port for port 0. An empty host is localhost, the only host name.
func (n *memoryNetwork) resolve(network, address string) (net.Addr, error) {
	if network == "unix" {
		return &net.UnixAddr{Net: network, Name: address}, nil
	}
	host, port, _ := strings.Cut(address, ":")
	if host == "" || host == "localhost" {
		host = "127.0.0.1"
	}
	at, err := netip.ParseAddrPort(host + ":" + port)
	if err != nil {
		return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}

	if at.Port() == 0 {
		const first, count = 32768, 28000 // as in Linux
		n.mu.Lock()
		n.ephemeral++
		at = netip.AddrPortFrom(at.Addr(), uint16(first+n.ephemeral%count))
		n.mu.Unlock()
	}
	if network == "udp" {
		return net.UDPAddrFromAddrPort(at), nil
	}
	return net.TCPAddrFromAddrPort(at), nil
}

// A binding is the part that listeners and packet sockets share.
type binding struct {
	addr   net.Addr
	closed chan struct{}
	once   sync.Once
}

// bind gives b an address, at which others find socket.
func (n *memoryNetwork) bind(b *binding, socket any, network, address string) (err error) {
	if b.addr, err = n.resolve(network, address); err != nil {
		return err
	}
	b.closed = make(chan struct{})

	n.mu.Lock()
	defer n.mu.Unlock()
	if n.bound[keyOf(b.addr)] != nil {
		return opError("listen", b.addr, os.NewSyscallError("bind", syscall.EADDRINUSE))
	}
	n.bound[keyOf(b.addr)] = socket
	return nil
}

func (n *memoryNetwork) find(a net.Addr) any {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.bound[keyOf(a)]
}

func (b *binding) unbind() {
	b.once.Do(func() {
		memory.mu.Lock()
		defer memory.mu.Unlock()
		delete(memory.bound, keyOf(b.addr))
		close(b.closed)
	})
}

func opError(op string, a net.Addr, err error) error {
	return &net.OpError{Op: op, Net: a.Network(), Addr: a, Err: err}
}

type listener struct {
	binding
	waiting chan *conn
}

// Listen implements network.Network.
func (n *memoryNetwork) Listen(network, address string) (net.Listener, error) {
	l := &listener{waiting: make(chan *conn, backlog)}
	if err := n.bind(&l.binding, l, network, address); err != nil {
		return nil, err
	}
	return l, nil
}

// Dial implements network.Network, for TCP and Unix sockets.
func (n *memoryNetwork) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	remote, err := n.resolve(network, address)
	if err != nil {
		return nil, err
	}
	from := "127.0.0.1:0"
	if network == "unix" {
		from = "@" // an unnamed socket
	}
	local, err := n.resolve(network, from)
	if err != nil {
		return nil, err
	}

	refused := opError("dial", remote, os.NewSyscallError("connect", syscall.ECONNREFUSED))
	l, ok := n.find(remote).(*listener)
	if !ok {
		return nil, refused
	}

	client, server := newConns(local, remote)
	select {
	case l.waiting <- server:
		l.resetIfClosed()
		return client, nil
	case <-l.closed:
		return nil, refused
	case <-ctx.Done():
		return nil, opError("dial", remote, ctx.Err())
	}
}

func (l *listener) Addr() net.Addr { return l.addr }

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.waiting:
		return c, nil
	case <-l.closed:
		return nil, opError("accept", l.addr, net.ErrClosed)
	}
}

func (l *listener) Close() error {
	l.unbind()
	l.resetIfClosed()
	return nil
}

// resetIfClosed ends the connections that a closed listener will never accept.
func (l *listener) resetIfClosed() {
	select {
	case <-l.closed:
	default:
		return
	}
	for {
		select {
		case c := <-l.waiting:
			_ = c.Close() // it cannot fail
		default:
			return
		}
	}
}

// A packetConn is a UDP socket. It has no deadlines.
type packetConn struct {
	binding
	packets chan packet
}

type packet struct {
	from net.Addr
	data []byte
}

// ListenPacket implements network.Network.
func (n *memoryNetwork) ListenPacket(network, address string) (net.PacketConn, error) {
	c := &packetConn{packets: make(chan packet, maxPackets)}
	if err := n.bind(&c.binding, c, network, address); err != nil {
		return nil, err
	}
	return c, nil
}

func (c *packetConn) ReadFrom(b []byte) (int, net.Addr, error) {
	select {
	case p := <-c.packets:
		return copy(b, p.data), p.from, nil
	case <-c.closed:
		return 0, nil, opError("read", c.addr, net.ErrClosed)
	}
}

func (c *packetConn) WriteTo(b []byte, to net.Addr) (int, error) {
	if receiver, ok := memory.find(to).(*packetConn); ok {
		select {
		case receiver.packets <- packet{c.addr, slices.Clone(b)}:
		default:
		}
	}
	return len(b), nil
}

func (c *packetConn) Close() error {
	c.unbind()
	return nil
}

func (c *packetConn) LocalAddr() net.Addr              { return c.addr }
func (c *packetConn) SetDeadline(time.Time) error      { return os.ErrNoDeadline }
func (c *packetConn) SetReadDeadline(time.Time) error  { return os.ErrNoDeadline }
func (c *packetConn) SetWriteDeadline(time.Time) error { return os.ErrNoDeadline }
