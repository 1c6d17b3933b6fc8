package host

import (
	"slices"
	"testing"
	"time"
)

// Any machine can send a claim, so their number is bounded, and they expire.
func TestClaimsAreBoundedAndExpire(t *testing.T) {
	bubble(t, func(t *testing.T) {
		var m ttlMap[int, int]
		check := func(when string, want ...int) {
			t.Helper()
			if got := slices.Sorted(slices.Values(m.values())); !slices.Equal(got, want) {
				t.Errorf("%s: got %v, want %v", when, got, want)
			}
		}
		for n := range maxTTLEntries + 1 {
			m.put(n, n)
		}
		time.Sleep(foreignHostsTTL)
		m.put(0, 9)
		check("when it is full", 1, 2, 3, 9)
		time.Sleep(time.Nanosecond)
		m.put(7, 7)
		check("after the first have expired", 7, 9)
	})
}
