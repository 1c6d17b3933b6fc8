package ws

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/ingest"
)

// This file decides which requests are deduplicated. A driver that loses its connection may resend a
// request on a new one, with the same ID. Mistaking a new request for a resent one would silently lose
// rows, so only IDs that a driver has generated to be unique are trusted.
//
// Such an ID consists of a random number and the process ID, then the time, then a counter. Its top
// bits are therefore the same as in the ID of the login. That is not so for zero, for a plain counter,
// or for a constant that an application passes to the driver.

const (
	processShift = 48  // the bits above identify the client process
	maxRecentIDs = 256 // remembered for each connection
)

// requestIDs holds the request IDs that a connection has used.
type requestIDs struct {
	login  uint64
	recent [maxRecentIDs]uint64 // a ring buffer
	next   int
}

// admit records id, and reports whether its request may be deduplicated. A driver never resends on the
// same connection, so an ID that is used twice there belongs to a new request.
func (r *requestIDs) admit(id uint64) bool {
	process := id >> processShift
	if process == 0 || process != r.login>>processShift || id == r.login || slices.Contains(r.recent[:], id) {
		return false
	}
	r.recent[r.next], r.next = id, (r.next+1)%maxRecentIDs
	return true
}

// withRequestKey returns a context that deduplicates an INSERT. part numbers the statements of one request.
func withRequestKey(ctx context.Context, s access.Session, id uint64, part int, text []byte) context.Context {
	h := sha256.New()
	fmt.Fprintf(h, "%q %q %q %d %d ", s.User, s.Address, s.Database, id, part)
	h.Write(text)
	return ingest.WithRequestKey(ctx, ingest.RequestKey(h.Sum(nil)))
}
