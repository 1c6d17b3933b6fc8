// Package outcome classifies errors: whether the failed statement or call may have taken effect,
// and whether to retry it on another host. One table (table.go) maps each error to its Outcome, to
// its wire encoding between hosts, and to the error code for clients.
//
// The package does not perform retries.
package outcome

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// An Outcome describes the effect of a failed statement or call, and how it can be retried.
//
//	took effect?   can be retried
//	maybe          with the same ID only     Unknown
//	no             on another host           Elsewhere
//	no             after a delay             Later
//	no             never                     Refused
type Outcome uint8

// The outcomes. The zero value is the most conservative.
const (
	// Unknown means that the request may have taken effect, or may still do so. Retry it only
	// with the same statement ID.
	Unknown Outcome = iota
	// Elsewhere means that the request had no effect. Another host can run it, or this one shortly.
	Elsewhere
	// Later means that the request had no effect, for lack of resources or time. Another host
	// would not do better.
	Later
	// Refused means that the responsible host rejected the request. A retry fails the same way.
	Refused
)

var names = map[Outcome]string{Unknown: "unknown", Elsewhere: "elsewhere", Later: "later", Refused: "refused"}

// String returns the name of o in lower case.
func (o Outcome) String() string {
	return cmp.Or(names[o], fmt.Sprintf("outcome %d", uint8(o)))
}

// Of returns the Outcome of err. An error that is not in the table, such as one for a malformed
// request body, is Refused.
func Of(err error) Outcome {
	r, _ := find(err)
	return r.outcome
}

// MayHaveTakenEffect reports whether a statement that failed with err may still have taken effect.
func MayHaveTakenEffect(err error) bool { return err != nil && Of(err) == Unknown }

// OfRead returns err as the error of a request that changes nothing. Calls between hosts report an unknown outcome
// for any request that got no response, and the client would be told that its query may have been stored.
func OfRead(err error) error {
	if !errors.Is(err, consensus.ErrUnknownOutcome) && !errors.Is(err, peer.ErrBroken) {
		return err
	}

	const cause = "the query got no response from another host; try again"
	if e, ok := errors.AsType[*NoMasterError](err); ok {
		plain := *e
		plain.Err = errors.New(cause)
		return &plain
	}
	return &CodedError{Code: errcode.OutOfService, Text: unavailable + cause}
}

// A CodedError is an error with a client-visible code. Coded errors from other hosts are decoded to
// this type.
type CodedError struct {
	Code uint16
	Text string
}

// Coded converts err to the form that is sent to clients and other hosts.
func Coded(err error) *CodedError {
	code, text := Describe(err)
	return &CodedError{Code: code, Text: text}
}

// Error returns Text.
func (e *CodedError) Error() string { return e.Text }

// SQLCode returns the client-visible error code.
func (e *CodedError) SQLCode() uint16 { return e.Code }

// Is makes errors.Is compare codes with any error that has one.
func (e *CodedError) Is(target error) bool {
	t, ok := target.(coded)
	return ok && t.SQLCode() == e.Code
}

// coded is implemented by errors that carry their own code.
type coded interface {
	error
	SQLCode() uint16
}

// A NoMasterError means that no leader accepted the request in time. It wraps
// consensus.ErrUnknownOutcome if an attempt may have taken effect; otherwise none did.
type NoMasterError struct {
	Group      id.Group
	CutOff     bool   // this host cannot reach any other
	WaitingFor string // the machines that the group appears to be waiting for
	Err        error  // the error of the last attempt
	Remedy     string // may be empty
}

// Error names the group and, if they are known, the machines that it is waiting for.
func (e *NoMasterError) Error() string {
	if e.Remedy == "" {
		return e.cause()
	}
	return e.cause() + "; " + e.Remedy
}

func (e *NoMasterError) cause() string {
	if errors.Is(e.Err, consensus.ErrOneCopy) { // only a master returns this
		return fmt.Sprintf("group %d: %v", e.Group, consensus.ErrOneCopy)
	}
	if e.CutOff {
		return fmt.Sprintf("group %d has no master that this host can reach; this host is cut off and is waiting for %s: %v",
			e.Group, e.WaitingFor, e.Err)
	}
	if e.WaitingFor != "" {
		return fmt.Sprintf("group %d has no master and is waiting for %s: %v", e.Group, e.WaitingFor, e.Err)
	}
	return fmt.Sprintf("group %d has no master: %v", e.Group, e.Err)
}

// Unwrap returns the error of the last attempt.
func (e *NoMasterError) Unwrap() error { return e.Err }

// HasCodeOf reports whether err has the code of one of targets. Errors from other hosts can only be
// compared by code.
func HasCodeOf(err error, targets ...error) bool {
	return err != nil && slices.ContainsFunc(targets, func(target error) bool { return Coded(err).Code == Coded(target).Code })
}
