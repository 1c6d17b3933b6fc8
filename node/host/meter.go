package host

import (
	"context"
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// meter keeps the mean of what is written to one replica. It is a pure value.
//
// Invariant: what a replica applies to catch up is not counted: that was written earlier.
type meter struct {
	last reading
	// Both sums fade alike, so their ratio is right from the first reading on.
	bytes, seconds float64
	watched        time.Duration
}

// reading is one look at a replica.
type reading struct {
	at              time.Time
	stored, applied uint64 // as Shard.Size
	upToDate        bool
}

// read takes the next reading. The mean is exponential, of what is as old on average as in
// a plain mean over the window.
func (m meter) read(r reading, window time.Duration) meter {
	if span := r.at.Sub(m.last.at); m.last.upToDate && r.upToDate && r.applied >= m.last.applied && span > 0 {
		kept := math.Exp(-2 * span.Seconds() / window.Seconds())
		m.bytes = kept*m.bytes + float64(r.applied-m.last.applied)
		m.seconds = kept*m.seconds + span.Seconds()
		m.watched += span
	}
	m.last = r
	return m
}

func (m meter) usage() mnode.Usage {
	u := mnode.Usage{Bytes: m.last.stored, Watched: m.watched}
	if m.seconds > 0 {
		u.WrittenPerSecond = uint64(math.Round(m.bytes / m.seconds))
	}
	return u
}

// measure reads every replica once an interval. Reports take the last readings: a store
// may wait for its disk, a report may not.
func (h *Host) measure(ctx context.Context) error {
	for {
		was, meters := *h.meters.Load(), map[id.Group]meter{}
		for g, s := range h.Shards() {
			r := reading{at: time.Now(), upToDate: h.UpToDate(g)}
			r.stored, r.applied = s.Size()
			meters[g] = was[g].read(r, h.cfg.Balance.Window())
		}
		h.meters.Store(&meters)
		if loop.Pause(ctx, h.cfg.Interval) != nil {
			return nil
		}
	}
}
