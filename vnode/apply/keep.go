package apply

import (
	"cmp"
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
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
// All replicas must agree on "now", so the leader periodically writes its wall clock time to the log
// (op.KindAge). catalog.Applied.RetentionTime advances to each later such time, but
// lowerRetentionTime can lower it. The HLC timestamps of entries only give it a starting value, because
// they stay ahead after a wrong clock is corrected.
//
//	clock event                         effect
//	normal advance                      both bounds rise; the grace period ends at GraceEnd
//	gap of more than hlc.MaxJump        up to MinGrace of a running grace period remains
//	jump that an operator confirms      rows are hidden, but stay on disk for a grace period
//	set back                            VisibleFrom can fall, but not below StoredFrom
//	a long-expired row is then stored   RetentionTime falls to the time of that row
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
	keepOnDisk := max(cfg.KeepOnDisk(a.applied), cmd.Keep)
	switch oldKeep := cfg.Keep(a.applied); {
	case cmd.Keep > oldKeep:
		a.forceResync() // make pipes resync: they have skipped the rows that were too old
	case cmd.Grace == 0:
		keepOnDisk = cmd.Keep
	case cmd.Keep < oldKeep:
		expiry.GraceEnd = max(expiry.GraceEnd, max(cmd.Wall, a.applied.RetentionTime)+hlc.Timestamp(cmd.Grace)) // the leader's clock may be behind
	}
	// Use the earlier of RetentionTime and the leader's clock, so one wrong clock cannot expire rows.
	now := min(cmp.Or(a.applied.RetentionTime, cmd.Wall), cmd.Wall)
	if cfg.Precision.Of(now.Time().Add(-keepOnDisk)) < a.applied.StoredRange().From {
		a.reopenExpiredRange()
	}
	a.updateExpiry(cmd.Keep, keepOnDisk, now)
	a.state.store.MarkGarbage()
	return Outcome{}
}

// reopenExpiredRange makes the timestamps before StoredFrom writable again, for a longer KEEP.
// Some of their old rows may still be on disk, while the tombstones of DELETEs in that range are gone.
// So it adds a range tombstone for every version up to now in that range. Later writes
// have larger versions and are not affected.
func (a *applier) reopenExpiredRange() {
	expiry := &a.applied.Expiry
	upTo := block.Version{HLCTime: max(a.applied.HLCTime, a.version.HLCTime), Origin: math.MaxUint64}
	expiry.Tombstones = expiry.Tombstones.With(catalog.RangeTombstone{Range: block.Range{From: math.MinInt64, To: expiry.StoredFrom}, UpTo: upTo, Index: a.index()})
	expiry.OldestRow, expiry.StoredFrom = max(expiry.OldestRow, expiry.StoredFrom), math.MinInt64
	a.forceResync() // pipes refill the range
}

// MinGrace is how much of a grace period survives an outage or a clock jump ahead. The period may
// have begun under a clock that was behind, so such a gap does not prove that it has passed.
const MinGrace = 24 * time.Hour

// CatchUpFactor is the ratio of a forward clock jump to the time for which a leader waits before
// it expires rows by the new time (vnode/keep.go).
const CatchUpFactor = 10

// lowerRetentionTime runs after each entry. If RetentionTime would have expired a stored row long
// ago, that row was accepted after a clock had been set back. RetentionTime then falls to that of
// the row. Otherwise the next clock jump would delete the row at once.
//
// For example, KEEP is 30 days, and a wrong clock has raised RetentionTime to 2036. The clock is
// corrected, and a row of 2026 is stored as the oldest row. RetentionTime returns to 2026, so that
// another jump to 2036 is recognized as a jump.
//
// A clock that is merely behind leaves RetentionTime alone, so that expiry resumes as soon as
// that clock is corrected.
func (a *applier) lowerRetentionTime() {
	expiry, precision := &a.applied.Expiry, a.state.cfg.Precision
	if !expiry.HasRows || expiry.Keep == 0 {
		return
	}
	oldestRow := max(expiry.OldestRow, expiry.StoredFrom)
	longExpired := precision.Of(a.applied.RetentionTime.Time().Add(-hlc.MaxJump).Add(-expiry.KeepOnDisk))
	if oldestRow < longExpired {
		a.applied.RetentionTime = max(1, hlc.At(precision.Time(max(0, oldestRow)))) // zero would mean an empty log
	}
}

// applyAge applies op.KindAge: it expires rows by the time that the leader has logged. The mode decides
// what happens to the grace period:
//
//	op.AgeSteady    it ends if GraceEnd has passed
//	op.AgeLowDisk   it ends at once, to free space
//	op.AgeJump      it starts or grows, because an operator has confirmed a forward clock jump
func (a *applier) applyAge(d *unpack.Reader) (Outcome, error) {
	now, mode := hlc.Timestamp(d.BigUint64()), d.Byte()
	if err := d.End(); err != nil {
		return Outcome{}, err
	}
	keep, keepOnDisk := a.state.cfg.Keep(a.applied), a.state.cfg.KeepOnDisk(a.applied)
	expiry, gap := &a.applied.Expiry, now-min(now, a.applied.RetentionTime)
	// A running leader logs the time more often, so such a gap is an outage or a clock jump.
	// Keep what was left of the grace period before the gap, up to MinGrace.
	if gap > hlc.Timestamp(hlc.MaxJump) && expiry.GraceEnd > a.applied.RetentionTime {
		expiry.GraceEnd = max(expiry.GraceEnd, now+min(expiry.GraceEnd-a.applied.RetentionTime, hlc.Timestamp(MinGrace)))
	}
	if mode == op.AgeJump {
		// The operator may have confirmed a wrong clock. So the jump only hides rows. They are
		// deleted when a leader would have accepted it without confirmation.
		keepOnDisk = max(keepOnDisk, keepOnDisk+time.Duration(gap)) // the sum may overflow
		expiry.GraceEnd = max(expiry.GraceEnd, now+gap/CatchUpFactor)
	} else if expiry.GraceEnds(now, mode == op.AgeLowDisk) {
		keepOnDisk = keep
		a.state.store.MarkGarbage()
	}
	wasVisibleFrom := a.state.cfg.VisibleFrom(a.applied)
	a.updateExpiry(keep, keepOnDisk, now)
	if expiry.VisibleFrom < wasVisibleFrom {
		a.forceResync() // the clock was ahead, so pipes have skipped current rows as too old
	}
	return Outcome{}, nil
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
	expiry.Keep, expiry.VisibleFrom = keep, bound(keep)
	expiry.KeepOnDisk, expiry.StoredFrom = keepOnDisk, bound(keepOnDisk)
	a.applied.RetentionTime = max(a.applied.RetentionTime, now)
}
