package api

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/connlimit"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file handles plain HTTP on a port with TLS. It serves the clients in the setting plainClients, and
// refuses all others. net/http would send status 400, on which a collector discards its samples. With 503,
// it keeps them until an operator corrects its URL.
//
// Invariant: a plain request reaches a handler only if Server.admitsPlain holds. On a new connection, any other
// is answered below the TLS layer, within the deadline of the handshake, which then fails.
//
// An admitted client skips only the handshake. Its logins and limits are those of any other client.

// plainHTTPText contains the words of net/http's own response, which clients recognize.
const plainHTTPText = "the client sent an HTTP request to an HTTPS server: change its URL to https://, and give it the CA certificate. " +
	"If it cannot use TLS, add its address to the setting plainClients (not with tlsClientCA): " +
	"see tnode help operate/tls-and-passwords#programs-without-tls"

// errPlainAdmitted ends the handshake of an admitted client that has sent an HTTP request.
var errPlainAdmitted = errors.New("the client is admitted without TLS")

// plainHTTPError is the handshake error of a client that sent an HTTP request.
type plainHTTPError struct {
	request *http.Request
	writes  bool // the request may carry samples
}

func (*plainHTTPError) Error() string { return plainHTTPText }

// admitsPlain reports whether the client of c may use plain HTTP. It could not show a certificate, so none
// may if the port requires one.
func (s *Server) admitsPlain(c net.Conn) bool {
	if s.config.AdmitsPlain == nil || s.config.Certificates.source.clientCA != "" {
		return false
	}
	from, err := netip.ParseAddrPort(c.RemoteAddr().String())
	return err == nil && s.config.AdmitsPlain(from.Addr())
}

// lostAdmission reports whether c uses plain HTTP, and its address has since been removed from the setting.
func (s *Server) lostAdmission(c *clientConn) bool { return c.plain.Load() && !s.admitsPlain(c) }

// refusePlainRequest refuses a request of an admitted connection if it needs TLS after all. It reports whether
// it has responded.
func (s *Server) refusePlainRequest(w http.ResponseWriter, r *http.Request, c *clientConn) bool {
	switch {
	case s.lostAdmission(c):
		w.Header().Set("Connection", "close")
		writeUnavailable(w, r, &plainHTTPError{request: r})
	case c.plain.Load() && isPage(r.URL.Path):
		// A browser tries http:// first, and its user would then send root's password without noticing.
		http.Error(w, "the console requires TLS, also in plainClients: change the URL to https://", http.StatusForbidden)
	default:
		return false
	}
	return true
}

// tlsListener is like the result of tls.NewListener, except that it answers plain HTTP, and that handshakes take turns.
type tlsListener struct {
	net.Listener
	config      *tls.Config
	handshakes  *connlimit.Gate
	admitsPlain func(net.Conn) bool
}

// Accept implements net.Listener.
func (l tlsListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}

	sniffer := &sniffingConn{Conn: c, admitted: l.admitsPlain(c)}
	secure := tls.Server(&gatedConn{Conn: sniffer, gate: l.handshakes, from: connlimit.AddressOf(c)}, l.config)
	if sniffer.admitted {
		return &optionalTLSConn{Conn: secure, sniffer: sniffer, client: clientConnOf(c)}, nil
	}
	return secure, nil
}

// An optionalTLSConn uses TLS unless its client begins with plain HTTP. The first Read decides, because
// Accept must not wait for a client.
type optionalTLSConn struct {
	net.Conn // the *tls.Conn; its deadlines and Close also work after a failed handshake
	sniffer  *sniffingConn
	client   *clientConn
}

// NetConn returns the underlying connection.
func (c *optionalTLSConn) NetConn() net.Conn { return c.Conn }

// Read implements net.Conn.
func (c *optionalTLSConn) Read(b []byte) (int, error) {
	if !c.client.plain.Load() {
		n, err := c.Conn.Read(b)
		if !errors.Is(err, errPlainAdmitted) {
			return n, err
		}
		c.client.plain.Store(true)
	}
	return c.sniffer.plainInput.Read(b)
}

// Write implements net.Conn.
func (c *optionalTLSConn) Write(b []byte) (int, error) { return c.chosen().Write(b) }

// CloseWrite is like that of clientConn.
func (c *optionalTLSConn) CloseWrite() error {
	return c.chosen().(interface{ CloseWrite() error }).CloseWrite()
}

func (c *optionalTLSConn) chosen() net.Conn {
	if c.client.plain.Load() {
		return c.client
	}
	return c.Conn
}

// handshakeError returns the error of the TLS handshake of a closed connection. It returns nil if the
// client has sent nothing, as in a load balancer's check of the port, or was admitted without TLS.
func handshakeError(c net.Conn) error {
	secure := findConn[*tls.Conn](c)
	if secure == nil || !findConn[*sniffingConn](c).started || clientConnOf(c).plain.Load() {
		return nil
	}
	return secure.HandshakeContext(context.Background()) // returns the earlier result
}

// sniffingConn examines the first byte that a client sends.
type sniffingConn struct {
	net.Conn
	admitted   bool      // the client may use plain HTTP
	started    bool      // that byte has arrived
	plainInput io.Reader // all that the client sends, if it begins with plain HTTP
}

// NetConn returns the underlying connection.
func (c *sniffingConn) NetConn() net.Conn { return c.Conn }

// Read implements net.Conn.
func (c *sniffingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.started || n == 0 {
		return n, err
	}
	c.started = true
	if beginsMethod := 'A' <= b[0] && b[0] <= 'Z'; !beginsMethod { // no type of TLS record is a letter
		return n, err
	}

	c.plainInput = io.MultiReader(bytes.NewReader(bytes.Clone(b[:n])), c.Conn)
	if c.admitted {
		return 0, errPlainAdmitted
	}
	return 0, c.refusePlainHTTP()
}

// refusePlainHTTP answers the first request. It always returns an error.
func (c *sniffingConn) refusePlainHTTP() error {
	in := &io.LimitedReader{R: c.plainInput, N: maxHeaderBytes}
	r, err := http.ReadRequest(bufio.NewReader(in))
	if err != nil {
		return errors.New("the client sent neither TLS nor HTTP") // err may quote a password
	}
	in.N = maxDrainBytes
	writes := mayWrite(r)
	drainUnread(r)

	contentType, body := "text/plain", plainHTTPText
	if isPromQL(r) || isInfluxQL(r) { // Grafana shows only a reason in JSON
		contentType, body = "application/json", failureJSON(r, Failure{Code: errcode.OutOfService, Text: plainHTTPText})
	}
	response := http.Response{
		StatusCode: http.StatusServiceUnavailable, ProtoMajor: 1, ProtoMinor: 1, Close: true,
		Header: http.Header{"Content-Type": {contentType + "; charset=utf-8"}},
		Body:   io.NopCloser(strings.NewReader(body)), ContentLength: int64(len(body)),
	}
	setRetryAfter(response.Header, r)
	return errors.Join(&plainHTTPError{r, writes}, response.Write(c.Conn))
}

// mayWrite reports whether a refused request may carry samples. It consumes the start of an SQL statement.
func mayWrite(r *http.Request) bool {
	if !strings.HasPrefix(r.URL.Path, "/rest/sql") {
		isWebSocket := r.Header.Get("Upgrade") != ""
		return isWebSocket || writtenDatabase(r) != "" || strings.HasPrefix(r.URL.Path, "/pipe/")
	}
	if r.Header.Get("Expect") != "" || r.Header.Get("Content-Encoding") != "" {
		return true // the statement is not sent yet, or compressed; both suggest a large INSERT
	}
	start, err := io.ReadAll(io.LimitReader(r.Body, 256))
	return err == nil && bytes.Contains(bytes.ToUpper(start), []byte("INSERT"))
}
