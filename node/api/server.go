package api

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/connlimit"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/rate"
)

// This file defines the HTTP server that all client endpoints share: its limits, its routing and
// the wait until the host is ready. A Server is configured before Run, and afterwards only its
// limiter and budgets change; each has its own lock. Every request runs in a goroutine of net/http.
//
// Clients connect to "the port" (TCP) or to "the socket" (the Unix socket in the data directory),
// which have separate limits. A budget is a limit that is divided among the accounts.

// Config holds the limits of the HTTP server. It is immutable after New.
type Config struct {
	MaxConnections int   // at the limit, a new connection evicts a waiting one; default 10,000
	MaxBodyBytes   int64 // per request, before and after decompression; default 1 MiB + 64 KiB
	// MaxQueuedBytes limits the total size of request bodies on the port. One account may use
	// at most half. Requests beyond the limit get status 503. The default is 256 MiB.
	MaxQueuedBytes int64
	HeaderTimeout  time.Duration // for reading the request headers; default 10 s
	BodyTimeout    time.Duration // for reading a whole request; default 60 s
	IdleTimeout    time.Duration // between two requests; default 10 min
	Certificates   *Certificates // enables TLS on the port; default nil, no TLS
	FQDN           string        // the name of this host, under which local tools may use the default password

	// AdmitsPlain reports whether a client may use plain HTTP although the port has TLS. Its answers may
	// change at any time. The default is nil, which admits none.
	AdmitsPlain func(client netip.Addr) bool
}

// DefaultConfig returns the default limits.
func DefaultConfig() Config {
	return Config{
		MaxConnections: 10_000, MaxBodyBytes: 1<<20 + 64<<10, MaxQueuedBytes: 256 << 20,
		HeaderTimeout: 10 * time.Second, BodyTimeout: time.Minute, IdleTimeout: 10 * time.Minute,
	}
}

// Check returns an error if the limits are invalid.
func (c Config) Check() error {
	if c.MaxConnections < 1 || c.MaxBodyBytes < 1 || c.MaxQueuedBytes < 4*c.MaxBodyBytes {
		return errors.New("HTTP limits must be positive, and MaxQueuedBytes must be at least four times MaxBodyBytes")
	}
	return nil
}

// The shares of an account; see rate.WithinShare.
const (
	bodyRatio    = 1 // one account gets half of the bytes
	requestRatio = 7 // one account gets 7/8 of the requests, because many hosts have only one writer
)

// Server is a host's HTTP server. Handlers register their paths on it.
//
// It has its own routing table instead of http.ServeMux, which redirects some paths. A client
// that posts to a path with a trailing slash would lose its body in the redirect.
type Server struct {
	config Config
	log    *slog.Logger
	http   *http.Server

	ready         func(context.Context) error // fixed before Run
	socketOnly    func() error                // see SetSocketOnly
	reachesMaster func() error                // fixed before Run
	stopping      atomic.Bool
	pages         http.Handler // fixed before Run; nil if there is no console
	routes        []route      // fixed before Run; the first match wins

	handshakeFailed func(*clientConn, error) // fixed before Run; may be nil
	misdirected     func(*http.Request)      // likewise; see RecordUnknownPath

	limiter                  *connlimit.Limiter
	handshakes               *connlimit.Gate // of TLS; they get at most half of the cores
	portBodies, socketBodies *rate.Pool      // in bytes
	requests                 *rate.Pool      // authenticated requests in progress on the port
	streams                  streamSet
}

const (
	// socketBodyBytes is reserved for the bodies on the socket, so that the port cannot lock an operator out.
	socketBodyBytes = 32 << 20
	// maxHeaderBytes bounds the request line and headers, which are buffered before authentication.
	maxHeaderBytes = 16 << 10
)

type route struct {
	path    string
	handler http.Handler
}

func (r route) matches(path string) bool {
	return path == r.path || strings.HasSuffix(r.path, "/") && strings.HasPrefix(path, r.path)
}

// New returns a Server. Call Run to start it.
func New(config Config, log *slog.Logger) (*Server, error) {
	if err := config.Check(); err != nil {
		return nil, err
	}

	s := &Server{config: config, log: log, limiter: connlimit.New(config.MaxConnections)}
	s.handshakes = connlimit.NewGate(max(1, runtime.GOMAXPROCS(0)/2))
	s.portBodies, s.socketBodies = rate.NewPool(config.MaxQueuedBytes, bodyRatio), rate.NewPool(socketBodyBytes, bodyRatio)
	s.requests = rate.NewPool(int64(config.MaxConnections), requestRatio)
	s.streams.open = map[*Stream]struct{}{}

	s.http = &http.Server{
		Handler:           s,
		ReadHeaderTimeout: config.HeaderTimeout,
		ReadTimeout:       config.BodyTimeout,
		IdleTimeout:       config.IdleTimeout,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelDebug),
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			ctx = clientConnOf(c).newContext(ctx)
			if gated := gatedConnOf(c); gated != nil {
				gated.ctx, gated.maxWait = ctx, s.http.ReadHeaderTimeout
			}
			return ctx
		},
		ConnState: func(c net.Conn, state http.ConnState) {
			if gated := gatedConnOf(c); gated != nil && state != http.StateNew {
				gated.ungate()
			}
			conn := clientConnOf(c)
			switch {
			case conn == nil:
			case state == http.StateIdle:
				conn.MarkWaiting(connIdle)
			case state == http.StateHijacked:
				conn.hijacked.Store(true)
				conn.writeDeadline.Store(0) // net/http has cleared the deadline
			case state == http.StateClosed:
				if err := handshakeError(c); err != nil && s.handshakeFailed != nil {
					s.handshakeFailed(conn, err)
				}
				conn.Release()
			}
		},
	}
	return s, nil
}

// Handle registers h for path. A path that ends in a slash also matches all paths below it,
// except those registered earlier. Handle must be called before Run.
func (s *Server) Handle(path string, h http.Handler) {
	s.routes = append(s.routes, route{path, h})
}

// Run serves the listeners until ctx is done or one of them fails. It then gives running
// requests one second to finish, cancels the rest and closes their connections.
func (s *Server) Run(ctx context.Context, listeners ...net.Listener) error {
	// Request contexts outlive ctx by the shutdown grace period, so that an INSERT that is
	// being committed still gets its response.
	requests, abandon := context.WithCancel(context.WithoutCancel(ctx))
	defer abandon()
	s.http.BaseContext = func(net.Listener) context.Context { return requests }

	served := make(chan error, len(listeners))
	for _, l := range listeners {
		var in net.Listener = limitedListener{l, s.limiter, s.requests}
		if _, own := l.(*Socket); own {
			in = limitedListener{l, connlimit.New(maxSocketConns), nil}
		} else if s.config.Certificates != nil {
			in = tlsListener{in, s.config.Certificates.config(), s.handshakes, s.admitsPlain}
		}
		go func() { served <- s.http.Serve(in) }()
	}
	if s.config.Certificates != nil {
		stopWatching := loop.Go(ctx, s.config.Certificates.run)
		defer stopWatching()
	}
	defer loop.Go(ctx, s.watchStreams)()
	var failed error
	left := len(listeners)
	select {
	case failed = <-served:
		left--
	case <-ctx.Done():
	}
	s.stopping.Store(true)
	s.checkStreams()
	defer s.streams.handlers.Wait()
	grace, done := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer done()
	if err := s.http.Shutdown(grace); err != nil {
		abandon()
		_ = s.http.Close() // drops the remaining connections
	}
	for ; left > 0; left-- {
		if err := <-served; !errors.Is(err, http.ErrServerClosed) {
			failed = errors.Join(failed, err)
		}
	}
	if failed != nil {
		return fmt.Errorf("serve HTTP: %w", failed)
	}
	return nil
}

// Connections returns the number of open client connections on the port.
func (s *Server) Connections() int { return s.limiter.Len() }

// ServeHTTP waits until the host is ready and dispatches r to the handler for its path.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	defer s.logPanic(r)
	if conn, _ := r.Context().Value(connKey{}).(*clientConn); conn != nil {
		conn.MarkWaiting(connSlow)
		conn.rebound = conn.local && s.mayBeRebound(r, conn)
		defer conn.endRequest()
		defer conn.MarkWaiting(connSlow) // the client may still be reading the response or sending an unused body
		if s.refusePlainRequest(w, r, conn) {
			return
		}
	}

	if s.serveBrowser(w, r) {
		return
	}

	if s.socketOnly != nil && !overSocket(r.Context()) {
		if err := s.socketOnly(); err != nil {
			writeUnavailable(w, r, err)
			return
		}
	}

	// A client chooses a host by its health check, so that request fails at once where others wait. Metrics and
	// profiles never wait: they are needed to examine a host that is not ready.
	if isHealthCheck(r) {
		if err := s.Available(); err != nil {
			writeUnavailable(w, r, err)
			return
		}
	} else if s.ready != nil && r.URL.Path != "/metrics" && !strings.HasPrefix(r.URL.Path, profilesPath) {
		body, ok := s.waitReady(w, r)
		if body != nil {
			defer body.Release()
		}
		if !ok {
			return
		}
	}

	for _, route := range s.routes {
		if route.matches(r.URL.Path) {
			route.handler.ServeHTTP(w, r)
			return
		}
	}

	if err := unsupportedPath(r.URL.Path); err != nil {
		http.Error(w, err.Error(), http.StatusNotImplemented)
		return
	}
	s.RecordUnknownPath(r)
	http.Error(w, "no such path: "+r.URL.Path+"\navailable paths: "+strings.Join(s.paths(), " "), http.StatusNotFound)
}

// logPanic, when deferred, logs a handler's panic as an error and closes the connection. The messages
// of net/http itself appear only in the debug log, because any client can cause them.
func (s *Server) logPanic(r *http.Request) {
	if p := recover(); p != nil {
		if err, _ := p.(error); !errors.Is(err, http.ErrAbortHandler) {
			s.log.Error("HTTP handler panicked", "method", r.Method, "panic", p, "stack", string(debug.Stack()))
		}
		panic(http.ErrAbortHandler)
	}
}

// paths returns the registered paths in lexical order.
func (s *Server) paths() []string {
	var paths []string
	for _, r := range s.routes {
		paths = append(paths, r.path)
	}
	slices.Sort(paths)
	return paths
}

// SetReady sets the readiness check. While ready returns an error, every path except
// /metrics and the profiles responds with that error, including its SQL code if it has one, so that
// clients retry or try another host. ready may block until its context is done. If the context is
// already done, it must return the current state. SetReady must be called before Run.
func (s *Server) SetReady(ready func(context.Context) error) { s.ready = ready }

// SetSocketOnly sets a check that must not block. While it returns an error, the server is unavailable
// except on the Unix socket. SetSocketOnly must be called before Run.
func (s *Server) SetSocketOnly(check func() error) { s.socketOnly = check }

// SetReachesMaster sets the check whether a ready host can reach any master. It must not block.
// SetReachesMaster must be called before Run.
func (s *Server) SetReachesMaster(check func() error) { s.reachesMaster = check }

// Available returns nil unless clients should prefer another host, because this one is stopping, is
// not ready, or reaches no master. It does not block. In the last case the host still accepts
// statements, so that an operator can examine it.
func (s *Server) Available() (err error) {
	if s.stopping.Load() {
		return errors.New("this host is stopping")
	}
	if s.ready != nil {
		err = s.ready(cancelledContext)
	}
	if err == nil && s.reachesMaster != nil {
		err = s.reachesMaster()
	}
	return err
}

// isHealthCheck reports whether the client uses the response to r to choose a host. That applies to
// pings, and to the opening of a WebSocket.
func isHealthCheck(r *http.Request) bool {
	if strings.EqualFold(r.Header.Get("Upgrade"), "websocket") {
		return true
	}
	isPing := strings.HasSuffix(r.URL.Path, "/ping") || strings.HasSuffix(r.URL.Path, "/health")
	return isPing && r.Method != http.MethodPost
}

// codedError is implemented by errors that carry an SQL error code.
type codedError interface {
	error
	SQLCode() uint16
}

// cancelledContext is used to check readiness without blocking.
var cancelledContext = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// waitReady waits until the host is ready, and rejects the request if that takes too long.
// The caller must release body if it is not nil.
//
// The body is read before waiting, because net/http detects a closed connection only after
// the body has been read. A statement whose client has disconnected must not run later.
func (s *Server) waitReady(w http.ResponseWriter, r *http.Request) (body *Body, ok bool) {
	err := s.ready(cancelledContext)
	if err == nil {
		return nil, true
	}
	// Status requests and logins want the current state, and a pipe tries the next host, so they do not wait.
	if !slices.Contains([]string{statusPath, modePath, historyPath, loginPath}, r.URL.Path) && !strings.HasPrefix(r.URL.Path, "/pipe/") {
		body = s.bufferBody(r)
	}
	if body != nil {
		err = cmp.Or(s.ready(r.Context()), r.Context().Err())
	}
	if err != nil {
		writeUnavailable(w, r, err)
	}
	return body, err == nil
}

// bufferBody reads the body of r into memory, without decompressing it, and replaces r.Body with a
// reader for it. It returns nil if it cannot hold the body. That is no fault of the request: only its
// handler knows the limit that applies.
func (s *Server) bufferBody(r *http.Request) *Body {
	body, err := s.readBody(r, "", "identity", s.config.MaxBodyBytes) // accounts are not known before the host is ready
	if err != nil {
		return nil
	}
	r.Body = io.NopCloser(bytes.NewReader(body.Bytes()))
	r.ContentLength = int64(len(body.Bytes()))
	return body
}

// writeUnavailable sends status 503 with the reason, and its SQL code if it has one.
func writeUnavailable(w http.ResponseWriter, r *http.Request, reason error) {
	f := Failure{Code: errcode.OutOfService, Text: reason.Error(), Status: http.StatusServiceUnavailable}
	if own, ok := errors.AsType[codedError](reason); ok {
		f.Code = own.SQLCode()
	}
	writeFailure(w, r, f)
}

// writeFailure sends f as a JSON error response.
func writeFailure(w http.ResponseWriter, r *http.Request, f Failure) {
	if f.Status == http.StatusServiceUnavailable {
		setRetryAfter(w.Header(), r)
	}
	w.Header().Set("Content-Type", "application/json; charset=utf-8")
	w.WriteHeader(f.Status)
	_, _ = io.WriteString(w, failureJSON(r, f)) // fails only if the client has gone
}

// failureJSON encodes f. For the APIs of Prometheus and InfluxDB, it adds the members of their errors. Without them,
// Grafana would show an empty panel, or an error without a reason.
func failureJSON(r *http.Request, f Failure) string {
	body := struct {
		Code      uint16 `json:"code"`
		Desc      string `json:"desc"`
		Status    string `json:"status,omitempty"`
		ErrorType string `json:"errorType,omitempty"`
		Error     string `json:"error,omitempty"`
	}{Code: f.Code, Desc: f.Text}
	switch {
	case isPromQL(r):
		body.Status, body.ErrorType, body.Error = "error", "unavailable", f.Text
	case isInfluxQL(r), isLineProtocol(r):
		body.Error = f.Text
	}
	text, _ := json.Marshal(body) // cannot fail for strings and numbers
	return string(text) + "\n"
}
