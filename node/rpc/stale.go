package rpc

import (
	"context"
	"sync"
	"time"
)

// A StaleRead belongs to a client's request that only reads. It records until when the answer is complete,
// if a replica without a master has contributed to it. It never leaves this host, and is safe for concurrent use.
type StaleRead struct {
	Accepted bool      // the client has asked for such an answer
	Began    time.Time // a master may have answered a part of the request as early as this

	mu       sync.Mutex
	until    time.Time // zero while only masters have answered
	reported bool
}

// StaleRemedy is the advice for a read that has found no master. A write must not get it.
const StaleRemedy = `to read this host's copy, use tnode sql --stale, tnode export --stale or the header "Prefer: stale"`

type staleReadKey struct{}

// WithStaleRead returns a context that carries r. A nil r removes the StaleRead of ctx.
func WithStaleRead(ctx context.Context, r *StaleRead) context.Context {
	return context.WithValue(ctx, staleReadKey{}, r)
}

// StaleReadOf returns the argument of WithStaleRead, or nil.
func StaleReadOf(ctx context.Context) *StaleRead {
	r, _ := ctx.Value(staleReadKey{}).(*StaleRead)
	return r
}

// AcceptsStale reports whether a replica without a master may answer the request of ctx.
func AcceptsStale(ctx context.Context) bool {
	r := StaleReadOf(ctx)
	return r != nil && r.Accepted
}

// Admit reports whether the answer may use rows that are complete until t. It may not if Report has
// already promised more, as when the master dies during a long result.
func (r *StaleRead) Admit(t time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.Began.Before(t) {
		t = r.Began
	}
	if r.until.IsZero() || t.Before(r.until) {
		if r.reported {
			return false
		}
		r.until = t
	}
	return true
}

// Report returns the time for the client, or zero if the answer is current. The result is final.
func (r *StaleRead) Report() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reported = true
	return r.until
}
