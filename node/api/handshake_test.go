package api

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/connlimit"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// All clients have one address, so each would block the next if it kept its turn.
func TestHandshakesTakeTurns(t *testing.T) {
	t.Parallel()
	gate := connlimit.NewGate(1)
	cert, key := writeCertificate(t, t.TempDir(), 1, time.Hour)
	certificates, err := OpenCertificates(cert, key, "", noTimes, discardLog)
	vtest.Must(t, err)
	addr := serveTLS(t, certificates, func(s *Server) { s.handshakes = gate })
	dial := func() net.Conn {
		c, err := net.Dial("tcp", addr)
		vtest.Must(t, err)
		t.Cleanup(func() { c.Close() })
		vtest.Must(t, c.SetDeadline(time.Now().Add(wait.Limit)))
		return c
	}
	secure := func() *tls.Conn { return tls.Client(dial(), &tls.Config{InsecureSkipVerify: true}) }
	send := func(c net.Conn, text string) {
		_, err := io.WriteString(c, text)
		vtest.Must(t, err)
	}
	ping := func(c net.Conn) {
		send(c, "GET /-/ping HTTP/1.1\r\nHost: localhost\r\n\r\n")
		response, err := http.ReadResponse(bufio.NewReader(c), nil)
		vtest.Must(t, err)
		vtest.Must(t, response.Body.Close())
	}

	send(dial(), "\x16\x03\x01\x02\x00\x01") // stalls in its hello
	send(dial(), "\x00 is neither TLS nor HTTP")
	send(dial(), "GET /plain")
	vtest.Must(t, secure().HandshakeContext(t.Context())) // stalls before its request
	send(secure(), "GET /-/pi")
	established := secure()
	ping(established)

	leave, err := gate.Enter(t.Context(), netip.Prefix{}, false)
	vtest.Must(t, err)
	ping(established)
	waiting := secure()
	vtest.Must(t, waiting.SetDeadline(time.Now().Add(100*time.Millisecond)))
	if err := waiting.HandshakeContext(t.Context()); err == nil {
		t.Error("a handshake has succeeded without a turn")
	}
	leave()
	ping(secure())
}

// serveBehindGate starts a server with TLS, whose handshakes wait until open is called.
func serveBehindGate(t *testing.T, maxConns int, timeout time.Duration) (addr string, open func()) {
	t.Helper()
	gate := connlimit.NewGate(1)
	open, err := gate.Enter(t.Context(), netip.Prefix{}, false)
	vtest.Must(t, err)
	cert, key := writeCertificate(t, t.TempDir(), 1, time.Hour)
	certificates, err := OpenCertificates(cert, key, "", noTimes, discardLog)
	vtest.Must(t, err)
	return serveTLS(t, certificates, func(s *Server) {
		s.handshakes, s.limiter = gate, connlimit.New(maxConns)
		s.http.ReadHeaderTimeout = timeout
	}), open
}

// helloConn reports when a client has sent its hello, and waits for the answer.
type helloConn struct {
	net.Conn
	waits func()
}

func (c helloConn) Read(b []byte) (int, error) {
	c.waits()
	return c.Conn.Read(b)
}

// beginPing sends a hello from the address ip. The result of the request that follows is sent to results.
func beginPing(t *testing.T, ip, addr string, results chan<- error) {
	t.Helper()
	c := dialFrom(t, ip, addr)
	vtest.Must(t, c.SetDeadline(time.Now().Add(wait.Limit)))
	hello, sent := context.WithCancel(t.Context())
	go func() {
		defer sent()
		_, err := get(tls.Client(helloConn{c, sent}, &tls.Config{InsecureSkipVerify: true}), "/-/ping")
		results <- err
	}()
	<-hello.Done()
}

// After a failover, the collectors behind one router connect at the same moment.
func TestFleetBehindOneAddress(t *testing.T) {
	const collectors = 600
	addr, open := serveBehindGate(t, DefaultConfig().MaxConnections, wait.Limit)
	results := make(chan error, collectors)
	for range collectors {
		beginPing(t, "127.0.0.1", addr, results)
	}

	open()
	for served := range collectors {
		if err := <-results; err != nil {
			t.Fatalf("after %d of %d collectors: %v", served, collectors, err)
		}
	}
}

// The connection limit bounds the handshakes that wait, at the expense of the address that has the most.
func TestHandshakeFloodIsEvicted(t *testing.T) {
	const maxConns, flood = 20, 200
	addr, open := serveBehindGate(t, maxConns, wait.Limit)
	collectors, attacker := make(chan error, 2), make(chan error, flood)
	beginPing(t, "127.0.0.2", addr, collectors)
	for range flood {
		beginPing(t, "127.0.0.1", addr, attacker)
	}
	beginPing(t, "127.0.0.3", addr, collectors)

	for range flood + 2 - maxConns {
		if err := <-attacker; err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("got %v, want a closed connection", err)
		}
	}
	open()
	vtest.Must(t, <-collectors)
	vtest.Must(t, <-collectors)
}

// A hello that has waited for longer than its handshake may take gets no turn.
func TestWaitingHandshakeTimesOut(t *testing.T) {
	addr, open := serveBehindGate(t, 10, 200*time.Millisecond)
	defer open()
	result := make(chan error, 1)
	beginPing(t, "127.0.0.1", addr, result)
	if err := <-result; err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("got %v, want a closed connection", err)
	}
}
