package clock

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// runGuard runs a guard whose wall clock is off by offset, and stops it when check returns.
func runGuard(t *testing.T, dir string, offset time.Duration, others Remotes, check func(*Guard)) {
	log := slog.New(slog.DiscardHandler)
	c := New(func() time.Time { return time.Now().Add(offset) }, func() Remotes { return nil }, func() Remotes { return others }, log)
	g := NewGuard(c, dir, log)
	g.timesyncPath = filepath.Join(dir, "synchronized")
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = c.Run(ctx) })
	running.Go(func() { _ = g.Run(ctx) })
	defer running.Wait()
	defer stop()
	time.Sleep(3 * checkInterval)
	check(g)
}

// A host that was switched off for a weekend distrusts its clock, even across restarts, until a
// second clock confirms it.
func TestSecondClockConfirmsJump(t *testing.T) {
	const weekend = 60 * time.Hour
	correct := func(ctx context.Context) ([]byte, error) { return peer.AnswerClock(ctx, peer.Remote{}, nil) }
	for name, c := range map[string]struct {
		others  Remotes
		confirm func(*Guard)
	}{
		"arbitrator": {others: Remotes{0: correct}, confirm: func(*Guard) {}},
		"operator":   {confirm: func(g *Guard) { mustTrust(t, g) }},
		"pipe":       {confirm: func(g *Guard) { g.Observe(time.Now()) }},
		"time service": {confirm: func(g *Guard) {
			if err := os.WriteFile(g.timesyncPath, nil, 0o600); err != nil {
				t.Error(err)
			}
			if err := os.Chtimes(g.timesyncPath, time.Now(), time.Now()); err != nil {
				t.Error(err)
			}
		}},
	} {
		dir := t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			runGuard(t, dir, 0, nil, func(*Guard) {})
			time.Sleep(weekend)
			for range 2 {
				runGuard(t, dir, 0, nil, func(g *Guard) {
					g.Observe(time.Now().Add(-time.Hour)) // a clock that disagrees
					if behind := time.Since(g.Now().Time()); behind < weekend || len(g.Findings("h")) != 1 {
						t.Errorf("%s: before the confirmation: %v behind, alarms %v", name, behind, g.Findings("h"))
					}
				})
			}
			runGuard(t, dir, 0, c.others, func(g *Guard) {
				c.confirm(g)
				time.Sleep(2 * checkInterval)
				if behind := time.Since(g.Now().Time()); behind != 0 || len(g.Findings("h")) != 0 {
					t.Errorf("%s: after the confirmation: %v behind, alarms %v", name, behind, g.Findings("h"))
				}
			})
		})
	}
}

// After a wrong clock was confirmed and then corrected, the next confirmation lowers the
// saved time, so that a restart detects the same jump again.
func TestLowerTrustedTimeIsSaved(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for name, confirm := range map[string]func(*Guard){
		"operator":     func(g *Guard) { mustTrust(t, g) },
		"second clock": func(g *Guard) { g.Observe(time.Now()) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				runGuard(t, dir, 0, nil, func(*Guard) {})
				runGuard(t, dir, year, nil, func(g *Guard) {
					mustTrust(t, g)
					time.Sleep(2 * checkInterval)
				})
				runGuard(t, dir, year, nil, func(g *Guard) {
					if excess := g.Excess(); excess != 0 {
						t.Errorf("the confirmation was lost: excess %v", excess)
					}
				})
				runGuard(t, dir, 0, nil, func(g *Guard) {
					time.Sleep(checkInterval / 2) // between two checks of run
					confirm(g)
					time.Sleep(2 * checkInterval)
					if ahead := time.Until(g.Trusted().Time()); ahead > time.Minute {
						t.Errorf("the trusted time is still %v ahead", ahead)
					}
				})
				runGuard(t, dir, year, nil, func(g *Guard) {
					if len(g.Findings("a")) == 0 {
						t.Error("the second jump raised no alarm")
					}
				})
			})
		})
	}
}

func mustTrust(t *testing.T, g *Guard) {
	t.Helper()
	if err := g.Trust(); err != nil {
		t.Error(err)
	}
}

// The operator cannot confirm a jump while the sink of a pipe shows the earlier time.
func TestTrustIsRefusedWhileASinkDisagrees(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		runGuard(t, dir, 0, nil, func(g *Guard) {
			g.ObserveSink(time.Now().Add(-time.Hour))
			mustTrust(t, g) // there is no jump to confirm
		})
		runGuard(t, dir, 365*24*time.Hour, nil, func(g *Guard) {
			g.ObserveSink(time.Now())
			if err := g.Trust(); err == nil || g.Excess() == 0 || g.JustTrusted() {
				t.Errorf("got error %v and excess %v, want a refusal that changes nothing", err, g.Excess())
			}
			time.Sleep(time.Minute) // the pipe is stopped
			if mustTrust(t, g); g.Excess() != 0 {
				t.Errorf("got excess %v after the confirmation", g.Excess())
			}
		})
	})
}

// FuzzClockFile checks that a host starts with any content in the clock file.
func FuzzClockFile(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte{})
	f.Add([]byte("\xff\xff\xff\xff\xff\xff\xff\xff"))
	f.Fuzz(func(t *testing.T, content []byte) {
		dir, log := t.TempDir(), slog.New(slog.DiscardHandler)
		if err := checkfile.Write(filepath.Join(dir, fileName), fileMagic, content); err != nil {
			t.Fatal(err)
		}
		c := New(time.Now, nil, nil, log)
		g := NewGuard(c, dir, log)
		c.step(nil, 0)
		if ahead := time.Until(g.Now().Time()); ahead > time.Minute {
			t.Errorf("the guard is %v ahead of the clock", ahead)
		}
	})
}

// The former time survives restarts and the correction of the clock, until the operator confirms that.
func TestFormerTime(t *testing.T) {
	const day = 24 * time.Hour
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(20 * 365 * day) // the clock of the test begins in 2000
		confirm := func(offset time.Duration) func(*Guard) {
			return func(g *Guard) { g.Observe(time.Now().Add(offset)) }
		}
		for i, step := range []struct {
			offset time.Duration
			do     func(*Guard)
			want   []time.Duration
		}{
			{-3000 * day, confirm(-3000 * day), []time.Duration{-3000 * day}},
			{0, confirm(0), []time.Duration{0}}, // a clock that was never set is forgotten
			{3 * day, confirm(3 * day), []time.Duration{3 * day}},
			{0, confirm(0), []time.Duration{0}},
			{-1000 * day, confirm(-1000 * day), []time.Duration{-1000 * day, 0}},
			{-1000 * day, confirm(-1000 * day), []time.Duration{-1000 * day, 0}},
			{0, confirm(0), []time.Duration{0, 0}},
			{90 * day, confirm(90 * day), []time.Duration{90 * day, 0}},
			{0, func(g *Guard) { mustTrust(t, g) }, []time.Duration{0}},
		} {
			runGuard(t, dir, step.offset, nil, func(g *Guard) {
				step.do(g)
				time.Sleep(2 * checkInterval)
			})
			var got []time.Duration
			for _, at := range TrustedTimes(dir) {
				got = append(got, time.Until(at).Round(day))
			}
			if !slices.Equal(got, step.want) {
				t.Errorf("step %d: the times are off by %v, want %v", i, got, step.want)
			}
		}
	})
}

// A clock that has gone back raises the alarm, even if a second clock with a dead battery agrees.
func TestJumpBackRaisesAlarm(t *testing.T) {
	const back = -3 * 365 * 24 * time.Hour
	for name, agrees := range map[string]bool{"alone": false, "two dead batteries": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				boot := func(offset time.Duration, trust bool) (alarms int) {
					runGuard(t, dir, offset, nil, func(g *Guard) {
						if agrees {
							g.Observe(time.Now().Add(offset))
						}
						if trust {
							mustTrust(t, g)
						}
						time.Sleep(2 * checkInterval)
						alarms = len(g.Findings("h"))
					})
					return alarms
				}

				for i, step := range []struct {
					offset time.Duration
					trust  bool
					want   int
				}{
					{0, false, 0},
					{-10 * time.Minute, false, 0},
					{back, false, 1},
					{back, false, 1},
					{0, false, 0}, // the correction needs no command
					{back, true, 0},
					{back, false, 0},
				} {
					if got := boot(step.offset, step.trust); got != step.want {
						t.Errorf("step %d: got %d alarms, want %d", i, got, step.want)
					}
				}
			})
		})
	}
}
