package block

import (
	"encoding/binary"
	"math"
	"math/bits"
	"slices"

	"github.com/klauspost/compress/huff0"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file is the entropy code of compact blocks (compact.go). The range of a list is divided into at
// most 256 bins. A value is stored as the Huffman code of its bin, and its offset within the bin as plain
// bits. Package huff0, the Huffman coder of Zstandard, does the coding.
//
// The encoder takes the cheaper of two sets of bins:
//
//	exact        one bin for each distinct value, and no offsets
//	logarithmic  bins that widen with their distance from the median, for lists with many distinct values

const (
	maxBins = 256
	// minHuffmanValues is the length below which the table of a code takes longer to read than the values.
	minHuffmanValues = 128
	// binBits is the estimated size of one bin in that table.
	binBits = 12
)

// binning assigns each value of a list to a bin. Bin i holds the 2^widths[i] values from lows[i] on.
type binning struct {
	lows, widths []int64
	symbols      []byte // the bin of each value
}

// huffmanScratch is the memory that an Encoder or a Decoder needs for Huffman codes.
type huffmanScratch struct {
	coder              huff0.Scratch
	exact, logarithmic binning
	packed             []byte
}

// appendHuffmanOrPacked appends values, which lie in [low, high], with a Huffman code if that saves
// enough. Otherwise it packs them, because packed integers decode about twice as fast.
func (e *Encoder) appendHuffmanOrPacked(dst []byte, values []int64, low, high, median int64) []byte {
	spread := uint64(high - low)
	if len(values) < minHuffmanValues {
		return appendPackedInts(dst, values, low, spread)
	}
	_, _, packedSize := bestWidth(values, low, bits.Len64(spread))
	// The code must save a bit per value, but at least an eighth and at most a third of the size.
	limit := packedSize - min(max(len(values)/8, packedSize/8), packedSize/3)
	if b, size := e.chooseBins(values, low, spread, median); size < limit {
		if coded, ok := e.appendHuffman(dst, values, b); ok && len(coded)-len(dst) < limit {
			return coded
		}
	}
	return appendPackedInts(dst, values, low, spread)
}

// chooseBins returns the better binning of values, and its estimated size in bytes.
func (e *Encoder) chooseBins(values []int64, low int64, spread uint64, median int64) (best *binning, size int) {
	if e.huffman == nil {
		e.huffman = &huffmanScratch{coder: huff0.Scratch{Reuse: huff0.ReusePolicyNone}}
	}
	exact, logarithmic := &e.huffman.exact, &e.huffman.logarithmic
	if spread < 64 { // the usual case needs no search for the distinct values
		exact.setRange(values, low, int(spread)+1)
		return exact, exact.size()
	}
	logarithmic.setLogarithmic(values, median)
	best, size = logarithmic, logarithmic.size()
	if e.distinct.find(values, maxBins) {
		exact.setDistinct(&e.distinct)
		if exactSize := exact.size(); exactSize <= size {
			return exact, exactSize
		}
	}
	return best, size
}

// reset prepares b for a list of the given length. All bins have the width zero.
func (b *binning) reset(bins, values int) {
	b.lows, b.widths = Resize(b.lows, bins), Resize(b.widths, bins)
	b.symbols = Resize(b.symbols, values)
	clear(b.widths)
}

// setRange makes one bin for each of n consecutive integers.
func (b *binning) setRange(values []int64, low int64, n int) {
	b.reset(n, len(values))
	fillSequence(b.lows, low, 1)
	symbols := b.symbols[:len(values)]
	for i, v := range values {
		symbols[i] = byte(v - low)
	}
}

// setDistinct makes one bin for each distinct value.
func (b *binning) setDistinct(set *distinctSet) {
	b.reset(len(set.sorted), len(set.ranks))
	copy(b.lows, set.sorted)
	for i, rank := range set.ranks {
		b.symbols[i] = byte(rank)
	}
}

// setLogarithmic makes bins by the sign, the length and the two leading bits of a value's distance from centre.
// It keeps only the bins that have values.
func (b *binning) setLogarithmic(values []int64, centre int64) {
	b.reset(0, len(values))
	var lows [maxBins]int64
	var widths, numbers [maxBins]byte
	var used [maxBins]bool
	for i, v := range values {
		distance := v - centre
		sign := distance >> 63
		size := uint64(distance ^ sign)
		width := max(bits.Len64(size)-2, 0)
		bin := maxBins/2 + (byte(2*width+int(size>>width)) ^ byte(sign)) // ascends with the distance
		lows[bin] = centre + (distance >> width << width)
		widths[bin] = byte(width)
		b.symbols[i], used[bin] = bin, true
	}
	for bin := range maxBins {
		if used[bin] {
			numbers[bin] = byte(len(b.lows))
			b.lows, b.widths = append(b.lows, lows[bin]), append(b.widths, int64(widths[bin]))
		}
	}
	for i, bin := range b.symbols {
		b.symbols[i] = numbers[bin]
	}
}

// size estimates the encoded size of the list in bytes, from the entropy of its bins.
func (b *binning) size() int {
	var counts [maxBins]int
	for _, bin := range b.symbols {
		counts[bin]++
	}
	total := float64(binBits * len(b.lows))
	for bin, width := range b.widths {
		if n := float64(counts[bin]); n > 0 {
			codeBits := max(1, math.Log2(float64(len(b.symbols))/n))
			total += float64(n * (codeBits + float64(width))) // not fused, as in scale
		}
	}
	return int(total / 8)
}

// appendHuffman appends values in the Huffman form. ok is false if huff0 finds no code for them.
//
//	byte     formHuffman
//	byte     number of bins minus one
//	varint   start of the first bin
//	packed   differences between the starts of the bins
//	packed   widths of the bins
//	uvarint  length, and the table and four streams of huff0
//	uvarint  length, and the offsets
func (e *Encoder) appendHuffman(dst []byte, values []int64, b *binning) (_ []byte, ok bool) {
	codes, _, err := huff0.Compress4X(b.symbols, &e.huffman.coder)
	if err != nil { // all values are in one bin, or the bins are equally frequent
		return dst, false
	}
	offsets := bitWriter{dst: e.huffman.packed[:0]}
	if slices.Max(b.widths) > 0 {
		for i, bin := range b.symbols {
			offsets.put(uint64(values[i]-b.lows[bin]), int(b.widths[bin]))
		}
	}
	e.huffman.packed = offsets.bytes()
	var steps [maxBins]int64
	for i, low := range b.lows[1:] {
		steps[i] = low - b.lows[i]
	}
	dst = append(dst, formHuffman, byte(len(b.lows)-1))
	dst = binary.AppendVarint(dst, b.lows[0])
	dst = appendPacked(dst, steps[:len(b.lows)-1])
	dst = appendPacked(dst, b.widths)
	dst = unpack.AppendPrefixed(dst, codes)
	return unpack.AppendPrefixed(dst, e.huffman.packed), true
}

// decodeHuffman decodes the output of appendHuffman, after its first byte. A code without a bin yields zero.
func (dec *Decoder) decodeHuffman(d *unpack.Reader, dst []int64, need rowRange) {
	var lows, widths [maxBins]int64
	bins := int(d.Byte()) + 1
	lows[0] = d.Varint()
	decodePackedInts(d, d.Byte(), lows[1:bins], rowRange{0, bins - 1})
	prefixSums(lows[:bins])
	decodePackedInts(d, d.Byte(), widths[:bins], rowRange{0, bins})
	codes, offsets := d.Prefixed(), d.Prefixed()
	narrowest, widest := minMax(widths[:bins])
	if narrowest < 0 || widest > 64 {
		d.Invalid("invalid width of a bin")
	}
	if d.Err() != nil {
		return
	}

	symbols, err := dec.decodeSymbols(codes, len(dst))
	if err != nil || len(symbols) != len(dst) {
		d.Invalid("invalid Huffman code")
		return
	}

	if widest == 0 {
		out := dst[need.lo:need.hi]
		for i, bin := range symbols[need.lo:need.hi] {
			out[i] = lows[bin]
		}
		return
	}

	// The offsets vary in width, so they can only be read from the first row on.
	r := bitReader{src: offsets}
	for i, bin := range symbols[:need.hi] {
		dst[i] = lows[bin] + int64(r.get(int(widths[bin])))
	}
	if r.short {
		d.Invalid("truncated offsets of a Huffman code")
	}
}

// decodeSymbols decodes n symbols. The result is valid until the next call.
func (dec *Decoder) decodeSymbols(codes []byte, n int) ([]byte, error) {
	if dec.huffman == nil {
		dec.huffman = &huffmanScratch{}
	}
	table, streams, err := huff0.ReadTable(codes, &dec.huffman.coder)
	if err != nil {
		return nil, err
	}
	dec.huffman.packed = Resize(dec.huffman.packed, n)
	return table.Decoder().Decompress4X(dec.huffman.packed[:0:n], streams) // the capacity gives the number
}
