package sql

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// This file defines the errors for invalid statements, with the numeric codes that TDengine's
// clients expect.

// Code is the error code that clients see. It is the low 16 bits of TDengine's code.
type Code uint16

// The error codes of this package.
const (
	CodeNotSupported    Code = 0x0100 // a TDengine feature that this version does not support
	CodeInvalid         Code = 0x0118
	CodeOperand         Code = 0x0200 // an operand of the wrong type
	CodeValue           Code = 0x0216 // a value that does not fit its column
	CodeTooLong         Code = 0x0219 // the statement is too long
	CodeOutOfRange      Code = 0x0224 // a number is out of range
	CodeNoFunction      Code = 0x0374
	CodeSyntax          Code = 0x2600
	CodeIncomplete      Code = 0x2601
	CodeColumnName      Code = 0x2602
	CodeAmbiguous       Code = 0x2604 // a name that matches several columns
	CodeValueType       Code = 0x2605
	CodeAggregateHere   Code = 0x2608 // an aggregate in a place that does not allow one
	CodeNotGrouped      Code = 0x260C // an ungrouped column mixed with aggregates
	CodeTagCount        Code = 0x260D
	CodeNameTooLong     Code = 0x2610 // a user name or password is too long
	CodeNoPassword      Code = 0x2611
	CodePort            Code = 0x2612
	CodeEndPoint        Code = 0x2613
	CodeNoDatabase      Code = 0x2616 // neither the table name nor the request specifies a database
	CodeIdentifier      Code = 0x2617
	CodeDatabaseOpt     Code = 0x2619
	CodeGroupInterval   Code = 0x2624 // GROUP BY together with INTERVAL
	CodeSliding         Code = 0x2631 // SLIDING wider than its window
	CodeUnionColumns    Code = 0x2634 // the branches of a UNION have different columns
	CodeFillRange       Code = 0x263B // FILL without a bounded time range
	CodeDuplicateColumn Code = 0x263C
	CodeColumnCount     Code = 0x263F // more or fewer values than columns
	CodeFirstColumn     Code = 0x2641 // the first column is not a TIMESTAMP
	CodeValueTooLong    Code = 0x2653
	CodeDeleteWhere     Code = 0x2655 // a condition that DELETE does not support
	CodeNoWindow        Code = 0x2658 // _wstart or a similar column without a window
	CodeArgumentCount   Code = 0x2801
	CodeArgumentType    Code = 0x2802 // a function argument of the wrong type
	CodeArgumentValue   Code = 0x2803
	CodeDuplicateTime   Code = 0x2805 // a function that needs distinct timestamps got equal ones
	CodeArgumentRange   Code = 0x2811
)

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
	line := 1 + strings.Count(before, "\n")
	column := 1 + utf8.RuneCountInString(before[strings.LastIndexByte(before, '\n')+1:])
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
	return &Error{Code: CodeNotSupported, Text: feature + " is not supported in this version"}
}
