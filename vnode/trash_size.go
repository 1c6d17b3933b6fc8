package vnode

import (
	"context"
	"maps"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file estimates the disk space that the end of a grace period would free. It reads no rows.

// TrashedBytes returns the size of the rows of a dropped table or super table.
func (v *Vnode) TrashedBytes(ctx context.Context, t *catalog.Trashed) (bytes int64, _ error) {
	err := v.WithView(ctx, func(ctx context.Context, view *apply.LiveView) error {
		stored, series := view.OpenWrittenAfter(t, 0)
		defer stored.Close()
		slices.Sort(series) // the order in the files
		return stored.WalkBlocks(ctx, series, func(b *store.Block) { bytes += b.DiskBytesIn(store.AllTime) })
	})
	return bytes, err
}

// HeldBytes returns the size of the rows that are kept for the UNDELETE of x.
func (v *Vnode) HeldBytes(ctx context.Context, x apply.Deletion) (bytes int64, _ error) {
	err := v.WithView(ctx, func(ctx context.Context, view *apply.LiveView) error {
		for ids := range slices.Chunk(view.HeldTables(x, 0, math.MaxInt), undeletePageTables) {
			n, err := heldBytes(ctx, view, x.DeletionKey, ids)
			if err != nil {
				return err
			}
			bytes += n
		}
		return nil
	})
	return bytes, err
}

func heldBytes(ctx context.Context, view *apply.LiveView, key catalog.DeletionKey, ids []catalog.ObjectID) (bytes int64, _ error) {
	tables, stored := view.OpenTables(ids)
	defer stored.Close()
	own := map[store.Series]catalog.RangeTombstones{}
	others := map[store.Series]catalog.RangeTombstones{}
	for _, t := range tables {
		for _, series := range catalog.AppendSeries(nil, stored.Records, t.ID) {
			own[series], others[series], _ = catalog.HoldsOf(stored.Records, series).Around(t, key)
		}
	}
	err := stored.WalkBlocks(ctx, slices.Sorted(maps.Keys(own)), func(b *store.Block) {
		if others[b.Series].Overlapping(b.First, b.Last).FullyCover(b) {
			return
		}
		for _, e := range own[b.Series] {
			if e.UpTo.HLCTime >= b.MinHLCTime {
				bytes += b.DiskBytesIn(e.Range)
			}
		}
	})
	return bytes, err
}

// HiddenByKeepBytes returns the size of the files with rows that are kept for the grace period of KEEP.
func (v *Vnode) HiddenByKeepBytes() int64 {
	expiry := v.position().Expiry
	if expiry.KeepOnDisk == expiry.Keep {
		return 0
	}
	return v.current.Load().store.SizeBefore(expiry.VisibleFrom)
}
