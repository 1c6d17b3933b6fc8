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

// Runner runs one statement. Of a long result it returns the first rows; the others come
// while those are written, and may fail to.
type Runner interface {
	Run(ctx context.Context, s query.Session, statement []byte) (*query.Result, error)
}

// Config holds the handler's options. Fixed after New.
type Config struct {
	RowLimit     int  // rows of one answer (restfulRowLimit); default -1: no limit
	StrictStatus bool // errors of the SQL layer have HTTP codes of their own (httpCodeServerError); default false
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
		h.refuse(w, http.StatusBadRequest, 0xFFFF, err.Error())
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
		h.refuse(w, http.StatusBadRequest, 0x1106, "request is empty")
		return
	case len(statement) == 0:
		h.refuse(w, http.StatusBadRequest, 0x1107, "no sql input")
		return
	}
	session.Database, session.Zone = database, p.literals
	result, err := h.runner.Run(r.Context(), session, statement)
	if err != nil {
		if r.Context().Err() != nil {
			// The client has gone, or the host stops: to return would send an
			// empty answer with status 200.
			panic(http.ErrAbortHandler)
		}
		h.fail(w, err, start)
		return
	}
	defer result.Close()
	a := answer{zone: p.text, asMaps: p.asMaps, rowCap: h.config.RowLimit}
	a.write(w, r, result, p.timing, start)
}

// login serves GET /rest/login/{user}/{password}, both escaped.
func (h *Handler) login(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet {
		w.Header().Set("Allow", http.MethodGet)
		http.Error(w, "send a GET", http.StatusMethodNotAllowed)
		return
	}
	user, password, err := loginPath(r.URL.EscapedPath())
	if err != nil {
		h.refuse(w, http.StatusBadRequest, 0x110A, err.Error())
		return
	}
	if err := h.auth.Check(r.Context(), user, password); errors.Is(err, api.ErrOverloaded) {
		h.fail(w, err, time.Now())
		return
	} else if err != nil {
		h.refuse(w, http.StatusUnauthorized, 3, err.Error())
		return
	}
	token, err := h.auth.Token(r.Context(), user)
	if err != nil {
		h.refuse(w, http.StatusUnauthorized, 3, err.Error())
		return
	}
	h.refuse(w, http.StatusOK, 0, token)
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

// fail answers with an error of the table in node/api.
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

// refuse answers a request that never got past its parameters, and login.
func (h *Handler) refuse(w http.ResponseWriter, status int, code uint16, desc string) {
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
	w.Write(b) //nolint:errcheck // the client has gone: there is no one to tell
}

// appendTail closes an answer. Rows is negative if the count was written.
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

// buffers holds the memory of answers; maxKept bounds what one keeps.
var buffers = sync.Pool{New: func() any { b := make([]byte, 0, 4<<10); return &b }}

const maxKept = 2 * chunkBytes

// write sends a result. An error of the connection ends it quietly: there is no
// one to tell.
func (a *answer) write(w http.ResponseWriter, r *http.Request, result *query.Result, timing bool, start time.Time) {
	w.Header()["Content-Type"] = jsonType
	kept := buffers.Get().(*[]byte)
	b := (*kept)[:0]
	defer func() {
		if cap(b) <= maxKept {
			*kept = b
			buffers.Put(kept)
		}
	}()
	if result.Changed() {
		b = a.appendChanged(b, result.Affected)
		b = appendTail(b, -1, timing, time.Since(start))
		w.Write(b) //nolint:errcheck // as above
		return
	}
	control := http.NewResponseController(w)
	// A connection that knows no deadline, as in tests, has no slow client.
	written := result.OnEnd(func() { _ = control.SetWriteDeadline(time.Unix(1, 0)) })
	defer written()
	to, finish, release := compressed(w, r, result)
	defer release()
	flush := func(chunk []byte) ([]byte, error) {
		_, err := to.Write(chunk)
		return chunk[:0], err
	}
	b = appendHead(b, result.Columns)
	b, rows, err := a.appendAll(r.Context(), b, result, flush)
	if broken, ok := errors.AsType[*brokenError](err); ok {
		written()
		_ = control.SetWriteDeadline(time.Time{})
		b = appendBroken(b, broken.err)
		if _, err := flush(b); err == nil {
			finish()
			_ = control.Flush() // it is cut off in any case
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

// brokenError means that the rest of a result can't be had.
type brokenError struct{ err error }

func (b *brokenError) Error() string { return "the answer is not whole: " + b.err.Error() }

// appendBroken ends an answer of which a part is sent already. The status was 200, so
// that it must be no JSON, and the connection is cut before its end: nobody takes it
// for a whole one. The last line says why, for people and for our own client.
func appendBroken(b []byte, err error) []byte {
	e := api.Describe(err)
	return append(appendError(append(b, '\n'), e.Code, e.Text), '}')
}

// worthCompressing is the number of cells below which an answer is sent as it
// is.
const worthCompressing = 100

var zippers = sync.Pool{New: func() any {
	z, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed) // the level is a valid one
	return z
}}

// compressing has an element for each answer that is being compressed. A gzip writer takes about
// 1 MiB until its client has read the answer, so further answers are sent uncompressed.
var compressing = make(chan struct{}, 32)

// compressed returns the writer for an answer. finish completes the answer. release must be
// called in any case, once the writer is no longer used.
func compressed(w http.ResponseWriter, r *http.Request, result *query.Result) (to io.Writer, finish, release func()) {
	if result.Rows*len(result.Columns) < worthCompressing || !strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		return w, func() {}, func() {}
	}
	select {
	case compressing <- struct{}{}:
	default:
		return w, func() {}, func() {}
	}
	w.Header().Set("Content-Encoding", "gzip")
	w.Header().Add("Vary", "Accept-Encoding")
	z := zippers.Get().(*gzip.Writer)
	z.Reset(w)
	finish = func() { z.Close() } //nolint:errcheck // as above
	return z, finish, func() {
		zippers.Put(z)
		<-compressing
	}
}

// params are the query parameters of a request. Unknown ones are ignored.
type params struct {
	text     timeZone // of returned timestamps: conn_tz, else tz, else UTC
	literals timeZone // of time literals without one: conn_tz, else the host's (nil)
	asMaps   bool
	timing   bool
}

func parseParams(r *http.Request) (p params, err error) {
	if r.URL.RawQuery == "" {
		return p, nil
	}
	values, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return p, fmt.Errorf("illegal param, %w", err)
	}
	if p.text, err = zoneOf(values.Get("tz")); err != nil {
		return p, err
	}
	if p.literals, err = zoneOf(values.Get("conn_tz")); err != nil {
		return p, err
	}
	if p.literals != nil {
		p.text = p.literals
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

// zones keeps the few zones that clients name: loading one reads a file.
var zones struct {
	sync.Mutex
	byName map[string]*time.Location
}

// maxZones bounds what is kept; there are some 600 names.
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
