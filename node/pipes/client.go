package pipes

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/replication/delta"
)

// This file is the HTTP client with which a pipe sends data to another cluster, its sink. A
// handshake asks what the sink has, and deliveries then send batches of rows. The Client fails over
// between the sink's hosts: the configured ones, and those that a handshake has discovered
// (sink.go). Its mutable fields are atomic.

// The HTTP paths of a sink.
const (
	PathHandshake = "/pipe/v1/greet"
	PathDeliver   = "/pipe/v1/deliver"
	PathUsers     = "/pipe/v1/users"
)

const (
	// The sink may need longer to apply a delivery than linkLimits allows, so each slow failure adds
	// another callTimeout, up to maxOverruns times.
	// The extension ends after overrunResetDelay without such a failure. An overrun is one
	// slow failure: a delivery that failed after callTimeout or longer.
	maxOverruns       = 24
	overrunResetDelay = 5 * time.Minute

	maxResponseBytes = 1 << 20
)

// A Client implements replication.Sink over HTTP. It uses one host of the sink until that host fails.
// It is safe for concurrent use.
type Client struct {
	sink meta.PipeSink
	linkLimits
	http *http.Client
	// known returns the discovered hosts of the sink, and onHandshake records them. By default both
	// do nothing.
	known       func() meta.KnownSink
	onHandshake func(context.Context, replication.HandshakeResponse)

	current     atomic.Pointer[string]    // URL of the host in use
	overruns    atomic.Int64              // number of recent overruns
	lastOverrun atomic.Pointer[time.Time] // start time of the last overrun
}

// NewClient returns a Client for sink, which must have at least one URL. The caller must close it.
func NewClient(sink meta.PipeSink) *Client {
	c := &Client{sink: sink, linkLimits: limitsOf(sink), http: &http.Client{
		Transport:     newTransport(sink),
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	c.known, c.onHandshake = func() meta.KnownSink { return meta.KnownSink{} }, func(context.Context, replication.HandshakeResponse) {}
	c.current.Store(&sink.URLs[0])
	return c
}

// Close closes the connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Handshake sends a handshake to the first host of the sink that responds.
func (c *Client) Handshake(ctx context.Context, h replication.HandshakeRequest) (replication.HandshakeResponse, error) {
	resp, err := callAny[replication.HandshakeResponse](ctx, c, PathHandshake, func(to id.Cluster) any {
		h.To = to
		return h
	})
	if err == nil {
		c.onHandshake(ctx, resp)
	}
	return resp, err
}

// Deliver sends a batch to the host in use. A slow failure extends the timeout of later deliveries.
func (c *Client) Deliver(ctx context.Context, r replication.DeliveryRequest) (delta.DeliveryResult, error) {
	body, err := r.Encode()
	if err != nil {
		return delta.DeliveryResult{}, fmt.Errorf("deliver: %w", err)
	}
	began, overruns := time.Now(), c.overruns.Load()
	done, err := call[delta.DeliveryResult](ctx, c, c.host(), PathDeliver, body, c.callTimeout*time.Duration(1+overruns))
	if time.Since(began) >= c.callTimeout && err != nil {
		c.overruns.Store(min(overruns+1, maxOverruns))
		c.lastOverrun.Store(&began)
	} else if last := c.lastOverrun.Load(); last != nil && time.Since(*last) > overrunResetDelay {
		c.overruns.Store(0)
	}
	return done, err
}

// call posts body to host and decodes the response. Any error is a *replication.Failure.
func call[T any](ctx context.Context, c *Client, host, path string, body []byte, timeout time.Duration) (result T, _ error) {
	data, err := c.post(ctx, host+path, body, timeout)
	if err != nil {
		c.http.CloseIdleConnections() // a NAT that has forgotten this connection has forgotten them too
		err = &replication.Failure{Cause: replication.Unavailable, Text: fmt.Sprintf("no answer from %s: %v", host, err)}
	} else {
		result, err = replication.DecodeResponse[T](data)
	}
	// UnknownTable only asks for table definitions, so it is no reason to change hosts.
	if err != nil && replication.FailureOf(err).Cause != replication.UnknownTable {
		c.failOver(host)
	}
	return result, err
}

func (c *Client) post(ctx context.Context, url string, body []byte, timeout time.Duration) ([]byte, error) {
	body = replication.Compress(body)
	timeout += time.Duration(len(body)/c.minBytesPerSecond) * time.Second
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("timed out after %s", timeout))
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.SetBasicAuth(c.sink.User, c.sink.Password)
	request.Header.Set("Content-Type", "application/zstd")
	response, err := c.http.Do(request)
	if err != nil {
		return nil, errors.Unwrap(err) // without the URL
	}
	defer response.Body.Close()
	data, err := io.ReadAll(io.LimitReader(response.Body, maxResponseBytes))
	switch {
	case response.StatusCode == http.StatusNotFound:
		return nil, errors.New("the server does not support pipes: it is not a tnode, or needs an upgrade")
	case response.StatusCode != http.StatusOK:
		return nil, fmt.Errorf("%s: %.300s", response.Status, bytes.TrimSpace(data))
	}
	return data, err
}

// hosts returns the configured URLs, followed by the discovered ones.
func (c *Client) hosts() []string {
	hosts, known := slices.Clone(c.sink.URLs), c.known().URLs
	for _, n := range slices.Sorted(maps.Keys(known)) {
		if !slices.Contains(hosts, known[n]) {
			hosts = append(hosts, known[n])
		}
	}
	return hosts
}

// host returns the URL of the host in use.
func (c *Client) host() string { return *c.current.Load() }

// failOver switches to the next host if failed is still the one in use.
func (c *Client) failOver(failed string) {
	if at, hosts := c.current.Load(), c.hosts(); *at == failed {
		c.current.CompareAndSwap(at, &hosts[(slices.Index(hosts, failed)+1)%len(hosts)])
	}
}

// callAny tries the hosts in turn until one responds. A discovered address may since have been
// reassigned to another cluster, so a request to it names the expected cluster.
func callAny[T any](ctx context.Context, c *Client, path string, request func(to id.Cluster) any) (result T, _ error) {
	var reasons []string
	for range c.hosts() {
		host, to := c.host(), c.known().Cluster
		if slices.Contains(c.sink.URLs, host) {
			to = 0
		}
		body, err := json.Marshal(request(to))
		if err != nil {
			return result, fmt.Errorf("encode %s: %w", path, err)
		}
		result, err = call[T](ctx, c, host, path, body, 2*c.callTimeout)
		if err == nil || replication.FailureOf(err).Cause != replication.Unavailable {
			return result, err
		}
		reasons = append(reasons, err.Error())
	}
	slices.Sort(reasons)
	return result, &replication.Failure{Cause: replication.Unavailable, Text: strings.Join(slices.Compact(reasons), "; ")}
}
