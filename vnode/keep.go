package vnode

import (
	"cmp"
	"context"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file is the leader's part of retention: rows expire once they are older than KEEP. It computes
// which timestamps Write accepts, and sends the current time to the replicas.
//
// All replicas must expire the same rows, so they do not use their own clocks. Time reaches them in
// two steps:
//
//	wall clock ─────────▶ steady clock ─────────────▶ retention time
//	Config.TrustedTime    in the leader's memory;     in the log, so it is the same
//	                      delays forward jumps        on every replica
//
// An expired row is first hidden (below Expiry.VisibleFrom) and then deleted (below Expiry.StoredFrom).
// After KEEP is shortened, the deletion waits for a grace period, so that a mistake can be undone.

// OldestWritable returns the smallest timestamp that Write will still accept when the given duration has
// passed: the time then, minus KEEP. The result is never in the range that has already expired.
func (v *Vnode) OldestWritable(after time.Duration) int64 {
	applied := v.position()
	keptFrom := v.trustedTime().Time().Add(after - v.cfg.retention().Keep(applied))
	return max(v.cfg.Precision.Of(keptFrom), v.cfg.retention().VisibleFrom(applied))
}

// lowDiskDelay is how long disk space must stay low before a grace period ends early. It is long
// enough to ignore a temporary file.
const lowDiskDelay = 5 * time.Second

// diskFull reports whether the disk of this host or of another replica is full.
func (v *Vnode) diskFull() bool {
	if v.cfg.PeerWithdrawn != nil && v.cfg.PeerWithdrawn() {
		return true
	}
	return v.cfg.CheckWriteSpace != nil && v.cfg.CheckWriteSpace() != nil
}

func (v *Vnode) keepEndsShortage() bool {
	return v.cfg.KeepEndsShortage == nil || v.cfg.KeepEndsShortage()
}

// AdvanceRetentionTime writes the current time to the log if this replica leads and one of these holds:
//
//   - The log has not recorded KEEP yet.
//   - The retention time is due for its periodic update.
//   - A clock that was ahead has hidden rows that are still within KEEP and on disk.
//   - A grace period is over, or must end early because disk space is low.
//
// It waits until the entry is applied. elapsed is the monotonic time since the last call.
// AdvanceRetentionTime must not be called concurrently.
func (v *Vnode) AdvanceRetentionTime(ctx context.Context, elapsed time.Duration) error {
	term, applied := v.LeaderTerm(), v.position()
	if term == 0 || applied.RetentionTime == 0 || v.Sealed() != 0 {
		return nil
	}
	now, mode := v.stepClock(term, applied, elapsed)
	expiry := applied.Expiry
	keepFrom := v.cfg.Precision.Of(now.Time().Add(-expiry.Keep))
	hidesTooMuch := expiry.VisibleFrom > max(expiry.StoredFrom, keepFrom)
	upToDate := expiry.Keep != 0 && now < v.steady.nextUpdate(applied)
	if upToDate && !hidesTooMuch && !expiry.GraceEnds(now, mode == op.AgeLowDisk) {
		return nil
	}
	v.steady.lastProposed = now
	_, err := v.Propose(ctx, op.KindAge, op.AppendAge(now, mode))
	return err
}

// RetentionDelay returns how long this leader will still wait before KEEP follows its wall clock, as of the
// last AdvanceRetentionTime. It is zero if it does not wait. Only the caller of that method may call it.
func (v *Vnode) RetentionDelay() time.Duration {
	if v.steady.term != v.LeaderTerm() || v.Sealed() != 0 {
		return 0
	}
	return max(0, v.steady.gap/apply.CatchUpFactor-v.steady.aheadFor)
}

// stepClock advances v.steady by elapsed, and returns the time and the mode to write to the log.
func (v *Vnode) stepClock(term id.Term, applied catalog.Applied, elapsed time.Duration) (hlc.Timestamp, byte) {
	clock := &v.steady
	if clock.term != term {
		*clock = steadyClock{term: term}
		elapsed = 0
	}
	clock.lowDiskFor += elapsed
	if !v.cfg.Disk.LowSpace() && !v.diskFull() {
		clock.lowDiskFor = 0
	}
	wall, mode := v.trustedTime(), op.AgeSteady
	now := clock.step(wall, applied.RetentionTime, elapsed)
	// Follow a wall clock that is far ahead at once if the operator has confirmed it.
	wallFarAhead := now+hlc.Timestamp(timeUpdateInterval(applied.Expiry.Keep)) < wall
	if wallFarAhead && v.cfg.ClockConfirmed != nil && v.cfg.ClockConfirmed() {
		now, mode = wall, op.AgeJump
	} else if clock.lowDiskFor >= lowDiskDelay && v.keepEndsShortage() {
		mode = op.AgeLowDisk
	}
	// Start the update interval now if this is the first call of the term, or the clock went back.
	clock.lastProposed = min(cmp.Or(clock.lastProposed, now), now)
	return now, mode
}

// timeUpdateInterval returns the interval between updates of the retention time. Rows may outlive KEEP
// by that much.
func timeUpdateInterval(keep time.Duration) time.Duration {
	return min(max(keep/1000, 5*time.Second), 10*time.Minute)
}

// steadyClock keeps a wall clock that jumps forward from expiring rows early. It continues from the
// retention time at the rate of the monotonic clock, and is never ahead of the wall clock. The caller
// of AdvanceRetentionTime owns it.
//
// If the wall clock is ahead of it, either the wall clock is wrong or the group had no leader for
// that long. The leader cannot determine which, so it waits for a tenth of the gap before it follows the
// wall clock: six hours after a weekend, and five weeks after a jump of a year. Only the operator
// can skip the wait. Agreement between hosts is not enough, because two clocks can both be wrong.
type steadyClock struct {
	term         id.Term       // the term in which this host leads
	now          hlc.Timestamp // the result of the last step
	gap          time.Duration // how far the wall clock was ahead of now in that step
	aheadFor     time.Duration // how long the wall clock has been ahead of now without being accepted
	lastProposed hlc.Timestamp // the time of the last proposal; the retention time may be far ahead of it
	lowDiskFor   time.Duration // how long disk space has been low
}

// nextUpdate returns when the time must be written to the log again.
func (c *steadyClock) nextUpdate(applied catalog.Applied) hlc.Timestamp {
	return min(applied.RetentionTime, c.lastProposed) + hlc.Timestamp(timeUpdateInterval(applied.Expiry.Keep))
}

// step advances the clock by elapsed and returns the new time.
func (c *steadyClock) step(wall, logged hlc.Timestamp, elapsed time.Duration) hlc.Timestamp {
	c.now = max(c.now+hlc.Timestamp(elapsed), logged)
	if wall <= c.now+hlc.Timestamp(c.aheadFor*apply.CatchUpFactor) {
		c.now, c.aheadFor = wall, 0
	} else {
		c.aheadFor += elapsed
	}
	c.gap = time.Duration(wall - c.now)
	return c.now
}
