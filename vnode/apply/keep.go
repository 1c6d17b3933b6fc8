package apply

import (
	"cmp"
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file implements retention (KEEP). Old rows are first hidden and later deleted. For each stage,
// catalog.Expiry has a duration and the row timestamp that results from it. Only Apply changes them,
// under the store's lock.
//
//	rows are   if older than   that is, before
//	hidden     Keep            VisibleFrom = now - Keep
//	deleted    KeepOnDisk      StoredFrom  = now - KeepOnDisk
//
// KeepOnDisk equals Keep except during a grace period, which lets an operator undo a mistake. For example,
// after KEEP is cut from 30 days to 7, Keep is 7 days at once, but KeepOnDisk stays 30 until GraceEnd.
//
// "Now" is a wall clock time from the log, so all replicas agree on it; see retention_time.go.
//
// Invariant: a row that has fallen below StoredFrom never becomes visible again.

// trackOldestRow keeps Expiry.OldestRow at or below ts, the timestamp of a stored row. The vgroup's
// first row also gives RetentionTime its starting value.
func (a *applier) trackOldestRow(ts int64) {
	expiry := &a.applied.Expiry
	if !expiry.HasRows { // no row can expire yet, so it is safe to accept a forward clock jump
		expiry.HasRows = true
		expiry.OldestRow = ts
		a.applied.RetentionTime = max(a.applied.RetentionTime, a.version.HLCTime)
	}
	expiry.OldestRow = min(expiry.OldestRow, ts)
}

// setKeep changes the retention period. The rows that a shorter period hides stay on disk for the grace
// period.
func (a *applier) setKeep(cmd op.SetKeep) Outcome {
	cfg, expiry := a.state.cfg, &a.applied.Expiry
	a.markExpiredGarbage()
	keepOnDisk := max(cfg.KeepOnDisk(a.applied), cmd.Keep)
	switch oldKeep := cfg.Keep(a.applied); {
	case cmd.Keep > oldKeep:
		a.forceResync()               // make pipes resync: they have skipped the rows that were too old
		a.markRevealed(block.Range{}) // even if no row was hidden
	case cmd.Grace == 0:
		keepOnDisk = cmd.Keep
	case cmd.Keep < oldKeep:
		// The leader's clock may be behind.
		expiry.GraceEnd = max(expiry.GraceEnd, max(cmd.Wall, a.applied.RetentionTime)+hlc.Timestamp(cmd.Grace))
	}
	// Use the earlier of RetentionTime and the leader's clock, so one wrong clock cannot expire rows.
	now := min(cmp.Or(a.applied.RetentionTime, cmd.Wall), cmd.Wall)
	if cfg.Precision.Of(now.Time().Add(-keepOnDisk)) < a.applied.StoredRange().From {
		a.reopenExpiredRange()
	}
	a.updateExpiry(cmd.Keep, keepOnDisk, now)
	return Outcome{}
}

// markExpiredGarbage makes compaction look for expired rows soon. It must precede reopenExpiredRange, which
// hides the expired rows by a tombstone instead.
func (a *applier) markExpiredGarbage() {
	a.state.store.MarkGarbage(store.Span{From: math.MinInt64, To: a.applied.StoredRange().From})
}

// reopenExpiredRange makes the timestamps before StoredFrom writable again, for a longer KEEP.
// Some of their old rows may still be on disk, while the tombstones of DELETEs in that range are gone.
// So it adds a range tombstone for every version up to now in that range. Later writes
// have larger versions and are not affected.
func (a *applier) reopenExpiredRange() {
	expiry := &a.applied.Expiry
	upTo := block.Version{HLCTime: max(a.applied.HLCTime, a.version.HLCTime), Origin: math.MaxUint64}
	expiry.Tombstones = expiry.Tombstones.With(catalog.RangeTombstone{
		Range: block.Range{From: math.MinInt64, To: expiry.StoredFrom},
		UpTo:  upTo,
		Index: a.index(),
	})
	a.changeDays(math.MinInt64, expiry.StoredFrom)
	expiry.OldestRow, expiry.StoredFrom = max(expiry.OldestRow, expiry.StoredFrom), math.MinInt64
	a.forceResync() // pipes refill the range
}

// updateExpiry sets both retention periods and recomputes the bounds for the time now.
//
// A bound that would expire no stored row is set to the old StoredFrom instead. A clock that is ahead
// therefore does not make an empty vgroup refuse current rows.
func (a *applier) updateExpiry(keep, keepOnDisk time.Duration, now hlc.Timestamp) {
	expiry, floor := &a.applied.Expiry, a.applied.StoredRange().From
	bound := func(age time.Duration) int64 {
		if ts := a.state.cfg.Precision.Of(now.Time().Add(-age)); expiry.HasRows && expiry.OldestRow < ts {
			return max(floor, ts)
		}
		return floor
	}
	if visibleFrom, was := bound(keep), a.state.cfg.VisibleFrom(a.applied); visibleFrom < was {
		a.markRevealed(block.Range{From: visibleFrom, To: was})
		a.changeDays(visibleFrom, was-1)
	}
	expiry.Keep, expiry.VisibleFrom = keep, bound(keep)
	expiry.KeepOnDisk, expiry.StoredFrom = keepOnDisk, bound(keepOnDisk)
	a.applied.RetentionTime = max(a.applied.RetentionTime, now)
	a.forgetExpiredDays(floor)
}
