package block

import (
	"encoding/binary"
	"errors"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// Most workloads write one complete row to each of many tables. Each row then becomes a plain row: a
// block of one row without NULL or absent values. This file has the fast paths for those blocks. They
// give the same results as the general decoder (decode.go), and keep no state.
//
// A value is absent if its write omitted the column. The layout of a plain row is:
//
//	plainRow │ schema version (uvarint) │ timestamp (varint) │ body: one value per column

// plainRow is the first byte of a single-row block without NULL or absent values.
const plainRow = formatComplete | flagOneRow

// IsPlainRow reports whether a non-empty block is one row without NULL or absent values.
func IsPlainRow(block []byte) bool { return block[0] == plainRow }

// Parse is like ParseHeader, but fills h in place and has a fast path for a plainRow block.
func (h *Header) Parse(block []byte) (err error) {
	if len(block) > 2 && block[0] == plainRow && block[1] > 0 && block[1] < 0x80 {
		if time, n := binary.Varint(block[2:]); n > 0 {
			*h = Header{}
			h.SchemaVersion = uint32(block[1])
			h.Rows, h.OneRow = 1, true
			h.First, h.Last = time, time
			h.size, h.Body = len(block), block[2+n:]
			return nil
		}
	}
	*h, err = ParseHeader(block)
	return err
}

// ValidPlainRow reports whether the body of a plainRow block has exactly one valid value per column.
func ValidPlainRow(body []byte, columns []sql.Column) bool {
	d := unpack.Checked(body)
	for i := range columns {
		switch c := &columns[i]; c.Type.Storage() {
		case sql.StoreInts:
			if !c.Type.HoldsInt(d.Varint()) {
				return false
			}
		case sql.StoreFloats:
			if !c.Type.HoldsFloat(decodeDouble(&d)) {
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

var errNotPlain = errors.New("not a plain row")

// DecodePlainRows appends rows to dst and versions, which are empty, if all are plain rows of the
// given schema version. Otherwise it leaves both empty and returns false.
func DecodePlainRows(dst *sql.Rows, versions *RowVersions, rows []store.Row, schema uint32, origin id.Cluster) (ok bool) {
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
				c.Floats = append(c.Floats, decodeDouble(&d))
			default:
				c.AppendBytes(d.Prefixed())
			}
		}
		if d.Err() != nil || len(d.Rest()) > 0 {
			dst.Reset()
			versions.Reset()
			return false
		}
		dst.Timestamps = append(dst.Timestamps, rows[i].Time)
		versions.Add(Version{rows[i].HLCTime, origin})
	}
	return true
}
