package clock

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file protects a host from a clock that jumps ahead. The host keeps a trusted time, which
// advances with the monotonic clock and is saved across restarts. A large jump beyond it is
// withheld, and raises an alarm, until a second clock confirms it. A large jump back only raises the alarm.
// Any goroutine may update the state by compare-and-swap; only Guard.Run writes the files and the alarm.
//
// For example, just after an unconfirmed jump of the median clock on 10 May:
//
//	jump    Clock.Now   Guard.Now   Guard.Trusted   Guard.Excess
//	ahead   17 May      10 May      10 May          7 days
//	back     3 May       3 May      10 May          0

const (
	// saveInterval must be well below hlc.MaxJump, or a quick restart would look like a jump.
	saveInterval = 5 * time.Minute
	// timesyncFile is touched by systemd-timesyncd at each synchronization; see systemd-timesyncd(8).
	// adjtimex(2) would also cover other time services, but the sandbox of the service forbids it.
	timesyncFile = "/run/systemd/timesync/synchronized"
	// checkInterval is the interval at which Run polls timesyncFile and updates the alarm.
	checkInterval = time.Second
)

// A Guard supplies the time for decisions that cannot be undone: HLC
// timestamps, which never decrease, expiring rows, and purging the trash. It is safe for
// concurrent use.
//
// After an outage this time can be days behind, so it must never become the timestamp of a row.
// It therefore has the type hlc.Timestamp. Rows and NOW take a time.Time from the wall clock.
//
// The second clock that confirms a jump may be that of another host or of the
// arbitrator, that of a pipe's sink, systemd-timesyncd, or the operator
// (ALTER CLUSTER TRUST CLOCK).
type Guard struct {
	clock        *Clock
	timesyncPath string
	dir          string // holds the last trusted time
	log          *slog.Logger

	state atomic.Pointer[hlc.Guard] // the trusted time
	jump  atomic.Pointer[string]    // describes the jump that raises the alarm; nil if there is none

	// Two deadlines for the operator's confirmation (Trust), in nanoseconds since clock.start.
	justTrustedUntil atomic.Int64 // a minute after the last confirmation
	refuseTrustUntil atomic.Int64 // a minute after a pipe's sink showed a much earlier time
}

// NewGuard loads the last trusted time from dir. Without one, the guard
// trusts the first reading of c. Call it before c runs.
func NewGuard(c *Clock, dir string, log *slog.Logger) *Guard {
	g := &Guard{clock: c, timesyncPath: timesyncFile, dir: dir, log: log}
	var state hlc.Guard
	if trusted, err := readTime(filepath.Join(dir, fileName)); err == nil {
		state = hlc.Trusting(c.offsetOf(trusted))
	} else if !errors.Is(err, fs.ErrNotExist) {
		log.Warn("cannot read the last trusted time; trusting the current clock", "err", err)
	}
	g.state.Store(&state)
	c.onStep = g.step
	return g
}

// Now returns the cluster's median time, without any unconfirmed jump ahead.
func (g *Guard) Now() hlc.Timestamp {
	now := g.clock.Now()
	return hlc.At(now.Add(-g.state.Load().Excess(g.clock.offsetOf(now))))
}

// Excess returns the size of the unconfirmed jump ahead, or zero if there is none.
func (g *Guard) Excess() time.Duration {
	return g.state.Load().Excess(g.clock.offsetOf(g.clock.Now()))
}

// Trusted returns the last trusted time plus the time that has elapsed since. Unlike Now,
// it also ignores an unconfirmed jump back. After an outage it is behind the real time, so a
// deadline must add Excess.
func (g *Guard) Trusted() hlc.Timestamp {
	now := g.clock.Now()
	return hlc.At(now.Add(g.state.Load().Trusted() - g.clock.offsetOf(now)))
}

// InDoubt reports whether this host's clock may be wrong by more than hlc.MaxJump: it has jumped that far, the median
// overrules it, or no other host confirms it while one contradicts it.
func (g *Guard) InDoubt() bool {
	now := g.clock.Now()
	hasJumped := g.jump.Load() != nil || (g.state.Load().Trusted()-g.clock.offsetOf(now)).Abs() > hlc.MaxJump
	if hasJumped || now.Sub(g.clock.wall()).Abs() > hlc.MaxJump {
		return true
	}

	others := *g.clock.lastReadings.Load()
	for host := range others {
		if g.clock.Skew(host).Abs() <= hlc.MaxJump {
			return false
		}
	}
	return len(others) > 0
}

// Observe reports that an independent clock shows t now.
func (g *Guard) Observe(t time.Time) {
	other := g.clock.offsetOf(t)
	g.step(g.clock.offsetOf(g.clock.Now()), []hlc.Reading{{Least: other, Most: other}})
}

// ObserveSink is Observe for the clock of a pipe's sink. If that clock is far behind, Trust
// refuses a jump for the next minute.
func (g *Guard) ObserveSink(t time.Time) {
	g.Observe(t)
	if g.clock.Now().Sub(t) > hlc.MaxJump {
		g.refuseTrustUntil.Store(int64(time.Since(g.clock.start) + time.Minute))
	}
}

// Trust confirms the current time; Run saves it within checkInterval. It implements ALTER CLUSTER TRUST CLOCK.
// It also lowers a trusted time that is ahead, which undoes the confirmation of a wrong clock.
func (g *Guard) Trust() error {
	if g.Excess() > 0 && int64(time.Since(g.clock.start)) < g.refuseTrustUntil.Load() {
		// HLC timestamps never decrease, so a wrong confirmation would stop the pipe for the length of the jump.
		return &sql.Error{
			Code: errcode.OutOfRange,
			Text: "TRUST CLOCK refused: the sink of a pipe shows a much earlier time than this host; " +
				"correct the wrong clock, or run STOP PIPE and try again after a minute",
		}
	}
	g.Observe(g.clock.Now())
	g.justTrustedUntil.Store(int64(time.Since(g.clock.start) + time.Minute))
	return nil
}

// JustTrusted reports whether Trust was called within the last minute. The minute lets a
// leader that is elected just afterwards see the confirmation.
func (g *Guard) JustTrusted() bool {
	return int64(time.Since(g.clock.start)) < g.justTrustedUntil.Load()
}

// step advances the guard with the cluster's median clock and the readings of other clocks.
func (g *Guard) step(median hlc.Offset, others []hlc.Reading) {
	for {
		old := g.state.Load()
		if next := old.Step(median, others); g.state.CompareAndSwap(old, &next) {
			return
		}
	}
}

// Run reads the last synchronization of systemd-timesyncd, reports jumps and saves the trusted time,
// until ctx ends.
func (g *Guard) Run(ctx context.Context) error {
	var saved, former time.Time
	for range loop.NowAndEvery(ctx, checkInterval) {
		if info, err := os.Stat(g.timesyncPath); err == nil { // the file exists only after a synchronization
			g.Observe(info.ModTime())
		}

		// The trusted time moves as time passes, and in either direction when a jump is confirmed. Save it before
		// the alarm ends, so that the alarm does not return after a crash. A failed save is repeated after saveInterval.
		now, trusted := g.clock.Now(), g.Trusted().Time()
		if trusted.Sub(saved).Abs() >= saveInterval {
			saved = trusted
			if err := saveTrusted(g.dir, trusted); err != nil {
				g.log.Warn("cannot save the last trusted time; the next start may report a clock jump", "err", err)
			}
			former = readFormer(g.dir)
		}
		if g.JustTrusted() {
			former = time.Time{}
			if err := forgetFormer(g.dir); err != nil {
				g.log.Warn("cannot remove the former time; certificates still cover it", "err", err)
			}
		}

		// An outage explains a jump ahead, but never a jump back, even if a second clock agrees.
		if former.Sub(now) > hlc.MaxJump {
			g.report(former, now)
		} else {
			g.report(trusted, now)
		}
	}
	return nil
}

// report raises the CLOCK_SKEW alarm while the clock is more than hlc.MaxJump away from the expected time,
// and clears it otherwise. It logs each change.
func (g *Guard) report(expected, now time.Time) {
	jumped := now.Sub(expected).Abs() > hlc.MaxJump
	if jumped == (g.jump.Load() != nil) {
		return
	}

	from, to := expected.UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339)
	switch {
	case !jumped:
		g.log.Info("clock is trusted again", "clock", to)
		g.jump.Store(nil)
	case now.Before(expected):
		g.log.Warn("clock jumped back", "trusted", from, "clock", to)
		g.jump.Store(new(fmt.Sprintf("its clock went back from %s to %s", from, to)))
	default:
		g.log.Warn("clock jumped ahead and no second clock confirms it; write timestamps continue from the last trusted time",
			"trusted", from, "clock", to)
		g.jump.Store(new(fmt.Sprintf("its clock went from %s to %s, and no second clock confirms the new time", from, to)))
	}
}

// Findings returns the alarm for a jump of the clock on the named host.
func (g *Guard) Findings(host string) []alarm.Finding {
	jump := g.jump.Load()
	if jump == nil {
		return nil
	}
	return []alarm.Finding{{
		Code: alarm.ClockSkew, Object: host, Description: *jump,
		Action: "run date on that host. If the time is wrong, correct it. " +
			"If it is right (for example, the host was switched off), run ALTER CLUSTER TRUST CLOCK there",
	}}
}
