package rest

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file serves the two endpoints of TDengine's REST protocol: /rest/sql runs one statement, and
// /rest/login issues a token. A Handler is immutable, and authenticates a request before it reads
// the body. The numeric error codes are part of the protocol.

// Runner executes statements. For a long result, Run returns the first page. Later pages are
// fetched while the response is written, and fetching them can fail.
type Runner interface {
	Run(ctx context.Context, s access.Session, statement []byte) (*query.Result, error)
}

// Config holds the handler's options. It is immutable after New.
type Config struct {
	Zone         *time.Location // of the times in CSV, unless a request names one; default UTC
	StrictStatus bool           // map SQL errors to HTTP error statuses (httpCodeServerError); default false
}

// Handler serves /rest/sql, /rest/csv and /rest/login.
type Handler struct {
	config Config
	server *api.Server
	auth   *api.Authenticator
	runner Runner
}

// New registers the handler's paths on a server.
func New(config Config, server *api.Server, auth *api.Authenticator, runner Runner) *Handler {
	h := &Handler{config: config, server: server, auth: auth, runner: runner}
	server.Handle("/rest/sql", http.HandlerFunc(h.serveSQL))
	server.Handle("/rest/sql/", http.HandlerFunc(h.serveSQL))
	server.Handle("/rest/csv", http.HandlerFunc(h.serveCSV))
	server.Handle("/rest/csv/", http.HandlerFunc(h.serveCSV))
	server.Handle("/rest/login/", http.HandlerFunc(h.serveLogin))
	return h
}

// serveSQL serves POST /rest/sql, /rest/sql/ and /rest/sql/{db}.
func (h *Handler) serveSQL(w http.ResponseWriter, r *http.Request) {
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
		h.sendCode(w, http.StatusBadRequest, errcode.Uncoded, err.Error())
		return
	}

	session, err := h.auth.Authenticate(r)
	if err != nil {
		h.auth.RecordFailure(r, session.User, err)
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
		h.sendCode(w, http.StatusBadRequest, errcode.EmptyRequest, "request is empty")
		return
	case len(statement) == 0:
		h.sendCode(w, http.StatusBadRequest, errcode.NoStatement, "no sql input")
		return
	}

	session.Database, session.Zone = database, p.literalZone
	r = api.AcceptStale(r)
	ctx, tally := rpc.WithTally(statementContext(r))
	result, err := h.runner.Run(ctx, session, statement)
	api.ReportChanges(w, tally)
	warning := api.ReportStale(w, r)
	if err != nil && warning != "" { // a missing table, for example, may have been created since
		code, text := outcome.Describe(err)
		if !strings.HasSuffix(text, "?") {
			text += "."
		}
		err = &outcome.CodedError{Code: code, Text: text + " " + warning}
	}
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

	e := encoder{zone: p.outputZone, asMaps: p.asMaps}
	e.write(w, r, result, p.timing, start)
}

// statementContext applies the header "Prefer: wait=SECONDS" (RFC 7240) to writes that the option
// DEGRADE blocks.
func statementContext(r *http.Request) context.Context {
	if text, ok := api.Preference(r.Header, "wait"); ok {
		if seconds, err := strconv.ParseUint(text, 10, 32); err == nil {
			return outcome.WithBlockedWait(r.Context(), time.Duration(seconds)*time.Second)
		}
	}
	return r.Context()
}

// serveLogin serves GET /rest/login/{user}/{password}. Both segments are URL-escaped.
func (h *Handler) serveLogin(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet {
		w.Header().Set("Allow", http.MethodGet)
		http.Error(w, "send a GET", http.StatusMethodNotAllowed)
		return
	}
	user, password, err := loginPath(r.URL.EscapedPath())
	if err != nil {
		h.sendCode(w, http.StatusBadRequest, errcode.BadLoginPath, err.Error())
		return
	}
	session, err := h.auth.Login(r.Context(), user, password)
	if errors.Is(err, api.ErrOverloaded) {
		h.fail(w, err, time.Now())
		return
	} else if err != nil {
		h.auth.RecordFailure(r, user, err)
		h.sendCode(w, http.StatusUnauthorized, errcode.LoginFailed, err.Error())
		return
	}
	token, err := h.auth.Token(r.Context(), session)
	if err != nil {
		h.sendCode(w, http.StatusUnauthorized, errcode.LoginFailed, err.Error())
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
	return api.AppendJSONString(b, desc)
}

var jsonType = []string{"application/json; charset=utf-8"}

func send(w http.ResponseWriter, status int, b []byte) {
	w.Header()["Content-Type"] = jsonType
	if status == http.StatusUnauthorized {
		api.SetChallenge(w)
	}
	w.WriteHeader(status)
	w.Write(b) //nolint:errcheck // the client has disconnected
}
