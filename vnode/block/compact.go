package block

import (
	"encoding/binary"
	"math/bits"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file has the forms that a list of integers may take in a compact block, besides packed integers
// (packed.go). Three of them reduce a list to simpler lists, and the fourth is an entropy code
// (huffman.go). For example, the timestamps of a sensor in a database with nanosecond precision:
//
//	differences   1000000000 1003000000 998000000 ...
//	multiples     998000000 + 1000000 * (2 5 0 ...)
//	Huffman code  of 2 5 0 ...
//
// Arithmetic is modulo 2^64, so every form is exact for all values.

// The first byte of a list is a bit width of at most 64, or one of these. The numbers are part of the format.
const (
	formDifferences = 65 // varint first value, list of differences
	formMultiples   = 66 // varint base, uvarint factor, list of multipliers
	formSparse      = 67 // varint common value, uvarint number of others, list of their distances, list of their values
	formHuffman     = 68 // see appendHuffman
)

const (
	// maxListDepth is the number of forms that may be nested in each other. It bounds the decoder's work and memory.
	maxListDepth = 5
	// minCompactValues is the length below which a list is always packed.
	minCompactValues = 16
)

// listScratch is the memory with which an Encoder or a Decoder nests lists.
type listScratch struct {
	depth   int                   // the number of forms around the current list
	buffers [maxListDepth][]int64 // the inner lists of the form at each depth
}

// enter starts a form, and returns memory for n values of its inner lists. The caller then calls leave.
func (s *listScratch) enter(n int) []int64 {
	s.buffers[s.depth] = Resize(s.buffers[s.depth], n)
	s.depth++
	return s.buffers[s.depth-1]
}

func (s *listScratch) leave() { s.depth-- }

// appendInts appends values, which must not be empty, in a form that suits them. Trying every form would
// be slow, so it decides by samples and counts.
func (e *Encoder) appendInts(dst []byte, values []int64) []byte {
	low, high := minMax(values)
	if !e.Compact || low == high || len(values) < minCompactValues || e.lists.depth == maxListDepth {
		return appendPackedInts(dst, values, low, uint64(high-low))
	}
	inner := e.lists.enter(len(values))
	defer e.lists.leave()
	if differencesAreSmaller(values) {
		for i, v := range values[1:] {
			inner[i] = v - values[i]
		}
		dst = binary.AppendVarint(append(dst, formDifferences), values[0])
		return e.appendInts(dst, inner[:len(values)-1])
	}
	median := sampleMedian(values)
	// A Huffman code takes at least one bit per value, which is too much if most values are the same.
	if others := countOthers(values, median); others <= len(values)/4 {
		return e.appendSparse(dst, values, median, inner[:others], inner[others:2*others])
	}
	if factor := commonFactor(values, low); factor > 1 {
		for i, v := range values {
			inner[i] = int64(uint64(v-low) / factor)
		}
		dst = binary.AppendVarint(append(dst, formMultiples), low)
		return e.appendInts(binary.AppendUvarint(dst, factor), inner)
	}
	return e.appendHuffmanOrPacked(dst, values, low, high, median)
}

// differencesAreSmaller estimates whether the differences between neighbouring values vary less than the
// values do. It compares both at pairs of scattered positions. There must be at least two values.
func differencesAreSmaller(values []int64) bool {
	const pairs = 64
	var valueBits, differenceBits int
	for k := range pairs {
		i, j := 1+scatter(2*k, len(values)-1), 1+scatter(2*k+1, len(values)-1)
		valueBits += magnitude(values[i] - values[j])
		differenceBits += magnitude(values[i] - values[i-1] - (values[j] - values[j-1]))
	}
	margin := min(valueBits/4, pairs/4) // differences take longer to decode
	return differenceBits+margin < valueBits
}

// scatter returns the kth of a fixed sequence of pseudo-random positions below n. Evenly spaced
// positions would misjudge periodic values.
func scatter(k, n int) int {
	x := uint64(k+1) * goldenRatio
	position, _ := bits.Mul64((x^x>>32)*goldenRatio, uint64(n))
	return int(position)
}

// goldenRatio is 2^64 divided by the golden ratio. Multiplying by it spreads similar numbers.
const goldenRatio = 0x9e3779b97f4a7c15

// magnitude returns the number of bits in the absolute value of v.
func magnitude(v int64) int { return bits.Len64(uint64(max(v, -v))) }

// sampleMedian returns the median of a few of the values.
func sampleMedian(values []int64) int64 {
	var sample [15]int64
	for k := range sample {
		sample[k] = values[scatter(k, len(values))]
	}
	slices.Sort(sample[:])
	return sample[len(sample)/2]
}

// countOthers returns the number of values that differ from common.
func countOthers(values []int64, common int64) (n int) {
	for _, v := range values {
		if v != common {
			n++
		}
	}
	return n
}

// commonFactor returns the greatest common divisor of the values' differences from low.
func commonFactor(values []int64, low int64) (factor uint64) {
	for _, v := range values {
		for rest := uint64(v - low); rest != 0; {
			if factor == 0 {
				factor = rest
			}
			rest %= factor
			if rest != 0 {
				factor, rest = rest, factor
			}
		}
		if factor == 1 {
			break
		}
	}
	return factor
}

// appendSparse appends values in the sparse form. distances and others are memory for the values that
// differ from common.
func (e *Encoder) appendSparse(dst []byte, values []int64, common int64, distances, others []int64) []byte {
	n, before := 0, 0
	for i, v := range values {
		if v != common {
			distances[n], others[n] = int64(i-before), v
			n, before = n+1, i
		}
	}
	dst = binary.AppendVarint(append(dst, formSparse), common)
	dst = binary.AppendUvarint(dst, uint64(n))
	return e.appendInts(e.appendInts(dst, distances), others)
}

// decodeInts fills dst with a list of integers.
func (dec *Decoder) decodeInts(d *unpack.Reader, dst []int64) {
	dec.decodeIntsIn(d, dst, rowRange{0, len(dst)})
}

// decodeIntsIn is decodeInts for a range of dst.
func (dec *Decoder) decodeIntsIn(d *unpack.Reader, dst []int64, need rowRange) {
	form := d.Byte()
	if form < formDifferences || form > formHuffman {
		decodePackedInts(d, form, dst, need)
		return
	}
	if !dec.mayNest(d, len(dst)) {
		return
	}
	inner := dec.lists.enter(len(dst))
	defer dec.lists.leave()
	switch form {
	case formDifferences:
		dec.decodeDeltasIn(d, dst, d.Varint(), need)
	case formMultiples:
		base, factor := d.Varint(), int64(d.Uvarint())
		dec.decodeIntsIn(d, dst, need)
		for i, n := range dst[need.lo:need.hi] {
			dst[need.lo+i] = base + n*factor
		}
	case formSparse:
		dec.decodeSparse(d, dst, inner)
	case formHuffman:
		dec.decodeHuffman(d, dst, need)
	}
}

// decodeSparse decodes the output of appendSparse, after its first byte. inner is as long as dst.
func (dec *Decoder) decodeSparse(d *unpack.Reader, dst, inner []int64) {
	common, positions, others := dec.readSparse(d, inner)
	fillSequence(dst, common, 0)
	for i, at := range positions {
		dst[at] = others[i]
	}
}

// decodeSparseDeltas fills dst[1:] from dst[0] and their differences in the sparse form. Between two
// other differences the values are a sequence, as are those of a state or of regular timestamps.
func (dec *Decoder) decodeSparseDeltas(d *unpack.Reader, dst []int64) {
	if d.Byte(); !dec.mayNest(d, len(dst)-1) {
		return
	}
	common, positions, others := dec.readSparse(d, dec.lists.enter(len(dst)-1))
	defer dec.lists.leave()
	done := 1
	for i, at := range positions {
		if int(at) >= done {
			fillSequence(dst[done:at+1], dst[done-1]+common, common)
		}
		dst[at+1], done = dst[at]+others[i], int(at)+2
	}
	fillSequence(dst[done:], dst[done-1]+common, common)
}

// readSparse returns the parts of a sparse list of len(inner) values. They use the memory of inner.
func (dec *Decoder) readSparse(d *unpack.Reader, inner []int64) (common int64, positions, others []int64) {
	common, n := d.Varint(), d.UpTo(uint64(len(inner)/2))
	if d.Err() != nil {
		return 0, nil, nil
	}
	positions, others = inner[:n], inner[n:2*n]
	dec.decodeInts(d, positions)
	dec.decodeInts(d, others)
	at := 0
	for i, distance := range positions {
		if uint64(distance) >= uint64(len(inner)-at) {
			d.Invalid("position out of range in a sparse list")
			return 0, nil, nil
		}
		at += int(distance)
		positions[i] = int64(at)
	}
	return common, positions, others
}

// mayNest reports whether a list of n integers may have one of the forms of this file, and otherwise fails d.
func (dec *Decoder) mayNest(d *unpack.Reader, n int) bool {
	if !dec.dir.compact || n < minCompactValues || dec.lists.depth == maxListDepth {
		d.Invalid("unexpected form of a list of integers")
		return false
	}
	return true
}
