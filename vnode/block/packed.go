package block

import (
	"encoding/binary"
	"math"
	"math/bits"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file has the numeric codecs of a block: packed integers and deltas, doubles as scaled
// decimals, and doubles as XORs (Gorilla). All are lossless. encode.go chooses among them.

// Integers are packed with patched frame-of-reference coding (PFOR): a base (the smallest value),
// a bit width, and each value's difference from the base in that width. A difference that does
// not fit is an exception: its low bits are packed with the others, and its high bits follow in a
// list. The encoder picks the width with the shortest output, so an outlier costs a few bytes and
// does not widen all values.
//
//	byte    width (0 to 56, or 64) | 0x80 if there are exceptions
//	varint  base
//	        packed differences
//	uvarint number of exceptions, and for each: uvarint distance from the previous one,
//	        uvarint high bits
//
// exceptionBytes is the estimated size of one exception, for choosing the width.
const (
	hasExceptions  = 0x80
	exceptionBytes = 3
)

// appendPacked appends values as packed integers. values must not be empty.
func appendPacked(dst []byte, values []int64) []byte {
	low, high := minMax(values)
	return appendPackedInts(dst, values, low, uint64(high-low))
}

// minMax returns the minimum and the maximum of values.
func minMax(values []int64) (low, high int64) {
	low, high = values[0], values[0]
	for _, v := range values[1:] {
		low, high = min(low, v), max(high, v)
	}
	return low, high
}

// appendPackedInts appends values that lie between base and base+spread.
func appendPackedInts(dst []byte, values []int64, base int64, spread uint64) []byte {
	maxWidth := bits.Len64(spread)
	width, exceptions := maxWidth, 0
	if maxWidth > 1 && len(values) > 4 {
		width, exceptions, _ = bestWidth(values, base, maxWidth)
	}
	if width > maxPackedWidth {
		width, exceptions = 64, 0
	}

	flags := byte(width)
	if exceptions > 0 {
		flags |= hasExceptions
	}
	dst = append(dst, flags)
	dst = binary.AppendVarint(dst, base)
	dst = appendLowBits(dst, values, base, width)
	if exceptions == 0 {
		return dst
	}

	dst = binary.AppendUvarint(dst, uint64(exceptions))
	before := 0
	for i, v := range values {
		if high := uint64(v-base) >> width; high != 0 {
			dst = binary.AppendUvarint(dst, uint64(i-before))
			dst = binary.AppendUvarint(dst, high)
			before = i
		}
	}
	return dst
}

// bestWidth returns the bit width with the shortest encoding, the number of exceptions at that
// width, and the estimated size in bytes. maxWidth is the width of the largest difference.
func bestWidth(values []int64, base int64, maxWidth int) (width, exceptions, best int) {
	var byLength [65]int
	for _, v := range values {
		byLength[bits.Len64(uint64(v-base))]++
	}
	width = maxWidth
	best = packedBytes(len(values), maxWidth)
	above := 0
	for w := maxWidth - 1; w >= 0; w-- {
		above += byLength[w+1]
		high := 1 + (maxWidth-w)/7 // bytes of the high bits
		size := packedBytes(len(values), w) + above*(exceptionBytes-1+high) + 2
		if w <= maxPackedWidth && size < best {
			best, width, exceptions = size, w, above
		}
	}
	return width, exceptions, best
}

// rowRange is the indexes [lo, hi) of the values that the caller needs. A function that takes one
// consumes its whole input, but leaves the other values of its output unspecified.
type rowRange struct{ lo, hi int }

// decodePackedInts fills a range of dst with packed integers. The caller has read their first byte, flags.
func decodePackedInts(d *unpack.Reader, flags byte, dst []int64, need rowRange) {
	width := int(flags &^ hasExceptions)
	base := d.Varint()
	if width > maxPackedWidth && width != 64 {
		d.Invalid("invalid bit width")
		return
	}
	packed := d.Next(packedBytes(len(dst), width))
	if d.Err() != nil {
		return
	}
	lo := need.lo &^ 7 // every eighth value starts at a byte boundary
	unpackInts(dst[lo:need.hi], packed[lo/8*width:], base, width)
	if flags&hasExceptions == 0 {
		return
	}
	at := 0
	for n := d.ListLen(2); n > 0; n-- {
		gap, high := d.Uvarint(), d.Uvarint()
		if d.Err() != nil || gap >= uint64(len(dst)-at) || width == 64 {
			d.Invalid("invalid exception in packed integers")
			return
		}
		at += int(gap)
		dst[at] += int64(high << width)
	}
}

// appendDeltas appends the packed differences between neighbouring values. It suits values that
// rise evenly, such as timestamps. The caller stores the first value.
func (e *Encoder) appendDeltas(dst []byte, values []int64) []byte {
	if len(values) == 1 {
		return dst
	}
	return e.appendInts(dst, e.deltasOf(values))
}

// deltasOf returns the differences between neighbouring values. The result uses a buffer of e.
func (e *Encoder) deltasOf(values []int64) []int64 {
	deltas := Resize(e.deltas, len(values)-1)
	for i, v := range values[1:] {
		deltas[i] = v - values[i]
	}
	e.deltas = deltas
	return deltas
}

// decodeDeltas fills dst, which is not empty, with first and the values that appendDeltas has encoded.
func (dec *Decoder) decodeDeltas(d *unpack.Reader, dst []int64, first int64) {
	dec.decodeDeltasIn(d, dst, first, rowRange{0, len(dst)})
}

// decodeDeltasIn is decodeDeltas for a range of dst, which is not empty.
func (dec *Decoder) decodeDeltasIn(d *unpack.Reader, dst []int64, first int64, need rowRange) {
	dst[0] = first
	if len(dst) == 1 {
		return
	}
	if rest := d.Rest(); len(rest) > 0 && rest[0] == 0 { // no bits and no exceptions: all deltas are equal
		d.Byte()
		fillSequence(dst[:need.hi], first, d.Varint())
		return
	}
	if rest := d.Rest(); len(rest) > 0 && rest[0] == formSparse {
		dec.decodeSparseDeltas(d, dst)
		return
	}
	dec.decodeIntsIn(d, dst[1:], rowRange{0, max(need.hi-1, 0)})
	prefixSums(dst[:need.hi])
}

func fillSequence(dst []int64, next, step int64) {
	for ; len(dst) > 4; dst, next = dst[4:], next+4*step {
		dst[0], dst[1], dst[2], dst[3] = next, next+step, next+2*step, next+3*step
	}
	for i := range dst {
		dst[i] = next
		next += step
	}
}

// prefixSums adds to each value all those before it.
func prefixSums(values []int64) {
	var sum int64
	for ; len(values) > 4; values = values[4:] {
		a := sum + values[0]
		b := a + values[1]
		c := b + values[2]
		sum = c + values[3]
		values[0], values[1], values[2], values[3] = a, b, c, sum
	}
	for i, v := range values {
		sum += v
		values[i] = sum
	}
}

// powersOfTen are the exact powers of ten that scale decimals.
var powersOfTen = [...]float64{1, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15}

// scale returns v multiplied by 10^digits, and reports whether dividing that integer restores v
// bit for bit.
//
// The conversion of the product prevents a fused multiply-add, with which arm64 would round
// differently and choose other bytes for the same value.
func scale(v float64, digits int) (int64, bool) {
	p := powersOfTen[digits]
	x := float64(v * p)
	if !(x > -1<<53 && x < 1<<53) { // also true for NaN
		return 0, false
	}
	n := int64(x + math.Copysign(0.5, x))
	return n, math.Float64bits(float64(n)/p) == math.Float64bits(v)
}

// scaleSingle is like scale for a FLOAT: the round trip only has to be exact in 32 bits.
func scaleSingle(v float64, digits int) (int64, bool) {
	p := powersOfTen[digits]
	x := float64(v * p)
	if !(x > -1<<31 && x < 1<<31) {
		return 0, false
	}
	n := int64(x + math.Copysign(0.5, x))
	return n, math.Float64bits(float64(float32(float64(n)/p))) == math.Float64bits(v)
}

// rawDouble replaces the digit count of a number that is not a short decimal.
const rawDouble = 0x7f

// appendDouble appends one double. A short decimal takes only a few bytes.
func appendDouble(dst []byte, v float64) []byte {
	for digits := range powersOfTen {
		if n, ok := scale(v, digits); ok {
			dst = append(dst, byte(digits))
			return binary.AppendVarint(dst, n)
		}
	}
	dst = append(dst, rawDouble)
	return binary.BigEndian.AppendUint64(dst, math.Float64bits(v))
}

// decodeDouble decodes the output of appendDouble.
func decodeDouble(d *unpack.Reader) float64 {
	digits := int(d.Byte())
	switch {
	case digits == rawDouble:
		return math.Float64frombits(d.BigUint64())
	case digits >= len(powersOfTen):
		d.Invalid("bad decimal")
		return 0
	}
	return float64(d.Varint()) / powersOfTen[digits]
}

// maxPackedWidth is the widest value that is packed. An unaligned load of 8
// bytes holds any value of up to 56 bits, wherever it starts; wider ones are
// written as 64 bits.
const maxPackedWidth = 56

// packedBytes returns the size in bytes of n packed values of width bits.
func packedBytes(n, width int) int { return (n*width + 7) / 8 }

// appendLowBits subtracts base from each value and appends the low width bits.
func appendLowBits(dst []byte, values []int64, base int64, width int) []byte {
	if width == 0 {
		return dst
	}
	mask := uint64(1)<<width - 1 // all bits if width is 64
	var acc uint64
	used := 0
	for _, v := range values {
		x := uint64(v-base) & mask
		acc |= x << (used & 63) // used is below 64; the mask saves a range check
		used += width
		if used >= 64 {
			dst = binary.LittleEndian.AppendUint64(dst, acc)
			used -= 64
			acc = x >> (width - used)
		}
	}
	for ; used > 0; used -= 8 {
		dst = append(dst, byte(acc))
		acc >>= 8
	}
	return dst
}

// unpackInts fills dst with base plus the packed values. src is at least
// packedBytes(len(dst), width) long.
func unpackInts(dst []int64, src []byte, base int64, width int) {
	if width == 0 {
		for i := range dst {
			dst[i] = base
		}
		return
	}

	mask := uint64(1)<<width - 1 // all bits if width is 64
	i := 0
	if width <= maxNarrowWidth {
		i = unpackNarrow(dst, src, base, uint(width))
	} else if width <= 2*maxNarrowWidth {
		i = unpackPairs(dst, src, base, uint(width))
	}

	at := i * width
	// Each load reads 8 bytes, so the last values need the padded copy below.
	for end := len(src) - 8; i < len(dst) && at>>3 <= end; i++ {
		x := binary.LittleEndian.Uint64(src[at>>3:]) >> (at & 7)
		dst[i] = base + int64(x&mask)
		at += width
	}
	if i == len(dst) {
		return
	}

	var tail [16]byte
	start := at >> 3
	copy(tail[:], src[start:])
	for ; i < len(dst); i++ {
		x := binary.LittleEndian.Uint64(tail[at>>3-start:]) >> (at & 7)
		dst[i] = base + int64(x&mask)
		at += width
	}
}

// maxNarrowWidth is the largest width at which one load holds four values.
const maxNarrowWidth = maxPackedWidth / 4

// unpackNarrow is the fast path of unpackInts. It unpacks four values per load, stops shortly before the
// end, and returns the number of values that it has unpacked.
func unpackNarrow(dst []int64, src []byte, base int64, width uint) (n int) {
	width &= 63 // lets the compiler omit the checks of the shifts
	mask := uint64(1)<<width - 1
	for at := uint(0); n+4 <= len(dst) && at>>3+8 <= uint(len(src)); n, at = n+4, at+4*width {
		x, out := binary.LittleEndian.Uint64(src[at>>3:at>>3+8:at>>3+8])>>(at&7), dst[n:n+4:n+4]
		out[0] = base + int64(x&mask)
		x >>= width
		out[1] = base + int64(x&mask)
		x >>= width
		out[2] = base + int64(x&mask)
		x >>= width
		out[3] = base + int64(x&mask)
	}
	return n
}

// unpackPairs is like unpackNarrow, with two values per load.
func unpackPairs(dst []int64, src []byte, base int64, width uint) (n int) {
	width &= 31
	mask := uint64(1)<<width - 1
	for at := uint(0); n+4 <= len(dst) && at>>3+16 <= uint(len(src)); n, at = n+4, at+4*width {
		in, out, second := (*[16]byte)(src[at>>3:]), (*[4]int64)(dst[n:]), at&7+2*width
		x, y := binary.LittleEndian.Uint64(in[:])>>(at&7), binary.LittleEndian.Uint64(in[second>>3&7:])>>(second&7)
		out[0], out[1] = base+int64(x&mask), base+int64(x>>width&mask)
		out[2], out[3] = base+int64(y&mask), base+int64(y>>width&mask)
	}
	return n
}

// bitWriter appends bits, least significant bit first.
type bitWriter struct {
	dst  []byte
	acc  uint64
	used int
}

// put appends the low n bits of x, with n <= 64. The other bits of x must be zero.
func (w *bitWriter) put(x uint64, n int) {
	w.acc |= x << w.used
	w.used += n
	if w.used >= 64 {
		w.dst = binary.LittleEndian.AppendUint64(w.dst, w.acc)
		w.used -= 64
		w.acc = x >> (n - w.used) // a shift by 64 gives zero
	}
}

// bytes returns the output. The last byte is padded with zeros.
func (w *bitWriter) bytes() []byte {
	for ; w.used > 0; w.used -= 8 {
		w.dst = append(w.dst, byte(w.acc))
		w.acc >>= 8
	}
	w.used = 0
	return w.dst
}

// bitReader reads the output of a bitWriter. Reading past the end returns zeros and sets short.
type bitReader struct {
	src   []byte
	at    int // in bits
	short bool
}

// get reads n bits, n <= 64.
func (r *bitReader) get(n int) uint64 {
	if n > 56 {
		low := r.get(32)
		return low | r.get(n-32)<<32
	}
	if r.at+n > len(r.src)*8 {
		r.short = true
		return 0
	}
	var x uint64
	if start := r.at >> 3; start+8 <= len(r.src) {
		x = binary.LittleEndian.Uint64(r.src[start:])
	} else {
		var tail [8]byte
		copy(tail[:], r.src[start:])
		x = binary.LittleEndian.Uint64(tail[:])
	}
	x >>= r.at & 7
	r.at += n
	return x & (1<<n - 1)
}

// appendGorilla appends each double as its XOR with the previous one (Gorilla encoding). It is
// the fallback for values that are not short decimals.
//
// The window is the range of bits between an XOR's leading and trailing zeros. In the order of
// writing, each value is one of:
//
//	0     the XOR is zero
//	1 0   it fits the previous window, whose bits follow
//	1 1   a new window: its leading zeros (5 bits), its length minus one (6 bits), and its bits
func appendGorilla(dst []byte, values []float64) []byte {
	w := bitWriter{dst: dst}
	var before uint64
	lead, trail := 65, 0 // no window yet
	for _, v := range values {
		now := math.Float64bits(v)
		x := now ^ before
		before = now
		if x == 0 {
			w.put(0, 1)
			continue
		}
		l, t := min(bits.LeadingZeros64(x), 31), bits.TrailingZeros64(x)
		if l >= lead && t >= trail {
			w.put(0b01, 2)
			w.put(x>>trail, 64-lead-trail)
			continue
		}
		lead, trail = l, t
		w.put(0b11, 2)
		w.put(uint64(l), 5)
		w.put(uint64(63-l-t), 6) // length minus one
		w.put(x>>t, 64-l-t)
	}
	return w.bytes()
}

// decodeGorilla decodes the output of appendGorilla into dst.
func decodeGorilla(dst []float64, src []byte) error {
	r := bitReader{src: src}
	var before uint64
	lead, trail := 0, 0
	for i := range dst {
		if r.get(1) == 1 {
			if r.get(1) == 1 {
				lead = int(r.get(5))
				length := int(r.get(6)) + 1
				if lead+length > 64 {
					return unpack.Corruptf("double %d has an invalid length of %d bits after %d leading zeros", i, length, lead)
				}
				trail = 64 - lead - length
			}
			before ^= r.get(64-lead-trail) << trail
		}
		dst[i] = math.Float64frombits(before)
	}
	if r.short {
		return unpack.Corruptf("truncated column: %d doubles in %d bytes", len(dst), len(src))
	}
	return nil
}
