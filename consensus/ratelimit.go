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
	// ordinaryRate is the maximum rate in bytes per second, except for snapshots of under-replicated data.
	ordinaryRate = 30e6
	// maxLinkPause limits linkPause, because a long round trip may also be due to a lost connection.
	maxLinkPause = time.Second
	// rateWindow is the interval at which the rate is adjusted. Most writes take far less.
	rateWindow = 500 * time.Millisecond
	// rateDecrease multiplies the rate after a window in which writes were too slow.
	rateDecrease = 0.7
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

// rateProfile sets how much a snapshot transfer may slow down writes.
type rateProfile struct {
	initial, increase float64 // initial rate and increase per good window, as fractions of ordinaryRate
	tolerance         float64 // accepted write latency, as a multiple of the baseline
}

func (p rateProfile) initialRate() float64 { return max(p.initial*ordinaryRate, minSnapshotRate) }

var (
	// urgentProfile is for under-replicated data. It goes from the minimum to ordinaryRate in
	// about ten seconds.
	urgentProfile = rateProfile{initial: 0.25, increase: 0.05, tolerance: 1.5}
	// backgroundProfile is for a move, during which no data is at risk. It must keep p99 latency
	// within 1.5 times the baseline, and p99 rises sooner than the measure that rateLimiter uses
	// (docs/benchmarks).
	backgroundProfile = rateProfile{increase: 0.02, tolerance: 1.25}
)

// rateLimiter is an adaptive rate limiter for outgoing snapshots. It spreads chunks evenly over time,
// and lowers the rate while write latency exceeds the baseline measured without a transfer. It
// ignores the cause: a transfer uses the network, two disks and two CPUs, and any of them can
// delay a write.
//
// The latency measure is the expected wait of a request that arrives during a write:
// sum(d²) / (2·sum(d)) over the write durations d. One stall thus weighs as much as the writes
// queued behind it, and the measure does not depend on the number of writes.
//
// Between the minimum and the maximum, the rate increases additively and decreases
// multiplicatively (AIMD), so it keeps returning to a rate that the writes tolerate. Above
// ordinaryRate it increases by a fraction of itself, and stays within twice the measured throughput.
// A limit far above the speed of the link would take too long to fall.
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
			chunkBytes   float64 // passed to takeChunk
			sum, squares float64 // of the write durations, in seconds
		}
		baseline struct {
			waits   [baselineWindows]float64 // ring of baseline latencies, in seconds
			windows int                      // total number of windows recorded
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
		l.mu.rate, l.mu.bucket = l.mu.profile.initialRate(), rate.Bucket{}
		l.mu.bucket.Take(now, rateCredit) // a new transfer has no time to make up for
	}
	// The bucket counts time: n bytes cost n/rate seconds, so 1 MB at 10 MB/s costs 100 ms. The
	// caller waits for the remaining cost of earlier chunks. Its own chunk delays the next caller.
	delay := l.mu.bucket.Debt(now) - rateCredit
	seconds := max(float64(workBytes)/l.mu.rate, float64(sentBytes)/float64(l.bytesPerSecond))
	l.mu.bucket.Take(now, time.Duration(seconds*float64(time.Second)))
	l.mu.sent = now.Add(delay)
	return delay
}

// takeChunk is take for a chunk of a snapshot.
func (l *rateLimiter) takeChunk(n int, profile rateProfile) time.Duration {
	delay := l.take(n, profile)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.window.chunkBytes += float64(n)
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
		if voters++; m.Role != RoleMaster && m.Role != RoleSlave {
			return urgentProfile
		}
	}
	if voters < 2 {
		return urgentProfile
	}
	return backgroundProfile
}

// Throttle blocks until bytes may be read by a background task that must not slow down writes. It
// shares its rate limit with the snapshots that this host sends.
func (h *Host) Throttle(ctx context.Context, bytes int) error {
	return h.ThrottleWork(ctx, bytes, bytes)
}

// ThrottleWork is like Throttle, for a task that sends less than it reads or computes. workBytes counts
// towards the rate that protects writes, and sentBytes towards Config.SnapshotBytesPerSecond.
func (h *Host) ThrottleWork(ctx context.Context, workBytes, sentBytes int) error {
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
	// wait is the latency measure of rateLimiter, in seconds. Writes of 2 ms each give 1 ms. Fifty
	// of them and one stall of 100 ms give (50·2² + 100²) / (2·200) = 25.5 ms.
	var wait float64
	if w.sum > 0 {
		wait = w.squares / 2 / w.sum
	}
	throughput := w.chunkBytes / now.Sub(w.since).Seconds()
	w.since, w.sum, w.squares = now, 0, 0
	w.chunkBytes, l.mu.exhausted = 0, false
	switch {
	case now.Sub(l.mu.sent) >= baselineDelay:
		// No transfer is running, so this window shows the normal write latency.
		l.mu.rate = 0
		if wait > 0 {
			baseline.waits[baseline.windows%baselineWindows] = wait
			baseline.windows++
		}
	case l.mu.rate == 0: // take sets the rate when the next transfer starts
	case wait == 0: // no writes to yield to
		l.increaseLocked(urgentProfile.increase, throughput)
	case baseline.windows == 0: // no baseline yet
		l.mu.rate = urgentProfile.initialRate()
	case wait > l.mu.profile.tolerance*l.baselineLocked():
		l.mu.rate = max(l.mu.rate*rateDecrease, minSnapshotRate)
		l.mu.exhausted = l.mu.rate == minSnapshotRate
	default:
		l.increaseLocked(l.mu.profile.increase, throughput)
	}
}

// increaseLocked raises the rate after a good window, in which snapshots were sent with the given throughput.
func (l *rateLimiter) increaseLocked(fraction, throughput float64) {
	ceiling := ordinaryRate
	if l.mu.profile == urgentProfile {
		ceiling = max(ceiling, 2*throughput)
	}
	step := fraction * max(l.mu.rate, ordinaryRate)
	l.mu.rate = min(l.mu.rate+step, ceiling)
}

// baselineLocked returns the baseline latency. It uses the median, so that a single stall in the
// baseline does not mask the effect of a transfer.
func (l *rateLimiter) baselineLocked() float64 {
	waits := l.mu.baseline.waits // sort a copy
	n := min(l.mu.baseline.windows, baselineWindows)
	slices.Sort(waits[:n])
	return waits[n/2]
}
