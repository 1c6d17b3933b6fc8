package sql

import (
	"errors"
	"fmt"
	"unicode/utf8"
)

// Code is the number of an error as clients know it: the low 16 bits of
// TDengine's.
type Code uint16

// The codes that this package gives.
const (
	CodeNotSupported  Code = 0x0100 // a statement of TDengine that this version does not run
	CodeInvalid       Code = 0x0118
	CodeOperand       Code = 0x0200 // of an operator that does not take its type
	CodeValue         Code = 0x0216 // a value that its column can't hold
	CodeTooLong       Code = 0x0219 // the statement
	CodeOutOfRange    Code = 0x0224 // a number
	CodeNoFunction    Code = 0x0374
	CodeSyntax        Code = 0x2600
	CodeIncomplete    Code = 0x2601
	CodeColumnName    Code = 0x2602
	CodeValueType     Code = 0x2605
	CodeAggregateHere Code = 0x2608 // an aggregate where none can stand
	CodeNotGrouped    Code = 0x260C // a column beside aggregates
	CodeTagCount      Code = 0x260D
	CodeNameTooLong   Code = 0x2610 // of a user, or a password
	CodeNoPassword    Code = 0x2611
	CodePort          Code = 0x2612
	CodeEndPoint      Code = 0x2613
	CodeNoDatabase    Code = 0x2616 // for whoever finds no database in a name nor in the request
	CodeIdentifier    Code = 0x2617
	CodeDatabaseOpt   Code = 0x2619
	CodeGroupInterval Code = 0x2624 // GROUP BY together with INTERVAL
	CodeSliding       Code = 0x2631 // SLIDING wider than its window
	CodeColumnCount   Code = 0x263F // more or fewer values than columns
	CodeFirstColumn   Code = 0x2641 // is no TIMESTAMP
	CodeValueTooLong  Code = 0x2653
	CodeDeleteWhere   Code = 0x2655 // a condition that DELETE does not take
	CodeNoWindow      Code = 0x2658 // _wstart and the like without one
	CodeArgumentType  Code = 0x2802 // of a function that does not take it
)

// Error is what is wrong with a statement: a number for programs and a text for
// people. Every error of this package is one.
type Error struct {
	Code Code
	Text string
}

func (e *Error) Error() string { return e.Text }

// SQLCode is the number of the error for whoever knows no Code.
func (e *Error) SQLCode() uint16 { return uint16(e.Code) }

// codeOf returns the code of an error of this package, or zero if err is nil.
func codeOf(err error) Code {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code
	}
	return 0
}

// errorf makes an Error.
func errorf(code Code, format string, args ...any) error {
	return &Error{Code: code, Text: fmt.Sprintf(format, args...)}
}

// nearBytes bounds how much of a statement an error quotes.
const nearBytes = 100

// syntaxError says that the statement can't go on with rest.
func syntaxError(rest string) error {
	if rest == "" {
		return errorf(CodeIncomplete, "Incomplete SQL statement")
	}
	return errorf(CodeSyntax, "syntax error near \"%s\"", clip(rest))
}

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
