package api

import (
	"errors"
	"net"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/internal/network"
)

// listenPrivate listens on a Unix socket that only its owner and root can open. Linux creates the file with the
// mode of the socket, so setting the mode before bind leaves no window in which other users could connect.
func listenPrivate(path string) (net.Listener, error) {
	private := network.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		var failed error
		err := c.Control(func(fd uintptr) { failed = unix.Fchmod(int(fd), 0o600) })
		return errors.Join(err, failed)
	}}
	return private.Listen("unix", path)
}
