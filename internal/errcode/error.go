package errcode

import (
	"errors"
	"fmt"
)

// Code is the error code that clients see.
type Code uint16

// Error describes an invalid statement or value with a numeric code and a message.
type Error struct {
	Code Code
	Text string
	Pos  int // 1-based byte offset of the cause in the statement, for sql.Locate; 0 if unknown
}

// Error returns the message without the code.
func (e *Error) Error() string { return e.Text }

// SQLCode returns the code as a plain integer, for callers that do not import this package.
func (e *Error) SQLCode() uint16 { return uint16(e.Code) }

// Errorf returns an *Error with the given code and a formatted message.
func Errorf(code Code, format string, args ...any) error {
	return &Error{Code: code, Text: fmt.Sprintf(format, args...)}
}

// Of returns the code of the *Error in err's chain. It returns zero for nil and for any other error.
func Of(err error) Code {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code
	}
	return 0
}
