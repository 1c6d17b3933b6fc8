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

// This file builds the TLS configuration of a client, and recognizes the errors of a wrong one. It
// keeps no state.

// ErrTLS means that the client and a host disagree about using TLS, or that one does not trust the
// other's certificate. The statement was not run.
var ErrTLS = errors.New("TLS negotiation failed")

// TLS returns a configuration for Config.TLS. ca names a PEM file with the trusted CA certificates or
// a host's own certificate; if it is empty, the system CA certificates are used. cert and key name
// the files of the client certificate; if both are empty, the client presents none.
func TLS(ca, cert, key string) (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca != "" {
		pem, err := os.ReadFile(ca)
		if err != nil {
			return nil, fmt.Errorf("read CA certificates: %w", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("read CA certificates: %s contains no PEM certificate", ca)
		}
	}
	if cert != "" || key != "" {
		pair, err := tls.LoadX509KeyPair(cert, key)
		if err != nil {
			return nil, fmt.Errorf("read client certificate: %w", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}

// isTLSError reports whether err is a TLS failure that should be reported as ErrTLS.
func isTLSError(err error) bool {
	var alert *net.OpError // a TLS alert from the peer
	return errors.As(err, new(*tls.CertificateVerificationError)) || errors.As(err, new(tls.RecordHeaderError)) ||
		errors.Is(err, http.ErrSchemeMismatch) || errors.As(err, &alert) && alert.Op == "remote error"
}

// checkTLS returns ErrTLS if body is the response of a host with TLS to a plain HTTP request.
func (r *response) checkTLS(body []byte) error {
	refused := r.status == http.StatusServiceUnavailable || r.status == http.StatusBadRequest // 400 from a proxy that uses net/http
	if refused && strings.Contains(string(body[:min(len(body), 100)]), "HTTP request to an HTTPS server") {
		return fmt.Errorf("request to %s: %w: the host accepts only TLS connections", r.host, ErrTLS)
	}
	return nil
}
