package apply

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file keeps a wrong clock from deleting rows through KEEP (keep.go). The leader periodically
// writes its wall clock time to the log, and applyAge expires rows by that time.
//
// catalog.Applied.RetentionTime is the highest time that was logged. It serves to detect jumps: if it
// is in 2026 and a leader's clock shows 2036, ten years of rows must not expire at once.
//
//	clock event                      effect
//	normal advance                   old rows are hidden and deleted
//	gap of more than hlc.MaxJump     up to MinGrace of a running grace period remains
//	jump that an operator confirms   old rows are hidden, but stay on disk for a grace period
//	set back                         hidden rows that are still on disk become visible again
//
// Only Apply changes this state, under the store's lock.

// MinGrace is how much of a grace period survives an outage or a clock jump ahead. The period may
// have begun under a clock that was behind, so such a gap does not prove that it has passed.
const MinGrace = 24 * time.Hour

// CatchUpFactor is the ratio of a forward clock jump to the time for which a leader waits before
// it expires rows by the new time (vnode/keep.go).
const CatchUpFactor = 10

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
		a.markExpiredGarbage()
	}
	wasVisibleFrom := a.state.cfg.VisibleFrom(a.applied)
	a.updateExpiry(keep, keepOnDisk, now)
	if expiry.VisibleFrom < wasVisibleFrom {
		a.forceResync() // the clock was ahead, so pipes have skipped current rows as too old
	}
	return Outcome{}, nil
}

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
