package schedule

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

const checkInterval = 30 * time.Second // of the wall clock, which may jump

var retryBackoff = rate.Backoff{Min: 5 * time.Second, Max: 30 * time.Minute}

// A Runner starts the jobs of one host. It stores nothing: after a restart, the job finds out from the
// target whether a backup is due. All exported fields are required.
type Runner struct {
	View    func() *meta.View
	Watch   func() <-chan struct{} // the channel is closed when the View changes
	Zone    *time.Location
	Execute func(context.Context, Job) error // sets DataDir and runs the job
	Log     *slog.Logger

	Fingerprint func(*meta.View) string // see Job.Fingerprint

	problem atomic.Pointer[string] // the description of the alarm; nil if backups work
}

// Host is a Runner's interface to its host. *host.Host implements it.
type Host interface {
	View() *meta.View
	Watch() <-chan struct{}
	// Started is closed once the host serves.
	Started() <-chan struct{}
}

// NewRunner returns a Runner whose jobs back up h, once h serves. Job.Run describes socket.
func NewRunner(h Host, c conf.Config, socket string, fingerprint func(*meta.View) string, log *slog.Logger) *Runner {
	execute := func(ctx context.Context, j Job) error {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-h.Started():
		}
		j.DataDir = c.DataDir
		return j.Run(ctx, socket, io.Discard)
	}
	return &Runner{View: h.View, Watch: h.Watch, Zone: cmp.Or(c.Zone, time.Local), Execute: execute, Log: log, Fingerprint: fingerprint}
}

// trigger holds the values whose change starts a new job, and cancels the previous one.
type trigger struct {
	schedule    Schedule // zero if there is none
	hasDatabase bool
	fingerprint string
}

// Run follows the schedule. It returns nil when ctx ends.
func (r *Runner) Run(ctx context.Context) error {
	var last trigger
	stop := func() {}
	for ctx.Err() == nil {
		changed := r.Watch()
		if next := r.trigger(); next != last {
			stop()
			last = next
			stop = loop.Go(ctx, func(ctx context.Context) { r.follow(ctx, next.schedule) })
		}
		select {
		case <-ctx.Done():
		case <-changed:
		}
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
	return trigger{s, len(v.Databases) > 0, r.Fingerprint(v)}
}

func (r *Runner) lastDue(s Schedule) time.Time { return s.lastDue(time.Now().In(r.Zone)) }

// follow completes one job for each due time. A job that outlasts the next one runs on.
func (r *Runner) follow(ctx context.Context, s Schedule) {
	if s == (Schedule{}) {
		r.problem.Store(nil)
		return
	}
	var done time.Time
	for range loop.NowAndEvery(ctx, checkInterval) {
		if due := r.lastDue(s); !due.Equal(done) {
			r.complete(ctx, s)
			done = due
		}
	}
}

// slowJob is the duration after which a running job is reported, because its target may hang.
const slowJob = 20 * time.Hour

// complete repeats a job until it succeeds. One failure is not reported, because a failover can cause it.
func (r *Runner) complete(ctx context.Context, s Schedule) {
	for failures := 0; ctx.Err() == nil; failures++ {
		v := r.View()
		j := Job{Schedule: s, Series: v.BackupSeries(), Due: r.lastDue(s), Fingerprint: r.Fingerprint(v)}
		if since := time.Unix(s.Since, 0); since.After(j.Due) && since.Before(time.Now()) {
			j.Due = since
		}
		slow := time.AfterFunc(slowJob, func() {
			r.problem.Store(new(failsText + "it does not finish; check that " + j.Dir + " responds"))
		})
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
		r.awaitRetry(ctx, retryBackoff.Delay(failures))
	}
}

// awaitRetry waits for delay, or until all databases have a newer backup. The target has then probably
// been repaired, and the alarm must not outlast that.
func (r *Runner) awaitRetry(ctx context.Context, delay time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, delay)
	defer cancel()
	before := r.View()
	for ctx.Err() == nil {
		changed := r.Watch()
		if allBackedUpSince(before, r.View()) {
			return
		}
		select {
		case <-ctx.Done():
		case <-changed:
		}
	}
}

// allBackedUpSince reports whether there are databases, and each was backed up between the two views.
func allBackedUpSince(before, now *meta.View) bool {
	unchanged := func(db meta.Database) bool {
		old, _ := before.Database(db.Name)
		return db.BackedUp.Equal(old.BackedUp)
	}
	return len(now.Databases) > 0 && !slices.ContainsFunc(now.Databases, unchanged)
}

const failsText = "its scheduled backup fails: "

// publicText describes the error of a job for an alarm, which every account may see.
func publicText(err error) string {
	f, ok := errors.AsType[*Failure](err)
	switch {
	case !ok || !f.Public:
		return failsText + `its log has the cause, in "scheduled backup failed"`
	case f.BackedUp:
		return "its scheduled backup works, but " + f.Text
	}
	return failsText + f.Text
}

// Findings reports that the backups of this host fail. It is safe for concurrent use.
func (r *Runner) Findings(host string) []alarm.Finding {
	problem := r.problem.Load()
	if problem == nil {
		return nil
	}
	return []alarm.Finding{{
		Code: alarm.BackupOverdue, Object: host, Description: *problem,
		Action: "correct the cause on that host, which tries again within 30 minutes, " +
			"or at once after tnode backup schedule DIR; see tnode help operate/backup",
	}}
}
