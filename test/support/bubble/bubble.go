// Package bubble runs a test in a bubble of testing/synctest, with a network in memory. Hosts of package testhost
// run there unchanged.
//
// The clock of a bubble advances only while all its goroutines wait. So a wait of a minute costs only the work
// that the hosts do in that minute, and no timeout expires because the machine is slow: computing and disk I/O take
// no time at all.
//
// Inside a bubble, package network and http.DefaultClient reach only the sockets of that bubble. Open the test's own
// sockets through them, or with NewServer. A goroutine that waits for a real socket or for another process stops
// the clock, and the test then hangs. Tests of real sockets, signals or durations therefore stay outside.
package bubble

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/network"
)

// start is the time at which each test begins. It agrees with the times that a test's package variables derive from time.Now.
var start = time.Now().Round(0)

func init() {
	network.Replacement = func() network.Network {
		if Inside() {
			return memory
		}
		return nil
	}
	http.DefaultClient.Transport = roundTripper{}

	// The first lookup creates channels, which must not belong to a bubble. Its result does not matter.
	_, _ = net.DefaultResolver.LookupHost(context.Background(), "localhost")
}

// Run runs test in a new bubble, in parallel with other tests. As with synctest.Test, test cannot have subtests,
// and all its goroutines must have ended after its cleanup.
func Run(t *testing.T, test func(*testing.T)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(start))
		t.Cleanup(func() { time.Sleep(time.Minute) }) // a probe of the gossip library outlives its host until its timeout
		test(t)
	})
}

// Step runs a part of a test on which later parts depend, and stops the test if it fails. Outside a bubble it is a subtest.
// A bubble has none, so there the log has the name.
func Step(t *testing.T, name string, run func(*testing.T)) {
	t.Helper()
	if Inside() {
		t.Log("step:", name)
		run(t)
	} else {
		t.Run(name, run)
	}
	if t.Failed() {
		t.FailNow()
	}
}

// Inside reports whether the caller runs in a bubble. Only there does time.Now lack a monotonic reading.
func Inside() bool {
	now := time.Now()
	return now == now.Round(0) //nolint:staticcheck // Equal would ignore that reading
}

// NewServer is httptest.NewServer on the caller's network. The server is closed when the test ends.
func NewServer(t testing.TB, handler http.Handler) *httptest.Server {
	t.Helper()
	l, err := network.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: handler}}
	server.Start()
	t.Cleanup(server.Close)
	return server
}

// Dial connects a test's client to a TCP address in its bubble. Each write takes a millisecond. Otherwise successive
// statements would run at the same instant, and two rows with the timestamp NOW would be one.
func Dial(ctx context.Context, address string) (net.Conn, error) {
	c, err := memory.Dial(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	return slowConn{c}, nil
}

type slowConn struct{ net.Conn }

func (c slowConn) Write(b []byte) (int, error) {
	time.Sleep(time.Millisecond)
	return c.Conn.Write(b)
}

// roundTripper sends a request over the caller's network. Bubbles cannot share a pool of connections.
type roundTripper struct{}

func (roundTripper) RoundTrip(r *http.Request) (*http.Response, error) {
	if !Inside() {
		return http.DefaultTransport.RoundTrip(r)
	}
	time.Sleep(time.Millisecond) // as in Dial
	return (&http.Transport{DialContext: memory.Dial, DisableKeepAlives: true}).RoundTrip(r)
}
