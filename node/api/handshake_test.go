package api

import (
	"bufio"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/netip"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/connlimit"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// All clients have one address, so each would block the next if it kept its turn.
func TestHandshakesTakeTurns(t *testing.T) {
	t.Parallel()
	gate := connlimit.NewGate(1)
	cert, key := writeCertificate(t, t.TempDir(), 1, time.Hour)
	certificates, err := OpenCertificates(cert, key, "", discardLog)
	vtest.Must(t, err)
	addr := serveTLS(t, certificates, func(s *Server) { s.handshakes = gate })
	dial := func() net.Conn {
		c, err := net.Dial("tcp", addr)
		vtest.Must(t, err)
		t.Cleanup(func() { c.Close() })
		vtest.Must(t, c.SetDeadline(time.Now().Add(time.Minute)))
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

	leave, err := gate.Enter(t.Context(), netip.Prefix{})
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
