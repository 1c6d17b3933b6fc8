package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"path"
	"reflect"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/health/senders"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file has what the endpoints for collectors share. A sender, such as Telegraf or Prometheus,
// decides by the HTTP status alone whether to send a batch again. All of them do so after 5xx, and
// most discard the batch after 4xx.
//
// Invariant: a status below 500 is sent only for a cause that is known to be permanent.

// MaxBatchBytes limits the body of a sender's request, before and after decompression.
const MaxBatchBytes = 16 << 20

// Metadata provides the accounts and their grants. *host.Host implements it.
type Metadata interface {
	// View returns this host's copy, which may be out of date.
	View() *meta.View
	// Refresh returns the current metadata from its leader.
	Refresh(ctx context.Context) (*meta.View, error)
}

// Senders admits the requests of collectors. It is safe for concurrent use.
type Senders struct {
	server     *Server
	auth       *Authenticator
	metadata   Metadata
	table      *senders.Table
	refreshing *semaphore.Weighted // one refresh at a time, because any client can cause one
	confirming *rate.Pool          // the requests that run or wait for a refresh, by address
}

// maxConfirming is the size of Senders.confirming. An address gets half of what the others leave.
const maxConfirming = 64

// NewSenders returns the Senders of a server. It must be called before Server.Run, because it also
// makes server and auth record failed handshakes and logins in table.
func NewSenders(server *Server, auth *Authenticator, metadata Metadata, table *senders.Table) *Senders {
	s := &Senders{server, auth, metadata, table, semaphore.NewWeighted(1), rate.NewPool(maxConfirming, 1)}
	server.handshakeFailed, auth.senders = s.recordHandshake, table
	server.misdirected = s.recordMisdirected
	return s
}

// Serve authenticates r, and calls serve with its body of at most limit bytes. It fails at once if the
// host is not Available. It refuses credentials or rights only if the metadata's leader confirms the
// accounts that were used: this host may have just returned from an outage.
func (s *Senders) Serve(r *http.Request, limit int64, serve func(access.Session, []byte) error) error {
	used := s.metadata.View()
	session, err := s.login(r)
	if err == nil {
		err = s.serve(r, session, limit, serve)
	}
	return s.confirmDenial(r, used, err)
}

// ServeWrite is like Serve for a batch for the database with exactly this name. It also records a failure of the
// whole batch in the list of senders. statusOf returns the HTTP status that the caller sends for an error.
func (s *Senders) ServeWrite(r *http.Request, database string, statusOf func(error) int, serve func(access.Session, []byte) error) error {
	used := s.metadata.View()
	session, err := s.login(r)
	session.Database = database
	authenticated := err == nil
	if authenticated {
		err = s.serve(r, session, MaxBatchBytes, serve)
	}
	err = s.confirmDenial(r, used, err)
	if err == nil || schemaless.IsRejection(err) {
		return err
	}

	// A dropped database takes its grants with it, so its sender may see a denial. Name the real cause and the remedy.
	missing := errors.Is(err, &meta.Error{Code: errcode.NoDatabase})
	if missing && !existsOrInTrash(s.metadata.View(), database) {
		err = fmt.Errorf("%w: %q; create it, or correct the name", errNoDatabase, database)
	}
	if statusOf(err) == http.StatusForbidden && hasGrantInTrash(used, session.User, database) {
		missing = true
		err = fmt.Errorf("database %s was dropped with the grant of user %s: run UNDROP DATABASE, or stop the sender",
			database, session.User)
	}

	key := session.Sender(database)
	_, isOfToken := errors.AsType[*tokenError](err)
	switch status := statusOf(err); {
	case isOfToken:
		s.auth.RecordFailure(r, "", err)
	case !authenticated && !s.table.Knows(key): // a stranger must not raise an alarm or fill the list
		s.table.UnknownFailed(key, err.Error())
	case errors.Is(err, errNoDatabase):
		s.table.Discarded(key, 1, "whole batch: "+err.Error())
	case missing: // the sender keeps the batch, but only an operator can end its retries
		s.table.Refused(key, err.Error())
	case errors.Is(err, errTransfer):
		s.table.Deferred(key, err.Error()+"; if that repeats, a batch is too long for the link: see tnode help reference/collectors#rate")
	case status >= http.StatusInternalServerError:
		s.table.Deferred(key, err.Error())
	case IsTelegraf(r) && status == http.StatusForbidden: // it keeps its batch, and a REVOKE retires a collector
		s.table.Deferred(key, err.Error())
	case status == http.StatusNotFound: // Telegraf creates the database and retries
		s.table.Refused(key, err.Error())
	case r.Method == http.MethodPost:
		s.table.Discarded(key, 1, "whole batch: "+err.Error())
	}
	return err
}

// Paced calls senders.Table.Paced.
func (s *Senders) Paced(k senders.Key, rows, ceiling int64) { s.table.Paced(k, rows, ceiling) }

// Identified calls senders.Table.Identified.
func (s *Senders) Identified(k senders.Key, telegraf senders.Telegraf) {
	s.table.Identified(k, telegraf)
}

// IsTelegraf reports whether Telegraf has sent r.
func IsTelegraf(r *http.Request) bool { return strings.HasPrefix(r.UserAgent(), "Telegraf") }

// BufferFull calls senders.Table.BufferFull.
func (s *Senders) BufferFull(k senders.Key, dropped int64) { s.table.BufferFull(k, dropped) }

// recordHandshake records a failed TLS handshake in the list of senders. The connection is already
// closed, so a client cannot learn through plain HTTP whether a password is correct.
func (s *Senders) recordHandshake(conn *clientConn, err error) {
	remote := conn.RemoteAddr().String()
	plain, isHTTP := errors.AsType[*plainHTTPError](err)
	if !isHTTP || s.server.config.Certificates.source.clientCA != "" { // no login without a client certificate
		s.table.HandshakeFailed(hostOf(remote), "TLS handshake failed: "+err.Error())
		return
	}
	r := plain.request.WithContext(context.WithValue(context.Background(), connKey{}, conn))
	r.RemoteAddr, r.Body = remote, http.NoBody
	defer conn.endRequest()
	session, err := s.auth.authenticateSender(r)
	if database := writtenDatabase(r); err == nil && database != "" {
		s.table.Refused(session.Sender(database), plainHTTPText)
		return
	}

	if plain.writes {
		s.table.LockedOut(session.User, hostOf(remote), plainHTTPText)
	}
	if err == nil { // list a new program, but without an alarm: it may only read
		s.table.Deferred(session.Sender(""), plainHTTPText)
	}
}

// writtenDatabase returns the database in the URL of a collector's batch, or "" for another request.
func writtenDatabase(r *http.Request) string {
	switch dir, last := path.Split(r.URL.Path); {
	case strings.HasSuffix(dir, "/remote_write/"):
		return last
	case last == "write", last == "write_lp":
		bucket, _, _ := strings.Cut(r.URL.Query().Get("bucket"), "/")
		return cmp.Or(r.URL.Query().Get("db"), bucket)
	}
	return ""
}

// RecordFailure records the failed login of an SQL client, which may be a collector, in the list of senders.
func (a *Authenticator) RecordFailure(r *http.Request, user string, err error) {
	if a.senders == nil || !errors.Is(err, ErrAuthFailed) {
		return
	}
	if token, ok := errors.AsType[*tokenError](err); ok {
		a.senders.TokenRefused(token.owner, sessionAddress(r), "the token has ended: log in again")
		return
	}
	a.senders.LockedOut(user, sessionAddress(r), err.Error())
}

// errNoDatabase is permanent. A database in the trash gets 503 instead, so that UNDROP leaves no gap.
var errNoDatabase = errors.New("database not found")

func existsOrInTrash(v *meta.View, database string) bool {
	_, exists := v.Database(database)
	return exists || slices.ContainsFunc(v.Trash, func(t meta.TrashedDatabase) bool { return t.Name == database })
}

// hasGrantInTrash reports whether UNDROP DATABASE would restore a right to insert that the user lacks now.
func hasGrantInTrash(v *meta.View, user, database string) bool {
	account, _ := v.User(user)
	return slices.ContainsFunc(v.SavedGrants, func(s meta.SavedGrant) bool {
		matches := s.WithDatabase && s.User == user && s.Database == database
		inserts := s.Insert || s.Write
		return matches && inserts && !account.MayInsert(database, s.Table, s.Of)
	})
}

// confirmDenial returns err, or a temporary error if err denies access by accounts that may be outdated.
func (s *Senders) confirmDenial(r *http.Request, used *meta.View, err error) error {
	if err == nil || errors.Is(err, ErrNoAuth) { // no account was used
		return err
	}
	status := SenderStatus(err)
	denied := status == http.StatusUnauthorized || status == http.StatusForbidden
	if denied && !s.hasCurrentAccounts(r.Context(), used) {
		return fmt.Errorf("the accounts on this host may be out of date, try again: %s", err.Error())
	}
	return err
}

// login authenticates r. After a wrong password, the session still names the claimed account.
func (s *Senders) login(r *http.Request) (session access.Session, err error) {
	err = s.server.Available()
	switch cutOff := errors.Is(err, &outcome.CodedError{Code: errcode.CutOff}); {
	case cutOff && rpc.AcceptsStale(r.Context()):
		err = nil // the query needs no master
	case cutOff && rpc.StaleReadOf(r.Context()) != nil:
		err = &outcome.CodedError{Code: errcode.CutOff, Text: err.Error() + "; " + rpc.StaleRemedy}
	}
	if err == nil {
		session, err = s.auth.authenticateSender(r)
	}
	if err != nil {
		drainUnread(r)
	}
	return session, err
}

func (s *Senders) serve(r *http.Request, session access.Session, limit int64, serve func(access.Session, []byte) error) error {
	// An account gets half of the budget, and a growing buffer exists twice. A longer body would never fit.
	body, err := s.server.ReadBodyUpTo(r, session.User, min(limit, s.server.config.MaxQueuedBytes/4-1))
	if err != nil {
		return err
	}
	defer body.Release()
	return serve(session, body.Bytes())
}

const refreshTimeout = 5 * time.Second

// hasCurrentAccounts reports whether the metadata's leader has the same accounts and grants as v.
// It returns false at once if the client's address has too many such checks in progress.
func (s *Senders) hasCurrentAccounts(ctx context.Context, v *meta.View) bool {
	from := clientAddress(ctx).String()
	if !s.confirming.Reserve(from, 1) {
		return false
	}
	defer s.confirming.Release(from, 1)
	defer markWaiting(ctx)()
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	if s.refreshing.Acquire(ctx, 1) != nil {
		return false
	}
	defer s.refreshing.Release(1)
	current, err := s.metadata.Refresh(ctx)
	return err == nil && reflect.DeepEqual(current.Users, v.Users)
}

// authenticateSender is like Authenticate, but also accepts the credentials of InfluxDB clients: the
// query parameters u and p, which take precedence, and the header "Authorization: Token user:password".
func (a *Authenticator) authenticateSender(r *http.Request) (access.Session, error) {
	params := r.URL.Query()
	user, password := params.Get("u"), params.Get("p")
	if user == "" {
		scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
		if !strings.EqualFold(scheme, "Token") && !strings.EqualFold(scheme, "Bearer") {
			return a.Authenticate(r)
		}
		var ok bool
		user, password, ok = strings.Cut(strings.TrimSpace(token), ":")
		if !ok { // a secret must not be logged as a user name
			return beginSession(r, access.Session{}, errTokenFormat)
		}
	}
	s, err := a.Login(r.Context(), user, password)
	return beginSession(r, s, err)
}

var errTokenFormat = fmt.Errorf("%w: the token must have the form user:password", ErrAuthFailed)

// SenderStatus returns the HTTP status for an error that fails a sender's whole request.
func SenderStatus(err error) int {
	_, readOnly := errors.AsType[*access.ReadOnlyError](err) // a standby; the sender should try another cluster
	switch f := Describe(err); {
	case IsPostponed(err), readOnly, errors.Is(err, errTransfer):
		return http.StatusServiceUnavailable
	case f.Status == http.StatusUnauthorized, errors.Is(err, ErrAuthFailed):
		return http.StatusUnauthorized
	case f.Code == errcode.Denied:
		return http.StatusForbidden
	case errors.Is(err, errNoDatabase):
		return http.StatusNotFound
	case errors.Is(err, ErrBodyTooLong):
		return http.StatusRequestEntityTooLarge
	case errors.Is(err, ErrBody), schemaless.IsRejection(err):
		return http.StatusBadRequest
	}
	return http.StatusServiceUnavailable
}

// ApplyPreference returns the error to send for a batch that ended with err. It returns nil instead of a
// rejection if r has the header "Prefer: handling=lenient" (RFC 7240). Telegraf needs that: after status 400
// it acknowledges no message of the batch to its MQTT broker, which soon stops delivering.
func ApplyPreference(w http.ResponseWriter, r *http.Request, err error) error {
	if !schemaless.IsRejection(err) || !prefersLenient(r.Header) {
		return err
	}
	w.Header().Set("Preference-Applied", "handling=lenient")
	return nil
}

func prefersLenient(h http.Header) bool {
	handling, _ := Preference(h, "handling")
	return strings.EqualFold(handling, "lenient")
}

// WriteSenderHeader answers r with a status and the headers that belong to it.
func WriteSenderHeader(w http.ResponseWriter, r *http.Request, status int) {
	switch status {
	case http.StatusUnauthorized:
		SetChallenge(w)
	case http.StatusServiceUnavailable:
		setRetryAfter(w.Header(), r)
	}
	w.WriteHeader(status)
}

// setRetryAfter adds the header Retry-After to a response with status 503, unless r is a write of line protocol.
//
// InfluxData's JavaScript client reads the header as milliseconds, so it would spend its five retries at once and drop
// the batch. Without the header, each of InfluxData's clients uses its own backoff, which outlasts a failover.
func setRetryAfter(h http.Header, r *http.Request) {
	if !isLineProtocol(r) {
		h.Set("Retry-After", "1")
	}
}
