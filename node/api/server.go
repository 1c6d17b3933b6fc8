package api

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/connlimit"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// Config holds the limits of the HTTP server. Fixed after New.
type Config struct {
	MaxConnections int           // for one more, one that waits makes room; default 10,000
	MaxBodyBytes   int64         // of one request, also after decompression; default 1 MiB and 64 KiB
	MaxQueuedBytes int64         // of all bodies from the port, of which one account gets at most half; more is refused with 503; default 256 MiB
	HeaderTimeout  time.Duration // for the head of a request; default 10 s
	BodyTimeout    time.Duration // for a whole request; default 60 s
	IdleTimeout    time.Duration // between two requests; default 10 min
	Certificates   *Certificates // encrypts the port; default nil: it is not encrypted
}

// DefaultConfig holds the defaults that Config's comments give.
func DefaultConfig() Config {
	return Config{
		MaxConnections: 10_000, MaxBodyBytes: 1<<20 + 64<<10, MaxQueuedBytes: 256 << 20,
		HeaderTimeout: 10 * time.Second, BodyTimeout: time.Minute, IdleTimeout: 10 * time.Minute,
	}
}

// Check reports everything that is wrong with c.
func (c Config) Check() error {
	if c.MaxConnections < 1 || c.MaxBodyBytes < 1 || c.MaxQueuedBytes < 4*c.MaxBodyBytes {
		return errors.New("HTTP limits must be positive, and all bodies at least four times as many bytes as one")
	}
	return nil
}

// Server is the HTTP port of a host. Handlers register their paths on it.
//
// It keeps its own table of paths instead of http.ServeMux because a client
// posts to a path with a trailing slash and would lose its body on the
// redirect that the latter answers with.
type Server struct {
	config Config
	http   *http.Server

	ready  func(context.Context) error // fixed before Run
	routes []route                     // fixed before Run; the first match wins

	limiter                  *connlimit.Limiter
	portBodies, socketBodies *budget // in bytes
	requests                 *budget // authenticated requests in progress on the port
}

const (
	// socketBodyBytes is reserved for the bodies on the socket, so that the port cannot lock an operator out.
	socketBodyBytes = 32 << 20
	// maxHeaderBytes bounds the request line and the headers, which any stranger can make a host hold.
	maxHeaderBytes = 16 << 10
)

type route struct {
	path    string
	handler http.Handler
}

func (r route) matches(path string) bool {
	return path == r.path || strings.HasSuffix(r.path, "/") && strings.HasPrefix(path, r.path)
}

// New makes a server that Run starts.
func New(config Config, log *slog.Logger) (*Server, error) {
	if err := config.Check(); err != nil {
		return nil, err
	}
	s := &Server{config: config, limiter: connlimit.New(config.MaxConnections)}
	s.portBodies, s.socketBodies = newBudget(config.MaxQueuedBytes, bodyRatio), newBudget(socketBodyBytes, bodyRatio)
	s.requests = newBudget(int64(config.MaxConnections), requestRatio)
	s.http = &http.Server{
		Handler:           s,
		ReadHeaderTimeout: config.HeaderTimeout,
		ReadTimeout:       config.BodyTimeout,
		IdleTimeout:       config.IdleTimeout,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelDebug),
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(ctx, connKey{}, clientConnOf(c))
		},
		ConnState: func(c net.Conn, state http.ConnState) {
			conn := clientConnOf(c)
			switch {
			case conn == nil:
			case state == http.StateIdle:
				conn.Wait(idle)
			case state == http.StateClosed:
				conn.Release()
			}
		},
	}
	return s, nil
}

// Handle serves one path. A path that ends in a slash stands for everything
// below it, except for paths that were registered earlier. All paths are
// registered before Run.
func (s *Server) Handle(path string, h http.Handler) {
	s.routes = append(s.routes, route{path, h})
}

// Run serves until ctx ends, then lets requests under way finish for a second,
// and returns when all of them have.
func (s *Server) Run(ctx context.Context, listeners ...net.Listener) error {
	// Requests outlive ctx by the grace of Shutdown, so that an INSERT that is
	// on its way to the log still gets its answer.
	requests, abandon := context.WithCancel(context.WithoutCancel(ctx))
	defer abandon()
	s.http.BaseContext = func(net.Listener) context.Context { return requests }

	served := make(chan error, len(listeners))
	for _, l := range listeners {
		var in net.Listener = limitedListener{l, s.limiter, s.requests}
		if _, own := l.(*Socket); own {
			in = limitedListener{l, connlimit.New(maxSocketConns), nil}
		} else if s.config.Certificates != nil {
			in = tls.NewListener(in, s.config.Certificates.config())
		}
		go func() { served <- s.http.Serve(in) }()
	}
	if s.config.Certificates != nil {
		stopWatching := loop.Go(ctx, s.config.Certificates.run)
		defer stopWatching()
	}
	var failed error
	left := len(listeners)
	select {
	case failed = <-served:
		left--
	case <-ctx.Done():
	}
	grace, done := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer done()
	if err := s.http.Shutdown(grace); err != nil {
		abandon()
		_ = s.http.Close() // what is left is cut off: there is no one to tell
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

// Connections is the number of open connections of clients.
func (s *Server) Connections() int { return s.limiter.Len() }

// ServeHTTP finds the handler for a path.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if conn, _ := r.Context().Value(connKey{}).(*clientConn); conn != nil {
		conn.Busy()
		defer conn.endRequest()
		defer conn.Wait(slow) // to read the end of its answer, or to send what nobody wants
	}
	if s.ready != nil && r.URL.Path != "/metrics" {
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
	http.Error(w, "no such path: "+r.URL.Path+"\nthe paths are: "+strings.Join(s.paths(), " "), http.StatusNotFound)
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

// SetReady sets what tells whether this host may serve clients. While ready returns an
// error, every path but /metrics answers with it, and with its code if it has one:
// clients come back, or go to another host. It may wait until its context ends; when
// that has ended already it says how things are now.
func (s *Server) SetReady(ready func(context.Context) error) { s.ready = ready }

// coded is implemented by the errors that know their own code.
type coded interface {
	error
	SQLCode() uint16
}

// now is the context of a question that may not wait.
var now = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// waitReady waits until the host may serve a request, and refuses it if that takes too
// long. The caller releases the body, if there is one.
//
// The body of a request that waits is read first: the end of a connection is noticed
// only once everything on it has been read, and a statement whose client has given
// up must not run when the host is ready.
func (s *Server) waitReady(w http.ResponseWriter, r *http.Request) (body *Body, ok bool) {
	err := s.ready(now)
	if err == nil {
		return nil, true
	}
	// A ping and a look at the status ask how things are now. A pipe goes to the next host.
	if r.URL.Path != "/-/ping" && r.URL.Path != statusPath && !strings.HasPrefix(r.URL.Path, "/pipe/") {
		if body, err = s.bufferBody(r); err != nil {
			refuse(w, Describe(err))
			return nil, false
		}
		over := waits(r.Context())
		err = cmp.Or(s.ready(r.Context()), r.Context().Err())
		over()
		if err == nil {
			return body, true
		}
	}
	notReady := Failure{Code: CodeOutOfService, Text: err.Error(), Status: http.StatusServiceUnavailable}
	if own, ok := errors.AsType[coded](err); ok {
		notReady.Code = own.SQLCode()
	}
	refuse(w, notReady)
	return body, false
}

// bufferBody reads the body of a request and leaves it in its place.
func (s *Server) bufferBody(r *http.Request) (*Body, error) {
	body, err := s.ReadBody(r, "") // accounts are not known before the host is ready
	if err != nil {
		return nil, err
	}
	r.Body = io.NopCloser(bytes.NewReader(body.Bytes()))
	r.ContentLength = int64(len(body.Bytes()))
	r.Header.Del("Content-Encoding") // ReadBody has undone it
	return body, nil
}

// refuse answers a request that no handler has seen.
func refuse(w http.ResponseWriter, f Failure) {
	if f.Status == http.StatusServiceUnavailable {
		w.Header().Set("Retry-After", "1")
	}
	w.Header().Set("Content-Type", "application/json; charset=utf-8")
	w.WriteHeader(f.Status)
	json.NewEncoder(w).Encode(struct { //nolint:errcheck // the client has gone
		Code uint16 `json:"code"`
		Desc string `json:"desc"`
	}{f.Code, f.Text})
}
