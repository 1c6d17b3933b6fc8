package sql

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file defines the errors for invalid statements, with the numeric codes that TDengine's
// clients expect.

// Code is the error code that clients see. Package errcode lists the values.
type Code uint16

// Error describes an invalid statement with a numeric code and a message. All errors that this
// package returns have type *Error.
type Error struct {
	Code Code
	Text string
	Pos  int // 1-based byte offset of the cause in the statement, for Locate; 0 if unknown
}

// Error returns the message without the code.
func (e *Error) Error() string { return e.Text }

// SQLCode returns the code as a plain integer, for callers that do not import this package.
func (e *Error) SQLCode() uint16 { return uint16(e.Code) }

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

// codeOf returns the code of the *Error in err's chain. It returns zero if there is none, that is,
// for nil and for any other error.
func codeOf(err error) Code {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code
	}
	return 0
}

// errorf returns an *Error with the given code and a formatted message.
func errorf(code Code, format string, args ...any) error {
	return &Error{Code: code, Text: fmt.Sprintf(format, args...)}
}

// nearBytes is the maximum number of bytes of a statement that an error quotes.
const nearBytes = 100

// clip shortens s for an error message.
func clip(s string) string { return Truncate(s, nearBytes) }

// Truncate returns at most limit bytes from the start of s without splitting a character.
func Truncate(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	n := limit
	for n > max(0, limit-utf8.UTFMax) && !utf8.RuneStart(s[n]) {
		n--
	}
	return s[:n]
}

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
	ErrDecimal       = UnsupportedUse("the type DECIMAL", "use DOUBLE, or BIGINT in the smallest unit for exact values")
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
