package ws

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/node/ingest"
)

// This file decides which requests are deduplicated. A driver that loses its connection may resend a
// request on a new one, with the same ID. Mistaking a new request for a resent one would silently lose
// rows, so only IDs that are meant to be unique are trusted.
//
// A generated ID consists of a random number and the process ID, then the time, then a counter. But
// drivers also use plain counters, which repeat across connections: Python for plain statements, and Java
// for line protocol. Their top bits are zero.

const (
	processShift = 48  // the bits above identify the client process in a generated ID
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
	if id>>processShift == 0 || id == r.login || slices.Contains(r.recent[:], id) {
		return false
	}
	r.recent[r.next], r.next = id, (r.next+1)%maxRecentIDs
	return true
}

// withRequestKey returns a context that deduplicates an INSERT. part numbers the statements of one request.
func (c *conn) withRequestKey(ctx context.Context, id uint64, part int, text []byte) context.Context {
	h, s := sha256.New(), &c.session
	fmt.Fprintf(h, "%q %q %q %d %d %d ", s.User, s.Address, s.Database, c.requestIDs.login>>processShift, id, part)
	h.Write(text)
	return ingest.WithRequestKey(ctx, ingest.RequestKey(h.Sum(nil)))
}
