package rest

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/query"
)

// Runner executes statements. For a long result, Run returns the first page. Later pages are
// fetched while the response is written, and fetching them can fail.
type Runner interface {
	Run(ctx context.Context, s query.Session, statement []byte) (*query.Result, error)
}

// Config holds the handler's options. It is immutable after New.
type Config struct {
	RowLimit     int  // maximum rows per response (restfulRowLimit); default -1, unlimited
	StrictStatus bool // map SQL errors to HTTP error statuses (httpCodeServerError); default false
}

// Handler serves /rest/sql and /rest/login.
type Handler struct {
	config Config
	server *api.Server
	auth   *api.Authenticator
	runner Runner
}

// New registers the handler's paths on a server.
func New(config Config, server *api.Server, auth *api.Authenticator, runner Runner) *Handler {
	h := &Handler{config: config, server: server, auth: auth, runner: runner}
	server.Handle("/rest/sql", http.HandlerFunc(h.sql))
	server.Handle("/rest/sql/", http.HandlerFunc(h.sql))
	server.Handle("/rest/login/", http.HandlerFunc(h.login))
	return h
}

// sql serves POST /rest/sql, /rest/sql/ and /rest/sql/{db}.
func (h *Handler) sql(w http.ResponseWriter, r *http.Request) {
	start := time.Now()
	if r.Method != http.MethodPost {
		w.Header().Set("Allow", http.MethodPost)
		http.Error(w, "send the statement as the body of a POST", http.StatusMethodNotAllowed)
		return
	}
	database := strings.TrimPrefix(strings.TrimPrefix(r.URL.Path, "/rest/sql"), "/")
	if strings.Contains(database, "/") {
		http.Error(w, "no such path: "+r.URL.Path, http.StatusNotFound)
		return
	}
	p, err := parseParams(r)
	if err != nil {
		h.sendCode(w, http.StatusBadRequest, 0xFFFF, err.Error())
		return
	}
	session, err := h.auth.Authenticate(r)
	if err != nil {
		h.fail(w, err, start)
		return
	}
	body, err := h.server.ReadBody(r, session.User)
	if err != nil {
		h.fail(w, err, start)
		return
	}
	defer body.Release()
	statement := bytes.TrimSpace(body.Bytes())
	switch {
	case len(body.Bytes()) == 0:
		h.sendCode(w, http.StatusBadRequest, 0x1106, "request is empty")
		return
	case len(statement) == 0:
		h.sendCode(w, http.StatusBadRequest, 0x1107, "no sql input")
		return
	}
	session.Database, session.Zone = database, p.literalZone
	result, err := h.runner.Run(r.Context(), session, statement)
	if err != nil {
		if r.Context().Err() != nil {
			// The client has disconnected or the host is stopping. Returning would send an
			// empty response with status 200.
			panic(http.ErrAbortHandler)
		}
		h.fail(w, err, start)
		return
	}
	defer result.Close()
	a := encoder{zone: p.outputZone, asMaps: p.asMaps, rowLimit: h.config.RowLimit}
	a.write(w, r, result, p.timing, start)
}

// login serves GET /rest/login/{user}/{password}. Both segments are URL-escaped.
func (h *Handler) login(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet {
		w.Header().Set("Allow", http.MethodGet)
		http.Error(w, "send a GET", http.StatusMethodNotAllowed)
		return
	}
	user, password, err := loginPath(r.URL.EscapedPath())
	if err != nil {
		h.sendCode(w, http.StatusBadRequest, 0x110A, err.Error())
		return
	}
	if err := h.auth.Check(r.Context(), user, password); errors.Is(err, api.ErrOverloaded) {
		h.fail(w, err, time.Now())
		return
	} else if err != nil {
		h.sendCode(w, http.StatusUnauthorized, 3, err.Error())
		return
	}
	token, err := h.auth.Token(r.Context(), user)
	if err != nil {
		h.sendCode(w, http.StatusUnauthorized, 3, err.Error())
		return
	}
	h.sendCode(w, http.StatusOK, 0, token)
}

// maxUserBytes bounds the user name in a login path.
const maxUserBytes = 24

func loginPath(escaped string) (user, password string, err error) {
	user, password, ok := strings.Cut(strings.TrimPrefix(escaped, "/rest/login/"), "/")
	user, errUser := url.PathUnescape(user)
	password, errPassword := url.PathUnescape(password)
	if !ok || errUser != nil || errPassword != nil || user == "" || password == "" || len(user) > maxUserBytes {
		return "", "", errors.New("illegal user or password: want /rest/login/{user}/{password}, user up to 24 bytes")
	}
	return user, password, nil
}

// fail sends err with the code and status from api.Describe.
func (h *Handler) fail(w http.ResponseWriter, err error, start time.Time) {
	e := api.Describe(err)
	status := e.Status
	if status == http.StatusOK && h.config.StrictStatus {
		status = e.StrictStatus
	}
	b := appendError(nil, e.Code, e.Text)
	b = append(b, `,"timing":`...)
	b = strconv.AppendInt(b, time.Since(start).Nanoseconds(), 10)
	send(w, status, append(b, '}'))
}

// sendCode sends a response with only a code and a description. It is used for invalid
// requests and for login responses.
func (h *Handler) sendCode(w http.ResponseWriter, status int, code uint16, desc string) {
	send(w, status, append(appendError(nil, code, desc), '}'))
}

func appendError(b []byte, code uint16, desc string) []byte {
	b = append(b, `{"code":`...)
	b = strconv.AppendInt(b, int64(code), 10)
	b = append(b, `,"desc":`...)
	return appendString(b, desc)
}

var jsonType = []string{"application/json; charset=utf-8"}

func send(w http.ResponseWriter, status int, b []byte) {
	w.Header()["Content-Type"] = jsonType
	if status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", api.Challenge)
	}
	w.WriteHeader(status)
	w.Write(b) //nolint:errcheck // the client has disconnected
}

// appendTail appends the end of a response. A negative rows means that the row count has
// already been written.
func appendTail(b []byte, rows int, timing bool, took time.Duration) []byte {
	if rows >= 0 {
		b = append(b, `],"rows":`...)
		b = strconv.AppendInt(b, int64(rows), 10)
	}
	if timing {
		b = append(b, `,"timing":`...)
		b = strconv.AppendInt(b, took.Nanoseconds(), 10)
	}
	return append(b, '}')
}

// buffers pools response buffers with a capacity of up to maxPooledBytes.
var buffers = sync.Pool{New: func() any { b := make([]byte, 0, 4<<10); return &b }}

const maxPooledBytes = 2 * chunkBytes

// write sends a result. It stops silently if a write to the connection fails. If a later
// page cannot be fetched, it appends the error and aborts the connection.
func (a *encoder) write(w http.ResponseWriter, r *http.Request, result *query.Result, timing bool, start time.Time) {
	w.Header()["Content-Type"] = jsonType
	pooled := buffers.Get().(*[]byte)
	b := (*pooled)[:0]
	defer func() {
		if cap(b) <= maxPooledBytes {
			*pooled = b
			buffers.Put(pooled)
		}
	}()
	if result.Changed() {
		b = a.appendAffected(b, result.Affected)
		b = appendTail(b, -1, timing, time.Since(start))
		w.Write(b) //nolint:errcheck // the client has disconnected
		return
	}
	control := http.NewResponseController(w)
	// Ignore the error: connections without deadlines, as in tests, have no slow clients.
	stopOnEnd := result.OnEnd(func() { _ = control.SetWriteDeadline(time.Unix(1, 0)) })
	defer stopOnEnd()
	to, finish, release := maybeCompress(w, r, result)
	defer release()
	flush := func(chunk []byte) ([]byte, error) {
		_, err := to.Write(chunk)
		return chunk[:0], err
	}
	b = appendHead(b, result.Columns)
	b, rows, err := a.appendAll(r.Context(), b, result, flush)
	if truncated, ok := errors.AsType[*truncatedError](err); ok {
		stopOnEnd()
		_ = control.SetWriteDeadline(time.Time{})
		b = appendTruncationError(b, truncated.err)
		if _, err := flush(b); err == nil {
			finish()
			_ = control.Flush() // the connection is aborted anyway
		}
		panic(http.ErrAbortHandler)
	}
	if err != nil {
		return
	}
	b = appendTail(b, rows, timing, time.Since(start))
	if b, err = flush(b); err == nil {
		finish()
	}
}

// truncatedError reports that a later page of a result could not be fetched.
type truncatedError struct{ err error }

func (b *truncatedError) Error() string { return "the response is incomplete: " + b.err.Error() }

// appendTruncationError terminates a response that has been partly sent with status 200. To keep
// clients from treating it as complete, the body is left as invalid JSON and the caller aborts
// the connection. The last line holds the error, for users and for the Go client.
func appendTruncationError(b []byte, err error) []byte {
	e := api.Describe(err)
	return append(appendError(append(b, '\n'), e.Code, e.Text), '}')
}

// minCompressedCells is the number of cells below which a response is sent uncompressed.
const minCompressedCells = 100

var gzipWriters = sync.Pool{New: func() any {
	z, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed) // the level is valid
	return z
}}

// gzipSlots has an element for each answer that is being compressed. A gzip writer takes about
// 1 MiB until its client has read the answer, so further answers are sent uncompressed.
var gzipSlots = make(chan struct{}, 32)

// maybeCompress returns the writer for an answer. finish completes the answer. release must be
// called in any case, once the writer is no longer used.
func maybeCompress(w http.ResponseWriter, r *http.Request, result *query.Result) (to io.Writer, finish, release func()) {
	if result.Rows*len(result.Columns) < minCompressedCells || !strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		return w, func() {}, func() {}
	}
	select {
	case gzipSlots <- struct{}{}:
	default:
		return w, func() {}, func() {}
	}
	w.Header().Set("Content-Encoding", "gzip")
	w.Header().Add("Vary", "Accept-Encoding")
	z := gzipWriters.Get().(*gzip.Writer)
	z.Reset(w)
	finish = func() { z.Close() } //nolint:errcheck // the client has disconnected
	return z, finish, func() {
		gzipWriters.Put(z)
		<-gzipSlots
	}
}

// params are the query parameters of a request. Unknown ones are ignored.
type params struct {
	outputZone  timeZone // for returned timestamps: conn_tz, else tz, else UTC
	literalZone timeZone // for time literals without a zone: conn_tz, else nil for the host's zone
	asMaps      bool
	timing      bool
}

func parseParams(r *http.Request) (p params, err error) {
	if r.URL.RawQuery == "" {
		return p, nil
	}
	values, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return p, fmt.Errorf("illegal param, %w", err)
	}
	if p.outputZone, err = zoneOf(values.Get("tz")); err != nil {
		return p, err
	}
	if p.literalZone, err = zoneOf(values.Get("conn_tz")); err != nil {
		return p, err
	}
	if p.literalZone != nil {
		p.outputZone = p.literalZone
	}
	if s := values.Get("req_id"); s != "" {
		if _, err = strconv.ParseInt(s, 10, 64); err != nil {
			return p, errors.New("illegal param, req_id must be numeric " + strconv.Quote(s))
		}
	}
	if s := values.Get("row_with_meta"); s != "" {
		if p.asMaps, err = strconv.ParseBool(s); err != nil {
			return p, errors.New("illegal param, row_with_meta must be boolean " + strconv.Quote(s))
		}
	}
	p.timing = values.Get("timing") == "true"
	return p, nil
}

// zones caches time zones by name, because loading one reads a file.
var zones struct {
	sync.Mutex
	byName map[string]*time.Location
}

// maxZones bounds the cache. There are about 600 zone names.
const maxZones = 1024

func zoneOf(name string) (timeZone, error) {
	if name == "" {
		return nil, nil
	}
	zones.Lock()
	zone, ok := zones.byName[name]
	zones.Unlock()
	if ok {
		return zone, nil
	}
	zone, err := time.LoadLocation(name)
	if err != nil || name == "Local" {
		return nil, fmt.Errorf("illegal param, unknown time zone %q", name)
	}
	zones.Lock()
	defer zones.Unlock()
	if zones.byName == nil || len(zones.byName) >= maxZones {
		zones.byName = map[string]*time.Location{}
	}
	zones.byName[name] = zone
	return zone, nil
}
