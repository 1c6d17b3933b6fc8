package vnode

import (
	"context"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file reports facts about the rows of a table that queries do not show. Rollups use them to distinguish a
// correction, which is a DELETE with a start time, from a loss.
// The methods read this replica's applied state, and are safe for concurrent use.

// LastRemoval returns the newest tombstone of a DELETE or of an earlier KEEP that overlaps span. It returns
// the zero value if there is none.
func (v *Vnode) LastRemoval(t *catalog.Table, span block.Range) (last catalog.RangeTombstone, _ error) {
	view, release, err := v.View()
	if err != nil {
		return last, err
	}
	defer release()
	deleted := catalog.RangeTombstonesOf(view.Records(), store.Series(t.ID)) // the first series has them all
	for _, e := range deleted.Overlapping(span.From, span.To-1) {
		if e.UpTo.NewerThan(last.UpTo) {
			last = e
			last.NoStart = hasNoStart(e)
		}
	}
	for _, e := range view.Applied().Expiry.Tombstones.Overlapping(span.From, span.To-1) {
		if e.UpTo.NewerThan(last.UpTo) {
			last = e
			last.NoStart = true
		}
	}
	return last, nil
}

func hasNoStart(e catalog.RangeTombstone) bool {
	return e.NoStart || e.From == math.MinInt64 // older tombstones lack the flag
}

// EndOfLoss returns the end of the last range that starts before ts, and whose rows an earlier KEEP or a DELETE
// without a start time has removed. It returns math.MinInt64 if there is none. A later DELETE hides its part of the range.
func (v *Vnode) EndOfLoss(t *catalog.Table, ts int64) (end int64, _ error) {
	view, release, err := v.View()
	if err != nil {
		return 0, err
	}
	defer release()

	end = math.MinInt64
	for _, e := range catalog.RangeTombstonesOf(view.Records(), store.Series(t.ID)).Overlapping(math.MinInt64, ts-1) {
		if hasNoStart(e) {
			end = e.To
		}
	}
	for _, e := range view.Applied().Expiry.Tombstones.Overlapping(math.MinInt64, ts-1) {
		end = max(end, e.To)
	}
	return end, nil
}

// CountUncorrected is CountWritten as if the corrections since the last loss in span were undone. held is false, and
// n zero, if UNDELETE can undo no such correction.
func (v *Vnode) CountUncorrected(
	ctx context.Context, t *catalog.Table, span block.Range, columns []string,
) (n int64, held bool, err error) {
	held, err = v.readUncorrected(ctx, t, span, columns, func(ctx context.Context, in *scan.Snapshot) (err error) {
		n, err = in.CountWritten(ctx)
		return err
	})
	return n, held, err
}

// FirstUncorrected returns the time of the first row that CountUncorrected counts, or span.To if there is none.
func (v *Vnode) FirstUncorrected(ctx context.Context, t *catalog.Table, span block.Range) (first int64, held bool, err error) {
	first = span.To
	held, err = v.readUncorrected(ctx, t, span, nil, func(ctx context.Context, in *scan.Snapshot) error {
		rows, _, err := in.FirstBatch(ctx)
		if err == nil && rows.Len() > 0 {
			first = rows.Timestamps[0]
		}
		return err
	})
	return first, held, err
}

// readUncorrected calls read with the rows that CountUncorrected describes, unless held is false.
func (v *Vnode) readUncorrected(ctx context.Context, t *catalog.Table, span block.Range, columns []string,
	read func(context.Context, *scan.Snapshot) error,
) (held bool, err error) {
	err = v.WithRepair(ctx, func(ctx context.Context, view *apply.LiveView) error {
		in, err := view.OpenQuery(&scan.Query{Name: t.Name, Tables: []*catalog.Table{t}, Columns: columns, Range: span})
		if err != nil {
			return err
		}
		defer in.View.Close()

		// The rows of an earlier correction must not make up for those of a later loss.
		holds := catalog.HoldsOf(in.View.Records, store.Series(t.ID)) // the first series has them all
		holds.Held = slices.DeleteFunc(holds.Held, func(h catalog.Hold) bool { return h.To <= span.From || span.To <= h.From })
		lastLoss := holds.Final.Overlapping(span.From, span.To-1).Newest().
			Max(view.Applied().Expiry.Tombstones.Overlapping(span.From, span.To-1).Newest())
		tombstones := catalog.RangeTombstonesOf(in.View.Records, store.Series(t.ID))
		for _, h := range holds.Held {
			if !v.isCorrection(h, tombstones) {
				lastLoss = lastLoss.Max(h.UpTo)
			}
		}

		isUndone := func(h catalog.Hold) bool { return h.UpTo.NewerThan(lastLoss) }
		held = in.Tables[0] != nil && slices.ContainsFunc(holds.Held, isUndone)
		if !held {
			return nil
		}
		in.Tombstones = func(records store.Records, _ *catalog.Table, of store.Series) catalog.RangeTombstones {
			all := catalog.HoldsOf(records, of)
			for _, h := range slices.DeleteFunc(all.Held, isUndone) {
				all.Final = all.Final.With(h.Tombstone())
			}
			return all.Final
		}
		return read(ctx, in)
	})
	return held, err
}

// isCorrection reports whether the DELETE of h had a start time. Its tombstone records that. If later statements have
// replaced the tombstone, the range decides: without a start time, it reaches the end of KEEP.
func (v *Vnode) isCorrection(h catalog.Hold, tombstones catalog.RangeTombstones) bool {
	for _, e := range tombstones.Overlapping(h.From, h.To-1) {
		if e.UpTo == h.UpTo {
			return !hasNoStart(e)
		}
	}
	return h.From > v.OldestWritable(0)
}

// CountWritten returns the number of visible rows of t in span that have a value or a written NULL in
// each of the columns.
func (v *Vnode) CountWritten(ctx context.Context, t *catalog.Table, span block.Range, columns []string) (n int64, err error) {
	err = v.WithRepair(ctx, func(ctx context.Context, view *apply.LiveView) error {
		in, err := view.OpenQuery(&scan.Query{Name: t.Name, Tables: []*catalog.Table{t}, Columns: columns, Range: span})
		if err != nil {
			return err
		}
		defer in.View.Close()
		n, err = in.CountWritten(ctx)
		return err
	})
	return n, err
}

// A StoredRow describes a row without its values.
type StoredRow struct {
	Table     string
	Timestamp int64
	HasValue  map[string]bool // by column
}

// FirstStored returns the first row of t in span, even if a shorter KEEP hides it. It returns nil if there is none.
func (v *Vnode) FirstStored(ctx context.Context, t *catalog.Table, span block.Range) (first *StoredRow, err error) {
	err = v.WithRepair(ctx, func(ctx context.Context, view *apply.LiveView) error {
		in := scan.Snapshot{Tables: []*catalog.Table{t}, Schema: t.Schema(), Span: span}
		in.View = view.OpenSeries(catalog.SeriesOf(view.Records(), in.Tables), span)
		defer in.View.Close()
		rows, _, err := in.FirstBatch(ctx)
		if err != nil || rows.Len() == 0 {
			return err
		}
		first = &StoredRow{Table: t.Name, Timestamp: rows.Timestamps[0], HasValue: map[string]bool{}}
		for _, c := range rows.Columns {
			first.HasValue[c.Name] = !c.Nulls.Get(0)
		}
		return nil
	})
	return first, err
}
