package block

import (
	"encoding/binary"
	"math"
	"math/bits"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file has the codecs that compact blocks add for doubles that are not short decimals. Such values
// mostly come from a source with far fewer than 64 bits:
//
//	source                                 example              codec
//	a decimal that was a 32-bit float      50.029998779296875   decimals, rounded to 32 bits
//	a converter's count, scaled            47.02329282407407    levels
//	any 32-bit float, or a computed value  0.8414709568023682   bits

// shortDecimalDigits is the most digits with which decimals are accepted without trying other codecs.
const shortDecimalDigits = 6

// shrinkFloats replaces e.bodies[at:], which holds values in the given codec, if another codec is shorter.
// It returns the codec of the result.
func (e *Encoder) shrinkFloats(values []float64, at int, codec byte, isFloat32 bool) byte {
	end := len(e.bodies)
	keepIfShorter := func(candidate byte) {
		if size := len(e.bodies) - end; size < end-at {
			copy(e.bodies[at:], e.bodies[end:])
			end, codec = at+size, candidate
		}
		e.bodies = e.bodies[:end]
	}
	if !isFloat32 && e.appendDecimals(values, true) {
		keepIfShorter(codecDecimals32)
	}
	patterns := Resize(e.ints, len(values))
	e.ints = patterns
	for i, v := range values {
		patterns[i] = flipNegative(int64(math.Float64bits(v)))
	}
	e.bodies = e.appendInts(e.bodies, patterns)
	keepIfShorter(codecBits)
	if e.levels.find(patterns, len(values)-len(values)/8) {
		e.bodies = binary.AppendUvarint(e.bodies, uint64(len(e.levels.sorted)))
		e.bodies = e.appendInts(e.bodies, e.levels.sorted)
		e.bodies = e.appendInts(e.bodies, e.levels.ranks)
		keepIfShorter(codecLevels)
	}
	return codec
}

// flipNegative converts the bits of a double to an integer that sorts as the double does, and back. It
// negates the magnitude of a negative value, which preserves trailing zeros. -0 becomes the smallest integer.
func flipNegative(pattern int64) int64 {
	if pattern < 0 && pattern != math.MinInt64 {
		return math.MinInt64 - pattern
	}
	return pattern
}

// decodeBits decodes codecBits.
func (dec *Decoder) decodeBits(d *unpack.Reader, dst []float64, need rowRange) {
	dec.ints = Resize(dec.ints, len(dst))
	dec.decodeIntsIn(d, dec.ints, need)
	for i := need.lo; i < need.hi; i++ {
		dst[i] = math.Float64frombits(uint64(flipNegative(dec.ints[i])))
	}
}

// decodeLevels decodes codecLevels.
func (dec *Decoder) decodeLevels(d *unpack.Reader, dst []float64, need rowRange) {
	n := int(d.UpTo(uint64(len(dst))))
	if d.Err() != nil {
		return
	}
	levels := Resize(dec.floats, n)
	dec.floats = levels
	dec.decodeBits(d, levels, rowRange{0, n})
	dec.ints = Resize(dec.ints, len(dst))
	dec.decodeIntsIn(d, dec.ints, need)
	out := dst[need.lo:need.hi]
	for i, rank := range dec.ints[need.lo:need.hi] {
		if uint64(rank) >= uint64(len(levels)) {
			d.Invalid("level out of range")
			return
		}
		out[i] = levels[rank]
	}
}

// distinctSet finds the distinct values of a list. It has its own hash table, because a map is several
// times slower, and flushes use it for most columns.
type distinctSet struct {
	sorted []int64 // the distinct values
	ranks  []int64 // the index in sorted of each value of the list

	keys    []int64  // the hash table, with linear probing
	entries []uint16 // for each slot: zero if it is free, otherwise 1 plus the rank of its key
}

// find sets s.sorted and s.ranks. It returns false if there are more than limit distinct values.
func (s *distinctSet) find(values []int64, limit int) bool {
	slots := 2 << bits.Len(uint(limit)) // at most half are used
	s.keys, s.entries = Resize(s.keys, slots), Resize(s.entries, slots)
	clear(s.entries)
	s.sorted, s.ranks = s.sorted[:0], Resize(s.ranks, len(values))
	for i, v := range values {
		slot := s.slot(v)
		if s.entries[slot] == 0 {
			if len(s.sorted) == limit {
				return false
			}
			s.keys[slot], s.entries[slot] = v, 1
			s.sorted = append(s.sorted, v)
		}
		s.ranks[i] = int64(slot)
	}
	slices.Sort(s.sorted)
	for rank, v := range s.sorted {
		s.entries[s.slot(v)] = uint16(1 + rank)
	}
	for i, slot := range s.ranks {
		s.ranks[i] = int64(s.entries[slot] - 1)
	}
	return true
}

// slot returns the slot that has v, or the free one where it belongs.
func (s *distinctSet) slot(v int64) uint64 {
	slot, _ := bits.Mul64(uint64(v^v>>32)*goldenRatio, uint64(len(s.keys)))
	for s.entries[slot] != 0 && s.keys[slot] != v {
		slot = (slot + 1) & uint64(len(s.keys)-1)
	}
	return slot
}
