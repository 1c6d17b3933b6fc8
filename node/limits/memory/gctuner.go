package memory

import (
	"context"
	"os"
	"runtime/debug"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// By default the heap may grow to twice its live size. A large catalog is most of the live heap and
// produces no garbage, so the host then trades CPU time for memory.
const (
	largeCatalogBytes     = 512 << 20
	largeCatalogGCPercent = 40
	defaultGCPercent      = 100
	tuneGCInterval        = 10 * time.Second
)

const (
	startupGCPercent = 400
	// maxStartupPriority limits prioritizeStartup, because the replicas that are open already apply writes.
	maxStartupPriority = time.Minute
)

// A GCTuner adapts the garbage collector to the start of a host and to the size of its catalog,
// unless GOGC is set.
type GCTuner struct {
	Started         <-chan struct{} // closed once the host has opened its replicas
	CatalogBytes    func() int64
	PauseCompaction func() (resume func())
}

// Run tunes the collector until ctx ends.
func (t GCTuner) Run(ctx context.Context) error {
	t.prioritizeStartup(ctx)
	current := defaultGCPercent
	for range loop.NowAndEvery(ctx, tuneGCInterval) {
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
