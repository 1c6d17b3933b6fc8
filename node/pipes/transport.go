package pipes

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/network"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file sets up the connections to a sink. A connection stays open from one batch to the next
// if they are up to a minute apart. An idle stream closes it, which costs less than keeping it alive.

const (
	idleConnTimeout = 90 * time.Second
	// The kernel closes a connection whose data or probes are unacknowledged for deadConnTimeout. The
	// probes begin after keepAliveIdle, which is shorter than the timeout of a typical NAT. If a NAT
	// forgets the connection anyway, it is closed before the next minute's batch.
	keepAliveIdle   = 25 * time.Second
	deadConnTimeout = 40 * time.Second
)

// linkLimits describes the slowest link on which a request must succeed. The timeout of a delivery
// is callTimeout plus its transfer time at minBytesPerSecond.
type linkLimits struct {
	callTimeout       time.Duration
	minBytesPerSecond int
}

// MinBytesPerSecond is the share of a thin link that a request may count on: several streams use
// 64 kbit/s at once.
const MinBytesPerSecond = 1 << 10

// limitsOf returns the limits for a sink. A pipe with an interval is assumed to have a thin link.
// Other pipes give up sooner, and so fail over sooner to another host of the sink.
func limitsOf(sink meta.PipeSink) linkLimits {
	if sink.Interval > 0 {
		return linkLimits{callTimeout: 10 * time.Second, minBytesPerSecond: MinBytesPerSecond}
	}
	return linkLimits{callTimeout: 5 * time.Second, minBytesPerSecond: 32 << 10}
}

// newTransport returns the transport for sink. It uses the proxy that HTTPS_PROXY, HTTP_PROXY and
// NO_PROXY select.
func newTransport(sink meta.PipeSink) *http.Transport {
	// A resumed session saves the sink's certificates, which may be several KB.
	tlsConfig := &tls.Config{MinVersion: tls.VersionTLS12, ClientSessionCache: tls.NewLRUClientSessionCache(meta.MaxSinkHosts)}
	if sink.CA != "" {
		tlsConfig.RootCAs = x509.NewCertPool()
		tlsConfig.RootCAs.AppendCertsFromPEM([]byte(sink.CA))
	}
	timeout := limitsOf(sink).callTimeout
	dialer := &network.Dialer{
		Timeout: timeout, Control: setUserTimeout,
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: keepAliveIdle, Interval: (deadConnTimeout - keepAliveIdle) / 3, Count: 3},
	}
	return &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: dialer.DialContext, TLSClientConfig: tlsConfig, TLSHandshakeTimeout: 2 * timeout,
		MaxIdleConnsPerHost: 8, IdleConnTimeout: idleConnTimeout, DisableCompression: true,
	}
}
