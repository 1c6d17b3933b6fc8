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

// Horizon is the replicated state of KEEP. Two periods give two bounds on the timestamps of rows:
//
//	deleted     |     hidden, but on disk     |     visible
//	  Retained = now - Retain        Oldest = now - Keep
//
// "now" is a time that the leader writes to the log. Retain equals Keep except during a grace period:
// after KEEP is cut from 30 days to 7, Retain stays 30 days until GraceEnd, so the cut can be undone.
//
// Invariant: a row that has fallen below Retained never becomes visible again, because some replicas
// may have deleted it. If a longer KEEP lowers Retained, a tombstone in Expired keeps such rows hidden.
//
// A bound advances only if a stored row is older than its new value. So a vgroup in which no row has
// expired is not harmed by a clock that was ahead.
type Horizon struct {
	Keep     time.Duration // zero until the first op.SetKeep or Age; the next four fields are then unset
	Retain   time.Duration // the KEEP for deletion: longer than Keep during a grace period
	GraceEnd hlc.Timestamp // when Retain becomes Keep
	Oldest   int64         // the smallest visible timestamp
	Retained int64         // the smallest timestamp that every replica still stores

	Written bool  // a row has been stored
	First   int64 // a lower bound of all stored timestamps, except those that Expired covers

	// Expired holds the range tombstones that were added when Retained decreased. Pipes do not
	// replicate them. They apply to every series that existed then. Copies of a horizon share the
	// slice, so it is never modified.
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

// Retained returns the range of timestamps that are visible or may become visible again. Flushes,
// compactions, repairs and splits must preserve its rows and its range tombstones.
func (a Applied) Retained() block.Range {
	r := block.Range{}.Whole()
	if a.Horizon.Keep != 0 {
		r.From = a.Horizon.Retained
	}
	return r
}

// maxRetentionStep caps the time between two consecutive entries that counts towards retention.
const maxRetentionStep = 6 * time.Hour

// AdvanceRetentionTime advances a.RetentionTime towards a.HLCTime. before is the value of a.HLCTime
// before the current entry. It does nothing once the log has recorded KEEP (Horizon.Keep is set),
// because the leader then logs the time explicitly (vnode/keep.go).
//
// HLC timestamps jump if the leader's clock is wrong, for example if it starts years ahead and is
// corrected a second later. If retention followed the jump, it would delete all rows. One entry
// therefore advances a.RetentionTime by at most twice maxRetentionStep. A log that was idle for
// longer catches up at twice the speed of the clock.
func (a *Applied) AdvanceRetentionTime(before hlc.Timestamp) {
	if a.Horizon.Keep != 0 {
		return
	}
	if before == 0 && a.RetentionTime == 0 { // the successor of a split receives a.RetentionTime in its first entry
		a.RetentionTime = a.HLCTime
		return
	}
	a.RetentionTime = min(a.HLCTime, a.RetentionTime+2*min(a.HLCTime-before, hlc.Timestamp(maxRetentionStep)))
}
