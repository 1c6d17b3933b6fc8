package block

import (
	"encoding/binary"
	"math"
	"math/bits"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file encodes rows into blocks (block.go), and chooses a codec for each column: packed values
// or deltas for integers, scaled decimals or Gorilla for floats, and plain or dictionary encoding
// for texts. All codecs are lossless. An encoder reuses its buffers and is not safe for concurrent
// use.
//
// The version of a row, or of a single value (a cell), is the HLC timestamp and the origin cluster
// of its write. An absent value was never written: unlike a NULL, it hides no older value.

// Encoder encodes rows into blocks. It holds only scratch memory. The header of a block contains the
// lengths of later sections, so directory and bodies are built first and then copied after it.
type Encoder struct {
	// Compact allows the encodings of compact blocks (compact.go, levels.go). They are smaller, take longer
	// to write.
	Compact bool

	deltas    []int64          // differences between neighbouring values, or dictionary indexes
	ints      []int64          // the integers that are about to be packed
	floats    []float64        // the values of a column without its NULLs
	directory []byte           // the codec, size and aggregates of each column so far
	bodies    []byte           // the encoded timestamps, row versions and columns so far
	dictIndex map[string]int64 // dictionary index of each text

	// For compact blocks:
	lists            listScratch
	huffman          *huffmanScratch // nil until it is needed
	distinct, levels distinctSet     // of a list of integers, and of a column of doubles
}

// Append appends rows [from, to) as one block. There must be 1 to MaxRows rows, with
// strictly increasing timestamps and the columns of the given schema version. versions holds the
// versions of these rows, or is nil.
func (e *Encoder) Append(dst []byte, rows *col.Rows, from, to int, schema uint32, versions *RowVersions) []byte {
	return e.AppendSparseRows(dst, &SparseRows{Rows: rows}, len(rows.Columns), from, to, schema, versions)
}

// AppendSparseRows is like Append, for rows that may have only some of the schema's columns.
// columns is the number of columns in the schema.
func (e *Encoder) AppendSparseRows(dst []byte, p *SparseRows, columns, from, to int, schema uint32, versions *RowVersions) []byte {
	if versions == nil {
		versions = &RowVersions{}
	}
	hasRowVersions := len(versions.hlcTimes) > 0
	if to-from == 1 && !hasRowVersions && len(versions.Cells) == 0 {
		return AppendOneRow(dst, p, columns, from, schema)
	}

	n, rows := to-from, p.Rows
	e.directory = binary.AppendUvarint(e.directory[:0], uint64(columns))
	times := rows.Timestamps[from:to]
	e.bodies = e.appendDeltas(e.bodies[:0], times)
	timesBytes := len(e.bodies)
	if hasRowVersions {
		e.bodies = e.appendRowVersions(e.bodies, versions)
	}
	versionsBytes := len(e.bodies) - timesBytes

	next := 0
	for i := range rows.Columns {
		e.appendAbsent(p.schemaIndex(i)-next, n)
		next = p.schemaIndex(i) + 1
		e.appendValues(&rows.Columns[i], from, to, versions, i)
	}
	e.appendAbsent(columns-next, n)

	h := Header{
		SchemaVersion: schema, Rows: n, First: times[0], Last: times[n-1], timesBytes: timesBytes, versionsBytes: versionsBytes,
		Partial: p.isPartial(columns) || len(versions.Cells) > 0, HasRowVersions: hasRowVersions, Compact: e.Compact,
	}
	dst = h.append(dst)

	leading := 0 // the bytes that precede the directory
	if e.Compact {
		leading = timesBytes + versionsBytes
	}
	dst = append(dst, e.bodies[:leading]...)
	dst = append(dst, e.directory...)
	return append(dst, e.bodies[leading:]...)
}

// HLCShift is the bit at which HLC timestamps are split for encoding. The leader rounds the
// clock down to 2^HLCShift nanoseconds and uses the low bits as a counter, so the high part
// follows the clock and the low part is small.
const HLCShift = 20

// appendRowVersions appends three packed lists: the high parts of the HLC timestamps as deltas,
// their low parts, and the origins.
func (e *Encoder) appendRowVersions(dst []byte, s *RowVersions) []byte {
	half := e.ints[:0]
	for _, hlcTime := range s.hlcTimes {
		half = append(half, int64(uint64(hlcTime)>>HLCShift))
	}
	dst = binary.AppendVarint(dst, half[0])
	dst = e.appendDeltas(dst, half)
	half = half[:0]
	for _, hlcTime := range s.hlcTimes {
		half = append(half, hlcTime&(1<<HLCShift-1))
	}
	dst = e.appendInts(dst, half)
	e.ints = half
	return e.appendInts(dst, s.origins)
}

// appendValues appends column j to the directory and to the bodies.
//
// The body holds the versions of the values if they differ from those of the rows, a bitmap if only
// some values are NULL, and then the other values. The directory entry holds the codec with its
// flags, the length of the body, and any NULL count and aggregates.
func (e *Encoder) appendValues(v *col.Values, from, to int, versions *RowVersions, j int) {
	nulls := countNulls(v.Nulls, from, to)
	bodyStart, cellVersions := len(e.bodies), versions.Column(j)
	if allAbsent(cellVersions) {
		e.appendAbsent(1, nulls)
		return
	}

	if len(cellVersions) > 0 {
		e.bodies = e.appendCellVersions(e.bodies, versions, j)
	}
	if nulls > 0 && nulls < to-from {
		e.bodies = appendNulls(e.bodies, v.Nulls, from, to)
	}

	codecAt := len(e.directory)
	e.directory = append(e.directory, 0)
	var codec byte
	var scratch [80]byte // aggregates, which follow the length in the directory
	aggregates := scratch[:0]
	switch storage := v.Type.Storage(); {
	case nulls == to-from:
		codec = codecAllNull
	case storage == col.StoreInts:
		codec, aggregates = e.appendIntColumn(nonNullValues(&e.ints, v.Ints, v.Nulls, from, to, nulls), aggregates, v.Type)
	case storage == col.StoreFloats:
		isFloat32 := v.Type == col.TypeFloat
		codec, aggregates = e.appendFloatColumn(nonNullValues(&e.floats, v.Floats, v.Nulls, from, to, nulls), aggregates, isFloat32)
	default:
		codec = e.appendTextColumn(v, from, to)
	}

	if len(cellVersions) > 0 {
		codec |= columnHasCellVersions
	}
	if len(aggregates) > 0 {
		codec |= columnHasAggregates
	}
	if nulls > 0 {
		codec |= columnHasNulls
	}
	e.directory[codecAt] = codec
	e.directory = binary.AppendUvarint(e.directory, uint64(len(e.bodies)-bodyStart))
	if nulls > 0 {
		e.directory = binary.AppendUvarint(e.directory, uint64(nulls))
	}
	e.directory = append(e.directory, aggregates...)
}

// appendAbsent appends directory entries for columns that are absent in all rows.
func (e *Encoder) appendAbsent(columns, rows int) {
	for range columns {
		e.directory = append(e.directory, codecAbsent|columnHasNulls, 0)
		e.directory = binary.AppendUvarint(e.directory, uint64(rows))
	}
}

// nonNullValues returns the non-NULL values of rows [from, to). nullCount is the number of NULLs. If it
// is zero, the result is a subslice of values. Otherwise it is a copy in scratch.
func nonNullValues[T int64 | float64](scratch *[]T, values []T, nulls col.Bitmap, from, to, nullCount int) []T {
	if nullCount == 0 {
		return values[from:to]
	}
	kept := (*scratch)[:0]
	for i := from; i < to; i++ {
		if !nulls.Get(i) {
			kept = append(kept, values[i])
		}
	}
	*scratch = kept
	return kept
}

// appendIntColumn appends values to e.bodies, and their aggregates, if any, to the given slice. It
// returns the codec and that slice.
func (e *Encoder) appendIntColumn(values []int64, aggregates []byte, t col.Type) (codec byte, _ []byte) {
	low, high := minMax(values)
	// BIGINT UNSIGNED values sort correctly as int64 only if all have the same top bit.
	ordersAsInt64 := t != col.TypeUBigInt || low >= 0 || high < 0
	if len(values) >= AggregateRows && ordersAsInt64 {
		aggregates = appendIntAggregate(aggregates, values, low, high)
	}
	return e.appendIntsOrDeltas(values, low, high), aggregates
}

// appendIntsOrDeltas appends values, which lie in [low, high], directly or as deltas, whichever
// takes fewer bits. It returns the codec that it used.
func (e *Encoder) appendIntsOrDeltas(values []int64, low, high int64) (codec byte) {
	if e.Compact && len(values) >= minCompactValues { // the list itself may hold differences
		e.bodies = e.appendInts(e.bodies, values)
		return codecInts
	}
	if len(values) > 2 && uint64(high-low) > 1 {
		deltas := e.deltasOf(values)
		down, up := minMax(deltas)
		if bits.Len64(uint64(up-down)) < bits.Len64(uint64(high-low)) {
			e.bodies = binary.AppendVarint(e.bodies, values[0])
			e.bodies = appendPackedInts(e.bodies, deltas, down, uint64(up-down))
			return codecDeltas
		}
	}
	e.bodies = appendPackedInts(e.bodies, values, low, uint64(high-low))
	return codecInts
}

// appendFloatColumn is like appendIntColumn for floats. It uses scaled decimals if they take less
// than 8 bytes per value, and Gorilla otherwise. isFloat32 is true for a 32-bit FLOAT column.
func (e *Encoder) appendFloatColumn(values []float64, aggregates []byte, isFloat32 bool) (codec byte, _ []byte) {
	if len(values) >= AggregateRows {
		aggregates, _ = appendFloatAggregate(aggregates, values)
	}
	at := len(e.bodies)
	codec = codecDecimals
	if !e.appendDecimals(values, isFloat32) || len(e.bodies)-at >= len(values)*8 {
		codec, e.bodies = codecGorilla, appendGorilla(e.bodies[:at], values)
	}
	// The first byte of decimals is their number of digits, and is larger if there are exceptions.
	isShortDecimal := codec == codecDecimals && e.bodies[at] <= shortDecimalDigits
	if e.Compact && len(values) >= minCompactValues && !isShortDecimal {
		codec = e.shrinkFloats(values, at, codec, isFloat32)
	}
	return codec, aggregates
}

// digitsOf returns the smallest number of decimal places, not less than minDigits, that represents
// v exactly. ok is false if there is none.
func digitsOf(v float64, minDigits int, isFloat32 bool) (digits int, ok bool) {
	for digits = minDigits; digits < len(powersOfTen); digits++ {
		if isFloat32 {
			_, ok = scaleSingle(v, digits)
		} else {
			_, ok = scale(v, digits)
		}
		if ok {
			return digits, true
		}
	}
	return 0, false
}

// decimalDeltas flags decimals that are delta-encoded.
const decimalDeltas = 0x40

// appendDecimals appends values as scaled integers, followed by a list of the exceptions that
// cannot be scaled. If there are too many exceptions, it appends nothing and returns false.
//
// For example, 1.5 and 2.25 become 150 and 225 with two digits. If a value needs more digits before
// any exception was found, the scaling restarts. One value in 16 may be an exception.
func (e *Encoder) appendDecimals(values []float64, isFloat32 bool) bool {
	digits := 0
	// A few samples almost always determine the number of digits.
	for i := 0; i < len(values); i += len(values)/8 + 1 {
		if n, ok := digitsOf(values[i], digits, isFloat32); ok {
			digits = n
		}
	}

	scaled := Resize(e.ints, len(values))
	e.ints = scaled
	var exceptions []int
	for restart := true; restart; {
		restart = false
		exceptions = exceptions[:0]
		at := 0
		for at < len(values) {
			at += scaleAll(scaled[at:], values[at:], digits, isFloat32)
			if at == len(values) {
				break
			}
			if n, ok := digitsOf(values[at], digits+1, isFloat32); ok && len(exceptions) == 0 {
				digits, restart = n, true
				break
			}
			exceptions = append(exceptions, at)
			if len(exceptions) > len(values)/16 {
				return false
			}
			scaled[at] = 0
			// Repeat the previous value as the placeholder: a zero could widen the range of the values to be
			// packed.
			if at > 0 {
				scaled[at] = scaled[at-1]
			}
			at++
		}
	}

	flagsAt := len(e.bodies)
	e.bodies = append(e.bodies, byte(digits))
	low, high := minMax(scaled)
	if e.appendIntsOrDeltas(scaled, low, high) == codecDeltas {
		e.bodies[flagsAt] |= decimalDeltas
	}

	if len(exceptions) > 0 {
		e.bodies[flagsAt] |= hasExceptions
	} else {
		return true
	}
	e.bodies = binary.AppendUvarint(e.bodies, uint64(len(exceptions)))
	before := 0
	for _, at := range exceptions {
		e.bodies = binary.AppendUvarint(e.bodies, uint64(at-before))
		e.bodies = binary.BigEndian.AppendUint64(e.bodies, math.Float64bits(values[at]))
		before = at
	}
	return true
}

// scaleAll scales values into dst and returns how many it has scaled. It stops at the first
// value that is not a decimal with that many digits.
func scaleAll(dst []int64, values []float64, digits int, isFloat32 bool) int {
	for i, v := range values {
		var ok bool
		if isFloat32 {
			dst[i], ok = scaleSingle(v, digits)
		} else {
			dst[i], ok = scale(v, digits)
		}
		if !ok {
			return i
		}
	}
	return len(values)
}

// maxDictionary is the largest number of distinct texts for which a dictionary is used.
const maxDictionary = 64

// appendTextColumn appends the non-NULL texts of rows [from, to) to e.bodies: as a dictionary if few
// are distinct, and otherwise as packed lengths followed by the bytes.
func (e *Encoder) appendTextColumn(v *col.Values, from, to int) (codec byte) {
	lengths := e.ints[:0]
	total := 0
	for i := from; i < to; i++ {
		if v.Nulls.Get(i) {
			continue
		}
		n := len(v.Bytes(i))
		lengths = append(lengths, int64(n))
		total += n
	}
	e.ints = lengths
	if total > 0 && len(lengths) >= AggregateRows && e.appendDictionary(v, from, to) {
		return codecDictionary
	}
	e.bodies = e.appendInts(e.bodies, lengths)
	for i := from; i < to; i++ {
		if !v.Nulls.Get(i) {
			e.bodies = append(e.bodies, v.Bytes(i)...)
		}
	}
	return codecTexts
}

// appendDictionary appends the texts with dictionary encoding. If there are too many distinct
// texts, it appends nothing and returns false.
func (e *Encoder) appendDictionary(v *col.Values, from, to int) bool {
	if e.dictIndex == nil {
		e.dictIndex = make(map[string]int64)
	}
	clear(e.dictIndex)

	var distinct []string
	codes := e.deltas[:0]
	for i := from; i < to; i++ {
		if v.Nulls.Get(i) {
			continue
		}
		code, ok := e.dictIndex[string(v.Bytes(i))]
		if !ok {
			code = int64(len(distinct))
			if len(distinct) == maxDictionary || len(distinct) > (to-from)/4 {
				e.deltas = codes
				return false
			}
			text := string(v.Bytes(i))
			distinct = append(distinct, text)
			e.dictIndex[text] = code
		}
		codes = append(codes, code)
	}
	e.deltas = codes

	e.bodies = binary.AppendUvarint(e.bodies, uint64(len(distinct)))
	for _, text := range distinct {
		e.bodies = unpack.AppendPrefixed(e.bodies, text)
	}
	e.bodies = e.appendInts(e.bodies, codes)
	return true
}

// AppendOneRow appends a block of a single row.
func AppendOneRow(dst []byte, p *SparseRows, columns, row int, schema uint32) []byte {
	rows, start := p.Rows, len(dst)
	dst = append(dst, formatComplete|flagOneRow)
	dst = binary.AppendUvarint(dst, uint64(schema))
	dst = binary.AppendVarint(dst, rows.Timestamps[row])

	if p.isPartial(columns) {
		dst[start] = formatPartial | flagOneRow
		dst = p.appendColumnBitmap(dst, columns, func(*col.Values) bool { return true }) // the absent columns
	}
	nulls := false
	for i := range rows.Columns {
		nulls = nulls || rows.Columns[i].Nulls.Get(row)
	}
	if nulls {
		dst[start] |= flagNulls
		dst = p.appendColumnBitmap(dst, columns, func(c *col.Values) bool { return !c.Nulls.Get(row) })
	}

	for i := range rows.Columns {
		c := &rows.Columns[i]
		if c.Nulls.Get(row) {
			continue
		}
		switch c.Type.Storage() {
		case col.StoreInts:
			dst = binary.AppendVarint(dst, c.Ints[row])
		case col.StoreFloats:
			dst = appendDouble(dst, c.Floats[row])
		default:
			dst = unpack.AppendPrefixed(dst, c.Bytes(row))
		}
	}
	return dst
}

// countNulls returns the number of NULLs in rows [from, to).
func countNulls(nulls col.Bitmap, from, to int) int {
	if len(nulls) == 0 {
		return 0
	}
	n := 0
	for i := from; i < to; i++ {
		if nulls.Get(i) {
			n++
		}
	}
	return n
}

// appendNulls appends the NULL bitmap of rows [from, to), one bit per row.
func appendNulls(dst []byte, nulls col.Bitmap, from, to int) []byte {
	at := len(dst)
	dst = append(dst, make([]byte, (to-from+7)/8)...)
	for i := from; i < to; i++ {
		if nulls.Get(i) {
			dst[at+(i-from)/8] |= 1 << ((i - from) & 7)
		}
	}
	return dst
}
