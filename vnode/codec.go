package vnode

import (
	"encoding/binary"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// decodeSize reads the length of a section of a block.
func decodeSize(d *unpack.Reader) int {
	n := d.Uvarint()
	if n > maxBlockBytes {
		d.Invalid("block section is too long")
		return 0
	}
	return int(n)
}

func appendColumn(dst []byte, c sql.Column) []byte {
	dst = unpack.AppendPrefixed(dst, c.Name)
	dst = append(dst, byte(c.Type))
	dst = binary.AppendUvarint(dst, uint64(c.Length))
	return binary.AppendUvarint(dst, uint64(c.Scale))
}

func decodeColumn(d *unpack.Reader) sql.Column {
	c := sql.Column{Name: d.PrefixedText(), Type: sql.Type(d.Byte())}
	c.Length, c.Scale = int(d.Uvarint()&math.MaxInt32), int(d.Uvarint()&math.MaxInt32)
	if d.Err() == nil && (!c.Type.Valid() || len(c.Name) == 0 || len(c.Name) > MaxNameBytes) {
		d.Invalid("bad column")
	}
	return c
}

func appendColumns(dst []byte, columns []sql.Column) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(columns)))
	for _, c := range columns {
		dst = appendColumn(dst, c)
	}
	return dst
}

// columnBytes is the minimum encoded size of a column.
const columnBytes = 5

func decodeColumns(d *unpack.Reader, limit int) []sql.Column {
	columns := make([]sql.Column, d.Count(uint64(limit), columnBytes))
	for i := range columns {
		columns[i] = decodeColumn(d)
	}
	return columns
}

func appendValue(dst []byte, v sql.Value) []byte {
	dst = append(dst, byte(v.Type))
	switch v.Type.Storage() {
	case sql.StoreInts:
		dst = binary.AppendVarint(dst, v.Int)
	case sql.StoreFloats:
		dst = binary.BigEndian.AppendUint64(dst, math.Float64bits(v.Float))
	case sql.StoreBytes:
		dst = unpack.AppendPrefixed(dst, v.Text)
	}
	return dst
}

func decodeValue(d *unpack.Reader) sql.Value {
	v := sql.Value{Type: sql.Type(d.Byte())}
	if !v.Type.Valid() {
		d.Invalid("bad type")
		return sql.Value{}
	}
	switch v.Type.Storage() {
	case sql.StoreInts:
		v.Int = d.Varint()
	case sql.StoreFloats:
		v.Float = math.Float64frombits(d.BigUint64())
	case sql.StoreBytes:
		v.Text = d.PrefixedText()
	}
	return v
}

func appendValues(dst []byte, values []sql.Value) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(values)))
	for _, v := range values {
		dst = appendValue(dst, v)
	}
	return dst
}

func decodeValues(d *unpack.Reader, limit int) []sql.Value {
	n := d.ListLen(1)
	if n > limit {
		d.Invalid("too many values")
		return nil
	}
	values := make([]sql.Value, n)
	for i := range values {
		values[i] = decodeValue(d)
	}
	return values
}

// The limits of a table.
const (
	// MaxColumns limits the columns of a table, including the timestamp.
	MaxColumns = 4096
	// MaxTags bounds the tags of a super table.
	MaxTags = 128
	// MaxNameBytes bounds every name.
	MaxNameBytes = 192
	// maxTagBytes limits the total size of the tag values of one table.
	maxTagBytes = 16 << 10
)
