package rollup

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file decides when the leader of a vgroup runs a pass of a rollup, and how large it is.

const (
	pollInterval = 250 * time.Millisecond
	// closeDelay is how long after its end a window counts as closed. Rows that are on their way then
	// cost no second pass.
	closeDelay = time.Second
	// targetCheckInterval is how often an idle job checks that its target exists. That writes no log entry.
	targetCheckInterval = 10 * time.Second

	// After a pass, late rows wait restFactor times as long as it took, so that a steady trickle of them
	// costs 3% of a core. A backlog and a newly closed window wait only as long as it took.
	restFactor = 30
	minRest    = time.Second
	maxRest    = 15 * time.Second // a long pass has often just waited for a leader

	// The number of windows of a pass adapts, so that a backlog delays a new window by about passDuration.
	passDuration = time.Second
	minWindows   = 2 // the new window, and one of the backlog
	maxWindows   = 1024
	// maxTables bounds the tables of one query. Each query waits for the log behind the writes of clients,
	// so it is as large as sql.MaxStatement allows for the longest names.
	maxTables = 2048
	// reducedFor is how long a job names fewer tables after a query has needed too much memory or time.
	reducedFor = time.Hour
)

var retryBackoff = rate.Backoff{Min: 250 * time.Millisecond, Max: 10 * time.Second}

// A job runs one rollup at one vgroup, while this host leads that. Its goroutine owns the fields of pace.
type job struct {
	*definition
	service *Service
	record  meta.Rollup
	vnode   *vnode.Vnode
	marking op.RollupSource // the record that the vgroup must have
	shard   op.Fence
	share   chan struct{} // the semaphore of the owner
	pace

	mu    sync.Mutex
	stats stats
}

// pace is the outcome of the earlier passes, which determines the next one.
type pace struct {
	windows, tables int       // the limits of a pass and of a query
	reducedUntil    time.Time // when tables returns to maxTables

	earliest   time.Time     // of any pass
	restUntil  time.Time     // of a pass that has no new window
	backoff    time.Duration // zero after a success
	closedTo   int64         // the end of the closed windows at the last pass
	lastPass   id.Index      // the last pass has copied the tags of the tables created before this entry
	openPassAt time.Time     // when the last pass included the open window

	targetSeenAt time.Time // when the target was last found to be the rollup's own
}

// stats is the part of a job's status that is not replicated.
type stats struct {
	Rows     int64     // written by this job
	LastPass time.Time // the end of the last successful pass
	Err      string    // why the last pass failed; empty if it succeeded

	behindSince time.Time // since when a pass has been running or has left a backlog; otherwise zero
	finished    id.Index  // the entry that began the last successful pass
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

// run runs passes until ctx ends.
func (j *job) run(ctx context.Context) {
	j.pace = pace{windows: minWindows, tables: maxTables}
	for range loop.NowAndEvery(ctx, pollInterval) {
		if time.Now().Before(j.earliest) || j.vnode.Sealed() != 0 {
			continue
		}
		err := j.step(ctx)
		if ctx.Err() != nil {
			return
		}
		j.noteOutcome(err)
	}
}

func (j *job) noteOutcome(err error) {
	if err == nil {
		j.backoff = 0
		j.updateStats(func(s *stats) { s.Err = "" })
		return
	}
	j.backoff = retryBackoff.Next(j.backoff)
	j.earliest = time.Now().Add(j.backoff)
	j.restUntil = j.earliest
	j.windows = max(minWindows, j.windows/2)
	if code := outcome.Coded(err).Code; code == errcode.NoMemory || code == errcode.QueryTimeout {
		j.tables = max(1, j.tables/4)
		j.reducedUntil = time.Now().Add(reducedFor)
	}
	reason := sql.Truncate(err.Error(), maxErrorBytes)
	if j.currentStats().Err == "" {
		j.service.Log.Warn("stream failed; retrying", "stream", j.Name, "group", j.vnode.Group(), "err", reason)
	}
	j.updateStats(func(s *stats) { s.Err = reason })
}

// step runs a pass if one is due. Otherwise it writes no log entry.
func (j *job) step(ctx context.Context) error {
	if _, err := j.sourceTable(); err != nil {
		return err
	}
	target, ok := j.service.Host.View().Database(j.Target.Database)
	if !ok {
		return fmt.Errorf("the database %s of the target does not exist: UNDROP or restore it, or drop the stream", j.Target.Database)
	}
	now := j.service.Now()
	if err := j.checkFrozenBefore(now); err != nil {
		return err
	}
	state, err := j.state()
	if err != nil {
		return err
	}
	if state.RollupSource != j.marking {
		_, err := j.propose(ctx, op.RollupStep{Action: op.RollupRegister, RollupSource: j.marking})
		return err
	}
	closedTo := j.closedWindows(state, now).To
	to := closedTo
	includesOpen := j.MaxDelay != 0 && time.Since(j.openPassAt) >= j.MaxDelay
	if includesOpen {
		to = j.window(j.precision.Of(now)).To
	}
	isDue := state.Marked.Tags || state.Taken.Tags || len(j.pending(state, now, to)) > 0
	isUrgent := includesOpen || closedTo != j.closedTo
	if !isDue {
		j.updateStats(func(s *stats) { s.behindSince = time.Time{} })
		return j.checkIdleTarget(ctx, target)
	}
	if !isUrgent && time.Now().Before(j.restUntil) {
		return nil
	}
	began := time.Now()
	j.updateStats(func(s *stats) { s.behindSince = cmp.Or(s.behindSince, began) })
	p := &pass{job: j}
	backlog, err := p.run(ctx, now, to)
	if err != nil {
		return err
	}
	j.closedTo = closedTo
	if includesOpen {
		j.openPassAt = began
	}
	j.notePass(time.Since(p.admitted), backlog)
	return nil
}

// checkIdleTarget fails if the target is missing or was replaced, which otherwise only a pass would notice.
func (j *job) checkIdleTarget(ctx context.Context, db meta.Database) error {
	if time.Since(j.targetSeenAt) < targetCheckInterval {
		return nil
	}
	ctx, cancel := j.service.withMaxWait(ctx)
	defer cancel()
	current, err := j.service.identify(ctx, db, j.Target.Name, nil)
	if err != nil {
		return fmt.Errorf("open the target %s: %w", j.Target, err)
	}
	if err := j.record.CheckTarget(current.Serial); err != nil {
		return err
	}
	j.targetSeenAt = time.Now()
	return nil
}

// notePass sets the time and the size of the next pass.
func (j *job) notePass(took time.Duration, backlog bool) {
	now := time.Now()
	j.targetSeenAt = now
	if now.After(j.reducedUntil) {
		j.tables = maxTables
	}
	j.earliest = now.Add(took)
	j.restUntil = now.Add(min(max(restFactor*took, minRest), maxRest))
	if backlog {
		j.restUntil = j.earliest
	}
	if took > passDuration {
		j.windows = max(minWindows, j.windows/2)
	} else if backlog && took < passDuration/2 {
		j.windows = min(maxWindows, j.windows*int(min(passDuration/max(took, 1), 8)))
	}
	j.updateStats(func(s *stats) {
		s.LastPass = now
		if !backlog {
			s.behindSince = time.Time{}
		}
	})
}

// sourceTable returns the source. It fails unless that has the columns that the rollup has summarized (U6).
func (j *job) sourceTable() (*catalog.Stable, error) {
	s := j.vnode.Stable(j.source.Name)
	if s == nil {
		return nil, fmt.Errorf("the source %s does not exist: UNDROP it, or drop the stream", j.source)
	}
	return s, j.record.CheckSource(s.Serial, s.Schema().LiveIndex)
}

// sourceState is the replicated state of a vgroup that a job depends on.
type sourceState struct {
	apply.RollupState
	applied catalog.Applied
}

func (j *job) state() (sourceState, error) {
	view, release, err := j.vnode.View()
	if err != nil {
		return sourceState{}, err
	}
	defer release()
	marks := view.Rollup(j.record.ID) // first, so that the position covers every row that they record
	return sourceState{marks, view.Applied()}, nil
}

// incompleteBefore returns the timestamp below which KEEP has taken rows from the vgroup.
func (j *job) incompleteBefore(state sourceState) int64 {
	return state.applied.Expiry.IncompleteBefore(j.record.IgnoredExpiries)
}

// edge returns the oldest time that KEEP retains. A restore or a pipe skips the rows that are too old, so
// it advances even if no row has expired here.
func (j *job) edge(state sourceState) int64 {
	return max(j.incompleteBefore(state), j.vnode.OldestWritable(0))
}

// pending returns the changed windows before to that need a pass. The taken ranges that are too old to be
// written need only one, which updates the results that are interpolated from them.
func (j *job) pending(state sourceState, now time.Time, to int64) block.Ranges {
	closed := j.closedWindows(state, now)
	markedFrom := j.relevantFrom(state, closed.From)
	takenFrom := markedFrom
	if state.Pass == j.currentStats().finished {
		takenFrom = closed.From
	}
	return j.align(state.Marked.Rows.Within(markedFrom, to).Union(state.Taken.Rows.Within(takenFrom, to)))
}

// relevantFrom returns the start of the rows that can change a result since from. With interpolation,
// those are all rows within KEEP.
func (j *job) relevantFrom(state sourceState, from int64) int64 {
	expiry := state.applied.Expiry
	if len(j.interpolated) == 0 || !expiry.HasRows {
		return from
	}
	return min(from, j.window(max(j.vnode.OldestWritable(0), expiry.OldestRow)).From)
}

// closedWindows returns the closed windows that may have rows, are not frozen, and are within the KEEP
// of the target. The range is empty or inverted if there are none.
func (j *job) closedWindows(state sourceState, now time.Time) block.Range {
	to := j.window(j.precision.Of(now.Add(-closeDelay))).From
	expiry := state.applied.Expiry
	if !expiry.HasRows {
		return block.Range{From: math.MaxInt64, To: to}
	}
	from := j.firstUnfrozen(j.edge(state))
	if expiry.OldestRow > from {
		from = j.window(expiry.OldestRow).From
	}
	if target, ok := j.service.Host.View().Database(j.Target.Database); ok {
		keep := meta.KeepOf(target.Options.KeepMinutes)
		margin := min(keep/10, time.Minute) // for the duration of a pass
		from = max(from, j.ceil(j.precision.Of(now.Add(margin-keep))))
	}
	return block.Range{From: from, To: to}
}

// propose writes a step to the vgroup's log, and returns the index of its entry.
func (j *job) propose(ctx context.Context, step op.RollupStep) (id.Index, error) {
	step.ID = j.record.ID
	return j.service.propose(ctx, j.vnode, op.KindRollup, step.Append(nil))
}
