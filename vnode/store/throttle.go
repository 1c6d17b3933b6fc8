package store

import (
	"context"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file limits a flush or a compaction to about half of the time, so that it leaves CPU and
// disk for client writes. Each throttle belongs to the one goroutine that does the work.

// throttle slows background work in favour of client writes. It sleeps for as long as the work has
// run, unless urgent returns true.
type throttle struct {
	ctx    context.Context //nolint:containedctx // lives only as long as the throttled work
	urgent func() bool
	since  time.Time
}

// workSlice is how long work runs between pauses.
const workSlice = time.Millisecond

func newThrottle(ctx context.Context, urgent func() bool) *throttle {
	return &throttle{ctx, urgent, time.Now()}
}

func always() bool { return true }

// step is called between small units of work and may sleep. It returns an error if the work is
// cancelled.
func (t *throttle) step() error {
	worked := time.Since(t.since)
	if worked < workSlice {
		return nil
	}
	if t.urgent() {
		worked = 0
	}
	err := loop.Pause(t.ctx, min(worked, 10*workSlice)) // any longer time was spent waiting, not working
	t.since = time.Now()
	return err
}
