package api

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// A host serves its clients on a Unix socket in its data directory, too. Only the owner
// of the directory and root can open it, and both could read the cluster's secret there:
// so a client on it is root without a password.

const (
	socketName = "tnode.sock"
	// maxSocketConns is how many connections the socket takes at once, beside those of the
	// port: an operator gets in however many clients there are.
	maxSocketConns = 64
	// maxSocketPath is what fits into the kernel's sockaddr_un, with a zero at its end.
	maxSocketPath = 107
	superUser     = "root" // of every cluster; it can't be dropped
)

// Socket is the socket in a data directory. Closing it leaves its file there, which
// then takes no connection: the disk may hang, and those who are connected come first.
type Socket struct {
	net.Listener
	path string
}

// Remove removes the file, for whoever copies the directory of a stopped host with a
// program that knows no sockets.
func (s *Socket) Remove() error { return os.Remove(s.path) }

// ListenSocket opens the socket in a data directory. Only the process that has locked the
// directory may: a file that is there was left by one that was killed.
func ListenSocket(dataDir string) (*Socket, error) {
	path := filepath.Join(dataDir, socketName)
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("remove the socket of an earlier process: %w", err)
	}
	// Linux takes the rights of the file from those of the socket: there is no moment
	// in which others could open it.
	private := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		var failed error
		err := c.Control(func(fd uintptr) { failed = unix.Fchmod(int(fd), 0o600) })
		return errors.Join(err, failed)
	}}
	var l net.Listener
	err := reach(dataDir, func(path string) (err error) {
		l, err = private.Listen(context.Background(), "unix", path)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", path, err)
	}
	l.(*net.UnixListener).SetUnlinkOnClose(false)
	return &Socket{l, path}, nil
}

// DialSocket connects to the host that runs over a data directory, if the caller may
// open its socket.
func DialSocket(ctx context.Context, dataDir string) (conn net.Conn, err error) {
	err = reach(dataDir, func(path string) error {
		conn, err = new(net.Dialer).DialContext(ctx, "unix", path)
		return err
	})
	return conn, err
}

// reach calls use with a path to the socket that is short enough for the kernel: one
// that is not goes through the open directory.
func reach(dataDir string, use func(path string) error) error {
	path := filepath.Join(dataDir, socketName)
	if len(path) <= maxSocketPath {
		return use(path)
	}
	dir, err := os.Open(dataDir)
	if err != nil {
		return err
	}
	defer dir.Close()
	return use(fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), socketName))
}

// overSocket reports whether the request with this context came over that socket.
func overSocket(ctx context.Context) bool {
	conn, _ := ctx.Value(connKey{}).(*clientConn)
	if conn == nil {
		return false
	}
	_, own := conn.Conn.(*net.UnixConn)
	return own
}
