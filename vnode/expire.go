package vnode

import (
	"context"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file is the leader's part of the expiry of tables. It visits all tables in passes, one page at
// a time, and proposes the removal of unused ones. apply/expire.go has the protocol and its invariant.

const (
	// sweepPageTables bounds the work of Apply for one statement to a few milliseconds.
	sweepPageTables = 512
	// sweepPauseFactor limits a search that finds nothing to 5% of one core.
	sweepPauseFactor = 19
)

// tableSweep is the progress of the passes. It is not replicated.
type tableSweep struct {
	next  catalog.ObjectID // where the current pass continues; zero between passes
	until catalog.ObjectID // the tables from this ID on are newer than the current pass
	ended time.Time        // the end of the last pass
	keep  time.Duration    // the KEEP when the latest pass began
}

// beginIfDue reports whether a pass is running or begins now. Passes are as frequent as the expiry of
// rows. A change of KEEP starts one at once, because it is the remedy for a full catalog.
func (s *tableSweep) beginIfDue(now time.Time, keep time.Duration) bool {
	if s.next != 0 {
		return true
	}
	changed := keep != s.keep
	s.keep = keep
	return changed || now.Sub(s.ended).Abs() >= timeUpdateInterval(keep) // the clock may have been set back
}

// An ExpiryFilter returns those of the unused tables of v that may expire. It may overwrite tables.
type ExpiryFilter func(ctx context.Context, v *Vnode, tables []*catalog.Table) ([]*catalog.Table, error)

// ExpireTables removes the unused tables of the next page, if this replica leads and a pass is due.
// It reports whether the pass has more pages. A page that fails is left to the next pass.
// approve may be nil. ExpireTables must not be called concurrently.
func (v *Vnode) ExpireTables(ctx context.Context, approve ExpiryFilter) (more bool, err error) {
	sweep := &v.sweep
	if v.LeaderTerm() == 0 || v.Sealed() != 0 || !sweep.beginIfDue(v.now(), v.cfg.retention().KeepOnDisk(v.position())) {
		return false, nil
	}

	err = v.WithView(ctx, func(ctx context.Context, view *apply.LiveView) error {
		began := time.Now()
		if sweep.next == 0 {
			sweep.until = catalog.ObjectID(view.Applied().Index+1) << catalog.PositionBits
		}

		// A pass that followed the new tables might never end, and so never return to those that it has skipped.
		page := view.ObjectIDs(sweep.next, sweepPageTables)
		more = len(page) == sweepPageTables && page[len(page)-1] < sweep.until
		if more {
			sweep.next = page[len(page)-1] + 1
		} else {
			sweep.next, sweep.ended = 0, v.now()
		}

		candidates, err := v.expiredAmong(view, page)
		if err == nil && len(candidates) > 0 && approve != nil {
			candidates, err = v.approvedAmong(ctx, view, candidates, approve)
		}
		switch {
		case err != nil:
			return err
		case len(candidates) == 0:
			return loop.Pause(ctx, min(sweepPauseFactor*time.Since(began), time.Second))
		}
		return v.markAndExpire(ctx, view, candidates)
	})
	return more, err
}

// approvedAmong applies approve to the tables with the given IDs.
func (v *Vnode) approvedAmong(
	ctx context.Context, view *apply.LiveView, ids []catalog.ObjectID, approve ExpiryFilter,
) (approved []catalog.ObjectID, _ error) {
	var tables []*catalog.Table
	for _, of := range ids {
		if t := view.Catalog().TableByID(of); t != nil {
			tables = append(tables, t)
		}
	}
	tables, err := approve(ctx, v, tables)
	for _, t := range tables {
		approved = append(approved, t.ID)
	}
	return approved, err
}

// markAndExpire marks the candidates, checks them again, and removes those that are still unused.
func (v *Vnode) markAndExpire(ctx context.Context, view *apply.LiveView, candidates []catalog.ObjectID) error {
	mark, err := v.Propose(ctx, op.KindMarkTables, appendIDs(nil, candidates...))
	if err != nil {
		return err
	}
	if view != &v.current.Load().LiveView { // it may lack writes that precede the mark
		return fault.ErrReplaced
	}
	expired, err := v.expiredAmong(view, candidates)
	if err != nil {
		return err
	}
	body := appendIDs(nil, mark.Pos)
	_, err = v.Propose(ctx, op.KindExpireTables, appendIDs(body, expired...))
	return err
}

// expiredAmong returns the tables that may be removed now. It overwrites ids.
func (v *Vnode) expiredAmong(view *apply.LiveView, ids []catalog.ObjectID) ([]catalog.ObjectID, error) {
	ids = slices.DeleteFunc(ids, func(of catalog.ObjectID) bool {
		t := view.Catalog().TableByID(of)
		return t == nil || !v.mayExpire(t)
	})
	return view.Unused(ids, v.shippedIndex(view))
}

// mayExpire reports whether t is to be removed once it is unused.
func (v *Vnode) mayExpire(t *catalog.Table) bool {
	if t.TTL.Days != 0 {
		now := min(v.position().RetentionTime, v.trustedTime()) // either may have jumped ahead
		ageDays := int64(now.Time().Sub(t.Created) / (24 * time.Hour))
		return ageDays >= int64(t.TTL.Days)
	}
	return v.cfg.IsSeries != nil && v.cfg.IsSeries(t)
}

// shippedIndex returns the index up to which no pipe needs the log. A pipe that has lost its log does
// not count, because it will resync. A sink that never returns therefore does not stop expiry.
func (v *Vnode) shippedIndex(view *apply.LiveView) id.Index {
	shipped := id.Index(math.MaxUint64)
	for _, pin := range view.Pipes().Pins {
		if v.cfg.LogCompacted == nil || !v.cfg.LogCompacted(pin.RetainAfter) {
			shipped = min(shipped, pin.RetainAfter)
		}
	}
	return shipped
}

func appendIDs(dst []byte, ids ...catalog.ObjectID) []byte {
	for _, of := range ids {
		dst = binary.AppendUvarint(dst, uint64(of))
	}
	return dst
}
