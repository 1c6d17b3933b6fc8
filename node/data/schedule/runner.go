package schedule

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

const checkInterval = time.Second

var retryBackoff = rate.Backoff{Min: 5 * time.Second, Max: 30 * time.Minute}

// A Runner starts the jobs of one host. It stores nothing: after a restart, the job finds out from the
// target whether a backup is due. All exported fields are required.
type Runner struct {
	View    func() *meta.View
	Zone    *time.Location
	Execute func(context.Context, Job) error // sets DataDir and runs the job
	Log     *slog.Logger

	problem atomic.Pointer[string] // why backups fail; nil if they work
}

// trigger holds the values whose change starts a new job, and cancels the previous one.
type trigger struct {
	schedule    Schedule // zero if there is none
	due         time.Time
	hasDatabase bool
}

// Run follows the schedule. It returns nil when ctx ends.
func (r *Runner) Run(ctx context.Context) error {
	var last trigger
	stop := func() {}
	for range loop.NowAndEvery(ctx, checkInterval) {
		next := r.trigger()
		if next == last {
			continue
		}
		stop()
		last = next
		if next.due.IsZero() {
			r.problem.Store(nil)
			continue
		}
		stop = loop.Go(ctx, func(ctx context.Context) { r.complete(ctx, Job{Schedule: next.schedule, Due: next.due}) })
	}
	stop()
	return nil
}

func (r *Runner) trigger() trigger {
	v := r.View()
	s, err := Parse(v.Setting(conf.BackupSchedule))
	if err != nil { // unset; tnode backup schedule stores only valid values
		return trigger{}
	}
	return trigger{s, s.lastDue(time.Now().In(r.Zone)), len(v.Databases) > 0}
}

// slowJob is the duration after which a job counts as hung. The next day's job would replace it silently.
const slowJob = 20 * time.Hour

// complete repeats j until it succeeds. One failure is not reported, because a failover can cause it.
func (r *Runner) complete(ctx context.Context, j Job) {
	for failures := 0; ; failures++ {
		slow := time.AfterFunc(slowJob, func() { r.problem.Store(new("it does not finish; check that " + j.Dir + " responds")) })
		err := r.Execute(ctx, j)
		slow.Stop()
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			r.problem.Store(nil)
			r.Log.Info("scheduled backups are up to date", "dir", j.Dir)
			return
		}
		r.Log.Warn("scheduled backup failed", "dir", j.Dir, "err", err)
		if failures > 0 {
			r.problem.Store(new(publicText(err)))
		}
		if loop.Pause(ctx, retryBackoff.Delay(failures)) != nil {
			return
		}
	}
}

func publicText(err error) string {
	if f, ok := errors.AsType[*Failure](err); ok && f.Public {
		return f.Text
	}
	return `its log has the cause, in "scheduled backup failed"`
}

// Findings reports that the backups of this host fail. It is safe for concurrent use.
func (r *Runner) Findings(host string) []alarm.Finding {
	problem := r.problem.Load()
	if problem == nil {
		return nil
	}
	return []alarm.Finding{{
		Code: alarm.BackupOverdue, Object: host, Description: "its scheduled backup fails: " + *problem,
		Action: "correct the cause on that host, which tries again within 30 minutes; see docs/guides/backup.md",
	}}
}
