// Package unpack takes bytes apart that come from a disk or from another machine. It knows
// no format: it only sees to it that nothing is read beyond the end, and no number of
// things believed that the rest has no room for.
package unpack

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// ErrShort means that the bytes end before what they announce.
var ErrShort = errors.New("ends early")

// Reader reads from the front of some bytes. After the first error nothing is left and
// all that it returns is zero, so a caller may check once, at the end.
type Reader struct {
	rest []byte
	err  error
}

// From returns a Reader of b.
func From(b []byte) Reader { return Reader{rest: b} }

// Err returns the first error.
func (r *Reader) Err() error { return r.err }

// Rest returns what was not read yet.
func (r *Reader) Rest() []byte { return r.rest }

// End returns the first error, which may be that something is left.
func (r *Reader) End() error {
	if len(r.rest) > 0 {
		r.Fail(fmt.Errorf("%d bytes too many", len(r.rest)))
	}
	return r.err
}

// Fail makes err the error, unless there is one already. A nil err changes nothing.
func (r *Reader) Fail(err error) {
	if err != nil && r.err == nil {
		r.err, r.rest = err, nil
	}
}

// Byte reads one byte.
func (r *Reader) Byte() byte {
	if len(r.rest) == 0 {
		r.Fail(ErrShort)
		return 0
	}
	v := r.rest[0]
	r.rest = r.rest[1:]
	return v
}

// Flags reads a byte of which only the lowest n bits may be set.
func (r *Reader) Flags(n int) byte {
	v := r.Byte()
	if v>>n != 0 {
		r.Fail(fmt.Errorf("unknown flags 0x%02x", v))
		return 0
	}
	return v
}

// Uint32 reads four bytes, the lowest first.
func (r *Reader) Uint32() uint32 {
	if b := r.Bytes(4); b != nil {
		return binary.LittleEndian.Uint32(b)
	}
	return 0
}

// Uint64 reads eight bytes, the lowest first.
func (r *Reader) Uint64() uint64 {
	if b := r.Bytes(8); b != nil {
		return binary.LittleEndian.Uint64(b)
	}
	return 0
}

// Uvarint reads a number of as many bytes as it takes.
func (r *Reader) Uvarint() uint64 {
	if len(r.rest) > 0 && r.rest[0] < 0x80 { // most are small
		v := r.rest[0]
		r.rest = r.rest[1:]
		return uint64(v)
	}
	v, n := binary.Uvarint(r.rest)
	if n <= 0 {
		r.Fail(ErrShort)
		return 0
	}
	r.rest = r.rest[n:]
	return v
}

// Varint reads a number with a sign, as binary.AppendVarint writes it.
func (r *Reader) Varint() int64 {
	n := r.Uvarint()
	return int64(n>>1) ^ -int64(n&1)
}

// UpTo is Uvarint that refuses a number above limit.
func (r *Reader) UpTo(limit uint64) uint64 {
	n := r.Uvarint()
	if n > limit {
		r.Fail(errors.New("a count is out of range"))
		return 0
	}
	return n
}

// Text reads a length of at most limit, and a string of that many bytes.
func (r *Reader) Text(limit uint64) string { return string(r.Bytes(r.UpTo(limit))) }

// Bytes reads n bytes; they point into the input. Nil when n is zero.
func (r *Reader) Bytes(n uint64) []byte {
	if n > uint64(len(r.rest)) {
		r.Fail(ErrShort)
		return nil
	}
	if n == 0 {
		return nil
	}
	v := r.rest[:n:n]
	r.rest = r.rest[n:]
	return v
}

// Fill reads as many bytes as dst has room for.
func (r *Reader) Fill(dst []byte) { copy(dst, r.Bytes(uint64(len(dst)))) }

// Count reads how many things of at least size bytes each follow, and refuses more than
// limit.
func (r *Reader) Count(limit, size uint64) int {
	n := r.Uvarint()
	if n > limit || n > uint64(len(r.rest))/size {
		r.Fail(fmt.Errorf("%d items announced in %d bytes", n, len(r.rest)))
		return 0
	}
	return int(n)
}
