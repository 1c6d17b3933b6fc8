package node

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/node/pipes"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file keeps a stalled pipe from filling the disk. A pipe replicates each vgroup's log to
// another cluster, and pins the entries that it has not yet delivered: the WAL keeps them. Each
// vgroup has a budget for pinned bytes (WAL_RETENTION_SIZE). Beyond it the log is compacted anyway,
// and the pipe must resync, that is, compare the stored rows of both clusters.
//
// watchRetainedWAL applies the budgets and samples the growth of each log. From the samples,
// RetentionBudget estimates how long an operator has to repair the pipe. Only the goroutine of
// watchRetainedWAL writes them, and it publishes them as an immutable map, Node.retainedWALs.

const (
	// retentionInterval is the interval at which the WAL retained for pipes is measured and its budgets
	// are updated.
	retentionInterval = time.Second
	// growthSamples is the number of samples over which the growth rate is averaged.
	growthSamples = 60
	// maxRetentionEstimate caps the estimated time until a budget is exhausted.
	maxRetentionEstimate = 365 * 24 * time.Hour
)

// retainedWAL is a sample of the WAL that one replica retains for pipes.
type retainedWAL struct {
	applied        id.Index // the replica's applied index at the time of the sample
	bytes          uint64   // WAL that its pipes pin
	samples        int      // number of samples in bytesPerSecond
	bytesPerSecond float64  // moving average of the growth if the pipes stalled
}

// next returns r updated with a new sample. newBytes is the WAL pinned by the entries since the
// previous sample. While a stream keeps up the retained WAL does not grow, but it would grow by
// newBytes if the stream stalled.
func (r retainedWAL) next(applied id.Index, bytes, newBytes uint64, elapsed time.Duration) retainedWAL {
	grown := max(newBytes, bytes-min(bytes, r.bytes)) // the actual growth, if that is larger
	r.applied = applied
	r.bytes = bytes
	r.samples = min(r.samples+1, growthSamples)
	// This is the mean of the first growthSamples rates, and an exponential average afterwards.
	r.bytesPerSecond += (float64(grown)/elapsed.Seconds() - r.bytesPerSecond) / float64(r.samples)
	return r
}

// watchRetainedWAL runs until ctx ends. Every retentionInterval, it does three things for each
// replica whose log is pinned by a pipe:
//
//  1. It passes the budget to the Raft group, which enforces it by compacting the log.
//  2. It requests a flush if the pinned entries that are not yet flushed exceed the budget on their
//     own, because the log can be compacted only up to the last flush.
//  3. It samples the pinned bytes for n.retainedWALs.
func (n *Node) watchRetainedWAL(ctx context.Context) error {
	var previous map[id.Group]retainedWAL
	for last := time.Now(); loop.Tick(ctx, retentionInterval) == nil; last = time.Now() {
		samples := map[id.Group]retainedWAL{}
		for g, shard := range n.host.Shards() {
			v := shard.(*vnode.Vnode) // openShard returns no other type
			pinnedAfter, pinned := v.LogPin()
			budget, known := n.walBudget(g)
			if !pinned || !known {
				continue
			}
			n.groups.RetainAtMost(g, budget)
			v.FlushIf(func(flushed id.Index) bool { return n.wal.Pinned(g, max(pinnedAfter, flushed)) > budget })
			sample := retainedWAL{applied: v.Applied(), bytes: n.wal.Pinned(g, pinnedAfter)}
			if prev, ok := previous[g]; ok {
				sample = prev.next(sample.applied, sample.bytes, n.wal.Pinned(g, prev.applied), time.Since(last))
			}
			samples[g] = sample
		}
		previous = samples
		n.retainedWALs.Store(&samples)
	}
	return nil
}

// walBudget returns how many bytes of WAL group g may pin for pipes on this host, and whether
// the View contains g.
func (n *Node) walBudget(g id.Group) (bytes uint64, known bool) {
	view := n.host.View()
	group, known := view.Group(g)
	db, _ := view.Database(group.Database) // a database in the trash accepts no rows, so any budget works
	return db.Options.RetentionBytes(n.disk.Usage().DiskBytes), known
}

// logCompacted reports whether the WAL has discarded the entry of g that follows an index.
func (n *Node) logCompacted(g id.Group, after id.Index) bool {
	_, err := n.wal.Term(g, after)
	return errors.Is(err, wal.ErrCompacted)
}

// RetentionBudget returns the retention budget that remains on this host for a stream that needs the
// entries after the given index. It does not block.
//
// For example, with a budget of 1,000 MiB, 400 MiB pinned and a growth of 1 MiB/s, LeftBytes is
// 600 MiB and Time is ten minutes. Time is zero if nothing is written or the budget is unlimited.
// Both are zero if the entries have already been compacted.
func (h pipeHost) RetentionBudget(g id.Group, after id.Index) (r pipes.RetentionBudget) {
	n := h.node
	r.BudgetBytes, _ = n.walBudget(g)
	if n.logCompacted(g, after) {
		return r
	}
	r.LeftBytes = r.BudgetBytes - min(r.BudgetBytes, n.wal.Pinned(g, after))
	if samples := n.retainedWALs.Load(); samples != nil && (*samples)[g].bytesPerSecond > 0 && r.BudgetBytes != math.MaxInt64 {
		secondsLeft := float64(r.LeftBytes) / (*samples)[g].bytesPerSecond
		r.Time = time.Duration(min(secondsLeft, maxRetentionEstimate.Seconds()) * float64(time.Second))
	}
	return r
}
