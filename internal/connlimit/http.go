package connlimit

import (
	"bytes"
	"net"
	"net/http"
	"runtime"

	"github.com/tarbitrator/tarbitrator/internal/rate"
)

// maxComputing is how many requests a handler of Bounded serves at once. An address gets half of what
// the others leave.
const maxComputing = 8

// Bounded wraps a handler that computes a response for clients without a login. It serves at most
// four requests of one address at once, and eight in all. Further requests get status 503 at once.
//
// The response is buffered, so a client that reads slowly does not count against these limits.
func Bounded(h http.Handler) http.Handler {
	computing := rate.NewPool(maxComputing, 1)
	compute := func(w http.ResponseWriter, r *http.Request) (admitted bool) {
		from := parseAddress(r.RemoteAddr).String()
		if !computing.Reserve(from, 1) {
			return false
		}
		defer computing.Release(from, 1)
		// Let the other runnable requests reach the check above. If each ran to its end, none would
		// be refused: a flood would wait in the scheduler's queue, ahead of the clients with a login.
		runtime.Gosched()
		h.ServeHTTP(w, r)
		return true
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		response := &bufferedResponse{ResponseWriter: w}
		if !compute(response, r) {
			w.Header().Set("Retry-After", "1")
			http.Error(w, "too many requests without a login are in progress; try again", http.StatusServiceUnavailable)
			return
		}
		_, _ = response.body.WriteTo(w) // fails only if the client has disconnected
	})
}

// bufferedResponse keeps the body of a response in memory.
type bufferedResponse struct {
	http.ResponseWriter
	body bytes.Buffer
}

// Write implements http.ResponseWriter.
func (r *bufferedResponse) Write(b []byte) (int, error) { return r.body.Write(b) }

// Listener limits a port on which no connection is ever busy. Beyond limit connections, Accept closes
// the oldest one of the address that has the most.
func Listener(l net.Listener, limit int) net.Listener { return listener{l, New(limit)} }

type listener struct {
	net.Listener
	limiter *Limiter
}

// Accept implements net.Listener.
func (l listener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	slot, evicted := l.limiter.Admit(nc) // always succeeds, because no slot is busy
	if evicted != nil {
		evicted.Close()
	}
	return admittedConn{nc, slot}, nil
}

type admittedConn struct {
	net.Conn
	slot *Slot
}

// Close closes the connection and releases its slot.
func (c admittedConn) Close() error {
	c.slot.Release()
	return c.Conn.Close()
}
