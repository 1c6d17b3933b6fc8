package fileio

import (
	"context"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file limits a flush or a compaction to about half of the time, so that it leaves CPU and
// disk for client writes. Each Throttle belongs to the one goroutine that does the work.

// Throttle slows background work in favour of client writes. It sleeps for as long as the work has
// run, unless urgent returns true.
type Throttle struct {
	ctx    context.Context //nolint:containedctx // lives only as long as the throttled work
	urgent func() bool
	lull   *loop.Lull
	since  time.Time
}

// workSlice is how long work runs between pauses.
const workSlice = time.Millisecond

// NewThrottle returns a Throttle for work that starts now and ends with ctx. lull may be nil.
func NewThrottle(ctx context.Context, lull *loop.Lull, urgent func() bool) *Throttle {
	return &Throttle{ctx, urgent, lull, time.Now()}
}

// Step is called between small units of work and may sleep. It returns an error if the work is
// cancelled.
func (t *Throttle) Step() error {
	worked := time.Since(t.since)
	if worked < workSlice {
		return nil
	}
	if t.urgent() {
		worked = 0
	}
	err := loop.Pause(t.ctx, min(worked, 10*workSlice)) // any longer time was spent waiting, not working
	if err == nil {
		err = t.lull.Yield(t.ctx, t.urgent)
	}
	t.since = time.Now()
	return err
}

// Cancelled reports whether the context of the work has ended.
func (t *Throttle) Cancelled() bool { return t.ctx.Err() != nil }
