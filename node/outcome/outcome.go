// Package outcome says what an error means: whether anything was done of the statement
// or the call that ended with it, and whether another host should be asked. One table
// (table.go) ties each error to that meaning, to its number between hosts and to the
// code that clients see.
//
// It repeats nothing itself.
package outcome

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Outcome is what an error says of the statement or the call that ended with it.
//
//	was it done?   who can do it now?
//	nobody knows   -                         Unknown
//	no             another host              Elsewhere
//	no             nobody                    Later
//	no             nobody, however often     Refused
type Outcome uint8

// The outcomes, the most cautious first.
const (
	// Unknown: it may be done, or still be done. Repeat it under the same id only.
	Unknown Outcome = iota
	// Elsewhere: nothing was done. Another host can do it, or this one in a moment.
	Elsewhere
	// Later: nothing was done, as there is no room or no time for it. No other host
	// would do better.
	Later
	// Refused: the host that has to run it has rejected it. A repetition ends the same way.
	Refused
)

func (o Outcome) String() string {
	switch o {
	case Unknown:
		return "unknown"
	case Elsewhere:
		return "elsewhere"
	case Later:
		return "later"
	case Refused:
		return "refused"
	}
	return fmt.Sprintf("outcome %d", uint8(o))
}

// Of is what an error means. One that is in no row of the table, such as that of a body
// that can't be read, is a refusal.
func Of(err error) Outcome {
	r, _ := find(err)
	return r.outcome
}

// MayBeDone reports whether err leaves open that the statement was done.
func MayBeDone(err error) bool { return err != nil && Of(err) == Unknown }

// Uncoded is the code of errors that have none.
const Uncoded = 0xFFFF

// CodedError is a refusal with the code that clients know. The errors of other hosts
// arrive as one.
type CodedError struct {
	Code uint16
	Text string
}

// Coded is err as clients, and other hosts, are told it.
func Coded(err error) *CodedError {
	code, text := Describe(err)
	return &CodedError{Code: code, Text: text}
}

func (e *CodedError) Error() string { return e.Text }

// SQLCode is the code that clients know the refusal by.
func (e *CodedError) SQLCode() uint16 { return e.Code }

// Is makes errors.Is compare codes with any error that has one.
func (e *CodedError) Is(target error) bool {
	t, ok := target.(coded)
	return ok && t.SQLCode() == e.Code
}

// coded is implemented by the errors that know their own code.
type coded interface {
	error
	SQLCode() uint16
}

// NoMasterError says that no host took the request in time. It unwraps to
// consensus.ErrUnknownOutcome if a try may have run all the same; otherwise
// nothing was done.
type NoMasterError struct {
	Group  id.Group
	CutOff bool   // this host reaches no other
	Waits  string // whom the group waits for, as far as this host can tell
	Err    error  // of the last try
}

func (e *NoMasterError) Error() string {
	if e.CutOff {
		return fmt.Sprintf("group %d has no master that this host can reach, it is cut off and waits for %s: %v", e.Group, e.Waits, e.Err)
	}
	if e.Waits != "" {
		return fmt.Sprintf("group %d has no master, it waits for %s: %v", e.Group, e.Waits, e.Err)
	}
	return fmt.Sprintf("group %d has no master: %v", e.Group, e.Err)
}

func (e *NoMasterError) Unwrap() error { return e.Err }

// reply is the first byte of an answer between hosts (docs/format/host.md). Hosts of two
// versions live together: a number keeps its meaning for ever, and one that this version
// does not know means that nobody knows what was done.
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

// sentinels holds the error that the caller gets for a reply that is nothing but a text.
var sentinels = map[reply]error{
	replyLost:    consensus.ErrLost,
	replyUnknown: consensus.ErrUnknownOutcome,
	replyBusy:    consensus.ErrBusy,
	replyNotRun:  ErrNotRun,
	replyFull:    consensus.ErrDiskFull,
}

// Encode makes the answer of a call out of what its handler returned.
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

// Decode reads what Encode wrote about a call to a group.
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
	return nil, fmt.Errorf("%w: damaged reply, or one of a newer version: %d", consensus.ErrUnknownOutcome, kind)
}
