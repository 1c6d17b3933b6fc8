package ingest

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file enforces maxFutureTime, so that a device with a wrong clock does not own LAST for years.
// Rows that a database has accepted before are never checked again: pipes, hand-back, restores and
// undo do not use a Writer.

// A FutureLimit is the latest time that a request may write. The zero value is no limit.
type FutureLimit struct {
	latest time.Time
	ahead  time.Duration
}

// FutureLimit returns the limit for a request that s begins now. The default applies only to new readings,
// and only while this host is sure of the time. A limit that an operator has set always applies.
func (w *Writer) FutureLimit(s access.Session) FutureLimit {
	ahead, isDefault := w.maxFuture(w.cluster.View())
	isNewReading := !s.Copies && !s.Internal
	if ahead == 0 || isDefault && (!isNewReading || w.clockInDoubt()) {
		return FutureLimit{}
	}
	return FutureLimit{w.now().Add(ahead), ahead}
}

// Newest returns the largest accepted timestamp.
func (l FutureLimit) Newest(p col.Precision) int64 {
	if l.ahead == 0 {
		return math.MaxInt64
	}
	return p.Of(l.latest)
}

// Error returns the error for a timestamp beyond the limit. It wraps fault.ErrOutOfRange.
func (l FutureLimit) Error(p col.Precision, ts int64) error {
	return fmt.Errorf("%w: %s is further ahead than maxFutureTime (%s): check the sender's clock and precision; "+
		"for forecasts, raise it, as in ALTER CLUSTER SET maxFutureTime '%dd'",
		fault.ErrOutOfRange, p.Time(ts).UTC().Format(time.RFC3339), printable.Duration(l.ahead), max(30, int(2*l.ahead.Hours()/24)))
}

// checkFuture returns an error if a row of t is beyond the limit of the write.
func (i *insertion) checkFuture(dest *destination, t *op.TableRows) error {
	if t.From == t.To {
		return nil
	}
	if newest := slices.Max(t.Rows.Timestamps[t.From:t.To]); newest > dest.newest {
		return i.future.Error(dest.precision, newest)
	}
	return nil
}

// discardFuture removes the rows of b that are beyond the limit, so that one wrong clock
// does not stop the other devices of a collector.
func (i *insertion) discardFuture(b *batch, dest *destination, lost *discards) {
	b.keepRows(i.rows.Memory, func(t *op.TableRows, row int) bool {
		ts := t.Rows.Timestamps[row]
		if ts > dest.newest {
			lost.add(dest, t.Table, func() error { return i.future.Error(dest.precision, ts) })
		}
		return ts <= dest.newest
	})
}
