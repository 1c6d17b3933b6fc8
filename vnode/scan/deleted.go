package scan

import (
	"context"
	"errors"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file reads the rows that a DELETE hides and compaction still keeps (catalog/deletion.go).
//
// It merges them with all later writes, and selects the values whose newest version the DELETE covers.
// A value that was written again is thus never selected, whether or not compaction has discarded it.

const (
	// deletedPageBytes keeps the rows of a page well within one log statement.
	deletedPageBytes = 768 << 10
	// deletedPageValues bounds the work for a page whose rows were mostly written again.
	deletedPageValues = 4 << 20
	// The most bytes that a value takes besides its text, and those of a column without values.
	valueOverhead, columnOverhead = 16, 160
)

// DeletedPage reads a bounded number of the rows of one DELETE.
type DeletedPage struct {
	View     *store.View
	Deletion catalog.DeletionKey
	Only     func(block.Version) bool // if set, selects the values by version
	Lost     bool                     // output: some rows of the tables that were read may have been discarded

	bytes, values int
}

// Full reports whether the page has reached one of its limits.
func (p *DeletedPage) Full() bool {
	return p.bytes >= deletedPageBytes || p.values >= deletedPageValues
}

// Read returns the deleted rows of t from a timestamp on, with NULL in place of the values that
// were written since. If the page is full afterwards, the next page must start at next.
// The rows have the columns that copyLayout requires.
func (p *DeletedPage) Read(ctx context.Context, table catalog.TableWithSchema, from int64) (rows *col.Rows, next int64, err error) {
	t := table.Frozen()
	own, _, lost := catalog.HoldsOf(p.View.Records, store.Series(t.ID)).Around(t, p.Deletion) // the first series has all holds
	p.Lost = p.Lost || lost

	r := NewReader(p.View)
	defer r.Close()
	r.Tombstones = func(records store.Records, t *catalog.Table, of store.Series) catalog.RangeTombstones {
		_, others, _ := catalog.HoldsOf(records, of).Around(t, p.Deletion)
		return others
	}

	out := newTableCopy(table)
	for _, e := range own.Overlapping(from, math.MaxInt64) {
		addRun := func(run RowRun) error {
			for row := run.Lo; row < run.Hi; row++ {
				if p.Full() {
					next = run.Cursor.Values.Timestamps[row]
					return ErrStop
				}
				p.add(out.rows, run.Cursor, row, e.UpTo)
			}
			return nil
		}
		err := r.ReadRows(ctx, t, block.Range{From: max(from, e.From), To: e.To}, func(run RowRun) error {
			l, columns := out.layoutWith(run)
			p.bytes += valueOverhead * out.rows.Len() * (len(columns) - len(out.rows.Columns)) // pads the earlier rows
			if p.Full() {
				next = run.Cursor.Values.Timestamps[run.Lo]
				return ErrStop
			}
			out.setLayout(l)
			return r.padRun(run, l, withVersions, addRun)
		})
		if errors.Is(err, ErrStop) {
			return out.rows, next, nil
		}
		if err != nil {
			return nil, 0, err
		}
	}

	p.bytes += columnOverhead * len(out.rows.Columns)
	return out.rows, math.MaxInt64, nil
}

// add appends the values of a row that are not newer than upTo.
func (p *DeletedPage) add(dst *col.Rows, c *Cursor, row int, upTo block.Version) {
	at := dst.Len()
	selects := func(v block.Version) bool { return !v.NewerThan(upTo) && (p.Only == nil || p.Only(v)) }
	if !selects(c.Version(row)) {
		appendAbsentCells(dst, c.Values, row, func(j int) bool { return selects(c.Versions.Cell(j, row)) })
	} else {
		dst.Append(c.Values, row, row+1)
	}
	p.values += 1 + len(dst.Columns)
	if dst.Len() == at {
		return
	}
	p.bytes += valueOverhead * (1 + len(dst.Columns))
	for j := range dst.Columns {
		if column := &dst.Columns[j]; column.HasTexts() {
			p.bytes += len(column.Bytes(at))
		}
	}
}
