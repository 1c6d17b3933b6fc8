package outcome

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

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
