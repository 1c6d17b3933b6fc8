package catalog

import (
	"cmp"
	"encoding/binary"
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file determines which rows have expired under the retention period (KEEP). The answer depends
// only on the applied log position, and not on a clock, so all replicas agree. Only Apply moves the
// bounds (vnode/apply/keep.go).

// Horizon is the replicated state of KEEP. It divides timestamps into three ranges:
//
//	deleted | hidden, but on disk | visible
//	     Retained               Oldest
//
// Each replica deletes the rows before Retained at a different moment, so they must never become
// visible again. Oldest may therefore decrease, but not below Retained. Retained decreases only for a
// longer KEEP, and Apply then first covers those rows with a range tombstone.
//
// A bound advances only if a stored row is older than its new value. So a vgroup in which no row has
// expired accepts any older rows after a longer KEEP, and is not harmed by a clock that was ahead.
type Horizon struct {
	Keep     time.Duration // zero until the first op.SetKeep or Age; the next four fields are then unset
	Retain   time.Duration // the KEEP for deletion: longer than Keep during a grace period
	GraceEnd hlc.Timestamp // when Retain becomes Keep
	Oldest   int64         // the smallest visible timestamp
	Retained int64         // the smallest timestamp that every replica still stores

	Written bool  // a row has been stored
	First   int64 // a lower bound of all stored timestamps, except those that Expired covers

	// Expired holds the range tombstones that were added when Retained decreased. They are local, and
	// apply to every series that existed then. Copies of a horizon share the slice, so it is never
	// modified.
	Expired RangeTombstones
}

// Append encodes h. It appends nothing for the zero horizon.
func (h Horizon) Append(dst []byte) []byte {
	if h.Keep == 0 && !h.Written {
		return dst
	}
	for _, n := range [...]int64{int64(h.Keep), int64(h.Retain), int64(h.GraceEnd), h.Oldest, h.Retained, h.First} {
		dst = binary.AppendVarint(dst, n)
	}
	if dst = unpack.AppendBool(dst, h.Written); len(h.Expired) > 0 {
		dst = h.Expired.Append(dst)
	}
	return dst
}

// DecodeHorizon decodes a horizon, which must be the last field of its record.
func DecodeHorizon(d *unpack.Reader) (h Horizon) {
	if len(d.Rest()) == 0 {
		return h
	}
	h = Horizon{
		Keep: time.Duration(d.Varint()), Retain: time.Duration(d.Varint()), GraceEnd: hlc.Timestamp(d.Varint()),
		Oldest: d.Varint(), Retained: d.Varint(), First: d.Varint(), Written: d.Byte() != 0,
	}
	if d.Err() == nil && (h.Keep < 0 || h.Retain < h.Keep || h.Oldest < h.Retained) {
		d.Invalid("bad KEEP")
	}
	expired, err := ParseRangeTombstones(d.Next(len(d.Rest())))
	d.Fail(err)
	h.Expired = expired
	return h
}

// GraceEnds reports whether a grace period is running and has to end.
func (h Horizon) GraceEnds(now hlc.Timestamp, lowDisk bool) bool {
	return h.Retain > h.Keep && (lowDisk || now >= h.GraceEnd)
}

// Retention holds the fixed settings that, together with a log position, determine which rows have expired.
type Retention struct {
	Precision   sql.Precision
	InitialKeep time.Duration // the KEEP until the log sets one
}

// Keep returns how long rows are visible at a log position.
func (r Retention) Keep(at Applied) time.Duration { return cmp.Or(at.Horizon.Keep, r.InitialKeep) }

// Retain returns how long rows stay on disk at a log position.
func (r Retention) Retain(at Applied) time.Duration { return cmp.Or(at.Horizon.Retain, r.InitialKeep) }

// Oldest returns the smallest timestamp that is visible at a log position, whether or not older
// rows are still in the store.
func (Retention) Oldest(at Applied) int64 {
	if at.Horizon.Keep == 0 {
		return math.MinInt64
	}
	return at.Horizon.Oldest
}

// VisibleRange returns span without the timestamps that have expired at a log position.
func (r Retention) VisibleRange(at Applied, span block.Range) block.Range {
	span = span.Whole()
	span.From = max(span.From, r.Oldest(at))
	return span
}

// Window returns the time span of one file, in timestamp units. Files expire as a whole, so the
// disk holds up to a sixteenth more than KEEP requires. A query over a year reads a few dozen
// windows.
func (r Retention) Window(at Applied) int64 {
	return max(1, int64(min(r.Retain(at)/16, 10*24*time.Hour)/r.Precision.Unit()))
}
