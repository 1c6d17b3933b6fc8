package catalog

import (
	"encoding/binary"
	"math/bits"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// A DELETE adds one element to two records of each table: its range tombstones and its holds. Decoding and
// encoding the whole lists would make each DELETE slower than the one before. This file covers the usual case,
// in which no other element changes, by copying the encoded ones. The bytes equal those of the Append methods.
//
// The records must be valid; apply.Load has checked them.

// The layouts of RangeTombstones.Append and Holds.Append, as far as they are needed to skip an element.
const (
	tombstoneVersionBytes = 16
	varintsPerHold        = 6 // a boolean is a valid varint
)

// SpliceTombstone appends to dst the record of a list of range tombstones, with e inserted. It returns false
// instead if the list is empty, if e overlaps a tombstone, or if any of them has NoStart or ends by oldest.
func SpliceTombstone(dst, record []byte, e RangeTombstone, oldest int64) ([]byte, bool) {
	if len(record) <= 1 || record[0] != rangeTombstonesVersion || e.NoStart || e.To <= max(e.From, oldest) {
		return dst, false
	}

	later := skipEnded(record[1:], e.From)
	from, _ := binary.Varint(later)
	if endOf(record[1:]) <= oldest || len(later) > 0 && from < e.To {
		return dst, false
	}

	dst = append(dst, record[:len(record)-len(later)]...)
	return append(e.append(dst, rangeTombstonesVersion), later...), true
}

// SpliceHold appends to dst the record of a Holds, with x added to Held. It returns false instead if there is no record,
// if the newest hold has the ID of x, or if the result may have more than maxHeld holds or maxFinal final tombstones.
func SpliceHold(dst, record []byte, x Hold, maxHeld, maxFinal int) ([]byte, bool) {
	if len(record) == 0 || record[0] != deletionVersion {
		return dst, false
	}
	d := unpack.Checked(record[1:])
	n := int(d.Uvarint())
	if n == 0 || n >= maxHeld {
		return dst, false
	}

	held := d.Rest()
	newest := skipVarints(held, (n-1)*varintsPerHold)
	final := skipVarints(newest, varintsPerHold)
	if id, _ := binary.Varint(newest); id == x.ID || len(final) > maxFinal*tombstoneVersionBytes {
		return dst, false
	}

	dst = binary.AppendUvarint(append(dst, deletionVersion), uint64(n+1))
	dst = append(dst, held[:len(held)-len(final)]...)
	return append(x.append(dst), final...), true
}

// skipEnded returns the encoded tombstones of list that end after the timestamp ts. None may have NoStart.
// Skipping a tombstone costs less than decoding its end, so it first advances in long strides.
func skipEnded(list []byte, ts int64) []byte {
	for _, stride := range [...]int{16, 1} {
		for {
			last := skipTombstones(list, stride-1)
			if len(last) == 0 || endOf(last) > ts {
				break
			}
			list = skipTombstones(last, 1)
		}
	}
	return list
}

// endOf returns RangeTombstone.To of the first of some encoded tombstones.
func endOf(list []byte) int64 {
	to, _ := binary.Varint(skipVarints(list, 1))
	return to
}

// skipTombstones returns what follows the first n encoded tombstones of list, which may have fewer.
func skipTombstones(list []byte, n int) []byte {
	for ; n > 0 && len(list) > 0; n-- {
		list = skipVarints(skipVarints(list, 2)[tombstoneVersionBytes:], 1)
	}
	return list
}

// skipVarints returns what follows the first n varints of b. Only the last byte of a varint lacks the high bit.
func skipVarints(b []byte, n int) []byte {
	const highBits = 0x8080808080808080
	for ; n > 0 && len(b) >= 8; b = b[8:] {
		ends := ^binary.LittleEndian.Uint64(b) & highBits
		if found := bits.OnesCount64(ends); found < n {
			n -= found
			continue
		}
		for range n - 1 {
			ends &= ends - 1
		}
		return b[bits.TrailingZeros64(ends)/8+1:]
	}

	for ; n > 0; b = b[1:] {
		if b[0] < 0x80 {
			n--
		}
	}
	return b
}
