package scan

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file holds the part of a Reader that only a Scanner uses. A query needs values but not their
// versions, so it can take shortcuts through a block that overlaps no other block and no tombstone.

// attach prepares r for a query on a snapshot. It reuses the buffers of the previous query.
func (r *Reader) attach(in *Snapshot) {
	r.setView(in.View)
	r.unclipped = true
	sameID := func(id uint16, c catalog.Column) bool { return id == c.ID }
	if r.schema == in.Schema && slices.EqualFunc(r.ids, in.Columns, sameID) {
		return
	}
	cursors, rows := r.freeCursors, r.freeRows
	r.SelectColumns(in.Schema, in.Columns)
	r.freeCursors, r.freeRows = cursors, rows
	for _, buffer := range rows {
		buffer.Init(r.wanted)
	}
}

// maxIdle is the number of cursors and of row buffers that a Reader keeps between queries.
const maxIdle = 3

// detach closes r and drops its references to the view.
func (r *Reader) detach() {
	r.releaseAll()
	r.Close()
	r.freeCursors = slices.Delete(r.freeCursors, min(maxIdle, len(r.freeCursors)), len(r.freeCursors))
	r.freeRows = slices.Delete(r.freeRows, min(maxIdle, len(r.freeRows)), len(r.freeRows))
	*r = Reader{selection: r.selection}
}

// summarize fills dst from the index entry and the directory of a block. It does not load the block
// if no column is wanted. Otherwise the block must have several rows.
func (r *Reader) summarize(c *Cursor, dst *Summary) error {
	*dst = Summary{Rows: c.Rows, First: c.First, Last: c.Last, Columns: block.Resize(dst.Columns, len(r.wanted))}
	if len(r.wanted) == 0 {
		return nil
	}
	if err := r.load(c); err != nil {
		return err
	}
	columns, err := r.dec.ParseDirectory(&c.Header, c.mapping.columns)
	if err != nil {
		return c.wrapError(err)
	}
	for j, blockColumn := range c.mapping.full.From {
		out := &dst.Columns[j]
		*out = ColumnSummary{Nulls: c.Rows}
		if blockColumn < 0 {
			continue
		}
		h := &columns[blockColumn]
		out.Nulls, out.HasValues = h.Nulls, h.HasAggregates
		if h.HasAggregates {
			out.Min, out.Max, out.Sum, out.First, out.Last = h.Min, h.Max, h.Sum, h.First, h.Last
		}
	}
	return nil
}

// decodeValues is like decodeRun, but leaves the versions unspecified, and clips a whole block to the
// range that is being read. The run that it passes to take may be empty.
func (r *Reader) decodeValues(run RowRun, take func(RowRun) error) error {
	if !run.whole {
		return r.decodeRun(run, take)
	}
	c := run.Cursor
	if err := r.decode(c); err != nil {
		return err
	}
	run = RowRun{Cursor: c, Hi: c.Values.Len()}
	if c.First < r.span.From {
		run.Lo, _ = slices.BinarySearch(c.Values.Timestamps, r.span.From)
	}
	if c.Last >= r.span.To {
		run.Hi, _ = slices.BinarySearch(c.Values.Timestamps, r.span.To)
	}
	return r.decodeRun(run, take)
}
