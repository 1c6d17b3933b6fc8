package pipes

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file is the source's connection to a sink. Client sends the HTTP requests and fails over
// between the sink's hosts. A stream begins with a handshake, or greeting: it sends a Hello, and
// the sink responds with a Welcome that lists its hosts. The discovered hosts are stored in the
// metadata. streamSink wraps a Client and checks each call against the current View.

// The HTTP paths of a sink. See docs/internals/format/pipe.md.
const (
	PathGreet   = "/pipe/v1/greet"
	PathDeliver = "/pipe/v1/deliver"
	PathUsers   = "/pipe/v1/users"
)

const (
	// The timeout of a delivery is callTimeout plus its transfer time at minBytesPerSecond. The sink may
	// need longer to apply it, so each slow failure adds another callTimeout, up to maxOverruns
	// times. The extension ends after overrunResetDelay without such a failure.
	callTimeout       = 5 * time.Second
	minBytesPerSecond = 32 << 10
	maxOverruns       = 24
	overrunResetDelay = 5 * time.Minute

	maxResponseBytes = 1 << 20
)

// A Client implements replication.Sink over HTTP. It uses one host of the sink until that host fails.
// It is safe for concurrent use.
type Client struct {
	sink mnode.PipeSink
	http *http.Client
	// known returns the discovered hosts of the sink, and onWelcome records them. By default both
	// do nothing.
	known     func() mnode.KnownSink
	onWelcome func(context.Context, replication.Welcome)

	current     atomic.Pointer[string] // URL of the host in use
	overruns    atomic.Int64
	lastOverrun atomic.Pointer[time.Time] // start time of the last overrun
}

// NewClient returns a Client for sink, which must have at least one URL. The caller must close it.
func NewClient(sink mnode.PipeSink) *Client {
	tlsConfig := &tls.Config{MinVersion: tls.VersionTLS12}
	if sink.CA != "" {
		tlsConfig.RootCAs = x509.NewCertPool()
		tlsConfig.RootCAs.AppendCertsFromPEM([]byte(sink.CA))
	}
	c := &Client{sink: sink, http: &http.Client{
		Transport: &http.Transport{
			DialContext: (&net.Dialer{Timeout: callTimeout}).DialContext, TLSClientConfig: tlsConfig, TLSHandshakeTimeout: 2 * callTimeout,
			MaxIdleConnsPerHost: 8, IdleConnTimeout: time.Minute, DisableCompression: true,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	c.known, c.onWelcome = func() mnode.KnownSink { return mnode.KnownSink{} }, func(context.Context, replication.Welcome) {}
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
		c.onWelcome(ctx, w)
	}
	return w, err
}

// Deliver implements replication.Sink.
func (c *Client) Deliver(ctx context.Context, r replication.Request) (vnode.DeliveryResult, error) {
	body, err := r.Encode()
	if err != nil {
		return vnode.DeliveryResult{}, fmt.Errorf("deliver: %w", err)
	}
	began, overruns := time.Now(), c.overruns.Load()
	done, err := call[vnode.DeliveryResult](ctx, c, c.host(), PathDeliver, body, callTimeout*time.Duration(1+overruns))
	if time.Since(began) >= callTimeout && err != nil {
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
		err = &replication.Failure{Cause: replication.Unavailable, Text: fmt.Sprintf("no answer from %s: %v", host, err)}
	} else {
		result, err = replication.DecodeResponse[T](data)
	}
	if err != nil && replication.FailureOf(err).Cause != replication.UnknownTable {
		c.failOver(host)
	}
	return result, err
}

func (c *Client) post(ctx context.Context, url string, body []byte, timeout time.Duration) ([]byte, error) {
	body = replication.Compress(body)
	timeout += time.Duration(len(body)/minBytesPerSecond) * time.Second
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

// A pipe is configured with some hosts of its sink and discovers the others from each Welcome.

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
		if result, err = call[T](ctx, c, host, path, body, 2*callTimeout); err == nil || replication.FailureOf(err).Cause != replication.Unavailable {
			return result, err
		}
		reasons = append(reasons, err.Error())
	}
	slices.Sort(reasons)
	return result, &replication.Failure{Cause: replication.Unavailable, Text: strings.Join(slices.Compact(reasons), "; ")}
}

// discoverHosts returns the sink's hosts as advertised in w. It ignores hosts with weaker
// encryption than configured, and loopback addresses of another machine. If no configured port
// matches a port of the sink, it assumes a proxy or tunnel and returns no hosts, so that the pipe
// does not bypass it.
func discoverHosts(p mnode.Pipe, w replication.Welcome) mnode.KnownSink {
	next, direct, local := mnode.KnownSink{Cluster: w.Cluster, URLs: map[id.Host]string{}}, false, false
	var ports []string
	for _, configured := range p.Sink.URLs {
		u := parseURL(configured)
		ports, local = append(ports, u.Port()), local || isLoopback(u)
	}
	var before map[id.Host]string
	if p.Known.Cluster == w.Cluster {
		before, direct = p.Known.URLs, len(p.Known.URLs) > 0
	}
	for n, advertised := range w.Hosts {
		u := parseURL(cmp.Or(advertised, before[n]))
		if (u.Scheme == "https" || u.Scheme == "http" && !p.Sink.Secure()) && (local || !isLoopback(u)) {
			next.URLs[n], direct = u.Scheme+"://"+u.Host, direct || slices.Contains(ports, u.Port())
		}
	}
	if !direct || len(w.Hosts) == 1 && len(before) == 0 { // a single host must be the configured one
		next.URLs = nil
	}
	return next.Bounded()
}

// parseURL parses text. It returns an empty URL if text is invalid.
func parseURL(text string) *url.URL {
	u, err := url.Parse(text)
	if err != nil {
		return &url.URL{}
	}
	return u
}

func isLoopback(u *url.URL) bool {
	return u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()
}

// mnodeUpdateTimeout is how long a stream waits for an mnode update. The next handshake retries it.
const mnodeUpdateTimeout = time.Second

// clientOf returns a Client for p that stores discovered hosts in the metadata. p must be from view.
func (s *Streams) clientOf(view *mnode.View, p mnode.Pipe) *Client {
	newest := func() mnode.Pipe {
		if now, err := s.host.View().Pipe(p.Name); err == nil && slices.Equal(now.Sink.URLs, p.Sink.URLs) {
			return now
		}
		return p // the pipe has changed, so its streams are about to stop
	}
	c := NewClient(view.SinkOf(p))
	c.known = func() mnode.KnownSink { return newest().Known }
	c.onWelcome = func(ctx context.Context, w replication.Welcome) {
		known := discoverHosts(newest(), w)
		if known.Equal(c.known()) {
			return
		}
		if _, busy := s.learning.LoadOrStore(p.Number, true); busy {
			return
		}
		defer s.learning.Delete(p.Number)
		ctx, cancel := context.WithTimeout(ctx, mnodeUpdateTimeout)
		defer cancel()
		if err := s.host.Exec(ctx, mnode.LearnSink{Name: p.Name, Given: p.Sink.URLs, Known: known}); err != nil {
			s.log.Debug("recording the sink's hosts failed, will retry", "pipe", p.Name, "err", err)
			return
		}
		s.log.Info("sink hosts updated", "pipe", p.Name, "cluster", known.Cluster, "hosts", c.hosts())
	}
	return c
}

// streamSink is the replication.Sink of one stream. It checks each call against the current View.
type streamSink struct {
	client  *Client
	streams *Streams
	key     jobKey
}

// Greet adds the current schema owner and restore mark to the greeting. If the sink is the
// owner but no longer ships the database, this cluster takes ownership.
func (s streamSink) Greet(ctx context.Context, h replication.Hello) (replication.Welcome, error) {
	host := s.streams.host
	db, _ := host.View().Database(h.Database)
	h.SchemaOwner, h.Mark = host.View().SchemaOwner(h.Database), db.RestoreMark
	w, err := s.client.Greet(ctx, h)
	if err == nil && w.OneWay && w.Cluster == h.SchemaOwner.Cluster && w.Cluster != h.Cluster {
		ctx, cancel := context.WithTimeout(ctx, mnodeUpdateTimeout)
		defer cancel()
		_ = host.Exec(ctx, mnode.SetSchemaOwner{Database: h.Database}) // the next greeting retries
	}
	return w, err
}

// Deliver blocks while the stream is not in the View, usually until Run cancels ctx. Run only polls
// the View, and a DELETE that immediately follows DROP PIPE must not reach the sink.
//
// Invariant: a batch is sent only if its stream was in the View after the batch was built.
func (s streamSink) Deliver(ctx context.Context, r replication.Request) (vnode.DeliveryResult, error) {
	for !s.streams.hasStream(s.key, r.Database) {
		if err := loop.Pause(ctx, pollInterval); err != nil {
			return vnode.DeliveryResult{}, err
		}
	}
	return s.client.Deliver(ctx, r)
}

// hasStream reports whether the View still has a stream.
func (s *Streams) hasStream(d jobKey, database string) bool {
	view := s.host.View()
	return slices.ContainsFunc(view.PipesOf(database), func(p mnode.Pipe) bool {
		return p.Runs(database) && s.jobKeyOf(view, database, d.v, p) == d
	})
}

// Announce implements query.Pipes. It also updates each vgroup's set of pipes, which determines
// whether the client's next DELETE or DROP is replicated.
func (s *Streams) Announce(ctx context.Context) {
	s.gather(ctx, reportRequest{View: s.host.View().Index, Update: true})
}
