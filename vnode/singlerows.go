package vnode

import (
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// Most sites write one row of each of many tables, with all its values. Here are the short cuts
// for such rows; whatever else goes the long way, which gives the same.

// plainRow is the first byte of a block of one row in which nothing is NULL or absent.
const plainRow = blockVersion | flagOneRow

// singleRow is one table of an insert.
type singleRow struct {
	table *Table
	time  int64
	block []byte
}

// singleRows takes the n tables of an insert apart, if all exist and each gets a plain row.
func (a *applier) singleRows(d decoder, n int) (rows []singleRow) {
	rows = a.state.single[:0]
	for range n {
		if d.byte() != refID {
			return nil
		}
		t := a.state.catalog.byID[objectID(d.uvarint())] // only Apply changes it
		if t == nil || d.byte() != 1 {
			return nil
		}
		block := d.bytes()
		head := decoder{src: block}
		if head.byte() != plainRow || head.uvarint() != uint64(t.Schema().Version) {
			return nil
		}
		if rows = append(rows, singleRow{t, head.varint(), block}); head.err != nil {
			return nil
		}
	}
	if a.state.single = rows; d.end() != nil {
		return nil
	}
	return rows
}

// insertSingle stores what singleRows has found.
func (a *applier) insertSingle(rows []singleRow) (outcome, error) {
	b := store.Block{Rows: 1, Stamp: a.me.stamp, Origin: a.me.origin, Oldest: a.me.stamp}
	for i := range rows {
		r := &rows[i]
		b.Series, b.First, b.Last, b.Size, b.Data = store.Series(r.table.id), r.time, r.time, len(r.block), r.block
		a.wrote(r.table.id, a.me)
		a.state.changes.note(r.table.id, Range{From: r.time, To: r.time + 1}, a.me.stamp)
		if err := a.state.store.Add(&b, a.packTail); err != nil {
			return outcome{}, err
		}
	}
	return outcome{result: Result{Rows: int64(len(rows))}}, nil
}

// addSingle takes rows into an empty builder, if all are plain and of its schema.
func (b *builder) addSingle(rows []store.Row, origin id.Cluster) (ok bool) {
	for i := range rows {
		d := decoder{src: rows[i].Data}
		if d.byte() != plainRow || d.uvarint() != uint64(b.schema.Version) {
			d.stop(errEnough)
		}
		for d.byte() >= 0x80 { //nolint:revive // it passes over the timestamp, which is known
		}
		for j := range b.rows.Columns {
			switch c := &b.rows.Columns[j]; c.Type.Storage() {
			case sql.StoreInts:
				c.Ints = append(c.Ints, d.varint())
			case sql.StoreFloats:
				c.Floats = append(c.Floats, d.number())
			default:
				c.AppendBytes(d.bytes())
			}
		}
		if d.err != nil || len(d.src) > 0 {
			b.rows.Reset()
			b.stamps.reset()
			return false
		}
		b.rows.Timestamps = append(b.rows.Timestamps, rows[i].Time)
		b.stamps.add(version{rows[i].Stamp, origin})
	}
	return true
}
