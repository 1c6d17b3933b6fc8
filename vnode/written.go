package vnode

import (
	"context"
	"math"

	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file reports facts about the rows of a table that queries do not show. Rollups use them to distinguish a
// correction from a loss. The methods read this replica's applied state, and are safe for concurrent use.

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
			last.NoStart = e.NoStart || e.From == math.MinInt64 // older tombstones lack the flag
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
