package route

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file encodes and decodes the elements that the messages between hosts share:
// statement IDs and uncompressed columns. Decoding checks every length before it
// allocates. A Reader remembers its first error, so a decoder must end by calling Finish.

// Length limits for strings in messages between hosts.
const (
	MaxNameBytes      = 1 << 10
	maxStatementBytes = 2 << 20
)

// ErrBadResponse reports a message from another host that cannot be decoded or has an unexpected
// form.
var ErrBadResponse = errors.New("response from another host is damaged or from a newer version")

// Reader decodes a message from another host.
type Reader struct{ unpack.Reader }

// NewReader returns a reader for a message whose first byte must be version.
func NewReader(b []byte, version byte) Reader {
	r := Reader{unpack.From(b)}
	if v := r.Byte(); v != version {
		r.Fail(fmt.Errorf("version %d", v))
	}
	return r
}

// Reject records that the message is invalid for the given reason.
func (r *Reader) Reject(reason string) { r.Fail(errors.New(reason)) }

// Finish returns the first decoding error, or an error if there are trailing bytes.
func (r *Reader) Finish() error {
	if err := r.End(); err != nil {
		return fmt.Errorf("%w: %w", ErrBadResponse, err)
	}
	return nil
}

// Flag returns bit if b is true, and otherwise zero.
func Flag(b bool, bit byte) byte {
	if b {
		return bit
	}
	return 0
}

// AppendID appends a statement ID as 16 bytes.
func AppendID(b []byte, i op.StatementID) []byte {
	b = binary.LittleEndian.AppendUint64(b, i.Boot)
	return binary.LittleEndian.AppendUint64(b, i.Seq)
}

// StatementID decodes the output of AppendID.
func (r *Reader) StatementID() op.StatementID {
	return op.StatementID{Boot: r.Uint64(), Seq: r.Uint64()}
}

// reserved skips n bytes, which must be zero.
func (r *Reader) reserved(n int) {
	for range n {
		r.Flags(0)
	}
}

// AppendColumn appends the declaration and the values of a column, but not their number. See
// part.go for the layout. Unlike blocks and backups, it does not compress: a message is decoded
// once and never stored.
func AppendColumn(b []byte, v *col.Values) []byte {
	b = unpack.AppendPrefixed(b, v.Name)
	b = append(b, byte(v.Type))
	b = binary.AppendUvarint(b, uint64(v.Length))
	b = binary.AppendUvarint(b, uint64(v.Scale))
	b = binary.AppendUvarint(b, uint64(len(v.Nulls)))
	for _, w := range v.Nulls {
		b = binary.LittleEndian.AppendUint64(b, w)
	}
	for _, n := range v.Ints {
		b = binary.LittleEndian.AppendUint64(b, uint64(n))
	}
	for _, f := range v.Floats {
		b = binary.LittleEndian.AppendUint64(b, math.Float64bits(f))
	}
	ends, data := v.Texts()
	for _, end := range ends {
		b = binary.LittleEndian.AppendUint32(b, end)
	}
	return append(b, data...)
}

// ColumnInto decodes a column, reusing the buffers of v.
func (r *Reader) ColumnInto(v *col.Values, rows int) {
	v.Reset()
	if name := r.Bytes(r.UpTo(MaxNameBytes)); string(name) != v.Name {
		v.Name = string(name)
	}
	v.Type = catalog.DecodeType(&r.Reader)
	v.Length = int(r.UpTo(math.MaxInt32))
	v.Scale = int(r.UpTo(math.MaxInt32))

	words := r.Bytes(8 * r.UpTo(uint64(rows+63)/64))
	for ; len(words) > 0; words = words[8:] {
		v.Nulls = append(v.Nulls, binary.LittleEndian.Uint64(words))
	}

	switch v.Type.Storage() {
	case col.StoreInts:
		if b := r.Bytes(8 * uint64(rows)); r.Err() == nil {
			v.Ints = slices.Grow(v.Ints, rows)[:rows]
			for i := range v.Ints {
				v.Ints[i] = int64(binary.LittleEndian.Uint64(b[8*i:]))
			}
		}
	case col.StoreFloats:
		if b := r.Bytes(8 * uint64(rows)); r.Err() == nil {
			v.Floats = slices.Grow(v.Floats, rows)[:rows]
			for i := range v.Floats {
				v.Floats[i] = math.Float64frombits(binary.LittleEndian.Uint64(b[8*i:]))
			}
		}
	default:
		r.readTexts(v, rows)
	}
}

// readTexts decodes the values of a variable-length column. Columns of type NULL use this encoding
// too, so that they have a length.
func (r *Reader) readTexts(v *col.Values, rows int) {
	b := r.Bytes(4 * uint64(rows))
	if r.Err() != nil {
		return
	}
	ends, data := v.Texts() // empty, with the memory of an earlier use
	ends = slices.Grow(ends, rows)[:rows]
	last := uint32(0)
	for i := range ends {
		ends[i] = binary.LittleEndian.Uint32(b[4*i:])
		if ends[i] < last {
			r.Reject("string offsets overlap")
			return
		}
		last = ends[i]
	}
	v.SetTexts(ends, append(data, r.Bytes(uint64(last))...))
}
