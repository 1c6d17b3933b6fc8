package pipes

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// The paths of a sink: docs/format/pipe.md.
const (
	PathGreet   = "/pipe/v1/greet"
	PathDeliver = "/pipe/v1/deliver"
	PathUsers   = "/pipe/v1/users"
)

const (
	// A call may take callTime, and what its bytes take on the slowest link. After deliveries that took
	// longer the next gets as much again, up to mostOverruns times: the sink may have much to do for it.
	callTime       = 5 * time.Second
	bytesPerSecond = 32 << 10
	mostOverruns   = 24
	overrunsFor    = 5 * time.Minute

	maxAnswerBytes = 1 << 20
)

// Client is a replication.Sink at the other end of HTTP. It stays with one host of the sink until that
// fails. It is safe for concurrent use.
type Client struct {
	sink mnode.PipeSink
	http *http.Client
	// known and welcomed read and keep what was learned of the sink. By default nothing is.
	known    func() mnode.KnownSink
	welcomed func(context.Context, replication.Welcome)

	current  atomic.Pointer[string] // the host whose turn it is
	overruns atomic.Int64
	overran  atomic.Pointer[time.Time] // when the last one began
}

// NewClient makes a Client, which the caller closes. The sink has one URL at least.
func NewClient(sink mnode.PipeSink) *Client {
	trust := &tls.Config{MinVersion: tls.VersionTLS12}
	if sink.CA != "" {
		trust.RootCAs = x509.NewCertPool()
		trust.RootCAs.AppendCertsFromPEM([]byte(sink.CA))
	}
	c := &Client{sink: sink, http: &http.Client{
		Transport: &http.Transport{
			DialContext: (&net.Dialer{Timeout: callTime}).DialContext, TLSClientConfig: trust, TLSHandshakeTimeout: 2 * callTime,
			MaxIdleConnsPerHost: 8, IdleConnTimeout: time.Minute, DisableCompression: true,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	c.known, c.welcomed = func() mnode.KnownSink { return mnode.KnownSink{} }, func(context.Context, replication.Welcome) {}
	c.current.Store(&sink.URLs[0])
	return c
}

// Close closes the connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Greet implements replication.Sink.
func (c *Client) Greet(ctx context.Context, h replication.Hello) (replication.Welcome, error) {
	w, err := callAny[replication.Welcome](ctx, c, PathGreet, func(to id.Cluster) any {
		h.To = to
		return h
	})
	if err == nil {
		c.welcomed(ctx, w)
	}
	return w, err
}

// Deliver implements replication.Sink.
func (c *Client) Deliver(ctx context.Context, r replication.Request) (vnode.Delivered, error) {
	body, err := r.Encode()
	if err != nil {
		return vnode.Delivered{}, fmt.Errorf("deliver: %w", err)
	}
	began, overruns := time.Now(), c.overruns.Load()
	done, err := call[vnode.Delivered](ctx, c, c.host(), PathDeliver, body, callTime*time.Duration(1+overruns))
	if time.Since(began) >= callTime && err != nil {
		c.overruns.Store(min(overruns+1, mostOverruns))
		c.overran.Store(&began)
	} else if last := c.overran.Load(); last != nil && time.Since(*last) > overrunsFor {
		c.overruns.Store(0)
	}
	return done, err
}

// call fails with a *replication.Failure.
func call[T any](ctx context.Context, c *Client, host, path string, body []byte, patience time.Duration) (result T, _ error) {
	answer, err := c.post(ctx, host+path, body, patience)
	if err != nil {
		err = &replication.Failure{Cause: replication.Silent, Text: fmt.Sprintf("no answer from %s: %v", host, err)}
	} else {
		result, err = replication.DecodeAnswer[T](answer)
	}
	if err != nil && replication.FailureOf(err).Cause != replication.Undescribed {
		c.passOver(host)
	}
	return result, err
}

func (c *Client) post(ctx context.Context, url string, body []byte, patience time.Duration) ([]byte, error) {
	body = replication.Compress(body)
	patience += time.Duration(len(body)/bytesPerSecond) * time.Second
	ctx, cancel := context.WithTimeoutCause(ctx, patience, fmt.Errorf("silent for %s", patience))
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
	answer, err := io.ReadAll(io.LimitReader(response.Body, maxAnswerBytes))
	switch {
	case response.StatusCode == http.StatusNotFound:
		return nil, errors.New("it knows no pipes: it is no tnode, or has to be upgraded")
	case response.StatusCode != http.StatusOK:
		return nil, fmt.Errorf("%s: %.300s", response.Status, bytes.TrimSpace(answer))
	}
	return answer, err
}
