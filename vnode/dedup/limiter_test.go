package dedup

import (
	"testing"
	"time"
)

func TestLimiterProtectsOnlyOtherAccounts(t *testing.T) {
	var l Limiter
	now := time.Unix(1, 0)
	fillWindow := func() time.Duration {
		start := now
		for added := 0; added <= MaxIDs; {
			wait := l.Take(now, "greedy", 100)
			if now = now.Add(wait); wait == 0 {
				added += 100
			}
		}
		return now.Sub(start)
	}
	for range 2 {
		if took := fillWindow(); took != 0 {
			t.Errorf("the only writer waited for %s", took)
		}
		if wait := l.Take(now, "modest", 1); wait != 0 {
			t.Errorf("a second account waits for %s", wait)
		}
		if took := fillWindow(); took < TTL {
			t.Errorf("its ID was evicted after %s", took)
		}
	}
}
