package pipes

import (
	"context"
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file keeps a stalled pipe from filling the disk. A pipe replicates each vgroup's log to
// another cluster, and pins the entries that it has not yet delivered: the WAL keeps them. Each
// vgroup has a budget for pinned bytes (WAL_RETENTION_SIZE). Beyond it the log is compacted anyway,
// and the pipe must resync, that is, compare the stored rows of both clusters.
//
// Retention.Run applies the budgets and samples the growth of each log. From the samples,
// Retention.Budget estimates how long an operator has to repair the pipe.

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

// Retention limits the WAL that this host keeps for pipes. It is safe for concurrent use.
type Retention struct {
	WAL       *wal.Log
	View      func() *meta.View
	Vnodes    func() []*vnode.Vnode
	DiskBytes func() uint64 // the size of the WAL's disk
	// RetainAtMost passes a budget to a Raft group.
	RetainAtMost func(g id.Group, bytes uint64)

	samples atomic.Pointer[map[id.Group]retainedWAL] // immutable; written by Run
}

// Run runs until ctx ends. Every retentionInterval, it does three things for each
// replica whose log is pinned by a pipe:
//
//  1. It passes the budget to the Raft group, which enforces it by compacting the log.
//  2. It requests a flush if the pinned entries that are not yet flushed exceed the budget on their
//     own, because the log can be compacted only up to the last flush.
//  3. It samples the pinned bytes for Budget.
func (r *Retention) Run(ctx context.Context) error {
	var previous map[id.Group]retainedWAL
	for last := time.Now(); loop.Tick(ctx, retentionInterval) == nil; last = time.Now() {
		samples := map[id.Group]retainedWAL{}
		for _, v := range r.Vnodes() {
			g := v.Group()
			pinnedAfter, pinned := v.LogPin()
			budget, known := r.walBudget(g)
			if !pinned || !known {
				continue
			}
			r.RetainAtMost(g, budget)
			v.FlushIf(func(flushed id.Index) bool { return r.WAL.Pinned(g, max(pinnedAfter, flushed)) > budget })
			sample := retainedWAL{applied: v.Applied(), bytes: r.WAL.Pinned(g, pinnedAfter)}
			if prev, ok := previous[g]; ok {
				sample = prev.next(sample.applied, sample.bytes, r.WAL.Pinned(g, prev.applied), time.Since(last))
			}
			samples[g] = sample
		}
		previous = samples
		r.samples.Store(&samples)
	}
	return nil
}

// walBudget returns how many bytes of WAL group g may pin for pipes on this host, and whether
// the View contains g.
func (r *Retention) walBudget(g id.Group) (bytes uint64, known bool) {
	view := r.View()
	group, known := view.Group(g)
	db, _ := view.Database(group.Database) // a database in the trash accepts no rows, so any budget works
	return db.Options.RetentionBytes(r.DiskBytes()), known
}

// LogCompacted reports whether the WAL has discarded the entry of g that follows an index.
func (r *Retention) LogCompacted(g id.Group, after id.Index) bool {
	_, err := r.WAL.Term(g, after)
	return errors.Is(err, wal.ErrCompacted)
}

// Budget returns the retention budget that remains on this host for a stream that needs the
// entries after the given index. It does not block.
//
// For example, with a budget of 1,000 MiB, 400 MiB pinned and a growth of 1 MiB/s, LeftBytes is
// 600 MiB and Time is ten minutes. Time is zero if nothing is written or the budget is unlimited.
// Both are zero if the entries have already been compacted.
func (r *Retention) Budget(g id.Group, after id.Index) (b RetentionBudget) {
	b.BudgetBytes, _ = r.walBudget(g)
	if r.LogCompacted(g, after) {
		return b
	}
	b.LeftBytes = b.BudgetBytes - min(b.BudgetBytes, r.WAL.Pinned(g, after))
	if samples := r.samples.Load(); samples != nil && (*samples)[g].bytesPerSecond > 0 && b.BudgetBytes != math.MaxInt64 {
		secondsLeft := float64(b.LeftBytes) / (*samples)[g].bytesPerSecond
		b.Time = time.Duration(min(secondsLeft, maxRetentionEstimate.Seconds()) * float64(time.Second))
	}
	return b
}
