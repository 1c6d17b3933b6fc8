package node

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	_ "time/tzdata" // statements name a time zone, and this machine may have no zone database

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file supplies a host's time in two layers. A clock is the median of the wall clocks of the
// cluster's machines. A clockGuard wraps it and withholds a jump ahead until a second clock
// confirms it. Package hlc has the rules of both; this file polls the other clocks and saves the
// trusted time. Both types publish their state through atomic pointers. See
// docs/internals/decisions/0024-clock-jumps.md.
//
// The end of the file resolves the host's time zone, which is independent of both layers.

const (
	// The arbitrator is polled less often, because each request opens a new connection.
	hostClockInterval, arbitratorClockInterval = 2 * time.Second, 10 * time.Second
	// clockRequestTimeout is the request timeout. It allows for connecting to a distant arbitrator.
	clockRequestTimeout = 8 * time.Second
	// After a start, HLC timestamps wait at most initialClockTimeout for other clocks, which is about
	// as long as an election. Meanwhile hosts are polled often, as connections are still being set up.
	initialClockTimeout, initialClockInterval = time.Second, 20 * time.Millisecond
)

// remoteClock reads the clock of another machine with peer.CallClock.
type remoteClock func(context.Context) ([]byte, error)

// clock is the median of the wall clocks of this host, the other hosts and the arbitrator. HLC
// timestamps follow it through a clockGuard. Elections, commits and the order within a log do not
// depend on it.
type clock struct {
	wall       func() time.Time
	hosts      func() []remoteClock
	arbitrator func() []remoteClock // returns at most one
	log        *slog.Logger
	start      time.Time
	onStep     func(median hlc.Offset, others []hlc.Reading) // called by run before it publishes a median

	median         atomic.Pointer[hlc.Median] // nil until settled
	settled        chan struct{}              // closed once there is a median
	needArbitrator atomic.Bool                // the other hosts do not confirm this clock, so ask the arbitrator
	correcting     bool                       // a correction was last logged as active; owned by run
}

func newClock(wall func() time.Time, hosts, arbitrator func() []remoteClock, log *slog.Logger) *clock {
	return &clock{
		wall: wall, hosts: hosts, arbitrator: arbitrator, log: log, start: time.Now(), settled: make(chan struct{}),
		onStep: func(hlc.Offset, []hlc.Reading) {},
	}
}

// Now returns the median time. It blocks until the first median is known, at most for the first
// second of run.
func (c *clock) Now() time.Time {
	if c.median.Load() == nil {
		<-c.settled
	}
	now, own := c.readLocal()
	return now.Add(c.median.Load().Correction(own))
}

func (c *clock) readLocal() (time.Time, hlc.Offset) {
	now := c.wall()
	return now, c.offsetOf(now)
}

// offsetOf returns t minus the monotonic time since the start. For a clock that shows t now, it
// stays constant unless that clock jumps.
func (c *clock) offsetOf(t time.Time) hlc.Offset {
	return time.Duration(t.UnixNano()) - time.Since(c.start)
}

// run updates the median until ctx ends. It polls the hosts and the arbitrator in separate
// goroutines, so that a timeout of one does not delay the other.
func (c *clock) run(ctx context.Context) error {
	fromHosts, fromArbitrator := make(chan []hlc.Reading), make(chan []hlc.Reading)
	var pollers sync.WaitGroup
	defer pollers.Wait()
	c.needArbitrator.Store(true)
	pollers.Go(func() { c.pollHosts(ctx, fromHosts) })
	pollers.Go(func() { c.pollArbitrator(ctx, fromArbitrator) })
	var hosts, arbitrator []hlc.Reading
	deadline, waiting := time.After(initialClockTimeout), true
	for last := time.Now(); ; last = time.Now() {
		select {
		case hosts = <-fromHosts:
		case arbitrator = <-fromArbitrator:
		case <-deadline:
			waiting = false
		case <-ctx.Done():
			c.step(nil, 0) // unblock callers of Now
			return nil
		}
		_, own := c.readLocal()
		c.needArbitrator.Store(!hlc.Confirmed(own, hosts))
		others := slices.Concat(hosts, arbitrator)
		if waiting = waiting && !hlc.Confirmed(own, others) && len(others) < len(c.hosts())+len(c.arbitrator()); !waiting {
			c.step(others, time.Since(last))
		}
	}
}

// step publishes a new median, and logs when a correction of the local clock begins or ends.
func (c *clock) step(others []hlc.Reading, elapsed time.Duration) {
	var median hlc.Median
	if last := c.median.Load(); last != nil {
		median = *last
	} else {
		defer close(c.settled)
	}
	_, own := c.readLocal()
	median = median.Step(own, others, elapsed)
	c.onStep(own+median.Correction(own), others)
	c.median.Store(&median)
	switch by := median.Correction(own); {
	case by != 0 && !c.correcting:
		c.log.Warn("HLC timestamps no longer follow the local clock, which has jumped or differs from the other clocks; run NTP on all machines", "ahead", -by.Round(time.Second))
	case by == 0 && c.correcting:
		c.log.Info("HLC timestamps follow the local clock again")
	}
	c.correcting = median.Correction(own) != 0
}

func (c *clock) pollHosts(ctx context.Context, out chan<- []hlc.Reading) {
	for pause := time.Duration(0); loop.Pause(ctx, pause) == nil; {
		c.poll(ctx, c.hosts(), out)
		if pause = hostClockInterval; c.median.Load() == nil {
			pause = initialClockInterval
		}
	}
}

// pollArbitrator polls the arbitrator's clock. It skips the request while the hosts agree,
// because the reading would not change the median.
func (c *clock) pollArbitrator(ctx context.Context, out chan<- []hlc.Reading) {
	for pause := time.Duration(0); loop.Pause(ctx, pause) == nil; pause = arbitratorClockInterval {
		var clocks []remoteClock
		if c.needArbitrator.Load() {
			clocks = c.arbitrator()
		}
		c.poll(ctx, clocks, out)
	}
}

// poll reads the given clocks in parallel and sends the successful readings to out.
func (c *clock) poll(ctx context.Context, clocks []remoteClock, out chan<- []hlc.Reading) {
	round, cancel := context.WithTimeout(ctx, clockRequestTimeout)
	defer cancel()
	readings := make([][]hlc.Reading, len(clocks))
	var all sync.WaitGroup
	for i, call := range clocks {
		all.Go(func() {
			sent := time.Since(c.start)
			answer, err := call(round)
			if remote, parseErr := peer.ParseClock(answer); err == nil && parseErr == nil { // otherwise it is left out
				readings[i] = []hlc.Reading{{Least: remote - time.Since(c.start), Most: remote - sent}}
			}
		})
	}
	all.Wait()
	select {
	case out <- slices.Concat(readings...):
	case <-ctx.Done():
	}
}

func (n *Node) hostClocks() (list []remoteClock) {
	for _, d := range n.host.View().Live() {
		if !d.UUID.IsZero() && d.UUID != n.host.Self() {
			list = append(list, func(ctx context.Context) ([]byte, error) { return n.net.Call(ctx, d.UUID, peer.CallClock, nil) })
		}
	}
	return list
}

func (n *Node) arbitratorClock() []remoteClock {
	view := n.host.View()
	at := view.Arbitrator.EndPoint
	if view.Index == 0 { // the first start
		at = n.config.Arbitrator
	}
	if at == "" {
		return nil
	}
	return []remoteClock{func(ctx context.Context) ([]byte, error) {
		return n.net.CallAddr(ctx, at, n.config.Secrets.Enrol, peer.CallClock, nil)
	}}
}

const (
	// clockFile holds the last trusted time, so that a restart can detect a jump.
	clockFile = "clock"
	// clockSaveInterval must be well below hlc.MaxJump, or a quick restart would look like a jump.
	clockSaveInterval = 5 * time.Minute
	// timesyncFile is touched by systemd-timesyncd at each synchronization; see systemd-timesyncd(8).
	// adjtimex(2) would also cover other time services, but the sandbox of the service forbids it.
	timesyncFile = "/run/systemd/timesync/synchronized"
	// clockCheckInterval is the interval at which run polls timesyncFile and updates the alarm.
	clockCheckInterval = time.Second
)

var clockMagic = checkfile.Magic{'T', 'A', 'R', 'C', 'L', 'C', 'K', '1'}

// A clockGuard supplies the time for decisions that cannot be undone: HLC
// timestamps, which never decrease, expiring rows, and purging the trash. It is the I/O shell
// around hlc.Guard, and is safe for concurrent use.
//
// The second clock that confirms a jump may be that of another host or of the
// arbitrator, that of a pipe's sink, systemd-timesyncd, or the operator
// (ALTER CLUSTER TRUST CLOCK).
type clockGuard struct {
	clock        *clock
	timesyncPath string
	path         string
	log          *slog.Logger

	state    atomic.Pointer[hlc.Guard]
	jump     atomic.Pointer[string] // describes the unconfirmed jump; nil if there is none
	trustEnd atomic.Int64           // when JustTrusted ends, in nanoseconds since clock.start
	sinkEnd  atomic.Int64           // until when a pipe's sink contradicts a jump; like trustEnd
}

// newClockGuard loads the last trusted time from dir. Without one, the guard
// trusts the first reading of c. Call it before c runs.
func newClockGuard(c *clock, dir string, log *slog.Logger) *clockGuard {
	g := &clockGuard{clock: c, timesyncPath: timesyncFile, path: filepath.Join(dir, clockFile), log: log}
	var state hlc.Guard
	if b, err := checkfile.Read(g.path, clockMagic); err == nil && len(b) == 8 {
		state = hlc.Trusting(c.offsetOf(hlc.Timestamp(binary.BigEndian.Uint64(b)).Time()))
	} else if !errors.Is(err, fs.ErrNotExist) {
		log.Warn("cannot read the last trusted time; trusting the current clock", "file", g.path, "bytes", len(b), "err", err)
	}
	g.state.Store(&state)
	c.onStep = g.step
	return g
}

// Now returns the cluster's median time, without any unconfirmed jump ahead.
func (g *clockGuard) Now() time.Time {
	now := g.clock.Now()
	return now.Add(-g.state.Load().Excess(g.clock.offsetOf(now)))
}

// Excess returns the size of the unconfirmed jump ahead, or zero if there is none.
func (g *clockGuard) Excess() time.Duration {
	return g.state.Load().Excess(g.clock.offsetOf(g.clock.Now()))
}

// Trusted returns the last trusted time plus the time that has elapsed since. Unlike Now,
// it also ignores an unconfirmed jump back. After an outage it is behind the real time, so a
// deadline must add Excess.
func (g *clockGuard) Trusted() time.Time {
	now := g.clock.Now()
	return now.Add(g.state.Load().Trusted() - g.clock.offsetOf(now))
}

// Observe reports that an independent clock shows t now.
func (g *clockGuard) Observe(t time.Time) {
	other := g.clock.offsetOf(t)
	g.step(g.clock.offsetOf(g.clock.Now()), []hlc.Reading{{Least: other, Most: other}})
}

// ObserveSink is Observe for the clock of a pipe's sink. If that clock is far behind, Trust
// refuses a jump for the next minute.
func (g *clockGuard) ObserveSink(t time.Time) {
	if g.Observe(t); g.clock.Now().Sub(t) > hlc.MaxJump {
		g.sinkEnd.Store(int64(time.Since(g.clock.start) + time.Minute))
	}
}

// Trust confirms the current time; run saves it within clockCheckInterval. It implements ALTER CLUSTER TRUST CLOCK.
// It also lowers a trusted time that is ahead, which undoes the confirmation of a wrong clock.
func (g *clockGuard) Trust() error {
	if g.Excess() > 0 && int64(time.Since(g.clock.start)) < g.sinkEnd.Load() {
		// HLC timestamps never decrease, so a wrong confirmation would stop the pipe for the length of the jump.
		return &sql.Error{Code: sql.CodeOutOfRange, Text: "TRUST CLOCK refused: the sink of a pipe shows a much earlier time than this host; " +
			"correct the wrong clock, or run STOP PIPE and try again after a minute"}
	}
	g.Observe(g.clock.Now())
	g.trustEnd.Store(int64(time.Since(g.clock.start) + time.Minute))
	return nil
}

// JustTrusted reports whether Trust was called within the last minute. The minute lets a
// leader that is elected just afterwards see the confirmation.
func (g *clockGuard) JustTrusted() bool { return int64(time.Since(g.clock.start)) < g.trustEnd.Load() }

// step advances the guard with the cluster's median clock and the readings of other clocks.
func (g *clockGuard) step(median hlc.Offset, others []hlc.Reading) {
	for {
		old := g.state.Load()
		if next := old.Step(median, others); g.state.CompareAndSwap(old, &next) {
			return
		}
	}
}

// run reads the last synchronization of systemd-timesyncd, reports jumps and saves the trusted time,
// until ctx ends.
func (g *clockGuard) run(ctx context.Context) error {
	var saved time.Time
	for range loop.NowAndEvery(ctx, clockCheckInterval) {
		if info, err := os.Stat(g.timesyncPath); err == nil { // the file exists only after a synchronization
			g.Observe(info.ModTime())
		}
		// Save before the alarm ends, so that it does not return after a crash. A failed save is
		// repeated after clockSaveInterval.
		now := g.clock.Now().UTC()
		excess := g.state.Load().Excess(g.clock.offsetOf(now))
		changed := (excess > 0) != (g.jump.Load() != nil)
		// The trusted time moves as time passes, and in either direction when a jump is confirmed.
		if trusted := g.Trusted().Round(0); changed || trusted.Sub(saved).Abs() >= clockSaveInterval {
			saved = trusted
			if err := checkfile.Write(g.path, clockMagic, binary.BigEndian.AppendUint64(nil, uint64(hlc.At(trusted)))); err != nil {
				g.log.Warn("cannot save the last trusted time; the next start may report a clock jump", "err", err)
			}
		}
		if changed {
			g.report(now, excess)
		}
	}
	return nil
}

// report raises the CLOCK_JUMP alarm if excess is positive, and clears it otherwise. It logs the change.
func (g *clockGuard) report(now time.Time, excess time.Duration) {
	from, to := now.Add(-excess).Format(time.RFC3339), now.Format(time.RFC3339)
	if excess == 0 {
		g.log.Info("clock is trusted again", "clock", to)
		g.jump.Store(nil)
		return
	}
	g.log.Warn("clock jumped ahead and no second clock confirms it; write timestamps continue from the last trusted time", "trusted", from, "clock", to)
	g.jump.Store(new(fmt.Sprintf("its clock went from %s to %s, and no second clock confirms the new time", from, to)))
}

// findings returns the alarm for an unconfirmed jump on the named host.
func (g *clockGuard) findings(host string) []alarm.Finding {
	jump := g.jump.Load()
	if jump == nil {
		return nil
	}
	return []alarm.Finding{{
		Code: alarm.ClockJump, Object: host, Description: *jump,
		Action: "run date on that host. If the time is wrong, correct it. If it is right (for example, the host was switched off), run ALTER CLUSTER TRUST CLOCK there",
	}}
}

// Zone returns the time zone that applies to timestamps without an explicit zone.
func Zone(c conf.Config) (*time.Location, error) {
	if c.Timezone == "" {
		return machineZone("/etc/localtime"), nil
	}
	zone, err := time.LoadLocation(c.Timezone)
	if err != nil {
		return nil, fmt.Errorf("unknown timezone %s (expected a name such as Europe/Berlin): %w", c.Timezone, err)
	}
	return zone, nil
}

// machineZone returns this machine's time zone under its own name, if the name can be determined.
// Otherwise the zone is named "Local".
func machineZone(link string) *time.Location {
	name, set := os.LookupEnv("TZ")
	if !set {
		target, _ := os.Readlink(link) // fails if the file is not a symbolic link
		if _, name, set = strings.Cut(target, "zoneinfo/"); !set {
			return time.Local
		}
	}
	if name == "Etc/UTC" {
		return time.UTC
	}
	if name, err := conf.ZoneName(strings.TrimPrefix(name, ":")); err == nil {
		if zone, err := time.LoadLocation(name); err == nil {
			return zone
		}
	}
	// If TZ is a path, time.Local is named after it, and other hosts cannot load that name.
	if data, err := os.ReadFile(strings.TrimPrefix(name, ":")); err == nil {
		if zone, err := time.LoadLocationFromTZData("Local", data); err == nil {
			return zone
		}
	}
	return time.Local
}
