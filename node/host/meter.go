package host

import (
	"context"
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// This file measures the size and the write rate of each local replica. The status reports carry
// them to the mnode leader, which uses them for load balancing. Only the measure worker writes
// Host.meters. It publishes an immutable map, so any goroutine may read it.

// meter is a moving average of one replica's write rate. It is an immutable value.
//
// Invariant: entries that are applied while catching up are not counted, as they were written earlier.
type meter struct {
	last sample
	// The rate is bytes written divided by seconds measured. Both sums decay by the same factor, so
	// the rate is unbiased from the first interval.
	bytes, seconds float64
	watched        time.Duration // total time that has been measured
}

// sample is one sample of a replica's size.
type sample struct {
	at              time.Time
	stored, applied uint64 // the replica's size, and a running total of the bytes applied to it
	upToDate        bool   // the replica is not catching up
}

// update returns m with the interval from m.last to r added. It skips the interval if the replica
// was catching up at either end, or if the total of applied bytes was reset.
//
// A sample of age t has the weight exp(-2t/window). The factor 2 makes the mean age window/2, as in
// a simple average over window.
func (m meter) update(r sample, window time.Duration) meter {
	if span := r.at.Sub(m.last.at); m.last.upToDate && r.upToDate && r.applied >= m.last.applied && span > 0 {
		decay := math.Exp(-2 * span.Seconds() / window.Seconds())
		m.bytes = decay*m.bytes + float64(r.applied-m.last.applied)
		m.seconds = decay*m.seconds + span.Seconds()
		m.watched += span
	}
	m.last = r
	return m
}

func (m meter) usage() plan.Usage {
	u := plan.Usage{Bytes: m.last.stored, Watched: m.watched}
	if m.seconds > 0 {
		u.WrittenPerSecond = uint64(math.Round(m.bytes / m.seconds))
	}
	return u
}

// measure samples every replica once per interval. Reports use the latest samples, because
// sampling a store may block on the disk and a report must not.
func (h *Host) measure(ctx context.Context) error {
	for {
		was := *h.meters.Load()
		meters := make(map[id.Group]meter, len(was))
		for g, s := range h.Shards() {
			r := sample{at: time.Now(), upToDate: h.UpToDate(g)}
			r.stored, r.applied = s.Size()
			meters[g] = was[g].update(r, h.cfg.Balance.Window())
		}
		h.meters.Store(&meters)
		if loop.Tick(ctx, h.cfg.Interval) != nil {
			return nil
		}
	}
}
