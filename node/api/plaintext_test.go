package api

import (
	"bufio"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/connlimit"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// servePlainToo serves TLS, and lists every address in plainClients. It returns a function that connects.
func servePlainToo(t *testing.T, requireCertificate bool, prepare func(*Server)) (dial func() net.Conn) {
	cert, key := writeCertificate(t, t.TempDir(), 1, time.Hour)
	clientCA := ""
	if requireCertificate {
		clientCA = cert
	}
	certificates, err := OpenCertificates(cert, key, clientCA, noTimes, discardLog)
	vtest.Must(t, err)

	addr := serveTLS(t, certificates, func(s *Server) { s.config.AdmitsPlain = func(netip.Addr) bool { return true } }, prepare)
	return func() net.Conn {
		c, err := net.Dial("tcp", addr)
		vtest.Must(t, err)
		t.Cleanup(func() { c.Close() })
		vtest.Must(t, c.SetDeadline(time.Now().Add(wait.Limit)))
		return c
	}
}

// pingStatus sends a request that is longer than the first read of a handshake.
func pingStatus(t *testing.T, c net.Conn) int {
	t.Helper()
	_, err := io.WriteString(c, "GET /-/ping HTTP/1.1\r\nHost: localhost\r\nPadding: "+strings.Repeat("x", 8000)+"\r\n\r\n")
	vtest.Must(t, err)
	response, err := http.ReadResponse(bufio.NewReader(c), nil)
	vtest.Must(t, err)
	vtest.Must(t, response.Body.Close())
	return response.StatusCode
}

func TestPlainClientsCannotBypassClientCA(t *testing.T) {
	t.Parallel()
	dial := servePlainToo(t, true, func(*Server) {})
	if got := pingStatus(t, dial()); got != http.StatusServiceUnavailable {
		t.Errorf("got status %d, want 503", got)
	}
}

// A listed address can neither hold a turn or a connection by stalling, nor shake hands without a turn.
func TestPlainClientsKeepTheLimits(t *testing.T) {
	t.Parallel()
	gate := connlimit.NewGate(1)
	dial := servePlainToo(t, false, func(s *Server) {
		s.handshakes = gate
		s.http.ReadHeaderTimeout = 3 * time.Second
	})
	secure := func() *tls.Conn { return tls.Client(dial(), &tls.Config{InsecureSkipVerify: true}) }

	var stalled []net.Conn
	for _, text := range []string{"", "\x16\x03\x01\x02\x00\x01", "GET /-/pi"} {
		c := dial()
		_, err := io.WriteString(c, text)
		vtest.Must(t, err)
		stalled = append(stalled, c)
	}
	for _, c := range []net.Conn{dial(), secure()} {
		if first, second := pingStatus(t, c), pingStatus(t, c); first != http.StatusOK || second != http.StatusOK {
			t.Errorf("%T: got the statuses %d and %d", c, first, second)
		}
	}
	for i, c := range stalled {
		if _, err := io.ReadAll(c); err != nil {
			t.Errorf("stalled connection %d was not closed: %v", i, err)
		}
	}

	leave, err := gate.Enter(t.Context(), netip.Prefix{}, false)
	vtest.Must(t, err)
	defer leave()
	waiting := secure()
	vtest.Must(t, waiting.SetDeadline(time.Now().Add(100*time.Millisecond)))
	if err := waiting.HandshakeContext(t.Context()); err == nil {
		t.Error("a handshake has succeeded without a turn")
	}
}
