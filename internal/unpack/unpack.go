// Package unpack decodes untrusted bytes from a disk or another machine. It is independent of any
// format. It prevents reads past the end, and rejects counts that the remaining input cannot hold.
package unpack

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/bits"
)

// ErrShort means that the input ends before a value is complete.
var ErrShort = errors.New("unexpected end of data")

// ErrCorrupt means that stored or received bytes are malformed.
var ErrCorrupt = errors.New("corrupt data")

// ErrNewer means that data has a format version that this build cannot read yet.
var ErrNewer = errors.New("written by a newer version of tnode: upgrade this host")

var errTruncated = Corruptf("%v", ErrShort)

// Corruptf returns an error that wraps ErrCorrupt, with a formatted description.
func Corruptf(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrCorrupt, fmt.Sprintf(format, args...))
}

// CheckVersion returns nil if the version got of the named format equals known. It returns an
// ErrNewer if got is larger, and an ErrCorrupt if it is smaller.
func CheckVersion(format string, got, known byte) error {
	switch {
	case got == known:
		return nil
	case got > known:
		return fmt.Errorf("%s has format version %d: %w", format, got, ErrNewer)
	}
	return Corruptf("%s has unsupported format version %d", format, got)
}

// A Reader consumes a byte slice from the front. After the first error, the input is empty and all
// reads return zero values, so the caller may check for an error once, at the end.
type Reader struct {
	rest    []byte
	err     error
	checked bool // see Checked
}

// From returns a Reader of b.
func From(b []byte) Reader { return Reader{rest: b} }

// Checked is like From, but every error of the Reader about malformed input wraps ErrCorrupt.
func Checked(b []byte) Reader { return Reader{rest: b, checked: true} }

// Err returns the first error.
func (r *Reader) Err() error {
	if r.err == ErrShort && r.checked { //nolint:errorlint // converted here, so that Byte and Bytes can be inlined
		return errTruncated
	}
	return r.err
}

// Rest returns the unread bytes without consuming them.
func (r *Reader) Rest() []byte { return r.rest }

// End returns the first error. Unread bytes count as an error.
func (r *Reader) End() error {
	if len(r.rest) > 0 {
		r.Invalid(fmt.Sprintf("%d trailing bytes", len(r.rest)))
	}
	return r.Err()
}

// Fail records err, unless err is nil or an error is already recorded.
func (r *Reader) Fail(err error) {
	if err != nil && r.err == nil {
		r.err, r.rest = err, nil
	}
}

// Invalid records that the input is malformed, unless an error is already recorded.
func (r *Reader) Invalid(reason string) {
	switch {
	case r.err != nil:
	case r.checked:
		r.Fail(Corruptf("%s", reason))
	default:
		r.Fail(errors.New(reason))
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
		r.Invalid(fmt.Sprintf("unknown flags 0x%02x", v))
		return 0
	}
	return v
}

// Uint32 reads a little-endian uint32.
func (r *Reader) Uint32() uint32 {
	if b := r.Bytes(4); b != nil {
		return binary.LittleEndian.Uint32(b)
	}
	return 0
}

// Uint64 reads a little-endian uint64.
func (r *Reader) Uint64() uint64 {
	if b := r.Bytes(8); b != nil {
		return binary.LittleEndian.Uint64(b)
	}
	return 0
}

// BigUint64 reads a big-endian uint64.
func (r *Reader) BigUint64() uint64 { return bits.ReverseBytes64(r.Uint64()) }

// Uvarint reads an unsigned varint, as written by binary.AppendUvarint.
func (r *Reader) Uvarint() uint64 {
	if len(r.rest) > 0 && r.rest[0] < 0x80 { // fast path for one byte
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

// Varint reads a signed varint, as written by binary.AppendVarint.
func (r *Reader) Varint() int64 {
	n := r.Uvarint()
	return int64(n>>1) ^ -int64(n&1)
}

// UpTo is like Uvarint, but fails if the value exceeds limit.
func (r *Reader) UpTo(limit uint64) uint64 {
	n := r.Uvarint()
	if n > limit {
		r.Invalid("count out of range")
		return 0
	}
	return n
}

// Text reads a length of at most limit, and a string of that many bytes.
func (r *Reader) Text(limit uint64) string { return string(r.Bytes(r.UpTo(limit))) }

// Bytes reads n bytes. The result aliases the input, and is nil if n is zero.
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

// Fill reads len(dst) bytes into dst.
func (r *Reader) Fill(dst []byte) { copy(dst, r.Bytes(uint64(len(dst)))) }

// Count reads the number of items that follow, each of at least size bytes. It fails if the number
// exceeds limit or the items cannot fit in the remaining input.
func (r *Reader) Count(limit, size uint64) int {
	n := r.Uvarint()
	if n > limit || n > uint64(len(r.rest))/size {
		r.Invalid(fmt.Sprintf("invalid item count %d with %d bytes remaining", n, len(r.rest)))
		return 0
	}
	return int(n)
}

// ListLen is like Count, but only the remaining input limits the number.
func (r *Reader) ListLen(size uint64) int { return r.Count(math.MaxUint64, size) }

// Next is Bytes for a length of type int. It fails if n is negative.
func (r *Reader) Next(n int) []byte { return r.Bytes(uint64(n)) }

// SkipTo continues at rest, which must be a suffix of r.Rest().
func (r *Reader) SkipTo(rest []byte) { r.Next(len(r.rest) - len(rest)) }

// Prefixed reads the output of AppendPrefixed. Like Bytes, it does not copy.
func (r *Reader) Prefixed() []byte { return r.Bytes(r.Uvarint()) }

// PrefixedText is like Prefixed, but returns a string.
func (r *Reader) PrefixedText() string { return string(r.Prefixed()) }

// AppendPrefixed appends the length of b as an unsigned varint, followed by b.
func AppendPrefixed[T string | []byte](dst []byte, b T) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(b)))
	return append(dst, b...)
}

// AppendBool appends one byte: 1 for true and 0 for false.
func AppendBool(dst []byte, b bool) []byte {
	if b {
		return append(dst, 1)
	}
	return append(dst, 0)
}
