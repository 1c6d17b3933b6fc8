package clock

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file polls the clocks of the other machines and maintains their median, so that the others
// outvote one wrong wall clock. hlc.Median has the rules. Only the goroutine of Clock.Run updates
// the median, which it publishes through an atomic pointer.

const (
	// The arbitrator is polled less often, because each request opens a new connection.
	hostClockInterval, arbitratorClockInterval = 2 * time.Second, 10 * time.Second
	// requestTimeout bounds one round of polling. It allows for connecting to a distant arbitrator.
	requestTimeout = 8 * time.Second
	// After a start, HLC timestamps wait at most initialClockTimeout for other clocks, which is about
	// as long as an election. Meanwhile hosts are polled often, as connections are still being set up.
	initialClockTimeout, initialClockInterval = time.Second, 20 * time.Millisecond
)

// Remote reads the clock of another machine with peer.CallClock.
type Remote func(context.Context) ([]byte, error)

// Remotes holds clocks by dnode. The arbitrator has the key zero.
type Remotes map[id.Host]Remote

// readings holds the results of polling Remotes.
type readings map[id.Host]hlc.Reading

// Clock is the median of the wall clocks of this host, the other hosts and the arbitrator. HLC
// timestamps follow it through a Guard. Elections, commits and the order within a log do not
// depend on it.
//
// Clocks are read at different moments, so they are compared as offsets (hlc.Offset) from this
// process's monotonic clock. The correction is the amount that Now adds to the local wall clock.
type Clock struct {
	wall       func() time.Time
	hosts      func() Remotes
	arbitrator func() Remotes // returns at most one
	log        *slog.Logger
	start      time.Time                                     // zero point of the monotonic time
	onStep     func(median hlc.Offset, others []hlc.Reading) // called by Run before it publishes a median

	median         atomic.Pointer[hlc.Median] // nil until settled
	lastReadings   atomic.Pointer[readings]   // of each host, however old; written by pollHosts
	settled        chan struct{}              // closed once there is a median
	needArbitrator atomic.Bool                // the other hosts do not confirm this clock, so ask the arbitrator
	correcting     bool                       // the last log message said that a correction applies; owned by Run
}

// New returns a Clock. wall reads the local wall clock. hosts and arbitrator return the remote
// clocks to poll in each round. Now blocks until Run has started.
func New(wall func() time.Time, hosts, arbitrator func() Remotes, log *slog.Logger) *Clock {
	c := &Clock{
		wall: wall, hosts: hosts, arbitrator: arbitrator, log: log, start: time.Now(), settled: make(chan struct{}),
		onStep: func(hlc.Offset, []hlc.Reading) {},
	}
	c.lastReadings.Store(&readings{})
	return c
}

// Now returns the median time. It blocks until the first median is known, at most for the first
// second of Run.
func (c *Clock) Now() time.Time {
	if c.median.Load() == nil {
		<-c.settled
	}
	now, own := c.readLocal()
	return now.Add(c.median.Load().Correction(own))
}

// Skew returns the wall clock of another host minus the local one, or zero if it was never read. It is
// the smallest difference that the last round trip allows, so a slow link does not look like skew.
func (c *Clock) Skew(host id.Host) time.Duration {
	r, ok := (*c.lastReadings.Load())[host]
	if !ok {
		return 0
	}
	_, own := c.readLocal()
	return r.Nearest(own) - own
}

func (c *Clock) readLocal() (time.Time, hlc.Offset) {
	now := c.wall()
	return now, c.offsetOf(now)
}

// offsetOf returns t minus the monotonic time since the start. For a clock that shows t now, it
// stays constant unless that clock jumps.
func (c *Clock) offsetOf(t time.Time) hlc.Offset {
	return time.Duration(t.UnixNano()) - time.Since(c.start)
}

// Run updates the median until ctx ends. It polls the hosts and the arbitrator in separate
// goroutines, so that a timeout of one does not delay the other.
func (c *Clock) Run(ctx context.Context) error {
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
		// The first median waits until this clock is confirmed, all others have answered, or the deadline.
		waiting = waiting && !hlc.Confirmed(own, others) && len(others) < len(c.hosts())+len(c.arbitrator())
		if !waiting {
			c.step(others, time.Since(last))
		}
	}
}

// step publishes a new median, and logs when a correction of the local clock begins or ends.
func (c *Clock) step(others []hlc.Reading, elapsed time.Duration) {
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
		c.log.Warn("HLC timestamps no longer follow the local clock, which has jumped or differs from the other clocks; "+
			"run NTP on all machines",
			"ahead", -by.Round(time.Second))
	case by == 0 && c.correcting:
		c.log.Info("HLC timestamps follow the local clock again")
	}
	c.correcting = median.Correction(own) != 0
}

func (c *Clock) pollHosts(ctx context.Context, out chan<- []hlc.Reading) {
	for pause := time.Duration(0); loop.Pause(ctx, pause) == nil; {
		last := maps.Clone(*c.lastReadings.Load())
		maps.Copy(last, c.poll(ctx, c.hosts(), out))
		c.lastReadings.Store(&last)
		pause = loop.UntilTick(ctx, hostClockInterval)
		if c.median.Load() == nil {
			pause = initialClockInterval
		}
	}
}

// pollArbitrator polls the arbitrator's clock. It skips the request while the hosts agree,
// because the reading would not change the median.
func (c *Clock) pollArbitrator(ctx context.Context, out chan<- []hlc.Reading) {
	for pause := time.Duration(0); loop.Pause(ctx, pause) == nil; pause = arbitratorClockInterval {
		var clocks Remotes
		if c.needArbitrator.Load() {
			clocks = c.arbitrator()
		}
		c.poll(ctx, clocks, out)
	}
}

// poll reads the given clocks in parallel. It sends the successful readings to out, and returns them.
func (c *Clock) poll(ctx context.Context, clocks Remotes, out chan<- []hlc.Reading) readings {
	round, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var mu sync.Mutex // guards found
	found := readings{}
	var all sync.WaitGroup
	for host, call := range clocks {
		all.Go(func() {
			sent := time.Since(c.start)
			answer, err := call(round)
			if remote, parseErr := peer.ParseClock(answer); err == nil && parseErr == nil { // otherwise it is left out
				mu.Lock()
				defer mu.Unlock()
				// The clock was read between the request and the response, which bounds its offset.
				found[host] = hlc.Reading{Least: remote - time.Since(c.start), Most: remote - sent}
			}
		})
	}
	all.Wait()
	select {
	case out <- slices.Collect(maps.Values(found)):
	case <-ctx.Done():
	}
	return found
}
