package outcome

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file encodes the result of a call between hosts, so that the caller learns whether a failed
// call may have taken effect. A response that cannot be decoded counts as an unknown outcome.

// reply is the first byte of a response between hosts. A cluster may run two versions at once, so a value never
// changes its meaning, and an unrecognized value is treated as an unknown outcome.
type reply uint8

// The replies, each with its effect and cause. The error text follows, unless stated otherwise.
const (
	replyDone      reply = 0 // executed; the body follows
	replyNotLeader reply = 1 // not executed: the host does not lead the group; the leader's UUID follows
	replyLost      reply = 2 // not executed: the proposal was lost in a leader change
	replyUnknown   reply = 3 // may have executed, as after a timeout or a broken connection
	replyBusy      reply = 4 // not executed: too many writes are waiting to be committed
	replyNotRun    reply = 5 // not executed: the replica is unavailable, for example stopped or sealed
	replyCoded     reply = 6 // failed with another error, whose code comes before the text and gives the cause
	replyText      reply = 7 // failed with another error, which has no code
	replyFull      reply = 8 // not executed: the WAL has no disk space
	replyOneCopy   reply = 9 // not executed: DEGRADE requires a second copy, and none can be stored
)

// sentinels maps each reply that carries only a text to the error that Decode wraps.
var sentinels = map[reply]error{
	replyLost:    consensus.ErrLost,
	replyUnknown: consensus.ErrUnknownOutcome,
	replyBusy:    consensus.ErrBusy,
	replyNotRun:  ErrNotRun,
	replyFull:    consensus.ErrDiskFull,
	replyOneCopy: consensus.ErrOneCopy,
}

// Encode encodes a handler's result as the response to a call.
func Encode(body []byte, err error) []byte {
	if err == nil {
		return append([]byte{byte(replyDone)}, body...)
	}
	r, found := find(err) // r classifies err, and found is the matching error in its chain
	switch {
	case r.reply == replyNotLeader:
		leader := found.(*consensus.NotLeaderError).Leader //nolint:errorlint,forcetypeassert // this reply matches only that type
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
