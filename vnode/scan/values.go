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
	for _, source := range r.sources {
		source.Attach(in.View)
	}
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

// maxIdle is the number of buffers of each kind that a Reader keeps between queries.
const maxIdle = 3

// detach closes r and drops its references to the view.
func (r *Reader) detach() {
	r.releaseAll()
	for _, source := range r.sources {
		source.Detach()
	}
	r.view, r.sources = nil, trimIdle(r.sources)
	r.onHold = nil
	r.freeCursors, r.freeRows = trimIdle(r.freeCursors), trimIdle(r.freeRows)
	if cap(r.active)+cap(r.taken) > maxIdle { // their spare capacity still references cursors
		r.active, r.taken = nil, nil
	}
}

func trimIdle[T any](list []T) []T { return slices.Delete(list, min(maxIdle, len(list)), len(list)) }

// summarize fills dst from the index entry and the directory of a block. It does not load the block
// if no column is wanted. Otherwise the block must have several rows. present is as in Visitor.
func (r *Reader) summarize(c *Cursor, dst *Summary, present func([]int)) error {
	*dst = Summary{Rows: c.Rows, First: c.First, Last: c.Last, Columns: dst.Columns[:0]}
	if len(r.wanted) == 0 {
		return nil
	}

	if err := r.load(c); err != nil {
		return err
	}
	from, count := c.mapping.projection.From, 0
	if len(from) > 0 {
		count = 1 + slices.Max(from)
	}
	columns, err := r.dec.ParseDirectory(&c.Header, c.mapping.columns, count)
	if err != nil {
		return c.wrapError(err)
	}

	to, within := (*layout)(nil), c.mapping.layout // the columns of dst, and those of the block among them
	if present != nil {
		to, within = c.mapping.layout, nil
		present(to.presentIndexes())
	}
	dst.Columns = block.Resize(dst.Columns, len(to.columnsOf(r.wanted)))
	for j := range dst.Columns {
		dst.Columns[j] = ColumnSummary{Nulls: c.Rows}
	}

	for j, blockColumn := range from {
		if blockColumn < 0 {
			continue
		}
		out := &dst.Columns[within.wantedIndex(j)]
		h := &columns[blockColumn]
		if stored := c.mapping.columns[blockColumn].Type; stored != r.wanted[c.mapping.layout.wantedIndex(j)].Type {
			h.ConvertAggregates(stored)
		}
		out.Nulls, out.HasValues = h.Nulls, h.HasAggregates
		if h.HasAggregates {
			out.Min, out.Max, out.Sum, out.First, out.Last = h.Min, h.Max, h.Sum, h.First, h.Last
		}
	}
	return nil
}

// decodeValues decodes a run, but leaves the versions unspecified. It clips a whole block to the range
// that is being read, so the result may be empty.
func (r *Reader) decodeValues(run RowRun) (RowRun, error) {
	if !run.whole {
		return run, nil
	}
	c := run.Cursor
	if err := r.load(c); err != nil {
		return run, err
	}
	r.acquireRows(c, c.mapping.layout)
	lo, hi, err := r.dec.DecodeRange(c.Values, &c.Versions, &c.Header, c.mapping.columns, c.mapping.projection, r.span)
	return RowRun{Cursor: c, Lo: lo, Hi: hi}, c.wrapError(err)
}
