package api

import (
	"context"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/node/access"
)

// This file tracks the connections that handlers hijack, which net/http neither counts nor closes.

const (
	streamCheckInterval = time.Second // between checks of the host's availability and of all logins
	streamGrace         = time.Second // for the current request of a stream that is ending
)

// A Stream is a hijacked connection that carries many requests of one account. It counts against the
// connection limit, and can be evicted until Admit. It ends when the host becomes unavailable, so that
// the client moves to another host, and when its login is revoked.
//
// Login and Admit must not run concurrently with other methods.
type Stream struct {
	request *http.Request
	conn    *clientConn
	bodies  *rate.Pool
	account string

	ending chan struct{}
	end    func() // closes ending, and cancels the request's context after streamGrace; idempotent
}

// streamSet holds the open streams of a Server.
type streamSet struct {
	handlers sync.WaitGroup

	mu   sync.Mutex
	open map[*Stream]struct{}
}

// StreamHandler wraps a handler that hijacks its connection. The handler must return when
// the request's context is done. The connection is then closed.
func (s *Server) StreamHandler(serve func(http.ResponseWriter, *http.Request, *Stream)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		r = r.WithContext(ctx)
		r.Body = http.NoBody
		st := &Stream{request: r, conn: ctx.Value(connKey{}).(*clientConn), bodies: s.portBodies, ending: make(chan struct{})}
		if overSocket(ctx) {
			st.bodies = s.socketBodies
		}
		st.end = sync.OnceFunc(func() {
			close(st.ending)
			time.AfterFunc(streamGrace, cancel)
		})
		if !s.addStream(st) {
			writeUnavailable(w, r, s.Available())
			return
		}
		defer s.removeStream(st)
		defer context.AfterFunc(ctx, st.conn.closeIfHijacked)() // closes the raw connection, because closing TLS can block
		st.conn.rebound = st.conn.rebound && hasOrigin(r)       // no browser opens a WebSocket without it
		st.conn.MarkWaiting(connNew)
		serve(w, r, st)
	})
}

// addStream registers st, unless the server is stopping.
func (s *Server) addStream(st *Stream) bool {
	s.streams.mu.Lock()
	defer s.streams.mu.Unlock()
	if s.stopping.Load() {
		return false
	}
	s.streams.open[st] = struct{}{}
	s.streams.handlers.Add(1)
	return true
}

func (s *Server) removeStream(st *Stream) {
	st.conn.closeIfHijacked()
	s.streams.mu.Lock()
	defer s.streams.mu.Unlock()
	delete(s.streams.open, st)
	s.streams.handlers.Done()
}

func (s *Server) watchStreams(ctx context.Context) {
	for range loop.Every(ctx, streamCheckInterval) {
		s.checkStreams()
	}
}

// checkStreams ends the streams whose login or admission without TLS is revoked, or all of them if the host is unavailable.
func (s *Server) checkStreams() {
	s.streams.mu.Lock()
	defer s.streams.mu.Unlock()
	unavailable := len(s.streams.open) > 0 && s.Available() != nil
	for st := range s.streams.open {
		if unavailable || st.CheckLogin() != nil || s.lostAdmission(st.conn) {
			st.end()
		}
	}
}

// Ending returns a channel that is closed when the handler should finish its current request and return.
func (st *Stream) Ending() <-chan struct{} { return st.ending }

// Login checks a password like Authenticator.Login.
func (st *Stream) Login(a *Authenticator, user, password string) (access.Session, error) {
	s, err := a.Login(st.request.Context(), user, password)
	if err != nil {
		a.RecordFailure(st.request, user, err)
		return access.Session{}, err
	}
	st.account = user
	s.Address = sessionAddress(st.request)
	return s, nil
}

// Admit counts the connection against the share of the account that has logged in, and protects it
// from eviction. It returns ErrOverloaded if that share is used up.
func (st *Stream) Admit() error { return beginRequest(st.request, st.account) }

// CheckLogin returns ErrAuthFailed if the account was dropped, disabled or given a new password since Login.
func (st *Stream) CheckLogin() error { return checkLogin(st.request.Context()) }

// ReadMessage is like Server.ReadBodyUpTo for one message of at most MaxBatchBytes.
func (st *Stream) ReadMessage(r io.Reader) (*Body, error) {
	b := &Body{budget: st.bodies, account: st.account}
	if err := b.fill(r, 0, MaxBatchBytes); err != nil {
		b.Release()
		return nil, err
	}
	return b, nil
}

// A Charge is memory that counts against the account of a Stream, like a request body. It is not safe
// for concurrent use.
type Charge struct {
	Stream *Stream
	bytes  int64
}

// Add increases the charge, or returns ErrOverloaded.
func (c *Charge) Add(bytes int) error {
	if !c.Stream.bodies.Reserve(c.Stream.account, int64(bytes)) {
		return ErrOverloaded
	}
	c.bytes += int64(bytes)
	return nil
}

// Bytes returns the size of the charge.
func (c *Charge) Bytes() int { return int(c.bytes) }

// MoveTo adds the charge to another one of the same Stream, and resets it to zero.
func (c *Charge) MoveTo(other *Charge) {
	other.bytes += c.bytes
	c.bytes = 0
}

// Release resets the charge to zero.
func (c *Charge) Release() {
	if c.bytes != 0 {
		c.Stream.bodies.Release(c.Stream.account, c.bytes)
		c.bytes = 0
	}
}
