package api

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/internal/connlimit"
)

// What a connection waits for, which is its rank: those with the first are evicted first.
// One whose request is being served is busy.
//
//	 accepted         a request         waits for its client       answered
//	──────────▶ fresh ─────────▶  busy   ◀──────────────────▶ slow ─────────▶ idle
//	                                ▲                                          │
//	                                └──────────────────────────────────────────┘
const (
	fresh = iota // for its first request
	idle         // for the next one
	slow         // for its client to send, or to read
)

// patience is how long a client may take to read pieceBytes of an answer. There is
// no limit to the time for a whole one: a client that reads on gets all of it.
const (
	patience   = 30 * time.Second
	pieceBytes = 64 << 10
)

// clientConn is one connection of a client, whatever its protocol.
type clientConn struct {
	net.Conn
	*connlimit.Slot
	from netip.Prefix // as the limiter counts it; not valid: not from a network
	here bool         // it comes from this machine

	requests *budget // nil: no limit for an account
	account  string  // for which the current request is counted in requests; used only by its handler

	wish  atomic.Pointer[time.Time] // the server's own limit, such as for a TLS handshake
	limit atomic.Int64              // that of Conn in Unix nanoseconds; 0: to be set anew
}

func newClientConn(nc net.Conn, slot *connlimit.Slot) *clientConn {
	return &clientConn{Conn: nc, Slot: slot, from: connlimit.AddressOf(nc), here: fromHere(nc)}
}

// fromHere reports whether a connection comes from this machine: over its loopback
// interface, from the very address that it leads to, or over no network.
func fromHere(nc net.Conn) bool {
	from, err := netip.ParseAddrPort(nc.RemoteAddr().String())
	if err != nil {
		return true
	}
	to, err := netip.ParseAddrPort(nc.LocalAddr().String())
	return from.Addr().Unmap().IsLoopback() || err == nil && from.Addr() == to.Addr()
}

// Write implements net.Conn. A client that does not read ends it.
func (c *clientConn) Write(b []byte) (written int, err error) {
	if c.Pause(slow) {
		defer c.Busy()
	}
	for len(b) > 0 && err == nil {
		if err := c.renew(time.Now()); err != nil {
			return written, err
		}
		var n int
		n, err = c.Conn.Write(b[:min(len(b), pieceBytes)])
		written += n
		b = b[n:]
	}
	return written, err
}

// renew gives the client its time to read. What is left of the last time is enough
// while that is nearly all: setting a limit costs as much as a small answer.
func (c *clientConn) renew(now time.Time) error {
	const nearly = patience - time.Second
	limit := c.limit.Load()
	if limit-now.UnixNano() > int64(nearly) {
		return nil
	}
	until := now.Add(patience)
	if wish := c.wish.Load(); wish != nil && !wish.IsZero() && wish.Before(until) {
		return c.Conn.SetWriteDeadline(*wish)
	}
	c.limit.Store(until.UnixNano())
	return c.Conn.SetWriteDeadline(until)
}

// SetWriteDeadline implements net.Conn. The server takes its limit back after each
// answer, also where it has set none.
func (c *clientConn) SetWriteDeadline(t time.Time) error {
	if t.IsZero() && c.wish.Load() == nil {
		return nil
	}
	c.wish.Store(&t)
	c.limit.Store(0)
	return c.Conn.SetWriteDeadline(t)
}

// CloseWrite lets the server end an answer so that its client can read it before the
// connection is reset.
func (c *clientConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// connKey finds the clientConn of a request in its context.
type connKey struct{}

// clientConnOf finds the clientConn behind a connection, also one that is encrypted; nil:
// there is none.
func clientConnOf(c net.Conn) *clientConn {
	if outer, ok := c.(interface{ NetConn() net.Conn }); ok {
		c = outer.NetConn()
	}
	conn, _ := c.(*clientConn)
	return conn
}

// waits notes that a request waits for its client, or for its turn, until the
// function that it returns is called: meanwhile it may have to make room.
func waits(ctx context.Context) (over func()) {
	c, _ := ctx.Value(connKey{}).(*clientConn)
	if c == nil || !c.Pause(slow) {
		return func() {}
	}
	return c.Busy
}

var errTooManyRequests = fmt.Errorf("%w: the requests of this account occupy its share of the host's connections", ErrOverloaded)

// beginRequest counts an authenticated request against its account until its handler returns.
// A busy connection is never evicted, so one account must not make all connections busy.
func beginRequest(r *http.Request, account string) error {
	c, _ := r.Context().Value(connKey{}).(*clientConn)
	if c == nil || c.requests == nil || c.account != "" {
		return nil
	}
	if !c.requests.reserve(account, 1) {
		defer waits(r.Context())()
		drain(r)
		return errTooManyRequests
	}
	c.account = account
	return nil
}

func (c *clientConn) endRequest() {
	if c.account != "" {
		c.requests.release(c.account, 1)
		c.account = ""
	}
}

// limitedListener accepts as many connections as its limiter has room for.
type limitedListener struct {
	net.Listener
	limiter  *connlimit.Limiter
	requests *budget
}

// Accept returns the next connection for which there is room.
func (l limitedListener) Accept() (net.Conn, error) {
	for {
		nc, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		slot, evicted := l.limiter.Admit(nc)
		if evicted != nil {
			evicted.Close()
		}
		if slot != nil {
			c := newClientConn(nc, slot)
			c.requests = l.requests
			return c, nil
		}
		nc.Close()
	}
}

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
