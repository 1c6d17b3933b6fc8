package pipes

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// setUserTimeout applies deadConnTimeout to sent data. A large request on a thin link has a long
// timeout, which would otherwise hide an outage.
func setUserTimeout(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) {
		// If this fails, the request's timeout remains.
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(deadConnTimeout.Milliseconds()))
	})
}
