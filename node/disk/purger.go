package disk

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
)

// This file empties the trash: the databases, tables and rows that UNDROP and UNDELETE can restore. An
// item stays there for a grace period, the setting dropGrace. A purge cannot be undone, so a wrong
// clock or a brief shortage of space must not cause one. The goroutine of Purger.Run owns all
// state.

const (
	// purgeInterval is the interval between checks of the trash.
	purgeInterval = time.Second
	// maxPurgeDelay caps how long a grace period must appear expired before the purge. The delay
	// ensures that a host whose clock starts years ahead and is corrected a minute later purges nothing.
	maxPurgeDelay = 10 * time.Minute
	// lowSpaceDelay is how long disk space must be low before an item is purged to free space. By then
	// temporary files are gone, and the previous purge has taken effect.
	lowSpaceDelay = 5 * time.Second
)

// Purger purges the items of the trash when their grace period expires, or earlier if that ends a
// shortage of disk space. It removes data only by issuing PURGE.
//
// The end of a grace period is a wall clock time, which is too early if the clock was behind at the
// DROP. An item therefore expires only after this process has also seen it in the trash for
// DropGrace or apply.MinGrace, whichever is shorter, by the monotonic clock.
type Purger struct {
	Now      func() hlc.Timestamp // without unconfirmed clock jumps
	Trash    func() []TrashItem   // oldest drop first
	Shortage func() int64         // the bytes to free on this host's disk, or on one that it purges for
	Purge    func(context.Context, sql.Dropped) error
	Log      *slog.Logger

	DropGrace time.Duration // the configured grace period

	// ---- owned by Run ----
	countdowns map[sql.Dropped]time.Duration // how much longer each item must be observed
	lowFor     time.Duration                 // how long disk space has been low since the trash was last measured
	failing    map[string]bool               // databases in which a purge failed in the last check
}

// TrashItem is a database, a table or a DELETE in the trash, as seen from this host.
type TrashItem struct {
	sql.Dropped
	Until    int64 // end of the grace period, in Unix milliseconds
	IsLeader bool  // this host leads the group that records it, so its clock decides
	// Sizes measure its bytes in each replica that shares the disk of the Shortage.
	Sizes []func(context.Context) (int64, error)
	// ExtraGrace means that log entries lost in tnode recover may have undropped it. The operator
	// gets another full grace period to notice.
	ExtraGrace bool
}

// purgeDelay returns how long t must be observed as expired before it is purged.
func (t TrashItem) purgeDelay() time.Duration {
	grace := time.Duration(t.Until-t.ID) * time.Millisecond // ID is the time of the drop
	if t.ExtraGrace {
		return grace
	}
	return min(grace/10, maxPurgeDelay)
}

// Run checks the trash periodically until ctx ends, and then returns nil. All exported fields must
// be set, and must not change afterwards.
func (p *Purger) Run(ctx context.Context) error {
	for last := time.Now(); loop.Tick(ctx, purgeInterval) == nil; {
		now := time.Now()
		p.purgeDue(ctx, p.Now().Time(), now.Sub(last))
		last = now
	}
	return nil
}

// purgeDue purges the items that are due. now is the wall clock time, and elapsed is the monotonic
// time since the previous call.
//
// If disk space is low, purgeDue then purges local items early, even if this host is not their
// leader: databases before tables, and the oldest first.
func (p *Purger) purgeDue(ctx context.Context, now time.Time, elapsed time.Duration) {
	failed := map[string]bool{}
	var databases, tables []TrashItem // items that remain
	countdowns := map[sql.Dropped]time.Duration{}
	for _, item := range p.Trash() {
		countdowns[item.Dropped] = p.nextCountdown(item, now, elapsed)
		switch {
		case item.IsLeader && countdowns[item.Dropped] < 0:
			p.tryPurge(ctx, item, failed, slog.LevelInfo, "dropGrace expired")
		case item.Object.Name == "":
			databases = append(databases, item)
		default:
			tables = append(tables, item)
		}
	}
	candidates := slices.Concat(databases, tables) // databases free their space soonest
	for _, item := range p.chooseForSpace(ctx, candidates, p.updateShortage(elapsed)) {
		p.tryPurge(ctx, item, failed, slog.LevelWarn, "low disk space")
	}
	p.countdowns, p.failing = countdowns, failed
}

// nextCountdown returns the countdown of item after elapsed has passed.
//
// Each item has a countdown, and its leader purges it when that falls below zero. For example, with
// a dropGrace of three days the countdown starts at apply.MinGrace (24 hours), and runs down to
// purgeDelay (10 minutes). It stays there until the wall clock reaches item.Until, so the purge
// comes three days and ten minutes after the DROP. A restart resets the countdown.
func (p *Purger) nextCountdown(item TrashItem, now time.Time, elapsed time.Duration) time.Duration {
	left, seen := p.countdowns[item.Dropped]
	switch {
	case !seen:
		return max(item.purgeDelay(), min(p.DropGrace, apply.MinGrace))
	case now.UnixMilli() < item.Until:
		return max(item.purgeDelay(), left-elapsed)
	}
	return left - elapsed
}

// tryPurge purges item. failed holds the databases in which a purge
// has failed during this check; tryPurge skips those, and adds to them.
func (p *Purger) tryPurge(ctx context.Context, item TrashItem, failed map[string]bool, level slog.Level, why string) {
	if failed[item.Object.Database] { // each attempt may block waiting for a leader
		return
	}
	err := p.Purge(ctx, item.Dropped)
	failed[item.Object.Database] = err != nil
	if err == nil {
		p.Log.Log(ctx, level, "dropped data purged", "object", item.Dropped, "reason", why)
	} else if !p.failing[item.Object.Database] && ctx.Err() == nil {
		p.Log.Warn("purging dropped data failed", "object", item.Dropped, "err", err)
	}
}

// updateShortage returns how many bytes to free now. That is zero, except after each lowSpaceDelay of
// a shortage.
func (p *Purger) updateShortage(elapsed time.Duration) int64 {
	shortage := p.Shortage()
	p.lowFor += elapsed
	if shortage > 0 && p.lowFor < lowSpaceDelay {
		return 0
	}
	p.lowFor = 0
	return shortage
}

// chooseForSpace returns the first candidates that together free the given bytes, without those that
// are not needed for it. It returns none if all of them would not suffice.
func (p *Purger) chooseForSpace(ctx context.Context, candidates []TrashItem, shortage int64) (chosen []TrashItem) {
	var sizes []int64
	surplus := -shortage
	for surplus < 0 {
		if len(sizes) == len(candidates) {
			return nil
		}
		size := p.measure(ctx, candidates[len(sizes)])
		sizes = append(sizes, size)
		surplus += size
	}
	for i, size := range slices.Backward(sizes) {
		if size <= surplus {
			surplus -= size
		} else {
			chosen = append(chosen, candidates[i])
		}
	}
	slices.Reverse(chosen)
	return chosen
}

// measure returns the bytes that purging item would free, as far as they can be determined.
func (p *Purger) measure(ctx context.Context, item TrashItem) (total int64) {
	for _, size := range item.Sizes {
		bytes, err := size(ctx)
		if err != nil {
			p.Log.Debug("measuring dropped data failed", "object", item.Dropped, "err", err)
		}
		total += bytes
	}
	return total
}
