package api

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/tarbitrator/tarbitrator/node/access"
)

// This file has what the endpoints for collectors share. A sender, such as Telegraf or Prometheus,
// decides by the HTTP status alone whether to send a batch again. All of them do so after 5xx, and
// most discard the batch after 4xx.
//
// Invariant: a status below 500 is sent only for a cause that is known to be permanent.

// MaxBatchBytes limits the body of a sender's request, before and after decompression.
const MaxBatchBytes = 16 << 20

// AdmitSender authenticates a sender's request. It fails at once if the host is not Available: the
// sender should move on, and this host may not know the latest accounts and grants.
func (s *Server) AdmitSender(a *Authenticator, r *http.Request) (session access.Session, err error) {
	if err = s.Available(); err == nil {
		session, err = a.authenticateSender(r)
	}
	if err != nil && r.Header.Get("Expect") == "" {
		defer markWaiting(r.Context())()
		drain(r)
	}
	return session, err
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
		if user, password, ok = strings.Cut(strings.TrimSpace(token), ":"); !ok { // a secret must not be logged as a user name
			return access.Session{}, errTokenFormat
		}
	}
	return beginSession(r, access.Session{User: user}, a.Check(r.Context(), user, password))
}

var errTokenFormat = fmt.Errorf("%w: the token must have the form user:password", ErrAuthFailed)

// SenderStatus returns the HTTP status for an error that fails a sender's whole request.
func SenderStatus(err error) int {
	_, throttled := errors.AsType[*TooManyGuessesError](err) // the password may be correct
	_, readOnly := errors.AsType[*access.ReadOnlyError](err) // a standby; the sender should try another cluster
	switch f := Describe(err); {
	case throttled, readOnly, errors.Is(err, errTransfer):
		return http.StatusServiceUnavailable
	case f.Status == http.StatusUnauthorized, errors.Is(err, ErrAuthFailed):
		return http.StatusUnauthorized
	case f.Code == access.CodeDenied:
		return http.StatusForbidden
	case errors.Is(err, ErrBodyTooLong):
		return http.StatusRequestEntityTooLarge
	case errors.Is(err, ErrBody):
		return http.StatusBadRequest
	}
	return http.StatusServiceUnavailable
}

// WriteSenderHeader sends a status with the headers that belong to it.
func WriteSenderHeader(w http.ResponseWriter, status int) {
	switch status {
	case http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", Challenge)
	case http.StatusServiceUnavailable:
		w.Header().Set("Retry-After", "1")
	}
	w.WriteHeader(status)
}
