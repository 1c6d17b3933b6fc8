package connlimit

import (
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func requestFrom(remote string) *http.Request {
	r := httptest.NewRequest(http.MethodGet, "/", nil)
	r.RemoteAddr = remote
	return r
}

func TestBoundedRefusesBeyondShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		finish := make(chan struct{})
		h := Bounded(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			<-finish
			w.WriteHeader(http.StatusNotFound)
			io.WriteString(w, "computed")
		}))
		send := func(remote string) *httptest.ResponseRecorder {
			w := httptest.NewRecorder()
			go h.ServeHTTP(w, requestFrom(remote))
			synctest.Wait()
			return w
		}
		var admitted []*httptest.ResponseRecorder
		for _, c := range []struct {
			from, sameAddress string
			share             int
		}{
			{"10.0.0.1:1", "10.0.0.1:2", 4},
			{"[2001:db8::1]:1", "[2001:db8::2]:1", 2},
			{"10.0.0.2:1", "10.0.0.2:2", 1},
		} {
			for range c.share {
				admitted = append(admitted, send(c.from))
			}
			if w := send(c.sameAddress); w.Code != http.StatusServiceUnavailable || w.Header().Get("Retry-After") != "1" {
				t.Errorf("%s: request %d got status %d, header %v", c.from, c.share+1, w.Code, w.Header())
			}
		}
		close(finish)
		synctest.Wait()
		for i, w := range append(admitted, send("10.0.0.1:1")) {
			if w.Code != http.StatusNotFound || w.Body.String() != "computed" {
				t.Errorf("request %d: status %d, body %q", i, w.Code, w.Body)
			}
		}
	})
}

// stalledWriter is a client that does not read.
type stalledWriter struct {
	http.ResponseWriter
	resume chan struct{}
}

func (w stalledWriter) Write(b []byte) (int, error) {
	<-w.resume
	return len(b), nil
}

func TestBoundedIgnoresSlowReaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var served atomic.Int64
		h := Bounded(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			served.Add(1)
			io.WriteString(w, "computed")
		}))
		resume := make(chan struct{})
		defer close(resume)
		for range 2 * maxComputing {
			go h.ServeHTTP(stalledWriter{httptest.NewRecorder(), resume}, requestFrom("10.0.0.1:1"))
			synctest.Wait()
		}
		if served.Load() != 2*maxComputing {
			t.Errorf("served %d of %d requests", served.Load(), 2*maxComputing)
		}
	})
}

func TestListenerEvictsFromBusiestAddress(t *testing.T) {
	const limit = 3
	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := Listener(tcp, limit)
	defer l.Close()
	accept := func(from string) net.Conn {
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
		client, err := d.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { client.Close() })
		server, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { server.Close() })
		return server
	}
	isOpen := func(c net.Conn) bool {
		_, err := c.Write([]byte{0})
		return !errors.Is(err, net.ErrClosed)
	}
	other, oldest := accept("127.0.0.2"), accept("127.0.0.1")
	accept("127.0.0.3").Close()
	second := accept("127.0.0.1")
	if !isOpen(oldest) {
		t.Error("a connection was evicted within the limit")
	}
	third := accept("127.0.0.1")
	if isOpen(oldest) || !isOpen(other) || !isOpen(second) || !isOpen(third) {
		t.Error("want only the oldest connection of 127.0.0.1 evicted")
	}
}

func FuzzParseAddress(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, seed := range []string{"10.0.0.1:1", "[::ffff:10.0.0.1]:1", "[fe80::1%eth0]:1", "@"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, hostPort []byte) {
		if p := parseAddress(string(hostPort)); p != p.Masked() || p.Bits() > 64 {
			t.Errorf("%q: got %v", hostPort, p)
		}
	})
}
