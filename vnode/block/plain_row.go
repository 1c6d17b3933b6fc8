package block

import (
	"bytes"
	"encoding/binary"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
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

// CutPlainRow splits a plain row into its schema version, timestamp and body. body is nil for any other
// block, and if the header is invalid.
func CutPlainRow(block []byte) (schema uint32, time int64, body []byte) {
	if len(block) == 0 || block[0] != plainRow {
		return 0, 0, nil
	}
	return CutOneRow(block)
}

// CutOneRow is like CutPlainRow, but also accepts a row with NULL or absent values. Its body starts
// with their bitmaps.
func CutOneRow(block []byte) (schema uint32, time int64, body []byte) {
	if len(block) == 0 {
		return 0, 0, nil
	}
	if kind := block[0] &^ (flagNulls | formatSparse); kind != plainRow && kind != formatPartial|flagOneRow {
		return 0, 0, nil
	}
	version, at := SchemaVersion(block)
	if version == 0 || version > 1<<31 {
		return 0, 0, nil
	}
	if IsSparse(block) {
		d := unpack.Checked(block[at:])
		d.Prefixed() // after an error, no timestamp is left
		at = len(block) - len(d.Rest())
	}
	zigzag, n := unpack.Uvarint(block[at:])
	if n <= 0 {
		return 0, 0, nil
	}
	return uint32(version), unzigzag(zigzag), block[at+n:]
}

// unzigzag returns the signed value of a varint that was read as unsigned.
func unzigzag(n uint64) int64 { return int64(n>>1) ^ -int64(n&1) }

// Parse is like ParseHeader, but fills h in place and has a fast path for a plainRow block.
func (h *Header) Parse(block []byte) (err error) {
	if schema, time, body := CutPlainRow(block); body != nil {
		*h = Header{}
		h.SchemaVersion = schema
		h.Rows, h.OneRow = 1, true
		h.First, h.Last = time, time
		h.size, h.Body = len(block), body
		return nil
	}
	*h, err = ParseHeader(block)
	return err
}

// ValidPlainRow reports whether the body of a plainRow block has exactly one valid value per column.
func ValidPlainRow(body []byte, columns []col.Column) bool {
	d := unpack.Checked(body)
	for i := range columns {
		switch c := &columns[i]; c.Type.Storage() {
		case col.StoreInts:
			if !c.Type.HoldsInt(d.Varint()) {
				return false
			}
		case col.StoreFloats:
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

// DecodePlainRows appends rows to dst and versions, which are empty. dst has the columns of the first row.
// All rows must be plain apart from NULLs and a column list, and have the same schema version and list.
// Otherwise it leaves dst and versions empty and returns false.
func DecodePlainRows(dst *col.Rows, versions *RowVersions, rows []store.Row, origin id.Cluster) (ok bool) {
	prefix := plainPrefix(rows[0].Data)
	if prefix == nil {
		return false
	}
	for i := range rows {
		flags := rows[i].Data[0]
		rest, same := bytes.CutPrefix(rows[i].Data[1:], prefix[1:])
		same = same && flags|flagNulls == prefix[0]|flagNulls
		_, timeBytes := unpack.Uvarint(rest)
		if !same || timeBytes <= 0 || !appendRowValues(dst.Columns, flags, rest[timeBytes:]) {
			dst.Reset()
			versions.Reset()
			return false
		}
		dst.Timestamps = append(dst.Timestamps, rows[i].Time)
		versions.Add(Version{rows[i].HLCTime, origin})
	}
	return true
}

// plainPrefix returns the bytes before the timestamp of a block that is a plain row apart from NULLs and
// any column list. It returns nil for any other block.
func plainPrefix(block []byte) []byte {
	d := unpack.Checked(block)
	flags := d.Byte()
	d.Uvarint()
	if flags&formatSparse != 0 {
		d.Prefixed()
	}
	if flags&^(formatSparse|flagNulls) != plainRow || d.Err() != nil {
		return nil
	}
	return block[:len(block)-len(d.Rest())]
}

// appendRowValues appends the body of a single row to columns, and reports whether it is well formed.
// flags is the first byte of its block, which must have no absent values. Every replica runs it for every
// row, so it avoids the overhead of an unpack.Reader.
func appendRowValues(columns []col.Values, flags byte, body []byte) bool {
	nullBytes := 0
	if flags&flagNulls != 0 {
		nullBytes = (len(columns) + 7) / 8
	}
	if nullBytes > len(body) {
		return false
	}
	nulls, body := body[:nullBytes], body[nullBytes:]

	for i := range columns {
		c := &columns[i]
		if hasBit(nulls, i) {
			c.AppendNull()
			continue
		}

		storage, digits := c.Type.Storage(), 0
		if storage == col.StoreFloats && len(body) > 0 {
			digits, body = int(body[0]), body[1:]
		}
		if digits == rawDouble && len(body) >= 8 {
			c.Floats = append(c.Floats, math.Float64frombits(binary.BigEndian.Uint64(body)))
			body = body[8:]
			continue
		}

		x, n := binary.Uvarint(body) // an integer, a scaled decimal or the length of a text
		if n <= 0 || digits >= len(powersOfTen) {
			return false
		}
		body = body[n:]
		switch {
		case storage == col.StoreInts:
			c.Ints = append(c.Ints, unzigzag(x))
		case storage == col.StoreFloats:
			c.Floats = append(c.Floats, float64(unzigzag(x))/powersOfTen[digits])
		case x > uint64(len(body)):
			return false
		default:
			c.AppendBytes(body[:x])
			body = body[x:]
		}
	}
	return len(body) == 0
}
