package steady

import (
	"context"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// A hypervisor occasionally steals a virtual machine's CPUs, for 10 ms up to seconds. That makes the
// p99 arbitrary, and makes a ratio look too good if it hits the baseline. Statements that were due
// around such a moment are therefore excluded, regardless of their latency.

const (
	stealPollInterval = 50 * time.Millisecond // how often the kernel's counter is read
	stealResolution   = 10 * time.Millisecond // its unit; a single step may be the sum of many short waits
)

// span is a time interval.
type span struct{ from, to time.Time }

// spans are in order, and may overlap.
type spans []span

func (list spans) cover(t time.Time) bool {
	return slices.ContainsFunc(list, func(s span) bool { return !t.Before(s.from) && t.Before(s.to) })
}

// watchStolen records the spans with CPU steal until ctx is done. Each span is the polling interval
// that saw the steal, extended by the same length so that queued statements can finish.
func watchStolen(ctx context.Context) (found spans, _ error) {
	asked := time.Now()
	before, err := rig.StealTime()
	for err == nil && loop.Pause(ctx, stealPollInterval) == nil {
		var stolen time.Duration
		stolen, err = rig.StealTime()
		now := time.Now()
		if stolen > before+stealResolution {
			found = append(found, span{asked, now.Add(now.Sub(asked))})
		}
		asked, before = now, stolen
	}
	return found, err
}
