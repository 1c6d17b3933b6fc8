package disk

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/vnode"
)

// The first scrub begins soon after startup, and later ones follow at the interval. A zero interval
// disables scrubbing. run must not return early, because that would stop the host.
func TestScrubTimes(t *testing.T) {
	for _, c := range []struct {
		every time.Duration
		want  int // in three days
	}{{0, 0}, {time.Minute, 3 * 24 * 60}, {24 * time.Hour, 3}} {
		synctest.Test(t, func(t *testing.T) {
			scrubs := 0
			s := &Scrubber{Interval: c.every, Replicas: func() []*vnode.Vnode { scrubs++; return nil }}
			ctx, cancel := context.WithTimeout(t.Context(), 3*24*time.Hour+time.Second)
			defer cancel()
			if err := s.Run(ctx); err != nil || ctx.Err() == nil {
				t.Errorf("every %v: run returned %v before its context ended", c.every, err)
			}
			if scrubs != c.want {
				t.Errorf("every %v: %d scrubs in three days, want %d", c.every, scrubs, c.want)
			}
		})
	}
}
