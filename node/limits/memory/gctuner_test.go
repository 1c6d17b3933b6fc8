package memory

import (
	"context"
	"runtime"
	"runtime/metrics"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
)

func TestGarbageIsReleasedWhenQuiet(t *testing.T) {
	var g garbageMeter
	var total uint64
	for _, step := range []struct {
		name                 string
		allocated, scannable uint64
		want                 bool
	}{
		{"start", 50 << 20, 0, false},
		{"barely busy", quietBytes + 1, 0, false},
		{"barely quiet", quietBytes, 0, true},
		{"nothing new", 0, 0, false},
		{"too little", minReleaseBytes - 1, 0, false},
		{"just enough", 1, 0, true},
		{"password hash", 19 << 20, 40 << 20, false},
		{"too little for a large heap", 1<<20 - 1, 40 << 20, false},
		{"enough for a large heap", 1, 40 << 20, true},
	} {
		total += step.allocated
		if got := g.shouldRelease(total, step.scannable); got != step.want {
			t.Errorf("%s: got %v, want %v", step.name, got, step.want)
		}
	}
}

var burst []byte

func TestTunerReturnsMemoryOfBurst(t *testing.T) {
	const burstBytes = 64 << 20
	retained := func() uint64 {
		samples := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/free:bytes"}}
		metrics.Read(samples)
		return samples[0].Value.Uint64() + samples[1].Value.Uint64()
	}
	synctest.Test(t, func(t *testing.T) {
		started := make(chan struct{})
		close(started)
		tuner := GCTuner{Started: started, CatalogBytes: func() int64 { return 0 }, PauseCompaction: func() func() { return func() {} }}
		defer loop.Go(t.Context(), func(ctx context.Context) { _ = tuner.Run(ctx) })()
		synctest.Wait()
		before := retained()
		burst = make([]byte, burstBytes)
		runtime.GC()
		burst = nil
		<-time.After(2 * tuneGCInterval)
		synctest.Wait()
		if after := retained(); after > before+burstBytes/2 {
			t.Errorf("the heap retains %d bytes, and %d before the burst", after, before)
		}
	})
}
