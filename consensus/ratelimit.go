package consensus

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/rate"
)

// This file limits the total rate at which this host sends snapshots, and lowers it while they slow
// down writes. All transfers and proposals of a Host share one limiter, which has its own mutex.

const (
	// minSnapshotRate is the minimum transfer rate in bytes per second, however slow writes are. It
	// ensures that every transfer ends: a terabyte takes at most six days. On a slower link, linkPause
	// applies too.
	minSnapshotRate = 2e6
	// ordinaryRate is the maximum rate of a move in bytes per second.
	ordinaryRate = 30e6
	// maxLinkPause limits linkPause, because a long round trip may also be due to a lost connection.
	maxLinkPause = time.Second
	// rateWindow is the interval at which the rate is adjusted. Most writes take far less.
	rateWindow = 500 * time.Millisecond
	// rateDecrease multiplies the rate after a window in which writes were too slow.
	rateDecrease = 0.7
	// rateIncrease multiplies the rate after a window in which their latency was harmless.
	rateIncrease = 1.25
	// baselineDelay is the time after the last chunk until writes count towards the baseline
	// latency again. Until then, the transferred data may still be being written to disk.
	baselineDelay = 10 * time.Second
	// rateCredit is the unused time that a receiver may make up for. It covers the round trip
	// between two requests.
	rateCredit = 20 * time.Millisecond
	// baselineWindows is the number of windows in the baseline. The last 20 s are the best
	// predictor of the cluster's load.
	baselineWindows = 40
)

// rateProfile sets how much a transfer may slow down writes.
type rateProfile struct {
	initialRate, step float64       // in bytes per second; step is added after a window with tolerated latency
	harmless          time.Duration // write latency that is accepted whatever the baseline is
	tolerance         float64       // a higher latency is tolerated up to this multiple of the baseline
}

var (
	// urgentProfile is for copies that protect data. Restoring a second copy matters more than a
	// latency that no collector notices. The harmless latency is a mean, chosen for a p99 below 100 ms.
	urgentProfile = rateProfile{initialRate: 7.5e6, step: 1.5e6, harmless: 50 * time.Millisecond, tolerance: 1.5}
	// backgroundProfile is for a move, during which no data is at risk. It must keep p99 latency
	// within 1.5 times the baseline, and p99 rises sooner than the measure that rateLimiter uses.
	backgroundProfile = rateProfile{initialRate: minSnapshotRate, step: 0.6e6, tolerance: 1.25}
)

// rateLimiter is an adaptive rate limiter for outgoing snapshots. It spreads chunks evenly over time,
// and lowers the rate while write latency exceeds both the profile's harmless latency and the baseline
// measured without a transfer. It ignores the cause: a transfer uses the network, two disks and two
// CPUs, and any of them can delay a write.
//
// The latency measure is the mean of the write durations d, weighted by themselves: sum(d²) / sum(d).
// One stall thus weighs as much as the writes queued behind it, and the measure does not depend on
// the number of writes.
//
// The rate rises and falls in turn, so it keeps returning to one that the writes tolerate. Above
// ordinaryRate it stays within twice the measured throughput. A limit far above the speed of the
// link would take too long to fall.
type rateLimiter struct {
	bytesPerSecond uint64 // the configured limit for sent bytes; it applies beside the adaptive rate

	mu struct {
		sync.Mutex
		bucket    rate.Bucket // its burst size is rateCredit
		rate      float64     // bytes per second; zero if no transfer has started
		profile   rateProfile // of the most urgent transfer
		urgentAt  time.Time   // time of the last request with urgentProfile
		sent      time.Time   // when the last byte was sent
		exhausted bool        // writes were too slow in the last window, and the rate is at its minimum
		window    struct {
			since        time.Time
			workBytes    float64 // passed to takeWork
			sum, squares float64 // of the write durations, in seconds
		}
		baseline struct {
			latencies [baselineWindows]float64 // a ring, in seconds
			windows   int                      // total number of windows recorded
		}
	}
}

// take reserves n bytes and returns the delay until they may be sent. Zero or less means now.
func (l *rateLimiter) take(n int, profile rateProfile) time.Duration {
	return l.takeWork(n, n, profile)
}

// takeWork is take for a task that burdens the host like workBytes of a snapshot, but sends only sentBytes.
func (l *rateLimiter) takeWork(workBytes, sentBytes int, profile rateProfile) time.Duration {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.adjustLocked(now)

	if profile == urgentProfile {
		l.mu.urgentAt = now
	}
	// Transfers share one rate, so the urgent profile wins until baselineDelay after its last use.
	if profile == urgentProfile || now.Sub(l.mu.urgentAt) >= baselineDelay {
		l.mu.profile = profile
	}

	if l.mu.rate == 0 {
		l.mu.rate, l.mu.bucket = l.mu.profile.initialRate, rate.Bucket{}
		l.mu.bucket.Take(now, rateCredit) // a new transfer has no time to make up for
	}

	// The bucket counts time: n bytes cost n/rate seconds, so 1 MB at 10 MB/s costs 100 ms. The
	// caller waits for the remaining cost of earlier chunks. Its own chunk delays the next caller.
	delay := l.mu.bucket.Debt(now) - rateCredit
	seconds := max(float64(workBytes)/l.mu.rate, float64(sentBytes)/float64(l.bytesPerSecond))
	l.mu.bucket.Take(now, time.Duration(seconds*float64(time.Second)))
	l.mu.sent = now.Add(delay)
	l.mu.window.workBytes += float64(workBytes)
	return delay
}

// linkPause returns the least delay before the next response to a receiver. roundTrip is the time from
// the previous response to its next request. The minimum rate can saturate a slow link, so a transfer that
// still slows down writes leaves the link idle for half of the time.
func (l *rateLimiter) linkPause(roundTrip time.Duration) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.mu.exhausted {
		return 0
	}
	return min(roundTrip, maxLinkPause)
}

// profileFor returns the profile for a snapshot of a group that this host leads. It is
// backgroundProfile if the group has at least two data voters and all of them are in sync.
func profileFor(s Status) rateProfile {
	voters := 0
	for _, m := range s.Members {
		if m.Witness || m.Learner {
			continue
		}
		voters++
		if m.Role != RoleMaster && m.Role != RoleSlave {
			return urgentProfile
		}
	}

	if voters < 2 {
		return urgentProfile
	}
	return backgroundProfile
}

// Throttle blocks until bytes may be read by a background task that must yield to writes. It
// shares its rate limit with the snapshots that this host sends.
func (h *Host) Throttle(ctx context.Context, bytes int) error {
	return h.ThrottleWork(ctx, bytes, bytes)
}

// ThrottleWork is like Throttle, for a task that sends less than it reads or computes. workBytes counts
// towards the rate that protects writes, and sentBytes towards Config.SnapshotBytesPerSecond.
func (h *Host) ThrottleWork(ctx context.Context, workBytes, sentBytes int) error {
	if err := h.lull.Yield(ctx, nil); err != nil {
		return err
	}
	return loop.Pause(ctx, h.limiter.takeWork(workBytes, sentBytes, urgentProfile))
}

// observeWrite records the latency of a write that this host led, from proposal to apply.
func (l *rateLimiter) observeWrite(took time.Duration) {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.adjustLocked(now)
	l.mu.window.sum += took.Seconds()
	l.mu.window.squares += took.Seconds() * took.Seconds()
}

// adjustLocked adjusts the rate or the baseline and starts a new window, if the current one is over.
func (l *rateLimiter) adjustLocked(now time.Time) {
	w, baseline := &l.mu.window, &l.mu.baseline
	if w.since.IsZero() {
		w.since = now
	}
	if now.Sub(w.since) < rateWindow {
		return
	}

	// latency is the measure of rateLimiter, in seconds. Writes of 2 ms each give 2 ms. Fifty
	// of them and one stall of 100 ms give (50·2² + 100²) / 200 = 51 ms.
	var latency float64
	if w.sum > 0 {
		latency = w.squares / w.sum
	}

	profile, ceiling := l.mu.profile, ordinaryRate
	if profile == urgentProfile {
		throughput := w.workBytes / now.Sub(w.since).Seconds()
		ceiling = max(ceiling, 2*throughput)
	}

	w.since, w.sum, w.squares = now, 0, 0
	w.workBytes, l.mu.exhausted = 0, false

	switch {
	case now.Sub(l.mu.sent) >= baselineDelay:
		// No transfer is running, so this window shows the normal write latency.
		l.mu.rate = 0
		if latency > 0 {
			baseline.latencies[baseline.windows%baselineWindows] = latency
			baseline.windows++
		}
	case l.mu.rate == 0: // take sets the rate when the next transfer starts
	case latency <= profile.harmless.Seconds(): // includes a window without writes
		l.mu.rate = min(l.mu.rate*rateIncrease, ceiling)
	case baseline.windows == 0: // no baseline yet
		l.mu.rate = urgentProfile.initialRate
	case latency <= profile.tolerance*l.baselineLocked():
		l.mu.rate = min(l.mu.rate+profile.step, ceiling)
	default:
		l.mu.rate = max(l.mu.rate*rateDecrease, minSnapshotRate)
		l.mu.exhausted = l.mu.rate == minSnapshotRate
	}
}

// baselineLocked returns the baseline latency. It uses the median, so that a single stall in the
// baseline does not mask the effect of a transfer.
func (l *rateLimiter) baselineLocked() float64 {
	latencies := l.mu.baseline.latencies // sort a copy
	n := min(l.mu.baseline.windows, baselineWindows)
	slices.Sort(latencies[:n])
	return latencies[n/2]
}
