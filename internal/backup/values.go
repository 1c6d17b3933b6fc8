package backup

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file encodes the values of one column: a NULL bitmap, followed by delta-encoded integers, by
// floats, or by the lengths and bytes of strings. The encoding is lossless. Decoding treats its
// input as untrusted: a payloadReader keeps the first error, and the caller checks it at the end.

// appendDeltas appends list to dst as delta-encoded varints. Evenly increasing values compress well in
// this form.
func appendDeltas[T ~int64 | ~uint64](dst []byte, list []T) []byte {
	last := T(0)
	for _, n := range list {
		dst = binary.AppendVarint(dst, int64(n-last))
		last = n
	}
	return dst
}

// readDeltas decodes n values that appendDeltas encoded.
func readDeltas[T ~int64 | ~uint64](r *payloadReader, n int) []T {
	if n > len(r.Rest()) {
		r.Fail(unpack.ErrShort)
		return nil
	}
	list := make([]T, n)
	last := T(0)
	for i := range list {
		last += T(r.Varint())
		list[i] = last
	}
	return list
}

// If all floating-point values of a column have at most maxDigits decimal places, they are encoded as
// scaled integers.
const (
	maxDigits = 9
	noDecimal = 0xff // in place of the digit count: each value is stored as 64 bits
)

// appendValues appends the values of a column.
func appendValues(dst []byte, v *col.Values) []byte {
	dst = appendNulls(dst, v.Nulls, v.Len())
	switch v.Type.Storage() {
	case col.StoreInts:
		return appendDeltas(dst, v.Ints)
	case col.StoreFloats:
		return appendFloats(dst, v.Floats, v.Type == col.TypeFloat)
	}
	for i := range v.Len() {
		dst = binary.AppendUvarint(dst, uint64(len(v.Bytes(i))))
	}
	for i := range v.Len() {
		dst = append(dst, v.Bytes(i)...)
	}
	return dst
}

// appendNulls appends the byte 0 if no value is NULL. Otherwise it appends the byte 1 and
// a bitmap with one bit per value.
func appendNulls(dst []byte, nulls col.Bitmap, rows int) []byte {
	at := len(dst)
	dst = append(dst, 0)
	for i := range rows {
		if !nulls.Get(i) {
			continue
		}
		if dst[at] == 0 {
			dst[at] = 1
			dst = append(dst, make([]byte, (rows+7)/8)...)
		}
		dst[at+1+i/8] |= 1 << (i % 8)
	}
	return dst
}

// readValues decodes the output of appendValues.
func (r *payloadReader) readValues(c col.Column, rows int) col.Values {
	v := col.Values{Column: c}
	if r.Byte() == 1 {
		for i, octet := range r.Bytes(uint64(rows+7) / 8) {
			for bit := range 8 {
				if octet&(1<<bit) != 0 && i*8+bit < rows {
					v.Nulls.Set(i*8 + bit)
				}
			}
		}
	}
	switch c.Type.Storage() {
	case col.StoreInts:
		v.Ints = readDeltas[int64](r, rows)
	case col.StoreFloats:
		v.Floats = r.readFloats(rows, c.Type == col.TypeFloat)
	default:
		r.readTexts(&v, rows)
	}
	return v
}

// readTexts decodes a string column into v: the length of each value, and then the bytes of all.
func (r *payloadReader) readTexts(v *col.Values, rows int) {
	if rows > len(r.Rest()) {
		r.Fail(unpack.ErrShort)
		return
	}
	ends := make([]uint32, rows)
	end := uint64(0)
	for i := range ends {
		end += r.UpTo(maxUncompressedBytes)
		ends[i] = uint32(min(end, math.MaxUint32))
	}
	v.SetTexts(ends, append([]byte(nil), r.Bytes(end)...))
}

// appendFloats appends list as scaled integers if that is lossless, and as 64-bit floats otherwise.
// single is true for a column of 32-bit floats.
func appendFloats(dst []byte, list []float64, single bool) []byte {
	digits := decimalPlaces(list, single)
	dst = append(dst, digits)
	if digits == noDecimal {
		for _, x := range list {
			dst = binary.LittleEndian.AppendUint64(dst, math.Float64bits(x))
		}
		return dst
	}
	last, p := int64(0), powersOfTen[digits]
	for _, x := range list {
		n := int64(math.Round(x * p))
		dst = binary.AppendVarint(dst, n-last)
		last = n
	}
	return dst
}

var powersOfTen = [maxDigits + 1]float64{1, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9}

// decimal returns n divided by p, a power of ten. The result is rounded to 32 bits if single is set.
func decimal(n int64, p float64, single bool) float64 {
	x := float64(n) / p
	if single {
		x = float64(float32(x))
	}
	return x
}

// decimalPlaces returns the smallest number of decimal places at which every value round-trips bit for
// bit, or noDecimal if there is none.
func decimalPlaces(list []float64, single bool) byte {
	for digits, p := range powersOfTen {
		roundTrips := func(x float64) bool {
			return math.Abs(x) < 1<<50/p && math.Float64bits(decimal(int64(math.Round(x*p)), p, single)) == math.Float64bits(x)
		}
		if !slices.ContainsFunc(list, func(x float64) bool { return !roundTrips(x) }) {
			return byte(digits)
		}
	}
	return noDecimal
}

// readFloats decodes the output of appendFloats.
func (r *payloadReader) readFloats(rows int, single bool) []float64 {
	digits := r.Byte()
	if digits == noDecimal {
		b := r.Bytes(8 * uint64(rows))
		list := make([]float64, len(b)/8)
		for i := range list {
			list[i] = math.Float64frombits(binary.LittleEndian.Uint64(b[8*i:]))
		}
		return list
	}
	if digits > maxDigits {
		r.fail(fmt.Sprintf("unsupported decimal scale of %d digits", digits))
		return nil
	}
	scaled := readDeltas[int64](r, rows)
	list := make([]float64, len(scaled))
	for i, n := range scaled {
		list[i] = decimal(n, powersOfTen[digits], single)
	}
	return list
}

// payloadReader decodes the payload of a frame.
type payloadReader struct{ unpack.Reader }

func newPayloadReader(b []byte) *payloadReader { return &payloadReader{unpack.From(b)} }

func (r *payloadReader) fail(what string) { r.Fail(errors.New(what)) }

// corruptErr returns the first decoding error, wrapped in ErrCorrupt, or nil.
func (r *payloadReader) corruptErr() error {
	if err := r.Err(); err != nil {
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return nil
}

// end is like corruptErr but also returns an error if unread bytes remain.
func (r *payloadReader) end() error {
	_ = r.End() // corruptErr returns the error
	return r.corruptErr()
}
