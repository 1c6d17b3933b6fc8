package vnode

import (
	"encoding/binary"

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

// cutSingle reads the table of an insert that src begins with, if that is given by its id and has one
// block. Otherwise block is nil.
func cutSingle(src []byte) (table objectID, block, rest []byte) {
	if len(src) == 0 || src[0] != refID {
		return 0, nil, nil
	}
	of, n := binary.Uvarint(src[1:])
	if n <= 0 || 1+n == len(src) || src[1+n] != 1 {
		return 0, nil, nil
	}
	block, rest = cutBlock(src[2+n:])
	return objectID(of), block, rest
}

// cutBlock reads a length and as many bytes. block is nil if they are none, or not there.
func cutBlock(src []byte) (block, rest []byte) {
	size, n := binary.Uvarint(src)
	if n <= 0 || size == 0 || size > uint64(len(src)-n) {
		return nil, nil
	}
	end := n + int(size)
	return src[n:end:end], src[end:]
}

// parse is parseHead in place, and quick for a plain row.
func (h *blockHead) parse(block []byte) (err error) {
	if len(block) > 2 && block[0] == plainRow && block[1] > 0 && block[1] < 0x80 {
		if time, n := binary.Varint(block[2:]); n > 0 {
			*h = blockHead{}
			h.schema, h.rows, h.oneRow, h.first, h.last, h.size, h.body = uint32(block[1]), 1, true, time, time, len(block), block[2+n:]
			return nil
		}
	}
	*h, err = parseHead(block)
	return err
}

// fits reports whether the body of a plain row is one valid value for each of these columns.
func fits(body []byte, columns []sql.Column) bool {
	d := newDecoder(body)
	for i := range columns {
		switch c := &columns[i]; c.Type.Storage() {
		case sql.StoreInts:
			if !c.Type.HoldsInt(d.varint()) {
				return false
			}
		case sql.StoreFloats:
			if !c.Type.HoldsFloat(d.number()) {
				return false
			}
		default:
			if c.CheckText(d.bytes()) != nil {
				return false
			}
		}
	}
	return d.err() == nil && len(d.rest()) == 0
}

// singleRows takes the n tables of an insert apart, if all exist and each gets a plain row.
func (a *applier) singleRows(d decoder, n int) (rows []singleRow) {
	rows = a.state.single[:0]
	var head blockHead
	for range n {
		table, block, rest := cutSingle(d.rest())
		t := visible(a.state.catalog.byID[table]) // only Apply changes it
		if t == nil || block == nil || block[0] != plainRow || head.parse(block) != nil || head.schema != t.Schema().Version {
			return nil
		}
		rows = append(rows, singleRow{t, head.first, block})
		d.skipTo(rest)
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
		b.Series, b.First, b.Last, b.Size, b.Data = r.table.series, r.time, r.time, len(r.block), r.block
		a.raise(r.table, a.me)
		a.noteRow(r.time)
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
		d := newDecoder(rows[i].Data)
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
		if d.err() != nil || len(d.rest()) > 0 {
			b.rows.Reset()
			b.stamps.reset()
			return false
		}
		b.rows.Timestamps = append(b.rows.Timestamps, rows[i].Time)
		b.stamps.add(version{rows[i].Stamp, origin})
	}
	return true
}
