package disk

import (
	"context"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// maxRetainedLogBytes limits the WAL that a host retains for offline replicas, however large its disk is. A
// start reads all of it, which takes about 40 s at 200 MB/s.
const maxRetainedLogBytes = 8 << 30

// A LogBudget sizes the WAL that is retained for offline replicas by the free disk space. That WAL
// shrinks as other data grows, so it does not bring the disk to SpaceTight by itself.
type LogBudget struct {
	Monitor *Monitor
	WAL     interface {
		RetainedBytes() uint64
		LimitRetention(limitBytes uint64)
	}
	// GroupBytes is the setting walKeepForReplica. It replaces maxRetainedLogBytes if it is larger.
	GroupBytes uint64
}

// Run adjusts the limit once a second until ctx ends. It always returns nil.
func (b LogBudget) Run(ctx context.Context) error {
	for loop.Tick(ctx, time.Second) == nil {
		b.WAL.LimitRetention(b.limitBytes(b.WAL.RetainedBytes()))
	}
	return nil
}

// limitBytes returns half of the space above SpaceTight that would be free without the retained WAL.
func (b LogBudget) limitBytes(retainedBytes uint64) uint64 {
	limit := max(b.GroupBytes, maxRetainedLogBytes)
	st := b.Monitor.state()
	if st.disk.DiskBytes == 0 { // not measured
		return limit
	}
	available := st.disk.FreeBytes + retainedBytes
	available -= min(available, st.marks.below[SpaceTight])
	return min(limit, available/2)
}
