package steady

import (
	"context"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/rig"
)

// The host of a virtual machine takes its processors away now and then, for 10 ms up to seconds. That
// makes a p99 whatever it likes, and where it meets calm times it flatters a ratio. So statements are
// left out that were due around such a moment, however long they took.

const (
	stolenEvery = 50 * time.Millisecond // the kernel is asked
	stolenStep  = 10 * time.Millisecond // it counts in these: one alone may be the sum of many short waits
)

// span is a stretch of time.
type span struct{ from, to time.Time }

// spans are in order, and may overlap.
type spans []span

func (list spans) cover(t time.Time) bool {
	return slices.ContainsFunc(list, func(s span) bool { return !t.Before(s.from) && t.Before(s.to) })
}

// watchStolen finds when time is stolen, until ctx ends. Each span goes on for as long again as it
// took to notice, in which what has queued up is done.
func watchStolen(ctx context.Context) (found spans, _ error) {
	asked := time.Now()
	before, err := rig.Stolen()
	for err == nil && loop.Pause(ctx, stolenEvery) == nil {
		var stolen time.Duration
		stolen, err = rig.Stolen()
		now := time.Now()
		if stolen > before+stolenStep {
			found = append(found, span{asked, now.Add(now.Sub(asked))})
		}
		asked, before = now, stolen
	}
	return found, err
}
