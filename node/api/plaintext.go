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
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/connlimit"
)

// This file answers plain HTTP on a port with TLS. net/http would send status 400, on which a
// collector discards its samples. With 503, it keeps them until an operator corrects its URL.
//
// Invariant: such a request reaches no handler. It is answered below the TLS layer, within the
// deadline of the handshake, which then fails.

// plainHTTPText contains the words of net/http's own response, which clients recognize.
const plainHTTPText = "the client sent an HTTP request to an HTTPS server: change its URL to https://, and give it the CA certificate"

// plainHTTPError is the handshake error of a client that sent an HTTP request.
type plainHTTPError struct{ request *http.Request }

func (*plainHTTPError) Error() string { return plainHTTPText }

// tlsListener is like the result of tls.NewListener, except that it answers plain HTTP, and that handshakes take turns.
type tlsListener struct {
	net.Listener
	config     *tls.Config
	handshakes *connlimit.Gate
}

// Accept implements net.Listener.
func (l tlsListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	gated := &gatedConn{Conn: &sniffingConn{Conn: c}, gate: l.handshakes, from: connlimit.AddressOf(c)}
	return tls.Server(gated, l.config), nil
}

// handshakeError returns the error of the TLS handshake of a closed connection. It returns nil if the
// client has sent nothing, as in a load balancer's check of the port.
func handshakeError(c net.Conn) error {
	secure, ok := c.(*tls.Conn)
	if !ok || !findConn[*sniffingConn](c).started {
		return nil
	}
	return secure.HandshakeContext(context.Background()) // returns the earlier result
}

// sniffingConn examines the first byte that a client sends.
type sniffingConn struct {
	net.Conn
	started bool // that byte has arrived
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
	if beginsMethod := 'A' <= b[0] && b[0] <= 'Z'; beginsMethod { // no type of TLS record is a letter
		return 0, c.refusePlainHTTP(b[:n])
	}
	return n, err
}

// refusePlainHTTP answers the request that begins with prefix. It always returns an error.
func (c *sniffingConn) refusePlainHTTP(prefix []byte) error {
	in := &io.LimitedReader{R: io.MultiReader(bytes.NewReader(prefix), c.Conn), N: maxHeaderBytes}
	r, err := http.ReadRequest(bufio.NewReader(in))
	if err != nil {
		return errors.New("the client sent neither TLS nor HTTP") // err may quote a password
	}
	in.N = maxDrainBytes
	drainUnread(r)
	response := http.Response{
		StatusCode: http.StatusServiceUnavailable, ProtoMajor: 1, ProtoMinor: 1, Close: true,
		Header: http.Header{"Content-Type": {"text/plain; charset=utf-8"}, "Retry-After": {"1"}},
		Body:   io.NopCloser(strings.NewReader(plainHTTPText)), ContentLength: int64(len(plainHTTPText)),
	}
	return errors.Join(&plainHTTPError{r}, response.Write(c.Conn))
}
