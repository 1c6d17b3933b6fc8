package vnode

import (
	"context"
	"math"

	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// A TrashCursor is the first row of a TrashPage. It is valid on every replica. The zero value is the start.
type TrashCursor struct {
	Table catalog.ObjectID
	Time  int64
}

// A TrashPage is a part of a dropped table, super table or database.
type TrashPage struct {
	Stables []*catalog.Stable // only of a database
	Tables  []TrashedRows
	Next    *TrashCursor // nil after the last page
}

const (
	trashPageBytes   = 256 << 10 // a page ends with the batch that reaches this size
	trashColumnBytes = 128       // counted for the definition of a column or tag
)

// ReadTrashPage returns the next rows that UNDROP would restore for an entry of the trash. If dropped is
// nil, the whole database is dropped, and it reads the visible tables. It returns fault.ErrNotInTrash if
// the entry has left the trash.
func (v *Vnode) ReadTrashPage(ctx context.Context, dropped *catalog.Trashed, from TrashCursor) (page TrashPage, err error) {
	err = v.WithRepair(ctx, func(ctx context.Context, st *apply.LiveView) error {
		page, err = readTrashPage(ctx, st, dropped, from)
		if dropped != nil && st.Catalog().FindTrashed(dropped.Name, dropped.Dropped) == nil {
			return fault.ErrNotInTrash // the page may lack tables
		}
		return err
	})
	return page, err
}

func readTrashPage(ctx context.Context, st *apply.LiveView, dropped *catalog.Trashed, from TrashCursor) (page TrashPage, _ error) {
	stables := st.Catalog().StablesByID()
	var bytes int64
	for object := range st.ObjectsFrom(from.Table) {
		span := block.Range{From: math.MinInt64, To: math.MaxInt64}
		if object == from.Table {
			span.From = from.Time
		}
		if bytes >= trashPageBytes {
			page.Next = &TrashCursor{object, span.From}
			break
		}

		if s := stables[object]; dropped == nil && s != nil && st.Catalog().Stable(s.Name) == s {
			page.Stables = append(page.Stables, s)
			bytes += schemaBytes(s.Schema())
		}
		if !st.Catalog().DroppedWith(object, dropped) {
			continue
		}

		in, err := st.OpenStored(object, span)
		if err != nil {
			return page, err
		}
		batch, err := firstBatch(ctx, in)
		if err != nil {
			return page, err
		}
		page.Tables = append(page.Tables, batch)
		if batch.More {
			page.Next = &TrashCursor{object, batch.Rows.Timestamps[batch.Rows.Len()-1] + 1}
			break
		}
		bytes += batch.bytes()
	}
	return page, nil
}

// firstBatch reads from a snapshot of one table, and closes it.
func firstBatch(ctx context.Context, in *scan.Snapshot) (out TrashedRows, err error) {
	defer in.View.Close()
	out = TrashedRows{Table: in.Tables[0], Schema: in.Schema}
	out.Rows, out.More, err = in.FirstBatch(ctx)
	return out, err
}

func schemaBytes(s *catalog.Schema) int64 {
	return trashColumnBytes * int64(len(s.All())+len(s.Tags()))
}

func (t *TrashedRows) bytes() int64 {
	n := trashColumnBytes*int64(1+len(t.Rows.Columns)+len(t.Schema.Tags())) + 8*int64(t.Rows.Len())
	for _, tag := range t.Table.TagsIn(t.Schema) {
		n += int64(len(tag.Text))
	}
	for i := range t.Rows.Columns {
		n += t.Rows.Columns[i].Size()
	}
	return n
}
