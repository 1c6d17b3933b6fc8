package catalog

import (
	"cmp"
	"encoding/binary"
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file determines which rows have expired under the retention period (KEEP). The answer depends
// only on the applied log position, and not on a clock, so all replicas agree. Only Apply moves the
// bounds (vnode/apply/keep.go).
//
// A log position is an Applied value, which contains the Expiry as of that entry. Retention combines it
// with the database's fixed settings. "Grace period" here is the delay before a shorter KEEP deletes rows.

// Expiry is the replicated state of KEEP. Two periods give two bounds on the timestamps of rows:
//
//	deleted     |     hidden, but on disk     |     visible
//	        StoredFrom                   VisibleFrom
//	    = now - KeepOnDisk               = now - Keep
//
// "now" is a time that the leader writes to the log; Applied.RetentionTime tracks it.
//
// KeepOnDisk equals Keep except during a grace period: after KEEP is cut from 30 days to 7,
// KeepOnDisk stays 30 days until GraceEnd, so the cut can be undone.
//
// Invariant: a row that has fallen below StoredFrom never becomes visible again, because some replicas
// may have deleted it. If a longer KEEP lowers StoredFrom, a tombstone in Tombstones keeps such rows hidden.
//
// A bound advances only if a stored row is older than its new value. So a vgroup in which no row has
// expired is not harmed by a clock that was ahead.
type Expiry struct {
	Keep        time.Duration // this and the next four fields are zero until the first op.SetKeep or op.KindAge
	KeepOnDisk  time.Duration // the KEEP for deletion: longer than Keep during a grace period
	GraceEnd    hlc.Timestamp // when KeepOnDisk becomes Keep
	VisibleFrom int64         // the smallest visible timestamp
	StoredFrom  int64         // the smallest timestamp that every replica still stores

	HasRows   bool  // a row has been stored
	OldestRow int64 // a lower bound of all stored timestamps, except those that Tombstones covers

	// Tombstones holds the range tombstones that were added when StoredFrom decreased. Pipes do not
	// replicate them. They apply to every series (series.go) that existed then. Copies of an Expiry
	// share the slice, so it is never modified.
	Tombstones RangeTombstones
}

// Append encodes e. It appends nothing for the zero Expiry.
func (e Expiry) Append(dst []byte) []byte {
	if e.Keep == 0 && !e.HasRows {
		return dst
	}
	for _, n := range [...]int64{int64(e.Keep), int64(e.KeepOnDisk), int64(e.GraceEnd), e.VisibleFrom, e.StoredFrom, e.OldestRow} {
		dst = binary.AppendVarint(dst, n)
	}
	dst = unpack.AppendBool(dst, e.HasRows)
	if len(e.Tombstones) > 0 {
		dst = e.Tombstones.Append(dst)
	}
	return dst
}

// DecodeExpiry decodes an Expiry, which must be the last field of its record.
func DecodeExpiry(d *unpack.Reader) (e Expiry) {
	if len(d.Rest()) == 0 {
		return e
	}
	e = Expiry{
		Keep: time.Duration(d.Varint()), KeepOnDisk: time.Duration(d.Varint()), GraceEnd: hlc.Timestamp(d.Varint()),
		VisibleFrom: d.Varint(), StoredFrom: d.Varint(), OldestRow: d.Varint(), HasRows: d.Byte() != 0,
	}
	if d.Err() == nil && (e.Keep < 0 || e.KeepOnDisk < e.Keep || e.VisibleFrom < e.StoredFrom) {
		d.Invalid("bad KEEP")
	}
	expired, err := ParseRangeTombstones(d.Next(len(d.Rest())))
	d.Fail(err)
	e.Tombstones = expired
	return e
}

// GraceEnds reports whether a grace period is running and has to end.
func (e Expiry) GraceEnds(now hlc.Timestamp, lowDisk bool) bool {
	return e.KeepOnDisk > e.Keep && (lowDisk || now >= e.GraceEnd)
}

// Retention holds the fixed settings that, together with a log position, determine which rows have expired.
type Retention struct {
	Precision   col.Precision
	InitialKeep time.Duration // the KEEP until the log sets one
}

// Keep returns how long rows are visible at a log position.
func (r Retention) Keep(at Applied) time.Duration { return cmp.Or(at.Expiry.Keep, r.InitialKeep) }

// KeepOnDisk returns how long rows stay on disk at a log position.
func (r Retention) KeepOnDisk(at Applied) time.Duration {
	return cmp.Or(at.Expiry.KeepOnDisk, r.InitialKeep)
}

// VisibleFrom returns the smallest timestamp that is visible at a log position, whether or not older
// rows are still in the store.
func (Retention) VisibleFrom(at Applied) int64 {
	if at.Expiry.Keep == 0 {
		return math.MinInt64
	}
	return at.Expiry.VisibleFrom
}

// RetainedFrom returns the start of the period from which KEEP has removed no row. No visible row is
// older, even if now is wrong. Unlike VisibleFrom, it does not depend on a row having expired here.
func (r Retention) RetainedFrom(at Applied, now time.Time) int64 {
	// Round up, so that the tombstone of a repeated DELETE replaces the previous one entirely.
	window := r.Window(at)
	from := r.Precision.Of(now.Add(-r.Keep(at)))
	from += (window - from%window) % window
	for _, expired := range at.Expiry.Tombstones { // under an earlier, shorter KEEP
		from = max(from, expired.To)
	}
	if at.Expiry.HasRows {
		from = min(from, at.Expiry.OldestRow)
	}
	return max(from, r.VisibleFrom(at))
}

// VisibleRange returns span without the timestamps that have expired at a log position.
func (r Retention) VisibleRange(at Applied, span block.Range) block.Range {
	span = span.OrAllTime()
	span.From = max(span.From, r.VisibleFrom(at))
	return span
}

// Window returns the time span of one file, in timestamp units. Files expire as a whole, so the
// disk holds up to a sixteenth more than KEEP requires. A query over a year reads a few dozen
// windows.
func (r Retention) Window(at Applied) int64 {
	return max(1, int64(min(r.KeepOnDisk(at)/16, 10*24*time.Hour)/r.Precision.Unit()))
}

// DayOf returns the number of the UTC day that contains a timestamp, in days since 1970-01-01.
func (r Retention) DayOf(ts int64) int64 {
	day := ts / r.dayLength()
	if ts%r.dayLength() < 0 {
		day--
	}
	return day
}

// Days returns the timestamps of the days from first to last, as far as an int64 can hold them.
func (r Retention) Days(first, last int64) block.Range {
	start := func(day int64) int64 {
		switch {
		case day < math.MinInt64/r.dayLength():
			return math.MinInt64
		case day > math.MaxInt64/r.dayLength():
			return math.MaxInt64
		}
		return day * r.dayLength()
	}
	return block.Range{From: start(first), To: start(last + 1)}
}

func (r Retention) dayLength() int64 { return int64(24 * time.Hour / r.Precision.Unit()) }

// StoredRange returns the range of timestamps that are visible or may become visible again. Flushes,
// compactions, repairs and splits must preserve its rows and its range tombstones.
func (a Applied) StoredRange() block.Range {
	r := block.Range{}.OrAllTime()
	if a.Expiry.Keep != 0 {
		r.From = a.Expiry.StoredFrom
	}
	return r
}

// maxRetentionStep caps the time between two consecutive entries that counts towards retention.
const maxRetentionStep = 6 * time.Hour

// AdvanceRetentionTime advances a.RetentionTime towards a.HLCTime. before is the value of a.HLCTime
// before the current entry. It does nothing once the log has recorded KEEP (Expiry.Keep is set),
// because the leader then logs the time explicitly (vnode/keep.go).
//
// HLC timestamps jump if the leader's clock is wrong, for example if it starts years ahead and is
// corrected a second later. If retention followed the jump, it would delete all rows. One entry
// therefore advances a.RetentionTime by at most twice maxRetentionStep. A log that was idle for
// longer catches up at twice the speed of the clock.
func (a *Applied) AdvanceRetentionTime(before hlc.Timestamp) {
	if a.Expiry.Keep != 0 {
		return
	}
	if before == 0 && a.RetentionTime == 0 { // the successor of a split receives a.RetentionTime in its first entry
		a.RetentionTime = a.HLCTime
		return
	}
	a.RetentionTime = min(a.HLCTime, a.RetentionTime+2*min(a.HLCTime-before, hlc.Timestamp(maxRetentionStep)))
}
