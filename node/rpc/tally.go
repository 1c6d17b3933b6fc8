package rpc

import (
	"cmp"
	"context"
	"sync"
)

// Changed describes the stored values that writes have replaced.
type Changed struct {
	Values      int64
	First, Last int64 // the times of their first and last record in the change log, in Unix nanoseconds
}

// A Tally sums up the Changed of the writes that have its context. It is safe for concurrent use.
type Tally struct {
	mu  sync.Mutex
	sum Changed
}

type tallyKey struct{}

// WithTally returns a context with a new Tally, which hides any that ctx has.
func WithTally(ctx context.Context) (context.Context, *Tally) {
	t := &Tally{}
	return context.WithValue(ctx, tallyKey{}, t), t
}

// AddChanged adds c to the Tally of ctx, if there is one.
func AddChanged(ctx context.Context, c Changed) {
	if c.Values == 0 {
		return
	}
	if t, ok := ctx.Value(tallyKey{}).(*Tally); ok {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.sum = Changed{t.sum.Values + c.Values, min(cmp.Or(t.sum.First, c.First), c.First), max(t.sum.Last, c.Last)}
	}
}

// Sum returns the total so far.
func (t *Tally) Sum() Changed {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.sum
}
