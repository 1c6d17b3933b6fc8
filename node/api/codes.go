package api

import (
	"cmp"
	"errors"
	"net/http"

	"github.com/tarbitrator/tarbitrator/node/outcome"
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

// Error codes that are used by more than one package.
const (
	CodeOutOfService = 0x0020
	CodeTooLong      = 0x0219
	CodeAuthFailure  = 0x0357
	CodeUnreadable   = 0x1121
	CodeUncoded      = outcome.Uncoded
)

// partialError is implemented by the errors of statements that were partly stored. Describe
// always includes Stored in the text.
type partialError interface {
	error
	Stored() string
	Unwrap() error
}

// requestErrors lists the errors that reject a request before it is parsed. Statement errors
// are in the table in node/outcome.
var requestErrors = []struct {
	err    error
	code   uint16
	text   string // empty: the error's own
	status int    // zero: 200
}{
	{err: ErrNoAuth, code: 0x1105, status: http.StatusUnauthorized},
	{err: ErrAuthScheme, code: 0x1122, status: http.StatusUnauthorized},
	{err: ErrAuthBasic, code: 0x1124, status: http.StatusUnauthorized},
	{err: ErrAuthTaosd, code: 0x1125, status: http.StatusUnauthorized},
	{err: ErrAuthFailed, code: CodeAuthFailure}, // the text includes the reason if that does not help an attacker
	{err: ErrBodyTooLong, code: CodeTooLong, text: "SQL statement too long: at most 1 MiB"},
	{err: ErrBody, code: CodeUnreadable, status: http.StatusBadRequest},
	{err: ErrOverloaded, code: CodeUncoded, status: http.StatusServiceUnavailable},
}

// Describe maps err to the code, text and HTTP status that a client receives. An error
// without a code gets 0xFFFF and keeps its text.
func Describe(err error) Failure {
	for _, r := range requestErrors {
		if errors.Is(err, r.err) {
			return Failure{Code: r.code, Text: cmp.Or(r.text, err.Error()), Status: cmp.Or(r.status, http.StatusOK), StrictStatus: strictStatus(r.code)}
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
	switch {
	case code == 0x0216 || code == 0x021B || code == 0x2600 || code == 0x060B || code == 0x0224 || code == 0x263B: // invalid statement or value
		return http.StatusBadRequest
	case code >= 0x0350 && code <= 0x0357: // user and authentication errors
		return http.StatusUnauthorized
	case code == CodeOutOfService:
		return http.StatusForbidden
	case code == outcome.CodeCutOff:
		return http.StatusBadGateway
	}
	return http.StatusInternalServerError
}
