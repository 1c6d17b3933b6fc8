package schedule

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

const nightly = `{"dir":"/mnt/nas","at":"02:30","keep":14}`

// byNames is a Runner.Fingerprint.
func byNames(v *meta.View) string { return v.Setting(conf.CertificateNames) }

func TestRunner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // starts at midnight on January 1
		v := &meta.View{Settings: map[string]meta.Setting{conf.BackupSchedule: {Value: nightly}}}
		jobs, results := make(chan Job), make(chan error)
		r := &Runner{View: func() *meta.View { return v }, Zone: time.UTC, Log: slog.New(slog.DiscardHandler)}
		r.Fingerprint = byNames
		r.Watch = func() <-chan struct{} { return nil }
		r.Execute = func(ctx context.Context, j Job) error {
			jobs <- j
			select {
			case err := <-results:
				return err
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		defer loop.Go(t.Context(), func(ctx context.Context) { _ = r.Run(ctx) })()
		unmounted := &Failure{Text: "not mounted", Public: true}
		for i, step := range []struct {
			due    string
			result error
			alarm  string
		}{
			{"Dec 31 02:30", nil, ""},
			{"Jan 1 02:30", unmounted, ""},
			{"Jan 1 02:30", unmounted, "not mounted"},
			{"Jan 1 02:30", &Failure{Text: "an older one is damaged", Public: true, BackedUp: true}, "its scheduled backup works"},
			{"Jan 1 02:30", errors.New("plant, vgroup 2"), "its log has the cause"},
			{"Jan 1 02:30", nil, ""},
		} {
			if due := (<-jobs).Due.Format("Jan 2 15:04"); due != step.due {
				t.Errorf("job %d is due %s, want %s", i, due, step.due)
			}
			results <- step.result
			synctest.Wait()
			got := ""
			for _, f := range r.Findings("dnode 1") {
				got, _, _ = strings.Cut(strings.TrimPrefix(f.Description, "its scheduled backup fails: "), ",")
			}
			if got != step.alarm {
				t.Errorf("after job %d: alarm %q, want %q", i, got, step.alarm)
			}
		}
		<-jobs
		select {
		case <-jobs:
			t.Error("a long job was replaced")
		case <-time.After(25 * time.Hour):
		}
		if len(r.Findings("dnode 1")) == 0 {
			t.Error("a hung job is not reported")
		}
	})
}

func TestGoodBackupEndsTheBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var view *meta.View
		changed, failure := make(chan struct{}), errors.New("not mounted")
		update := func(plant, mill time.Time) {
			mu.Lock()
			view = &meta.View{
				Settings:  map[string]meta.Setting{conf.BackupSchedule: {Value: nightly}},
				Databases: []meta.Database{{Name: "mill", BackedUp: mill}, {Name: "plant", BackedUp: plant}},
			}
			close(changed)
			changed = make(chan struct{})
			mu.Unlock()
			synctest.Wait()
		}
		update(time.Time{}, time.Time{})
		r := &Runner{
			View:    func() *meta.View { mu.Lock(); defer mu.Unlock(); return view },
			Watch:   func() <-chan struct{} { mu.Lock(); defer mu.Unlock(); return changed },
			Execute: func(context.Context, Job) error { mu.Lock(); defer mu.Unlock(); return failure },
			Zone:    time.UTC, Log: slog.New(slog.DiscardHandler), Fingerprint: byNames,
		}
		defer loop.Go(t.Context(), func(ctx context.Context) { _ = r.Run(ctx) })()
		<-time.After(2 * time.Hour)
		synctest.Wait()
		failure = nil
		update(time.Now(), time.Time{})
		if len(r.Findings("dnode 1")) == 0 {
			t.Error("a partial backup, as a failing job takes it, ended the backoff")
		}
		update(time.Now(), time.Now())
		if got := r.Findings("dnode 1"); len(got) > 0 {
			t.Errorf("after a good backup: %v", got)
		}
	})
}

// Another host can add a name, so this host does not restart.
func TestNewFingerprintStartsOneJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var view atomic.Pointer[meta.View]
		setNames := func(names string) {
			view.Store(&meta.View{Settings: map[string]meta.Setting{conf.BackupSchedule: {Value: nightly}, conf.CertificateNames: {Value: names}}})
		}
		setNames("a")
		changed := make(chan struct{})
		var jobs []string
		r := &Runner{View: view.Load, Zone: time.UTC, Log: slog.New(slog.DiscardHandler), Fingerprint: byNames}
		r.Watch = func() <-chan struct{} { return changed }
		r.Execute = func(_ context.Context, j Job) error {
			jobs = append(jobs, j.Fingerprint)
			return nil
		}
		defer loop.Go(t.Context(), func(ctx context.Context) { _ = r.Run(ctx) })()

		for _, names := range []string{"a,b", "a,b"} {
			synctest.Wait()
			setNames(names)
			changed <- struct{}{}
		}
		synctest.Wait()
		if got := strings.Join(jobs, " "); got != "a a,b" {
			t.Errorf("got jobs for %q, want one for each fingerprint", got)
		}
	})
}

func FuzzMessages(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(nightly)
	f.Add("progress\n\x1enull\n")
	f.Fuzz(func(t *testing.T, text string) {
		now := time.Now()
		if s, err := Parse(text); err == nil && now.Sub(s.lastDue(now)) > 25*time.Hour {
			t.Errorf("%s skips a day", text)
		}
		_ = Serve(t.Context(), strings.NewReader(text), io.Discard, func(_ context.Context, j Job) error {
			if j.Keep < 1 {
				t.Errorf("%s would remove all backups", text)
			}
			return nil
		})
		err := Job{}.exchange(t.Context(), io.Discard, io.NopCloser(strings.NewReader(text)), io.Discard)
		if err == nil && !strings.Contains(text, "null") {
			t.Errorf("%q counts as a success", text)
		}
	})
}

func TestNewScheduleIsDueAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now := time.Now()
		for since, want := range map[time.Duration]time.Duration{-time.Minute: -time.Minute, -30 * time.Hour: -12 * time.Hour, time.Hour: -12 * time.Hour} {
			r := &Runner{View: func() *meta.View { return &meta.View{} }, Zone: time.UTC, Log: slog.New(slog.DiscardHandler)}
			r.Fingerprint = byNames
			var got time.Duration
			r.Execute = func(_ context.Context, j Job) error {
				got = j.Due.Sub(now)
				return nil
			}
			if r.complete(t.Context(), Schedule{At: "12:00", Since: now.Add(since).Unix()}); got != want {
				t.Errorf("set at %v: due at %v, want %v", since, got, want)
			}
		}
	})
}
