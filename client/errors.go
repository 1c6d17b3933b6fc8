package client

import (
	"errors"
	"fmt"
	"strings"
)

// This file defines the errors that a statement can return, and which of them are temporary.

// Server error codes that clients act on. The numbers are those of TDengine.
const (
	CodeNoConnection   = 0x000B // the host is cut off from its cluster
	CodeOutOfService   = 0x0020 // for example, a group has no master
	CodeCreating       = 0x0396 // the database is still being created
	CodeUnknownOutcome = 0x0903
	CodeNotLeader      = 0x090C
	CodeNotReady       = 0x0911
	CodeRestoring      = 0x0914
	CodeBufferFull     = 0x0916
	CodeWriteStall     = 0x0917
	CodeNoDnode        = 0x0331 // the host belongs to no cluster
	CodeAuthFailure    = 0x0357
	CodeDenied         = 0x2644 // the account lacks a permission
)

// ErrUnknownOutcome means that a statement may or may not have run, and the client cannot safely
// retry it. Check its effect before running it again.
var ErrUnknownOutcome = errors.New("outcome unknown")

// unknownOutcomeError is ErrUnknownOutcome with its cause.
type unknownOutcomeError struct{ cause error }

func (e unknownOutcomeError) Unwrap() []error { return []error{ErrUnknownOutcome, e.cause} }

// Error does not repeat the prefix if the server's message already has it.
func (e unknownOutcomeError) Error() string {
	prefix := ErrUnknownOutcome.Error() + ": "
	return prefix + strings.TrimPrefix(e.cause.Error(), prefix)
}

// Error is an error returned by the server.
type Error struct {
	Code int
	Text string
}

// Error returns the server's message and its code in hexadecimal, if it has one.
func (e *Error) Error() string {
	if e.Code == 0 {
		return e.Text
	}
	return fmt.Sprintf("%s (0x%04X)", e.Text, e.Code)
}

// Temporary reports whether the same statement may succeed a moment later or on
// another host. It does not imply that a retry is safe: see Repeatable.
func (e *Error) Temporary() bool {
	switch e.Code {
	case CodeNoConnection, CodeOutOfService, CodeUnknownOutcome, CodeNotLeader,
		CodeNotReady, CodeRestoring, CodeBufferFull, CodeWriteStall:
		return true
	}
	return false
}
