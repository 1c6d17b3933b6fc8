package peer

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// CallClock asks a host or an arbitrator what its wall clock shows. Older programs say ErrNoMethod.
const CallClock = "clock"

// AnswerClock is the OpenHandler of CallClock.
func AnswerClock(context.Context, Remote, []byte) ([]byte, error) {
	return binary.AppendVarint(nil, time.Now().UnixNano()), nil
}

// ParseClock reads its answer: the time since 1970.
func ParseClock(answer []byte) (time.Duration, error) {
	r := unpack.From(answer)
	return time.Duration(r.Varint()), r.End()
}
