package vnode

import (
	"encoding/binary"
	"math"
	"math/bits"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// decoder reads the formats of a vnode from an unpack.Reader. After the first error every
// method returns zero, so a caller may check err once, at the end. It must read lengths with
// count, which checks them against the remaining input.
//
// Unlike unpack.Reader, it reports malformed input as ErrCorrupt, and its fixed-size numbers
// are big-endian.
type decoder struct{ r unpack.Reader }

func newDecoder(src []byte) decoder { return decoder{unpack.From(src)} }

var errTruncated = corruptf("unexpected end of data")

// err returns the first error.
func (d *decoder) err() error {
	if err := d.r.Err(); err != unpack.ErrShort { //nolint:errorlint // the Reader does not wrap it
		return err
	}
	return errTruncated
}

// fail records an ErrCorrupt with the given text, unless there is an error already.
func (d *decoder) fail(what string) {
	if d.err() == nil {
		d.r.Fail(corruptf("%s", what))
	}
}

// stop records err, unless it is nil or there is an error already.
func (d *decoder) stop(err error) { d.r.Fail(err) }

// rest returns the input that has not been read.
func (d *decoder) rest() []byte { return d.r.Rest() }

// skipTo continues at rest, which is a suffix of d.rest().
func (d *decoder) skipTo(rest []byte) { d.take(len(d.rest()) - len(rest)) }

// take returns the next n bytes without copying them. It returns nil if n is zero.
func (d *decoder) take(n int) []byte { return d.r.Bytes(uint64(n)) }

func (d *decoder) byte() byte      { return d.r.Byte() }
func (d *decoder) uint64() uint64  { return bits.ReverseBytes64(d.r.Uint64()) }
func (d *decoder) uvarint() uint64 { return d.r.Uvarint() }
func (d *decoder) varint() int64   { return d.r.Varint() }

// count reads the length of a list whose elements take at least size bytes each. It fails if the
// remaining input is too short for that many.
func (d *decoder) count(size int) int {
	n := d.uvarint()
	if n > uint64(len(d.rest())/size) {
		d.fail("count exceeds the remaining data")
		return 0
	}
	return int(n)
}

// countUpTo is like count, but also fails if the length exceeds limit.
func (d *decoder) countUpTo(limit, size int) int {
	if n := d.count(size); n <= limit {
		return n
	}
	d.fail("list is too long")
	return 0
}

// size reads the length of a section of a block.
func (d *decoder) size() int {
	n := d.uvarint()
	if n > maxBlockBytes {
		d.fail("block section is too long")
		return 0
	}
	return int(n)
}

// bytes reads a length-prefixed byte string without copying it.
func (d *decoder) bytes() []byte { return d.take(d.count(1)) }

func (d *decoder) text() string { return string(d.bytes()) }

// end returns the first error, or an ErrCorrupt if unread input remains.
func (d *decoder) end() error {
	if d.err() == nil && len(d.rest()) > 0 {
		d.fail("trailing bytes")
	}
	return d.err()
}

func appendBytes[T string | []byte](dst []byte, b T) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(b)))
	return append(dst, b...)
}

func appendColumn(dst []byte, c sql.Column) []byte {
	dst = appendBytes(dst, c.Name)
	dst = append(dst, byte(c.Type))
	dst = binary.AppendUvarint(dst, uint64(c.Length))
	return binary.AppendUvarint(dst, uint64(c.Scale))
}

func (d *decoder) column() sql.Column {
	c := sql.Column{Name: d.text(), Type: sql.Type(d.byte())}
	c.Length, c.Scale = int(d.uvarint()&math.MaxInt32), int(d.uvarint()&math.MaxInt32)
	if d.err() == nil && (!c.Type.Valid() || len(c.Name) == 0 || len(c.Name) > MaxNameBytes) {
		d.fail("bad column")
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

func (d *decoder) columns(limit int) []sql.Column {
	columns := make([]sql.Column, d.countUpTo(limit, columnBytes))
	for i := range columns {
		columns[i] = d.column()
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
		dst = appendBytes(dst, v.Text)
	}
	return dst
}

func (d *decoder) value() sql.Value {
	v := sql.Value{Type: sql.Type(d.byte())}
	if !v.Type.Valid() {
		d.fail("bad type")
		return sql.Value{}
	}
	switch v.Type.Storage() {
	case sql.StoreInts:
		v.Int = d.varint()
	case sql.StoreFloats:
		v.Float = math.Float64frombits(d.uint64())
	case sql.StoreBytes:
		v.Text = d.text()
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

func (d *decoder) values(limit int) []sql.Value {
	n := d.count(1)
	if n > limit {
		d.fail("too many values")
		return nil
	}
	values := make([]sql.Value, n)
	for i := range values {
		values[i] = d.value()
	}
	return values
}
