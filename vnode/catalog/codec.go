package catalog

import (
	"encoding/binary"
	"math"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file encodes the names, columns and values that appear in both table records and log statements.
// A Decode function reports malformed input through its unpack.Reader, so the caller must check that
// before it uses the result.

// AppendColumn appends the name, type, length and scale of a column.
func AppendColumn(dst []byte, c col.Column) []byte {
	dst = unpack.AppendPrefixed(dst, c.Name)
	dst = append(dst, byte(c.Type))
	dst = binary.AppendUvarint(dst, uint64(c.Length))
	return binary.AppendUvarint(dst, uint64(c.Scale))
}

// DecodeType reads a type. The result is valid even after an error, because the methods of
// col.Type index a table, and a decoder may call them before it checks d.
func DecodeType(d *unpack.Reader) col.Type {
	t := col.Type(d.Byte())
	if !t.Valid() {
		d.Invalid("bad type")
		return col.TypeNull
	}
	return t
}

// DecodeColumn reads the output of AppendColumn.
func DecodeColumn(d *unpack.Reader) col.Column {
	c := col.Column{Name: d.PrefixedText(), Type: DecodeType(d)}
	c.Length, c.Scale = int(d.Uvarint()&math.MaxInt32), int(d.Uvarint()&math.MaxInt32)
	if len(c.Name) == 0 || len(c.Name) > MaxNameBytes {
		d.Invalid("bad column")
	}
	return c
}

// AppendColumns appends the number of columns, and then each column.
func AppendColumns(dst []byte, columns []col.Column) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(columns)))
	for _, c := range columns {
		dst = AppendColumn(dst, c)
	}
	return dst
}

// minColumnBytes is the minimum encoded size of a column.
const minColumnBytes = 5

// DecodeColumns reads the output of AppendColumns. It fails if there are more than limit columns.
func DecodeColumns(d *unpack.Reader, limit int) []col.Column {
	columns := make([]col.Column, d.Count(uint64(limit), minColumnBytes))
	for i := range columns {
		columns[i] = DecodeColumn(d)
	}
	return columns
}

// AppendValue appends a value, preceded by its type.
func AppendValue(dst []byte, v col.Value) []byte {
	dst = append(dst, byte(v.Type))
	switch v.Type.Storage() {
	case col.StoreInts:
		dst = binary.AppendVarint(dst, v.Int)
	case col.StoreFloats:
		dst = binary.BigEndian.AppendUint64(dst, math.Float64bits(v.Float))
	case col.StoreBytes:
		dst = unpack.AppendPrefixed(dst, v.Text)
	}
	return dst
}

// DecodeValue reads the output of AppendValue.
func DecodeValue(d *unpack.Reader) col.Value {
	v := borrowValue(d)
	v.Text = strings.Clone(v.Text)
	return v
}

// AppendValues appends the number of values, and then each value.
func AppendValues(dst []byte, values []col.Value) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(values)))
	for _, v := range values {
		dst = AppendValue(dst, v)
	}
	return dst
}

// DecodeValues reads the output of AppendValues. It fails if there are more than limit values.
func DecodeValues(d *unpack.Reader, limit int) []col.Value {
	n := d.ListLen(1)
	if n > limit {
		d.Invalid("too many values")
		return nil
	}
	values := make([]col.Value, n)
	for i := range values {
		values[i] = DecodeValue(d)
	}
	return values
}

// AppendTTL appends a TTL, or nothing if it is zero.
func AppendTTL(dst []byte, days uint32) []byte {
	if days == 0 {
		return dst
	}
	return binary.AppendUvarint(dst, uint64(days))
}

// DecodeTTL reads a TTL that is not zero.
func DecodeTTL(d *unpack.Reader) uint32 {
	days := d.Uvarint()
	if days == 0 || days > sql.MaxTTLDays {
		d.Invalid("bad TTL")
	}
	return uint32(days)
}

// DecodeName decodes a string and checks that its length is valid for a name.
func DecodeName(d *unpack.Reader) string { return strings.Clone(borrowName(d)) }

// borrowName is like DecodeName, but the result shares the memory of d.
func borrowName(d *unpack.Reader) string {
	s := borrowString(d.Prefixed())
	if d.Err() == nil && (len(s) == 0 || len(s) > MaxNameBytes) {
		d.Invalid("bad name")
	}
	return s
}
