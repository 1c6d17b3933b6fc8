package loop

import (
	"context"
	"sync/atomic"
	"time"
)

// A Lull interrupts the background work of a host, so that the host can measure its disk without that load.
// It is safe for concurrent use. A nil Lull never interrupts.
type Lull struct{ on, asked atomic.Bool }

const (
	// maxYield bounds one wait, so that work with a deadline still makes progress.
	maxYield      = 5 * time.Second
	yieldInterval = 100 * time.Millisecond
)

// Yield is called between two steps of background work. During a lull it waits, unless urgent, which may
// be nil, returns true. It returns an error if ctx ends.
func (l *Lull) Yield(ctx context.Context, urgent func() bool) error {
	if l == nil {
		return nil
	}
	l.asked.Store(true)
	for waited := time.Duration(0); l.on.Load() && waited < maxYield && (urgent == nil || !urgent()); waited += yieldInterval {
		if err := Pause(ctx, yieldInterval); err != nil {
			return err
		}
	}
	return nil
}

// Set begins or ends the lull. It reports whether any work has called Yield since the last Set.
func (l *Lull) Set(on bool) (hasWork bool) {
	l.on.Store(on)
	return l.asked.Swap(false)
}
