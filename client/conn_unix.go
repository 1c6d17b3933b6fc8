//go:build unix

package client

import (
	"crypto/tls"
	"errors"
	"net"
	"syscall"
)

// closedByHost reports whether the next read of conn would find the end of the stream, or net/http
// has already found it and closed conn. It does not block.
func closedByHost(conn net.Conn) (closed bool) {
	if c, ok := conn.(*tls.Conn); ok {
		conn = c.NetConn()
	}
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return false
	}
	err = raw.Control(func(fd uintptr) {
		var next [1]byte
		n, _, err := syscall.Recvfrom(int(fd), next[:], syscall.MSG_PEEK)
		closed = n == 0 && err == nil || errors.Is(err, syscall.ECONNRESET)
	})
	return closed || errors.Is(err, net.ErrClosed)
}
