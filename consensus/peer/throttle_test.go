package peer

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

func TestThrottle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &conn{owner: &Net{cfg: Config{MessageCost: func(id.Cluster) time.Duration { return time.Millisecond }}}}
		began := time.Now()
		for range 30 {
			c.throttle(100)
		}
		if took := time.Since(began); took != 2*time.Second {
			t.Errorf("3,000 messages with a burst of 1,000 took %v, want 2s", took)
		}
	})
}
