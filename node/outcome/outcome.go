// Package outcome classifies errors: whether the failed statement or call may have taken effect,
// and whether to retry it on another host. One table (table.go) maps each error to its Outcome, to
// its wire encoding between hosts, and to the error code for clients.
//
// The package does not perform retries.
package outcome

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/tarbitrator/tarbitrator/consensus"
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
	// with the same ID.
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

func (o Outcome) String() string {
	return cmp.Or(names[o], fmt.Sprintf("outcome %d", uint8(o)))
}

// Of returns the Outcome of err. An error that is not in the table, such as one for a malformed
// request body, is Refused.
func Of(err error) Outcome {
	r, _ := find(err)
	return r.outcome
}

// MayBeDone reports whether a statement that failed with err may still have taken effect.
func MayBeDone(err error) bool { return err != nil && Of(err) == Unknown }

// Uncoded is the code of errors that have none.
const Uncoded = 0xFFFF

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
}

func (e *NoMasterError) Error() string {
	if e.CutOff {
		return fmt.Sprintf("group %d has no master that this host can reach; this host is cut off and is waiting for %s: %v", e.Group, e.WaitingFor, e.Err)
	}
	if e.WaitingFor != "" {
		return fmt.Sprintf("group %d has no master and is waiting for %s: %v", e.Group, e.WaitingFor, e.Err)
	}
	return fmt.Sprintf("group %d has no master: %v", e.Group, e.Err)
}

func (e *NoMasterError) Unwrap() error { return e.Err }

// reply is the first byte of a response between hosts (docs/internals/format/host.md). A cluster may run two
// versions at once, so a value never changes its meaning, and an unrecognized value is treated as an
// unknown outcome.
type reply uint8

const (
	replyDone      reply = 0 // the body follows
	replyNotLeader reply = 1 // the leader's UUID follows
	replyLost      reply = 2 // a text follows this one and all below
	replyUnknown   reply = 3
	replyBusy      reply = 4
	replyNotRun    reply = 5
	replyCoded     reply = 6 // a code comes before the text
	replyText      reply = 7 // an error without a code
	replyFull      reply = 8
)

// sentinels maps each reply that carries only a text to the error that Decode wraps.
var sentinels = map[reply]error{
	replyLost:    consensus.ErrLost,
	replyUnknown: consensus.ErrUnknownOutcome,
	replyBusy:    consensus.ErrBusy,
	replyNotRun:  ErrNotRun,
	replyFull:    consensus.ErrDiskFull,
}

// Encode encodes a handler's result as the response to a call.
func Encode(body []byte, err error) []byte {
	if err == nil {
		return append([]byte{byte(replyDone)}, body...)
	}
	r, found := find(err)
	switch {
	case r.reply == replyNotLeader:
		leader := found.(*consensus.NotLeaderError).Leader //nolint:errorlint,forcetypeassert // the row finds no other
		return append([]byte{byte(replyNotLeader)}, leader[:]...)
	case r.reply != 0:
		return append([]byte{byte(r.reply)}, err.Error()...)
	case r.code == 0:
		return append([]byte{byte(replyText)}, err.Error()...)
	}
	e := Coded(err)
	return append(binary.LittleEndian.AppendUint16([]byte{byte(replyCoded)}, e.Code), e.Text...)
}

// Decode decodes a response that Encode produced for a call to group g. A malformed response yields
// consensus.ErrUnknownOutcome.
func Decode(g id.Group, answer []byte) ([]byte, error) {
	if len(answer) == 0 {
		return nil, fmt.Errorf("%w: empty reply", consensus.ErrUnknownOutcome)
	}
	kind, rest := reply(answer[0]), answer[1:]
	switch {
	case kind == replyDone:
		return rest, nil
	case kind == replyNotLeader && len(rest) == len(id.UUID{}):
		return nil, &consensus.NotLeaderError{Group: g, Leader: id.UUID(rest)}
	case kind == replyCoded && len(rest) >= 2:
		return nil, &CodedError{Code: binary.LittleEndian.Uint16(rest), Text: string(rest[2:])}
	case kind == replyText:
		return nil, errors.New(string(rest))
	case sentinels[kind] != nil:
		return nil, fmt.Errorf("%w (%s)", sentinels[kind], rest)
	}
	return nil, fmt.Errorf("%w: reply is damaged or from a newer version: kind %d", consensus.ErrUnknownOutcome, kind)
}
