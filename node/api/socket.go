package api

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/internal/network"
)

// A host also serves clients on a Unix socket in its data directory. Only the directory's
// owner and root can open it. Both could read the cluster secret anyway, so a client on the
// socket is authenticated as root without a password.

const (
	socketName = "tnode.sock"
	// maxSocketConns is the socket's connection limit. It is separate from the port's limit,
	// so that an operator can connect regardless of the number of clients.
	maxSocketConns = 64
	// maxSocketPath is the longest path that fits in sockaddr_un with its terminating NUL.
	maxSocketPath = len(unix.RawSockaddrUnix{}.Path) - 1
	superUser     = "root" // exists in every cluster and cannot be dropped
)

// Socket listens on the Unix socket in a data directory. Close does not unlink the file,
// because a hung disk must not delay closing the connections of clients.
type Socket struct {
	net.Listener
	path string
}

// Remove unlinks the socket file, so that tools that cannot handle sockets can copy the
// directory of a stopped host.
func (s *Socket) Remove() error { return os.Remove(s.path) }

// ListenSocket listens on the socket in dataDir. The caller must hold the directory's lock,
// because an existing socket file is assumed to be stale and is removed.
func ListenSocket(dataDir string) (*Socket, error) {
	path := filepath.Join(dataDir, socketName)
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("remove the socket of an earlier process: %w", err)
	}
	var l net.Listener
	err := withSocketPath(dataDir, func(path string) (err error) {
		l, err = listenPrivate(path)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", path, err)
	}
	if socket, ok := l.(*net.UnixListener); ok {
		socket.SetUnlinkOnClose(false)
	}
	return &Socket{l, path}, nil
}

// DialSocket connects to the socket of the host that runs in dataDir.
func DialSocket(ctx context.Context, dataDir string) (conn net.Conn, err error) {
	err = withSocketPath(dataDir, func(path string) error {
		conn, err = new(network.Dialer).DialContext(ctx, "unix", path)
		return err
	})
	return conn, err
}

// withSocketPath calls use with a path to the socket that fits in sockaddr_un. If the real path is
// too long, it opens the directory and uses /proc/self/fd.
func withSocketPath(dataDir string, use func(path string) error) error {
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

// overSocket reports whether the request of ctx arrived on the Unix socket.
func overSocket(ctx context.Context) bool {
	conn, _ := ctx.Value(connKey{}).(*clientConn)
	if conn == nil {
		return false
	}
	_, isUnix := conn.LocalAddr().(*net.UnixAddr)
	return isUnix
}
