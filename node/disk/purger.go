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

// This file empties the trash: the dropped databases and tables that UNDROP can still restore. An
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

// Purger purges dropped databases and tables when their grace period expires, or earlier if this
// host is low on disk space. It removes data only by issuing PURGE.
//
// The end of a grace period is a wall clock time, which is too early if the clock was behind at the
// DROP. An item therefore expires only after this process has also seen it in the trash for
// DropGrace or apply.MinGrace, whichever is shorter, by the monotonic clock.
type Purger struct {
	Now        func() hlc.Timestamp // without unconfirmed clock jumps
	Trash      func() []TrashItem   // oldest drop first
	SpaceLevel func() SpaceLevel    // the free space level of this host's disk, or of one that it purges for
	Purge      func(context.Context, sql.Dropped) error
	Log        *slog.Logger

	DropGrace time.Duration // the configured grace period

	// ---- owned by Run ----
	countdowns map[sql.Dropped]time.Duration // how much longer each item must be observed
	lowFor     time.Duration                 // how long disk space has been low since the last purge
	purged     int                           // items purged for space during this shortage
	failing    map[string]bool               // databases in which a purge failed in the last check
}

// TrashItem is a database or table in the trash, as seen from this host.
type TrashItem struct {
	sql.Dropped
	Until    int64 // end of the grace period, in Unix milliseconds
	IsLeader bool  // this host leads the group that records it, so its clock decides
	Local    bool  // it uses space on a disk that SpaceLevel describes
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
	var databases, tables []TrashItem // items that remain and use space on this host
	countdowns := map[sql.Dropped]time.Duration{}
	for _, item := range p.Trash() {
		countdowns[item.Dropped] = p.nextCountdown(item, now, elapsed)
		switch {
		case item.IsLeader && countdowns[item.Dropped] < 0:
			p.tryPurge(ctx, item, failed, slog.LevelInfo, "dropGrace expired")
		case item.Local && item.Object.Name == "":
			databases = append(databases, item)
		case item.Local:
			tables = append(tables, item)
		}
	}
	candidates := slices.Concat(databases, tables) // databases free their space soonest
	toPurge := p.updateShortage(elapsed, len(candidates))
	for _, item := range candidates {
		if toPurge > 0 && p.tryPurge(ctx, item, failed, slog.LevelWarn, "low disk space") {
			toPurge--
			p.lowFor = 0
			p.purged++
		}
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

// tryPurge purges item and reports whether that succeeded. failed holds the databases in which a purge
// has failed during this check; tryPurge skips those, and adds to them.
func (p *Purger) tryPurge(ctx context.Context, item TrashItem, failed map[string]bool, level slog.Level, why string) bool {
	if failed[item.Object.Database] { // each attempt may block waiting for a leader
		return false
	}
	err := p.Purge(ctx, item.Dropped)
	failed[item.Object.Database] = err != nil
	if err == nil {
		p.Log.Log(ctx, level, "dropped data purged", "object", item.Dropped, "reason", why)
	} else if !p.failing[item.Object.Database] && ctx.Err() == nil {
		p.Log.Warn("purging dropped data failed", "object", item.Dropped, "err", err)
	}
	return err == nil
}

// updateShortage updates lowFor and purged, and returns how many items to purge now for disk space.
// It returns zero until space has been low for lowSpaceDelay since the last such purge. The rounds
// of one shortage purge 1, 2, 4, ... items. They grow faster while rows are being rejected, as there
// is no time for many rounds.
func (p *Purger) updateShortage(elapsed time.Duration, candidates int) int {
	const escalation = 30 // on a full disk, the rounds purge 1, 31 and 961 items
	level := p.SpaceLevel()
	p.lowFor += elapsed
	if level < SpaceTight || level == SpaceNone { // at SpaceNone the WAL could not take a PURGE
		p.lowFor = 0
	}
	if level < SpaceTight || candidates == 0 {
		p.purged = 0
	}
	switch {
	case p.lowFor < lowSpaceDelay:
		return 0
	case level == SpaceFull:
		return 1 + escalation*p.purged
	}
	return 1 + p.purged
}
