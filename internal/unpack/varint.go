package unpack

import (
	"encoding/binary"
	"math/bits"
)

// Uvarint returns the same results as binary.Uvarint. It decodes up to eight bytes without a loop,
// which is faster for long values such as timestamps and table IDs.
func Uvarint(b []byte) (value uint64, n int) {
	if len(b) < 8 {
		return binary.Uvarint(b)
	}
	x := binary.LittleEndian.Uint64(b)
	ends := ^x & 0x8080808080808080 // the bytes without a continuation bit
	if ends == 0 {
		return binary.Uvarint(b)
	}
	x &= ends ^ (ends - 1) // discard the bytes after the first of them
	// Join the groups of 7 bits into groups of 14, 28 and 56 bits.
	x = x&0x007f007f007f007f | x&0x7f007f007f007f00>>1
	x = x&0x00003fff00003fff | x&0x3fff00003fff0000>>2
	x = x&0x000000000fffffff | x&0x0fffffff00000000>>4
	return x, bits.TrailingZeros64(ends)/8 + 1
}
