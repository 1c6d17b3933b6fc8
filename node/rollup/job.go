package rollup

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file decides when the leader of a vgroup runs the passes of a rollup.

const (
	pollInterval = 250 * time.Millisecond
	// pollPerPart slows the polls of a job with thousands of super tables.
	pollPerPart = time.Millisecond
	// closeDelay is how long after its end a window counts as closed. Rows that are on their way then
	// cost no second pass.
	closeDelay = time.Second
	// targetCheckInterval is how often a job checks that its targets are the same. That writes no log entry.
	targetCheckInterval = 10 * time.Second

	// After a round, late rows wait restFactor times as long as it took, so that a steady trickle of them
	// costs 3% of a core. A backlog and a newly closed window wait only as long as it took.
	restFactor = 30
	minRest    = time.Second
	maxRest    = 15 * time.Second // a long pass has often just waited for a leader
)

var retryBackoff = rate.Backoff{Min: 250 * time.Millisecond, Max: 10 * time.Second}

// A job runs one rollup at one vgroup, while this host leads that.
type job struct {
	stream  *definition // nil if this host cannot compile it
	service *Service
	record  meta.Rollup
	vnode   *vnode.Vnode
	history uint32 // op.RollupSource.History
	shard   op.Fence
	share   chan struct{} // the semaphore of the owner

	// These fields belong to its goroutine.
	parts      map[string]*part             // by super table
	targets    map[string]uint64            // the serial of each target that exists
	targetsAt  time.Time                    // when they were listed
	earliest   time.Time                    // of any round
	restUntil  time.Time                    // of a round that has no new window
	closedTo   int64                        // the end of the closed windows at the last round
	openPassAt time.Time                    // when the last pass included the open window
	deletions  map[catalog.DeletionKey]bool // those that can be undone; true if one came too early
	deleted    error                        // the result of checkDeletions

	finished sync.Map // by super table, the id.Index of the entry that began its last successful pass

	mu    sync.Mutex
	stats stats
}

// A round runs at most one pass for each part of a job.
type round struct {
	now           time.Time
	to            int64 // the end of the windows that may be written
	checksTargets bool
}

// stats is the part of a job's status that is not replicated.
type stats struct {
	Rows     int64     // written by this job
	Kept     int64     // results that it has not replaced, because of U2
	LastPass time.Time // the end of the last successful pass
	Err      string    // why the last pass failed; empty if it succeeded
	Skipped  string    // why it omits a summary whose raw rows it does not read either; otherwise empty

	skipped     []string  // all summaries that it omits (chain.go)
	behindSince time.Time // since when a pass has been running or has left a backlog; otherwise zero
}

func (j *job) updateStats(change func(*stats)) {
	j.mu.Lock()
	defer j.mu.Unlock()
	change(&j.stats)
}

func (j *job) currentStats() stats {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.stats
}

// run runs rounds until ctx ends.
func (j *job) run(ctx context.Context) {
	for range loop.NowAndEvery(ctx, pollInterval) {
		r := j.nextRound()
		if r == nil {
			continue
		}
		passes, err := j.runRound(ctx, *r)
		if ctx.Err() != nil {
			return
		}

		var reason string
		if err != nil {
			reason = printable.Truncate(err.Error(), maxErrorBytes)
		}
		// Only the first of a series of failures is logged. SHOW STREAMS has the current error.
		if err != nil && j.currentStats().Err == "" {
			j.service.Log.Warn("stream failed; retrying", "stream", j.record.Name, "group", j.vnode.Group(), "err", reason)
		}

		j.updateStats(func(s *stats) {
			s.Err = reason
			if !passes.backlog {
				s.behindSince = time.Time{}
			}
		})
	}
}

// nextRound returns nil while the job rests.
func (j *job) nextRound() *round {
	if time.Now().Before(j.earliest) || j.vnode.Sealed() != 0 {
		return nil
	}

	d, now := j.stream, j.service.Now()
	closedTo := j.closedBefore(now)
	r := &round{now: now, to: closedTo, checksTargets: time.Since(j.targetsAt) >= targetCheckInterval}
	if d.MaxDelay != 0 && time.Since(j.openPassAt) >= d.MaxDelay {
		r.to = d.window(d.precision.Of(now)).To
	} else if closedTo == j.closedTo && time.Now().Before(j.restUntil) {
		return nil
	}
	j.closedTo = closedTo
	return r
}

// runRound returns the sum of its passes, and the error of the first part that is failing.
func (j *job) runRound(ctx context.Context, r round) (passes passResult, failure error) {
	began := time.Now()
	if r.checksTargets {
		targets, err := j.service.serials(ctx, j.record.Target)
		if err != nil {
			j.earliest = time.Now().Add(minRest)
			return passes, fmt.Errorf("open the target %s: %w: "+
				"if its database was dropped, UNDROP or restore it, or drop the stream", j.record.Target, err)
		}
		j.targets, j.targetsAt = targets, began
	}

	parts := map[string]*part{}
	var skipped []string
	var whySkipped string
	for _, name := range j.sources() {
		p := j.parts[name]
		if p == nil {
			p = newPart(j, name)
		}
		parts[name] = p
		if time.Now().After(p.retryAt) {
			result, err := p.runIfDue(ctx, r)
			p.noteOutcome(err)
			passes.took += result.took
			passes.backlog = passes.backlog || result.backlog
			if err != nil {
				j.targetsAt = time.Time{} // its target may have been dropped
			}
		}

		failure = cmp.Or(failure, p.hidden)
		omits, loses := j.omits(p)
		if !omits {
			failure = cmp.Or(failure, p.err)
			continue
		}
		skipped = append(skipped, name)
		if loses && whySkipped == "" {
			whySkipped = printable.Truncate("it omits the summaries in "+p.err.Error(), maxErrorBytes)
		}
	}
	j.updateStats(func(s *stats) { s.skipped, s.Skipped = skipped, whySkipped })

	for name := range j.parts {
		if parts[name] == nil {
			j.finished.Delete(name)
		}
	}
	j.parts = parts

	if passes.took > 0 || r.checksTargets {
		j.deleted = j.checkDeletions()
	}

	// Without a pause, a trickle of late rows would keep a core busy.
	j.earliest = time.Now().Add(passes.took + time.Duration(len(parts))*pollPerPart)
	j.restUntil = j.earliest
	if passes.took > 0 && !passes.backlog {
		j.restUntil = time.Now().Add(min(max(restFactor*passes.took, minRest), maxRest))
	}
	if passes.took > 0 && r.to > j.closedTo {
		j.openPassAt = began
	}
	return passes, cmp.Or(j.deleted, failure)
}

// sources returns the super tables that the job reads.
func (j *job) sources() (names []string) {
	if !j.stream.wildcard {
		return []string{j.stream.source.Name}
	}
	for _, s := range j.vnode.Stables() {
		if s.Children() > 0 {
			names = append(names, s.Name)
		}
	}
	return names
}

// sourceState is the replicated state of a vgroup that a job depends on.
type sourceState struct {
	apply.RollupState
	applied catalog.Applied
}

func (j *job) state(stable string) (sourceState, error) {
	view, release, err := j.vnode.View()
	if err != nil {
		return sourceState{}, err
	}
	defer release()
	marks := view.Rollup(j.record.ID, stable) // first, so that the position covers every row that they record
	return sourceState{marks, view.Applied()}, nil
}

// pending returns the changed windows before to that need a pass. The taken ranges that are too old to be
// written need only one, which updates the results that are interpolated from them.
func (j *job) pending(state sourceState, now time.Time, to int64) block.Ranges {
	closed := j.closedWindows(state, now)
	markedFrom := j.relevantFrom(state, closed.From)
	takenFrom := markedFrom
	if finished, _ := j.finished.Load(state.Stable); finished == state.Pass {
		takenFrom = closed.From
	}
	return j.stream.align(state.Marked.Rows.Within(markedFrom, to).Union(state.Taken.Rows.Within(takenFrom, to)))
}

// relevantFrom returns the start of the rows that can change a result since from. With interpolation or
// held values, those are all rows within KEEP.
func (j *job) relevantFrom(state sourceState, from int64) int64 {
	expiry := state.applied.Expiry
	if !j.stream.readsOtherWindows() || !expiry.HasRows {
		return from
	}
	return min(from, j.stream.window(max(j.vnode.OldestWritable(0), expiry.OldestRow)).From)
}

// closedWindows returns the closed windows that may have rows, are not frozen, and are within the KEEP
// of the target. The range is empty or inverted if there are none.
func (j *job) closedWindows(state sourceState, now time.Time) block.Range {
	expiry := state.applied.Expiry
	if !expiry.HasRows {
		return block.Range{From: math.MaxInt64, To: j.closedBefore(now)}
	}
	from := j.stream.ceil(j.vnode.OldestWritable(0))
	if expiry.OldestRow > from {
		from = j.stream.window(expiry.OldestRow).From
	}
	return block.Range{From: max(from, j.oldestResult(now)), To: j.closedBefore(now)}
}

// closedBefore returns the end of the last closed window.
func (j *job) closedBefore(now time.Time) int64 {
	return j.stream.window(j.stream.precision.Of(now.Add(-closeDelay))).From
}

// oldestResult returns the start of the first window within the KEEP of the target.
func (j *job) oldestResult(now time.Time) int64 {
	target, ok := j.service.Host.View().Database(j.record.Target.Database)
	if !ok {
		return math.MinInt64
	}
	keep := meta.KeepOf(target.Options.KeepMinutes)
	margin := min(keep/10, time.Minute) // for the duration of a pass
	return j.stream.ceil(j.stream.precision.Of(now.Add(margin - keep)))
}
