//go:build !race

// Under the race detector, sync.Pool discards items at random, so allocations are not reproducible.

package promapi

import (
	"runtime"
	"runtime/debug"
	"testing"
)

// The estimate is for the memory in use at one time. For these queries it even covers the garbage.
func TestCostCoversAllocations(t *testing.T) {
	// A pool also misses after a garbage collection, and after a move to another processor.
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	promEngine()
	for _, text := range affordable {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		estimate, err := runWithin(t.Context(), text, 64<<20)
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; err != nil || float64(allocated) > estimate {
			t.Errorf("%.80s: allocated %d bytes, estimated %.0f: %v", text, allocated, estimate, err)
		}
	}
}
