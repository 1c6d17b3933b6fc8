package memory

import (
	"context"
	"sync"
)

// This file lets one goroutine account for a growing buffer without locking the Budget for every
// row. For example, GrowTo(10 KiB) takes 1 MiB from the Budget, and later calls take nothing until
// the buffer exceeds that.
//
// The Budget is the memory for all statements, and a Share is the part that one statement has reserved.

// minGrowBytes is the minimum by which a Reservation grows, so that it rarely calls Grow.
const minGrowBytes = 1 << 20

// A Reservation tracks the part of a Share that one goroutine of a query has reserved. It is not
// safe for concurrent use.
type Reservation struct {
	Share *Share // nil disables accounting
	held  int64
}

// GrowTo grows the reservation to at least total bytes.
func (r *Reservation) GrowTo(ctx context.Context, total int64) error {
	if r.Share == nil || total <= r.held {
		return nil
	}
	more := max(total-r.held, minGrowBytes)
	if err := r.Share.Grow(ctx, more); err != nil {
		return err
	}
	r.held += more
	return nil
}

// GrowFunc returns a function that is like GrowTo, but takes increments instead of a total. The function
// is safe for concurrent use.
func (r *Reservation) GrowFunc(ctx context.Context) func(bytes int64) error {
	var mu sync.Mutex
	var used int64
	return func(bytes int64) error {
		mu.Lock()
		defer mu.Unlock()
		used += bytes
		return r.GrowTo(ctx, used)
	}
}

// Held returns the number of reserved bytes.
func (r *Reservation) Held() int64 { return r.held }

// TransferToShare empties the reservation. Up to the given bytes stay reserved until the Share is
// released, and the rest returns to the Budget now.
func (r *Reservation) TransferToShare(bytes int64) {
	r.held -= min(r.held, bytes)
	r.Release()
}

// Release returns all reserved memory to the Budget.
func (r *Reservation) Release() {
	if r.Share != nil && r.held > 0 {
		r.Share.shrink(r.held)
		r.held = 0
	}
}
