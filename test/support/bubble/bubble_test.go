package bubble

import (
	"errors"
	"io"
	"net"
	"net/http"
	"syscall"
	"testing"
	"time"

	"golang.org/x/net/nettest"

	"github.com/tarbitrator/tarbitrator/internal/network"
)

func TestConn(t *testing.T) {
	nettest.TestConn(t, func() (net.Conn, net.Conn, func(), error) {
		a, b := newConns(&net.TCPAddr{Port: 1}, &net.TCPAddr{Port: 2})
		return a, b, func() { a.Close(); b.Close() }, nil
	})
}

// The clock advances while a client waits for a response, and only as far as the server waits.
func TestRequestWaitsOnSimulatedClock(t *testing.T) {
	if Inside() {
		t.Fatal("the test is said to be in a bubble before it has one")
	}
	Run(t, func(t *testing.T) {
		server := NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			time.Sleep(time.Hour)
			io.WriteString(w, "late")
		}))
		response, err := http.Get(server.URL)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		if body, err := io.ReadAll(response.Body); string(body) != "late" || time.Since(start).Round(time.Second) != time.Hour {
			t.Errorf("got %q, %v after %v", body, err, time.Since(start))
		}
	})
}

func TestAddressIsTakenUntilClose(t *testing.T) {
	Run(t, func(t *testing.T) {
		l, err := network.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		address := l.Addr().String()
		if _, err := network.Listen("tcp", address); !errors.Is(err, syscall.EADDRINUSE) {
			t.Errorf("second listener: got %v", err)
		}
		unaccepted, err := new(network.Dialer).DialContext(t.Context(), "tcp", address)
		if err != nil {
			t.Fatal(err)
		}

		l.Close()
		if _, err := unaccepted.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
			t.Errorf("read: got %v", err)
		}
		if _, err := new(network.Dialer).DialContext(t.Context(), "tcp", address); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("dial: got %v", err)
		}
	})
}
