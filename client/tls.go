package client

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
)

// ErrTLS means that a host and the client do not agree on how to encrypt, or do not
// trust each other: nothing was run.
var ErrTLS = errors.New("no trusted connection")

// TLS is a configuration for encrypted connections. ca is a file with the authorities
// that hosts are believed by, or the certificate of a host itself; empty: those of the
// system. cert and key are what the client proves itself with; empty: with nothing.
func TLS(ca, cert, key string) (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca != "" {
		pem, err := os.ReadFile(ca)
		if err != nil {
			return nil, fmt.Errorf("read authorities: %w", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("read authorities: %s holds no certificate in PEM form", ca)
		}
	}
	if cert != "" || key != "" {
		pair, err := tls.LoadX509KeyPair(cert, key)
		if err != nil {
			return nil, fmt.Errorf("read the client's certificate: %w", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}

// url is a page of a host.
func (c *Client) url(host, path string) string {
	if c.config.TLS != nil {
		return "https://" + host + path
	}
	return "http://" + host + path
}

// untrusted reports whether a request failed because of ErrTLS.
func untrusted(err error) bool {
	var refused *net.OpError // by the other side, in a TLS alert
	return errors.As(err, new(*tls.CertificateVerificationError)) || errors.As(err, new(tls.RecordHeaderError)) ||
		errors.Is(err, http.ErrSchemeMismatch) || errors.As(err, &refused) && refused.Op == "remote error"
}

// checkTLS returns ErrTLS if body is how Go's HTTPS server answers a plain HTTP request.
func (r *response) checkTLS(body []byte) error {
	if r.status == http.StatusBadRequest && strings.Contains(string(body[:min(len(body), 100)]), "HTTP request to an HTTPS server") {
		return fmt.Errorf("ask %s: %w: that host takes encrypted connections only", r.host, ErrTLS)
	}
	return nil
}
