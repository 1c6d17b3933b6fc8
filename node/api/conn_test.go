package api

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/connlimit"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// startServer runs a server with a connection limit, and returns it and its address.
func startServer(t *testing.T, maxConns int, slow http.HandlerFunc) (s *Server, addr string) {
	t.Helper()
	s = newTestServer(t, func(c *Config) { c.MaxConnections = maxConns })
	s.Handle("/slow", slow)
	s.Handle("/hello", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "hello") }))
	return s, run(t, s)
}

// run runs a server until the test ends, and returns its address.
func run(t *testing.T, s *Server) (addr string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx, l) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return l.Addr().String()
}

// logIn treats r as a request that has authenticated.
func logIn(t *testing.T, r *http.Request, account string) {
	if err := beginRequest(r, account); err != nil {
		t.Error(err)
	}
}

// dialAndSend connects to addr and writes data, which need not be a complete request.
func dialAndSend(t *testing.T, addr, data string) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if err := c.SetDeadline(time.Now().Add(wait.Limit)); err != nil {
		t.Fatal(err)
	}
	io.WriteString(c, data) // the server may have closed the connection already
	return c
}

// get sends a GET request on an existing connection and returns the response body.
func get(c net.Conn, path string) (string, error) {
	if _, err := fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: x\r\n\r\n", path); err != nil {
		return "", err
	}
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	return string(b), err
}

// Many clients connect and send nothing or an incomplete request. The connection limit must hold,
// a new request must be served, and an authenticated request that was already running must finish.
func TestIdleConnectionsAreEvicted(t *testing.T) {
	begun, finish := make(chan struct{}), make(chan struct{})
	s, addr := startServer(t, 8, func(w http.ResponseWriter, r *http.Request) {
		logIn(t, r, "app")
		close(begun)
		<-finish
		io.WriteString(w, "done")
	})
	worker := dialAndSend(t, addr, "GET /slow HTTP/1.1\r\nHost: x\r\n\r\n")
	<-begun
	for i, data := range []string{"", "GET /hel", "POST /none HTTP/1.1\r\nHost: x\r\nContent-Length: 100000\r\n\r\nabc"} {
		for range 20 {
			dialAndSend(t, addr, data)
		}
		if got, err := get(dialAndSend(t, addr, ""), "/hello"); got != "hello" {
			t.Errorf("flood %d: a valid request got %q, %v", i, got, err)
		}
		if n := s.Connections(); n > 8 {
			t.Errorf("flood %d: %d connections", i, n)
		}
	}
	close(finish)
	resp, err := http.ReadResponse(bufio.NewReader(worker), nil)
	if err != nil {
		t.Fatalf("a running request was cut off: %v", err)
	}
	defer resp.Body.Close()
}

// dialFrom connects to addr from the local address ip.
func dialFrom(t *testing.T, ip, addr string) net.Conn {
	t.Helper()
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(ip)}}
	c, err := d.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if err := c.SetDeadline(time.Now().Add(wait.Limit)); err != nil {
		t.Fatal(err)
	}
	return c
}

// A client that requests a large response and never reads it must not lock others out, even on
// a path that needs no password.
func TestSlowReadersAreEvicted(t *testing.T) {
	const maxConns = 4
	var begun atomic.Int64
	unwanted := make([]byte, 32<<20) // more than the buffers of a connection hold
	s, addr := startServer(t, maxConns, func(w http.ResponseWriter, _ *http.Request) {
		begun.Add(1)
		w.Write(unwanted)
	})
	established := dialFrom(t, "127.0.0.2", addr)
	if got, err := get(established, "/hello"); got != "hello" {
		t.Fatalf("got %q, %v", got, err)
	}
	for i := range 5 * maxConns {
		dialAndSend(t, addr, "GET /slow HTTP/1.1\r\nHost: x\r\n\r\n")
		for begun.Load() <= int64(i) || s.limiter.Waiting(connSlow) < min(i+1, maxConns-1) {
			runtime.Gosched()
		}
	}
	for _, ip := range []string{"127.0.0.1", "127.0.0.3"} {
		if got, err := get(dialFrom(t, ip, addr), "/hello"); got != "hello" {
			t.Errorf("new client from %s got %q, %v", ip, got, err)
		}
	}
	// Connections were evicted from the address that had the most, not from this one.
	if got, err := get(established, "/hello"); got != "hello" {
		t.Errorf("established client got %q, %v", got, err)
	}
	if n := s.Connections(); n > maxConns {
		t.Errorf("%d connections, want at most %d", n, maxConns)
	}
}

// A write fails if the client reads nothing for writeTimeout. A client that keeps reading gets
// the whole response, however long that takes.
func TestWriteTimeout(t *testing.T) {
	for name, reads := range map[string]bool{"reads slowly": true, "reads nothing": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client, server := net.Pipe()
				defer client.Close()
				v := newClientConn(server)
				v.Slot, _ = connlimit.New(1).Admit(v)
				const chunks = 10
				wrote := make(chan error, 1)
				go func() {
					_, err := v.Write(make([]byte, chunks*writeChunkBytes))
					wrote <- err
				}()
				chunk := make([]byte, writeChunkBytes)
				for range chunks {
					time.Sleep(writeTimeout - time.Second)
					if !reads {
						continue
					}
					if _, err := io.ReadFull(client, chunk); err != nil {
						t.Fatal(err)
					}
				}
				if err := <-wrote; (err == nil) != reads {
					t.Errorf("got %v", err)
				}
			})
		})
	}
}

// A new connection is rejected when all connections are serving authenticated requests.
func TestRejectsWhenAllConnectionsAreBusy(t *testing.T) {
	begun, finish := make(chan struct{}), make(chan struct{})
	s := newTestServer(t, func(c *Config) { c.MaxConnections = 2 })
	s.requests = nil // as on the socket; on the port, the shares of accounts always leave a connection
	s.Handle("/slow", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		logIn(t, r, "app")
		begun <- struct{}{}
		<-finish
	}))
	addr := run(t, s)
	for range 2 {
		dialAndSend(t, addr, "GET /slow HTTP/1.1\r\nHost: x\r\n\r\n")
		<-begun
	}
	if got, err := get(dialAndSend(t, addr, ""), "/hello"); err == nil {
		t.Errorf("a third connection got %q", got)
	}
	close(finish)
}

// Requests that wait inside the host keep their connections busy. Those of one account must
// leave connections to the others.
func TestOneAccountCannotOccupyAllConnections(t *testing.T) {
	const limit, share = 16, 14
	users := newFakeUsers()
	users.set("app", "secret")
	auth := NewAuthenticator(users, secret, discardLog)
	begun, finish := make(chan struct{}, limit), make(chan struct{})
	s := newTestServer(t, func(c *Config) { c.MaxConnections = limit })
	s.Handle("/", auth.guard(http.MethodGet, func(_ http.ResponseWriter, r *http.Request, _ access.Session) error {
		if r.URL.Path == "/slow" {
			begun <- struct{}{}
			<-finish
		}
		return nil
	}))
	addr := run(t, s)
	send := func(path, credential string) net.Conn {
		return dialAndSend(t, addr, "GET "+path+" HTTP/1.1\r\nHost: localhost\r\nAuthorization: "+basic(credential)+"\r\n\r\n")
	}
	expect := func(c net.Conn, want int) {
		t.Helper()
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("got status %d, want %d", resp.StatusCode, want)
		}
	}
	var waiting []net.Conn
	for range share {
		waiting = append(waiting, send("/slow", "app:secret"))
		<-begun
	}
	expect(send("/fast", "app:secret"), http.StatusServiceUnavailable)
	expect(send("/fast", "root:taosdata"), http.StatusOK)
	close(finish)
	for _, c := range waiting {
		expect(c, http.StatusOK)
	}
	expect(send("/fast", "app:secret"), http.StatusOK)
}

// Requests without a login must not keep a client out, whatever their handlers wait for. An evicted
// request ends, even if net/http cannot notice the eviction because the body is unread.
func TestRequestsWithoutLoginAreEvicted(t *testing.T) {
	const limit = 4
	begun, ended := make(chan struct{}, 2*limit), make(chan struct{}, 2*limit)
	_, addr := startServer(t, limit, func(_ http.ResponseWriter, r *http.Request) {
		begun <- struct{}{}
		<-r.Context().Done()
		ended <- struct{}{}
	})
	var strangers []net.Conn
	for range limit {
		strangers = append(strangers, dialAndSend(t, addr, "POST /slow HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n"))
		<-begun
	}
	if got, err := get(dialFrom(t, "127.0.0.3", addr), "/hello"); got != "hello" {
		t.Fatalf("another client got %q, %v", got, err)
	}
	<-ended
	if _, err := strangers[0].Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("the oldest request: got %v, want a closed connection", err)
	}
}

func TestScrapesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		finish := make(chan struct{})
		defer close(finish)
		h := Metrics(discardLog, nil, Collectors{func(*Scrape) { <-finish }})
		for range 4 {
			go h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/metrics", nil))
		}
		synctest.Wait()
		w := httptest.NewRecorder()
		if h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil)); w.Code != http.StatusServiceUnavailable {
			t.Errorf("the fifth scrape got status %d", w.Code)
		}
	})
}
