package api

import (
	"cmp"
	"errors"
	"net/http"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file maps an error to the code, text and HTTP status that a client receives. The codes are
// TDengine's, and clients act on them, so they must not change. The tables are read-only.

// Failure is an error as a client sees it.
type Failure struct {
	Code         uint16
	Text         string
	Status       int // HTTP status; 200 for all errors of the SQL layer
	StrictStatus int // HTTP status if httpCodeServerError is set
}

// partialError is implemented by the errors of statements that were partly stored. Describe
// always includes Stored in the text.
type partialError interface {
	error
	Stored() string
	Unwrap() error
}

// requestErrors lists the errors that reject a request before it is parsed. Statement errors
// are in the table of package outcome.
var requestErrors = []struct {
	err    error
	code   uint16
	text   string // empty: the error's own
	status int    // zero: 200
}{
	{err: ErrNoAuth, code: errcode.NoAuth, status: http.StatusUnauthorized},
	{err: ErrAuthScheme, code: errcode.AuthScheme, status: http.StatusUnauthorized},
	{err: ErrAuthBasic, code: errcode.AuthBasic, status: http.StatusUnauthorized},
	{err: ErrAuthTaosd, code: errcode.AuthTaosd, status: http.StatusUnauthorized},
	{err: ErrAuthFailed, code: errcode.AuthFailure}, // the text includes the reason if that does not help an attacker
	{err: ErrBodyTooLong, code: errcode.TooLong, text: "SQL statement too long: at most 1 MiB"},
	{err: ErrBody, code: errcode.Unreadable, status: http.StatusBadRequest},
	{err: ErrOverloaded, code: errcode.Uncoded, status: http.StatusServiceUnavailable},
}

// Describe maps err to the code, text and HTTP status that a client receives. An error
// without a code gets errcode.Uncoded and keeps its text.
func Describe(err error) Failure {
	for _, r := range requestErrors {
		if errors.Is(err, r.err) {
			return Failure{
				Code:         r.code,
				Text:         cmp.Or(r.text, err.Error()),
				Status:       cmp.Or(r.status, http.StatusOK),
				StrictStatus: strictStatus(r.code),
			}
		}
	}
	code, text := outcome.Describe(err)
	if partly, ok := errors.AsType[partialError](err); ok {
		_, cause := outcome.Describe(partly.Unwrap())
		text = cause + "; " + partly.Stored()
	}
	return Failure{Code: code, Text: text, Status: http.StatusOK, StrictStatus: strictStatus(code)}
}

// strictStatus returns the HTTP status for an SQL error code if httpCodeServerError is set.
func strictStatus(code uint16) int {
	switch code {
	case errcode.Value, errcode.LineSyntax, errcode.Syntax, errcode.Timestamp, errcode.OutOfRange, errcode.FillRange:
		return http.StatusBadRequest
	case errcode.OutOfService:
		return http.StatusForbidden
	case errcode.CutOff:
		return http.StatusBadGateway
	}
	if code >= errcode.UserExists && code <= errcode.AuthFailure { // all errors of accounts and authentication
		return http.StatusUnauthorized
	}
	return http.StatusInternalServerError
}
