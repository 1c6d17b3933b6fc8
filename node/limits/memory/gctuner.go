package memory

import (
	"context"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// By default the heap may grow to twice its live size. A large catalog is most of the live heap and
// produces no garbage, so the host then trades CPU time for memory.
const (
	largeCatalogBytes     = 512 << 20
	largeCatalogGCPercent = 40
	defaultGCPercent      = 100
	tuneGCInterval        = 5 * time.Second
)

const (
	// quietBytes is the most that a quiet host allocates in one tuneGCInterval.
	quietBytes = 2 << 20
	// minReleaseBytes is the least garbage that is worth a collection.
	minReleaseBytes = 2 << 20
)

const (
	startupGCPercent = 400
	// maxStartupPriority limits prioritizeStartup, because the replicas that are open already apply writes.
	maxStartupPriority = time.Minute
)

// A GCTuner adapts the garbage collector to the start of a host and to the size of its catalog,
// unless GOGC is set. It also returns the garbage of a quiet host to the operating system.
type GCTuner struct {
	Started         <-chan struct{} // closed once the host has opened its replicas
	CatalogBytes    func() int64
	PauseCompaction func() (resume func())
}

// Run tunes the collector until ctx ends.
func (t GCTuner) Run(ctx context.Context) error {
	t.prioritizeStartup(ctx)
	current := defaultGCPercent
	var garbage garbageMeter
	for range loop.NowAndEvery(ctx, tuneGCInterval) {
		if garbage.shouldRelease(heapCounters()) {
			debug.FreeOSMemory()
		}
		percent := defaultGCPercent
		if t.CatalogBytes() >= largeCatalogBytes && os.Getenv("GOGC") == "" {
			percent = largeCatalogGCPercent
		}
		if percent != current {
			debug.SetGCPercent(percent)
			current = percent
		}
	}
	return nil
}

// A garbageMeter decides when to return memory. The runtime keeps enough to reach its next heap target,
// so an idle host would never return what its start, a password hash or a large statement has used.
type garbageMeter struct {
	atLastCall, atLastRelease uint64 // total bytes allocated
}

// shouldRelease is called once per tuneGCInterval with the result of heapCounters. It reports whether
// the host is quiet, and has allocated enough since the last release to justify the scan of its heap.
func (g *garbageMeter) shouldRelease(allocated, scannable uint64) bool {
	quiet := allocated-g.atLastCall <= quietBytes
	g.atLastCall = allocated
	if !quiet || allocated-g.atLastRelease < max(minReleaseBytes, scannable/2) {
		return false
	}
	g.atLastRelease = allocated
	return true
}

// heapCounters returns the bytes that the process has ever allocated, and those that a collection scans.
func heapCounters() (allocated, scannable uint64) {
	samples := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/scan/heap:bytes"}}
	metrics.Read(samples)
	return samples[0].Value.Uint64(), samples[1].Value.Uint64()
}

// prioritizeStartup reduces background work, and blocks until the host has opened its replicas.
// Opening produces little garbage, so frequent collections would only mark the same tables again.
// Compaction begins with a scan that looks up every table, and would slow the remaining replicas.
func (t GCTuner) prioritizeStartup(ctx context.Context) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(startupGCPercent)
		defer debug.SetGCPercent(defaultGCPercent)
	}
	resume := t.PauseCompaction()
	defer resume()
	select {
	case <-t.Started:
		// Collect before the heap target drops. Otherwise the first statements would have to assist.
		debug.FreeOSMemory()
	case <-time.After(maxStartupPriority):
	case <-ctx.Done():
	}
}
