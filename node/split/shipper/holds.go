package shipper

import (
	"context"
	"slices"

	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file lets UNDELETE work after a split: the successor gets the held rows (catalog/deletion.go)
// with the visible ones. It has only the tombstones of a table's newest series, so it must not get
// the rows of other holds.

// newReader returns a reader of the rows that a split copies.
func newReader(view *store.View) *scan.Reader {
	r := scan.NewReader(view)
	r.Tombstones = func(records store.Records, t *catalog.Table, of store.Series) catalog.RangeTombstones {
		list := catalog.HoldsOf(records, of).Final
		for _, hold := range uncopiedHolds(records, t, of) {
			list = list.With(hold.Tombstone())
		}
		return list
	}
	return r
}

// uncopiedHolds returns the holds of a series that the newest series of t lacks.
func uncopiedHolds(records store.Records, t *catalog.Table, of store.Series) []catalog.Hold {
	all := catalog.AppendSeries(nil, records, t.ID)
	newest := all[len(all)-1]
	if of == newest {
		return nil
	}
	copied := catalog.HoldsOf(records, newest).Held
	return slices.DeleteFunc(catalog.HoldsOf(records, of).Held, func(h catalog.Hold) bool { return slices.Contains(copied, h) })
}

// shippedHolds returns the holds that an item has in the successor.
func shippedHolds(records store.Records, it catalog.Item) catalog.Holds {
	if it.Table == nil {
		return catalog.Holds{}
	}
	lost := uncopiedHolds(records, it.Table, store.Series(it.ID()))
	for i := range lost {
		lost[i].UpTo = block.Absent
	}
	h := catalog.HoldsOf(records, it.Table.Series)
	h.Held = append(lost, h.Held...)
	if len(h.Held) == 0 {
		return catalog.Holds{}
	}
	return h
}

// shipHolds replaces the holds and deletions of those items that the successor already has.
func (s *successor) shipHolds(ctx context.Context, snapshot *apply.SplitSnapshot, items []catalog.Item) error {
	records := snapshot.View.Records
	if !catalog.HasRecords(records, catalog.KeyHoldsUsed) {
		return nil
	}

	var batch []byte
	var count int
	send := func() error {
		request := append(s.nextToken(snapshot).Append([]byte{byte(op.KindAdoptHolds)}), batch...)
		batch, count = batch[:0], 0
		_, err := s.route.Send(ctx, s.number, request)
		return err
	}

	for _, it := range items {
		if s.remoteIDs[it] == 0 {
			continue
		}
		list := []op.ShippedHolds{{Object: s.remoteIDs[it], Holds: shippedHolds(records, it)}}
		for _, x := range catalog.DeletionsOf(records, it.ID()) {
			x.Owner = s.remoteIDs[it]
			list = append(list, op.ShippedHolds{Deletion: x})
		}
		for _, x := range list {
			batch = x.Append(batch)
			count++
			if count < batchItems && len(batch) < batchBytes {
				continue
			}
			if err := send(); err != nil {
				return err
			}
		}

	}
	if count == 0 {
		return nil
	}
	return send()
}
