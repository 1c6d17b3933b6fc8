package sql

import (
	"errors"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// This file defines the errors for invalid statements, with the numeric codes that TDengine's
// clients expect.

// Error describes an invalid statement. All errors that this package returns have type *Error.
type Error = errcode.Error

// Code is the error code that clients see.
type Code = errcode.Code

// Locate returns an *Error that appends " (line L, column C)" to the message of err, if err has a
// position in statement. Otherwise it returns err. Columns count characters. The result has no
// position, so a second call changes nothing.
func Locate(err error, statement string) error {
	e, ok := errors.AsType[*Error](err)
	if !ok || e.Pos <= 0 || e.Pos > len(statement)+1 {
		return err
	}
	before := statement[:e.Pos-1]
	line := 1 + strings.Count(before, "\n") + strings.Count(before, "\r") - strings.Count(before, "\r\n")
	column := 1 + utf8.RuneCountInString(before[strings.LastIndexAny(before, "\r\n")+1:])
	return errorf(e.Code, "%s (line %d, column %d)", err, line, column)
}

// errorf returns an *Error with the given code and a formatted message.
func errorf(code Code, format string, args ...any) error {
	return errcode.Errorf(code, format, args...)
}

// clip shortens s for an error message.
func clip(s string) string { return printable.Clip(s) }

// Unsupported returns the error for a feature of TDengine that this version lacks.
func Unsupported(feature string) error {
	return &Error{Code: errcode.NotSupported, Text: feature + " is not supported in this version"}
}

// UnsupportedUse is like Unsupported, and names the alternative.
func UnsupportedUse(feature, alternative string) error {
	return &Error{Code: errcode.NotSupported, Text: Unsupported(feature).Error() + ": " + alternative}
}

const insteadOfSubscriptions = "there are no subscriptions; poll with SELECT ... WHERE ts > the last timestamp that was read"

// The errors for features that a client can request in several ways.
var (
	ErrSubscriptions = UnsupportedUse("a consumer of topics", insteadOfSubscriptions)
	ErrOpenTSDB      = UnsupportedUse("the OpenTSDB protocol", "send InfluxDB line protocol; Telegraf can convert to it")
)

// subscriptionWords are the keywords and system tables that belong to subscriptions.
var subscriptionWords = []string{
	"topic", "consumer group", "consumers", "subscribe", "subscriptions", "ins_subscriptions", "perf_consumers",
}

// UnsupportedWord is like Unsupported for a feature that a keyword or a system table identifies. It
// names the alternative if there is one.
func UnsupportedWord(feature, word string) error {
	if slices.Contains(subscriptionWords, word) {
		return UnsupportedUse(feature, insteadOfSubscriptions)
	}
	return Unsupported(feature)
}
