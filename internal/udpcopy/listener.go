package udpcopy

import (
	"errors"
	"net"
	"net/netip"
	"sync"
)

// A Listener is the UDP socket of all connections that one TCP listener has accepted. It is safe
// for concurrent use.
type Listener struct {
	socket   *net.UDPConn
	conns    sync.Map // connID to *Conn, until that is closed
	receiver sync.WaitGroup
}

// Listen opens the UDP port with the same address as a TCP listener.
func Listen(tcp net.Addr) (*Listener, error) {
	socket, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(addrPort(tcp)))
	if err != nil {
		return nil, err
	}
	l := &Listener{socket: socket}
	l.receiver.Go(func() { readDatagrams(socket, l.dispatch) })
	return l, nil
}

// Accepted wraps the acceptor's side of a connection; see [Dialled].
func (l *Listener) Accepted(tcp net.Conn, key Key) *Conn {
	c := &Conn{Conn: tcp, key: key, listener: l}
	l.conns.Store(key.id(), c)
	return c
}

// Close closes the UDP port. The connections continue as plain TCP.
func (l *Listener) Close() {
	_ = l.socket.Close() // a UDP socket has nothing to flush
	l.receiver.Wait()
}

func (l *Listener) dispatch(datagram []byte, from netip.AddrPort) {
	if len(datagram) < idBytes {
		return
	}
	found, _ := l.conns.Load(connID(datagram))
	if c, ok := found.(*Conn); ok {
		c.receive(datagram, from)
	}
}

// readDatagrams calls handle for each datagram until socket is closed. handle must not retain it.
func readDatagrams(socket *net.UDPConn, handle func([]byte, netip.AddrPort)) {
	buf := make([]byte, headerBytes+maxPieceBytes+tagBytes)
	for {
		n, from, err := socket.ReadFromUDPAddrPort(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err == nil { // other errors report an ICMP message about an earlier datagram
			handle(buf[:n], from)
		}
	}
}

// addrPort returns the IP address and port of a, or zero if it has none.
func addrPort(a net.Addr) netip.AddrPort {
	at, _ := netip.ParseAddrPort(a.String())
	return at
}
