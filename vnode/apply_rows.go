package vnode

import (
	"encoding/binary"
	"errors"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file applies inserts, under the store's lock (see apply.go). Blocks go from the log into the
// store without being re-encoded. The tail of a series is its newest small blocks in memory. When
// the store requests it, packTail combines them into large blocks (packer.go).

// insert stores all blocks of an insert or none, so the caller can retry a refused statement
// unchanged.
func (a *applier) insert(d *unpack.Reader) (outcome, error) {
	n := d.ListLen(3)
	if rows := a.singleRows(*d, n); len(rows) > 0 {
		return a.insertSingle(rows)
	}
	if fault, err := a.checkInsert(*d, n); fault != faultNone || err != nil {
		return outcome{fault: fault}, err
	}
	var out outcome
	for range n {
		in := decodeInsertTable(d)
		a.pos++
		t := a.target(&in)
		for range in.blocks {
			rows, err := a.block(t, &in, d.Prefixed())
			if err != nil {
				return out, err
			}
			out.result.Rows += int64(rows)
		}
	}
	return out, nil
}

// checkInsert decodes the n tables of an insert without changing anything. It returns the fault
// of the first table that cannot take its rows, or an error if the statement is malformed.
func (a *applier) checkInsert(d unpack.Reader, n int) (fault, error) {
	for range n {
		in := decodeInsertTable(&d)
		for range in.blocks {
			d.Prefixed()
		}
		if d.Err() != nil {
			break
		}
		if fault := a.checkTarget(&in); fault != faultNone {
			return fault, nil
		}
	}
	return faultNone, d.End()
}

// checkTarget reports why a table cannot take the rows of an insert.
func (a *applier) checkTarget(in *insertTable) fault {
	if in.id != 0 {
		if a.state.catalog.tableOf(in.id) == nil {
			return faultNoTable
		}
		return faultNone
	}
	switch t := a.table(in.name); {
	case t != nil && t.under() != in.under:
		return faultSchemaChanged
	case t != nil:
		return faultNone
	case a.stable(in.name) != nil:
		return faultStableExists
	}
	return checkParent(a.stable(in.stable), in.under)
}

// target returns the table that receives the rows of an insert, and creates it
// if necessary. The insert must have passed checkTarget.
func (a *applier) target(in *insertTable) *Table {
	if in.id != 0 {
		return a.state.catalog.tableOf(in.id)
	}
	if t := a.table(in.name); t != nil {
		return t
	}
	return a.newTable(&object{kind: objectChild, name: in.name, values: tagValues{values: in.tags, set: a.pos}}, a.stable(in.stable))
}

// block stores one block of a table.
func (a *applier) block(t *Table, in *insertTable, block []byte) (rows int, err error) {
	h, err := parseBlockHeader(block)
	if err != nil {
		return 0, err
	}
	if h.hasRowVersions {
		return 0, unpack.Corruptf("compacted block in a log entry")
	}
	if h.schema > t.Schema().Version {
		return 0, unpack.Corruptf("block has schema version %d, but table %d is at version %d", h.schema, t.id, t.Schema().Version)
	}
	v := a.version
	if in.foreign {
		// Later local writes must win over these rows.
		v = in.own
		a.at.hlcTime = max(a.at.hlcTime, v.hlcTime)
	}
	a.state.changes.note(t.id, Range{From: h.first, To: h.last + 1}, v.hlcTime)
	return h.rows, a.putRows(t, v, v.hlcTime, block, &h)
}

// putRows stores a block. v is an upper bound on the versions of its values, and oldest is a
// lower bound on their HLC timestamps.
func (a *applier) putRows(t *Table, v version, oldest hlc.Timestamp, block []byte, h *blockHeader) error {
	b := store.Block{
		Series: t.series, First: h.first, Last: h.last, Rows: h.rows,
		HLCTime: v.hlcTime, Origin: v.origin, Oldest: oldest, Size: len(block), Data: block,
		Decoded: a.state.sizer.sizeOf(block, t.Schema()),
	}
	a.noteWrite(t, v)
	a.noteRow(h.first)
	return a.state.store.Add(&b, a.packTail)
}

// packTail is the store.Packer for a table that has just received rows.
func (a *applier) packTail(r *store.Reader, of store.Series, emit func(*store.Block) error) error {
	s := a.state
	schema := s.catalog.stored(s.owners.table(of)).Schema()
	if err := checkTailWidth(r, of, schema); err != nil {
		return err
	}
	return s.tails.packAll(r, of, schema, s.cfg.window(a.at), emit)
}

// maxTailWidening is the number of columns that packing may add to the rows of a tail.
const maxTailWidening = 64

// checkTailWidth returns store.ErrKeepTail if many columns were added since a block of the tail
// was written. Packing would take time and memory that the size of the log does not bound.
func checkTailWidth(r *store.Reader, of store.Series, s *Schema) error {
	if len(s.Live()) <= maxTailWidening || s.Version == 1 {
		return nil
	}
	live := s.liveColumns()
	added := uint64(live[len(live)-1-maxTailWidening].Added) // columns are in the order of their addition
	r.Begin(of, store.Always)
	for {
		b, err := r.Next()
		if b == nil || err != nil {
			return err
		}
		if version, _ := schemaOf(b.Data); version < added {
			return store.ErrKeepTail
		}
	}
}

// Most workloads write one complete row to each of many tables. The following functions are a
// fast path for such inserts. The general path handles all others, and gives the same result.

// plainRow is the first byte of a single-row block without NULL or absent values.
const plainRow = blockVersion | flagOneRow

// singleRow is the row that an insert writes to one table.
type singleRow struct {
	table *Table
	time  int64
	block []byte
}

// cutSingleBlock reads the next table of an insert from src, if the table is referenced by id and has
// exactly one block. Otherwise block is nil.
func cutSingleBlock(src []byte) (table objectID, block, rest []byte) {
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

// cutBlock reads a length-prefixed block. block is nil if it is empty or truncated.
func cutBlock(src []byte) (block, rest []byte) {
	size, n := binary.Uvarint(src)
	if n <= 0 || size == 0 || size > uint64(len(src)-n) {
		return nil, nil
	}
	end := n + int(size)
	return src[n:end:end], src[end:]
}

// parse is like parseBlockHeader, but fills h in place and has a fast path for a plainRow block.
func (h *blockHeader) parse(block []byte) (err error) {
	if len(block) > 2 && block[0] == plainRow && block[1] > 0 && block[1] < 0x80 {
		if time, n := binary.Varint(block[2:]); n > 0 {
			*h = blockHeader{}
			h.schema, h.rows, h.oneRow, h.first, h.last, h.size, h.body = uint32(block[1]), 1, true, time, time, len(block), block[2+n:]
			return nil
		}
	}
	*h, err = parseBlockHeader(block)
	return err
}

// validPlainRow reports whether the body of a plainRow block has exactly one valid value per column.
func validPlainRow(body []byte, columns []sql.Column) bool {
	d := unpack.Checked(body)
	for i := range columns {
		switch c := &columns[i]; c.Type.Storage() {
		case sql.StoreInts:
			if !c.Type.HoldsInt(d.Varint()) {
				return false
			}
		case sql.StoreFloats:
			if !c.Type.HoldsFloat(decodeNumber(&d)) {
				return false
			}
		default:
			if c.CheckText(d.Prefixed()) != nil {
				return false
			}
		}
	}
	return d.Err() == nil && len(d.Rest()) == 0
}

// singleRows decodes the n tables of an insert. It returns nil unless every table exists and
// receives one plainRow block of its current schema version.
func (a *applier) singleRows(d unpack.Reader, n int) (rows []singleRow) {
	rows = a.state.single[:0]
	var head blockHeader
	for range n {
		table, block, rest := cutSingleBlock(d.Rest())
		t := a.state.editor.lookup(table)
		if t == nil || block == nil || !isPlainRow(block) || head.parse(block) != nil || head.schema != t.Schema().Version {
			return nil
		}
		rows = append(rows, singleRow{t, head.first, block})
		d.SkipTo(rest)
	}
	if a.state.single = rows; d.End() != nil {
		return nil
	}
	return rows
}

// insertSingle stores the rows that singleRows returned.
func (a *applier) insertSingle(rows []singleRow) (outcome, error) {
	b := store.Block{Rows: 1, HLCTime: a.version.hlcTime, Origin: a.version.origin, Oldest: a.version.hlcTime}
	for i := range rows {
		r := &rows[i]
		b.Series, b.First, b.Last, b.Size, b.Data = r.table.series, r.time, r.time, len(r.block), r.block
		a.noteWrite(r.table, a.version)
		a.noteRow(r.time)
		a.state.changes.note(r.table.id, Range{From: r.time, To: r.time + 1}, a.version.hlcTime)
		if err := a.state.store.Add(&b, a.packTail); err != nil {
			return outcome{}, err
		}
	}
	return outcome{result: Result{Rows: int64(len(rows))}}, nil
}

// decodePlainRows appends rows to dst and versions, which are empty, if all are plain rows of the
// given schema version. Otherwise it leaves both empty and returns false.
func decodePlainRows(dst *sql.Rows, versions *rowVersions, rows []store.Row, schema uint32, origin id.Cluster) (ok bool) {
	for i := range rows {
		d := unpack.Checked(rows[i].Data)
		if d.Byte() != plainRow || d.Uvarint() != uint64(schema) {
			d.Fail(errNotPlain)
		}
		for d.Byte() >= 0x80 { //nolint:revive // skip the timestamp; rows[i].Time has it
		}
		for j := range dst.Columns {
			switch c := &dst.Columns[j]; c.Type.Storage() {
			case sql.StoreInts:
				c.Ints = append(c.Ints, d.Varint())
			case sql.StoreFloats:
				c.Floats = append(c.Floats, decodeNumber(&d))
			default:
				c.AppendBytes(d.Prefixed())
			}
		}
		if d.Err() != nil || len(d.Rest()) > 0 {
			dst.Reset()
			versions.reset()
			return false
		}
		dst.Timestamps = append(dst.Timestamps, rows[i].Time)
		versions.add(version{rows[i].HLCTime, origin})
	}
	return true
}

var errNotPlain = errors.New("not a plain row")
