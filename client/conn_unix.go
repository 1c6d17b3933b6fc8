//go:build unix

package client

import (
	"errors"
	"io"
	"net"
	"syscall"
)

// checkedConn refuses to write once the host has closed the connection. net/http notices that in the
// background, and until then it would send a statement to a host that has died, whose outcome is then
// unknown. If nothing was written, it dials again.
type checkedConn struct {
	net.Conn
	raw syscall.RawConn
}

// withCloseCheck wraps the result of dialing a TCP connection.
func withCloseCheck(conn net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	raw, err := conn.(*net.TCPConn).SyscallConn()
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return checkedConn{conn, raw}, nil
}

func (c checkedConn) Write(p []byte) (int, error) {
	closed := false
	err := c.raw.Control(func(fd uintptr) {
		var next [1]byte
		n, _, err := syscall.Recvfrom(int(fd), next[:], syscall.MSG_PEEK) // the socket does not block
		closed = n == 0 && err == nil                                     // Write fails by itself after a reset
	})
	if err != nil {
		return 0, err
	}
	if closed {
		return 0, io.ErrClosedPipe
	}
	return c.Conn.Write(p)
}
