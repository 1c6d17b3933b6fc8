package block

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file decodes blocks into columns; encode.go is its inverse, and block.go has the format.
// The input may be untrusted, so malformed bytes must yield a fault.ErrCorrupt and not a panic. A
// Decoder reuses its buffers and is not safe for concurrent use.
//
// A block's directory holds a ColumnHeader for each column. A cell is one value of one row. It is absent
// if its write omitted the column, and then decodes as NULL.

// Decoder decodes blocks into rows. It holds only scratch memory.
type Decoder struct {
	dir           directory // the column directory of the current block
	ints          []int64
	floats        []float64
	texts         [][]byte
	expandedBytes int // bytes of text expanded from dictionaries in the current block

	// For compact blocks:
	lists   listScratch
	huffman *huffmanScratch // nil until it is needed
}

// Projection maps the columns of a block to the columns of the decoded rows.
// For example, a block has the columns (a, b, c). The caller wants (c, d), and d was added after the
// block was written. Then From is [2, -1] and To is [-1, -1, 0].
type Projection struct {
	// From[j] is the index of output column j in the block's schema version, or -1 if that
	// version lacks the column.
	From []int
	To   []int // the inverse of From; -1 if the column is not wanted
}

// Project returns the Projection whose From field is from, for a schema version with n columns.
func Project(from []int, n int) Projection {
	p := Projection{From: from, To: make([]int, n)}
	for i := range p.To {
		p.To[i] = -1
	}
	for j, blockColumn := range from {
		if blockColumn >= 0 {
			p.To[blockColumn] = j
		}
	}
	return p
}

// Decode replaces the contents of dst with the rows of a block. columns lists the columns that the
// block was written with, and dst must have the output columns of want. A column that the block lacks
// reads as NULL. An integer column may be decoded into a DOUBLE column (convert.go).
//
// versions receives the Version (time and cluster) of the write behind each row and value, which is
// unrelated to the schema version. The caller sets versions.All, the default for the whole block.
func (dec *Decoder) Decode(dst *col.Rows, versions *RowVersions, h *Header, columns []col.Column, want Projection) error {
	const needAggregates = true // for AggregatesMatch
	if err := dec.begin(dst, versions, h, columns, needAggregates); err != nil {
		return err
	}
	if h.OneRow {
		return DecodeOneRow(dst, versions, h, columns, want)
	}
	dst.Timestamps = Resize(dst.Timestamps, h.Rows)
	if err := dec.decodeTimes(dst.Timestamps, h); err != nil {
		return err
	}
	if h.HasRowVersions {
		if err := dec.decodeVersions(versions, h.Rows); err != nil {
			return err
		}
	}
	return dec.decodeColumns(dst, versions, columns, want, rowRange{0, h.Rows})
}

// DecodeRange is a faster Decode for a caller that needs only the values in span, which must overlap
// the block. They become rows [lo, hi) of dst. The other rows of dst and the versions are unspecified.
func (dec *Decoder) DecodeRange(
	dst *col.Rows, versions *RowVersions, h *Header, columns []col.Column, want Projection, span Range,
) (lo, hi int, err error) {
	lastRowOnly := span.From == h.Last
	if err := dec.begin(dst, versions, h, columns, lastRowOnly); err != nil {
		return 0, 0, err
	}
	if h.OneRow {
		return 0, 1, DecodeOneRow(dst, versions, h, columns, want)
	}
	if lastRowOnly && dec.lastRowFromDirectory(dst, h, columns, want) {
		return 0, 1, nil
	}
	dst.Timestamps = Resize(dst.Timestamps, h.Rows)
	if err := dec.decodeTimes(dst.Timestamps, h); err != nil {
		return 0, 0, err
	}
	lo, _ = slices.BinarySearch(dst.Timestamps, span.From)
	n, _ := slices.BinarySearch(dst.Timestamps[lo:], span.To)
	if n == 0 {
		return 0, 0, nil
	}
	return lo, lo + n, dec.decodeColumns(dst, nil, columns, want, rowRange{lo, lo + n})
}

// begin empties dst and versions, and parses the directory of the block if it has one.
func (dec *Decoder) begin(dst *col.Rows, versions *RowVersions, h *Header, columns []col.Column, needAggregates bool) error {
	dst.Reset()
	versions.Reset()
	dec.expandedBytes = 0
	if h.OneRow {
		return nil
	}
	if err := dec.dir.parseEntries(h, columns, len(columns), needAggregates); err != nil {
		return err
	}
	return dec.dir.locateSections(h)
}

// lastRowFromDirectory appends the last row of the block to dst, which is empty, if the aggregates
// determine it. Otherwise it leaves dst empty and returns false.
func (dec *Decoder) lastRowFromDirectory(dst *col.Rows, h *Header, columns []col.Column, want Projection) bool {
	for j, blockColumn := range want.From {
		v := &dst.Columns[j]
		if blockColumn < 0 || dec.dir.columns[blockColumn].Nulls == h.Rows {
			v.AppendNull()
			continue
		}
		switch c := &dec.dir.columns[blockColumn]; {
		case !c.HasAggregates || c.Nulls > 0:
			dst.Reset()
			return false
		case columns[blockColumn].Type.Storage() == col.StoreInts:
			appendInt(v, c.Last.Int, columns[blockColumn].Type)
		default:
			v.Floats = append(v.Floats, c.Last.Float)
		}
	}
	dst.Timestamps = append(dst.Timestamps, h.Last)
	return true
}

// decodeColumns fills the columns of dst, which has the timestamps of the block. It skips the versions if they are nil.
func (dec *Decoder) decodeColumns(dst *col.Rows, versions *RowVersions, columns []col.Column, want Projection, need rowRange) error {
	rows := dst.Len()
	for j, blockColumn := range want.From {
		v := &dst.Columns[j]
		if blockColumn < 0 || dec.dir.columns[blockColumn].codec == codecAbsent {
			v.AppendNulls(rows)
			if versions != nil {
				clear(versions.EnsureCells(j, rows)) // the zero Version is Absent
			}
			continue
		}
		c := &dec.dir.columns[blockColumn]
		d := unpack.Checked(c.body)
		if c.hasCellVersions && versions != nil {
			dec.decodeCellVersions(&d, versions.EnsureCells(j, rows))
		} else if c.hasCellVersions {
			dec.skipCellVersions(&d, rows)
		}
		if err := dec.decodeColumn(v, d, c, columns[blockColumn].Type, rows, need); err != nil {
			return err
		}
	}
	return nil
}

// Timestamps decodes only the timestamps of a block. They are valid until dec is used again. The result is
// nil for the one-row form, and for a corrupt block, which its readers report.
func (dec *Decoder) Timestamps(h *Header, s Schema) []int64 {
	if h.OneRow {
		return nil
	}
	if err := dec.parseSections(h, s); err != nil {
		return nil
	}
	dec.ints = Resize(dec.ints, h.Rows)
	if err := dec.decodeTimes(dec.ints, h); err != nil {
		return nil
	}
	return dec.ints
}

// parseSections reads the directory of a block that is not in the one-row form.
func (dec *Decoder) parseSections(h *Header, s Schema) error {
	columns, err := h.columns(s)
	if err != nil {
		return err
	}
	return dec.parseSectionsOf(h, columns)
}

// parseSectionsOf is parseSections for a block whose columns are known.
func (dec *Decoder) parseSectionsOf(h *Header, columns []col.Column) error {
	if err := dec.dir.parse(h, columns); err != nil {
		return err
	}
	return dec.dir.locateSections(h)
}

// decodeTimes fills dst with the timestamps of the block that was parsed last.
func (dec *Decoder) decodeTimes(dst []int64, h *Header) error {
	d := unpack.Checked(dec.dir.times)
	dec.decodeDeltas(&d, dst, h.First)
	if len(dst) > 1 && dst[len(dst)-1] != h.Last {
		d.Invalid("last timestamp does not match the block header")
	}
	return d.End()
}

// decodeVersions reads the output of appendRowVersions into dst.
func (dec *Decoder) decodeVersions(dst *RowVersions, rows int) error {
	d := unpack.Checked(dec.dir.versions)
	dst.hlcTimes, dst.origins = Resize(dst.hlcTimes, rows), Resize(dst.origins, rows)
	dec.decodeDeltas(&d, dst.hlcTimes, d.Varint())
	dec.ints = Resize(dec.ints, rows)
	dec.decodeInts(&d, dec.ints)
	for i, low := range dec.ints {
		dst.hlcTimes[i] = dst.hlcTimes[i]<<HLCShift | low
	}
	dec.decodeInts(&d, dst.origins)
	return d.End()
}

// decodeColumn appends one column of the block to v, which is empty.
func (dec *Decoder) decodeColumn(v *col.Values, d unpack.Reader, c *ColumnHeader, stored col.Type, rows int, need rowRange) error {
	if c.codec == codecAllNull {
		v.AppendNulls(rows)
		return d.End()
	}

	if c.Nulls > 0 {
		v.Nulls = decodeBitmap(v.Nulls, d.Next((rows+7)/8), rows)
		if d.Err() == nil && countNulls(v.Nulls, 0, rows) != c.Nulls {
			d.Invalid("NULL count does not match the column directory")
		}
	}

	nonNull := rows - c.Nulls
	if nonNull == 0 || d.Err() != nil {
		d.Invalid("no values")
		return d.Err()
	}

	need = rowRange{max(need.lo-c.Nulls, 0), min(need.hi, nonNull)} // NULLs are not stored
	switch stored.Storage() {
	case col.StoreInts:
		v.Ints = Resize(v.Ints, rows)
		dec.decodeIntColumn(&d, v.Ints[:nonNull], c.codec, need)
		spreadOverNulls(v.Ints, nonNull, v.Nulls)
		if v.Type == col.TypeDouble {
			convertInts(v, stored)
		}
	case col.StoreFloats:
		v.Floats = Resize(v.Floats, rows)
		dec.decodeFloatColumn(&d, v.Floats[:nonNull], c.codec, stored, need)
		spreadOverNulls(v.Floats, nonNull, v.Nulls)
	default:
		dec.decodeTextColumn(&d, v, c.codec, rows, nonNull)
	}
	return d.End()
}

// decodeBitmap appends the first n bits of src to dst, which is empty.
func decodeBitmap(dst col.Bitmap, src []byte, n int) col.Bitmap {
	for ; len(src) > 0; n -= 64 {
		var word [8]byte
		src = src[copy(word[:], src):]
		dst = append(dst, binary.LittleEndian.Uint64(word[:])&(1<<min(n, 64)-1))
	}
	for len(dst) > 0 && dst[len(dst)-1] == 0 {
		dst = dst[:len(dst)-1]
	}
	return dst
}

func (dec *Decoder) decodeIntColumn(d *unpack.Reader, dst []int64, codec uint8, need rowRange) {
	switch codec {
	case codecInts:
		dec.decodeIntsIn(d, dst, need)
	case codecDeltas:
		dec.decodeDeltasIn(d, dst, d.Varint(), need)
	default:
		d.Invalid("unknown integer codec")
	}
}

func (dec *Decoder) decodeFloatColumn(d *unpack.Reader, dst []float64, codec uint8, t col.Type, need rowRange) {
	if codec >= codecDecimals32 && !dec.dir.compact {
		d.Invalid("unexpected floating-point codec")
		return
	}
	switch codec {
	case codecDecimals:
		dec.decodeDecimals(d, dst, t == col.TypeFloat, need)
	case codecDecimals32:
		dec.decodeDecimals(d, dst, true, need)
	case codecBits:
		dec.decodeBits(d, dst, need)
	case codecLevels:
		dec.decodeLevels(d, dst, need)
	case codecGorilla:
		if err := decodeGorilla(dst, d.Next(len(d.Rest()))); err != nil {
			d.Invalid(err.Error())
		}
	default:
		d.Invalid("unknown floating-point codec")
	}
}

// decodeDecimals decodes the output of appendDecimals. isFloat32 rounds the values to 32 bits.
func (dec *Decoder) decodeDecimals(d *unpack.Reader, dst []float64, isFloat32 bool, need rowRange) {
	flags := d.Byte()
	digits := int(flags &^ (hasExceptions | decimalDeltas))
	if digits >= len(powersOfTen) {
		d.Invalid("bad decimal")
		return
	}

	scaled := Resize(dec.ints, len(dst))
	dec.ints = scaled
	if flags&decimalDeltas != 0 {
		dec.decodeDeltasIn(d, scaled, d.Varint(), need)
	} else {
		dec.decodeIntsIn(d, scaled, need)
	}
	if d.Err() != nil {
		return
	}

	p, out := powersOfTen[digits], dst[need.lo:need.hi]
	scaled = scaled[need.lo:need.hi]
	switch {
	case isFloat32:
		for i, n := range scaled {
			out[i] = float64(float32(float64(n) / p))
		}
	case digits == 0:
		for i, n := range scaled {
			out[i] = float64(n)
		}
	default:
		for i, n := range scaled {
			out[i] = float64(n) / p
		}
	}

	if flags&hasExceptions == 0 {
		return
	}
	// An exception is a value without a scaled form. It is stored as a row gap and its raw bits.
	at := 0
	for n := d.ListLen(9); n > 0; n-- {
		gap, value := d.Uvarint(), d.BigUint64()
		if d.Err() != nil || gap >= uint64(len(dst)-at) {
			d.Invalid("invalid floating-point exception value")
			return
		}
		at += int(gap)
		dst[at] = math.Float64frombits(value)
	}
}

// maxTextBytes bounds the text that the dictionaries of one block may expand to. It protects
// against decompression bombs.
const maxTextBytes = 64 << 20

// decodeTextColumn appends rows texts to v, whose NULL bitmap is already set. d holds the texts of the
// rows that are not NULL, and nonNull is their number.
func (dec *Decoder) decodeTextColumn(d *unpack.Reader, v *col.Values, codec uint8, rows, nonNull int) {
	dec.ints = Resize(dec.ints, nonNull)
	dec.texts = dec.texts[:0]
	switch codec {
	case codecTexts:
		dec.decodeInts(d, dec.ints)
		for _, n := range dec.ints {
			if n < 0 || n > int64(len(d.Rest())) {
				d.Invalid("text length exceeds the remaining data")
				return
			}
			dec.texts = append(dec.texts, d.Next(int(n)))
		}
	case codecDictionary:
		dec.decodeDictionary(d, v, rows, nonNull)
		return
	default:
		d.Invalid("unknown text codec")
		return
	}

	next := 0
	for i := range rows {
		var text []byte
		if !v.Nulls.Get(i) && next < len(dec.texts) {
			text = dec.texts[next]
			next++
		}
		v.AppendBytes(text)
	}
}

// decodeDictionary is decodeTextColumn for codecDictionary. v gets the block's dictionary, and an entry for NULL.
func (dec *Decoder) decodeDictionary(d *unpack.Reader, v *col.Values, rows, nonNull int) {
	entries := d.ListLen(1)
	for range entries {
		v.AppendBytes(d.Prefixed())
	}
	dec.ints = Resize(dec.ints, rows)
	indexes := dec.ints
	dec.decodeInts(d, indexes[:nonNull])
	var largest uint64
	for _, index := range indexes[:nonNull] {
		largest = max(largest, uint64(index))
	}
	if d.Err() != nil || nonNull > 0 && largest >= uint64(entries) {
		v.Reset()
		d.Invalid("dictionary index out of range")
		return
	}

	if nonNull < rows {
		v.AppendBytes(nil)
		spreadOverNulls(indexes, nonNull, v.Nulls)
		for row := range min(rows, 64*len(v.Nulls)) {
			if v.Nulls.Get(row) {
				indexes[row] = int64(entries)
			}
		}
	}

	// The limit applies to the texts of all rows, because a later step may expand them.
	ends, _ := v.Texts()
	expanded := int64(dec.expandedBytes)
	for _, index := range indexes {
		expanded += int64(ends[index])
		if index > 0 {
			expanded -= int64(ends[index-1])
		}
	}
	if expanded > maxTextBytes {
		v.Reset()
		d.Invalid("decoded text too large")
		return
	}
	dec.expandedBytes = int(expanded)

	if v.Entries() <= col.MaxCodes {
		codes := v.MakeDictionary(rows)
		for row, index := range indexes[:len(codes)] {
			codes[row] = uint8(index)
		}
		return
	}

	// The format allows a larger dictionary, although no encoder writes one.
	dictionary := *v
	*v = col.Values{Column: v.Column, Nulls: v.Nulls, Memory: v.Memory}
	for _, index := range indexes {
		v.AppendBytes(dictionary.Entry(int(index)))
	}
}

// DecodeOneRow appends the row of a one-row block to dst. If a wanted value may be absent,
// versions must be non-nil and describe only this row.
func DecodeOneRow(dst *col.Rows, versions *RowVersions, h *Header, columns []col.Column, want Projection) error {
	d := unpack.Checked(h.Body)
	dst.Timestamps = append(dst.Timestamps, h.First)
	var nulls, absent []byte
	if h.Partial {
		absent = d.Next((len(columns) + 7) / 8)
	}
	if h.nulls {
		nulls = d.Next((len(columns) + 7) / 8)
	}

	for j, blockColumn := range want.From {
		if blockColumn < 0 || hasBit(absent, blockColumn) {
			dst.Columns[j].AppendNull()
			clear(versions.EnsureCells(j, 1))
		}
	}

	for blockColumn, c := range columns {
		into := want.To[blockColumn]
		if hasBit(absent, blockColumn) {
			continue
		}
		if hasBit(nulls, blockColumn) {
			if into >= 0 {
				dst.Columns[into].AppendNull()
			}
			continue
		}
		switch c.Type.Storage() {
		case col.StoreInts:
			if n := d.Varint(); into >= 0 {
				appendInt(&dst.Columns[into], n, c.Type)
			}
		case col.StoreFloats:
			if x := decodeDouble(&d); into >= 0 {
				dst.Columns[into].Floats = append(dst.Columns[into].Floats, x)
			}
		default:
			if text := d.Prefixed(); into >= 0 {
				dst.Columns[into].AppendBytes(text)
			}
		}
	}
	return d.End()
}

func hasBit(set []byte, i int) bool { return i>>3 < len(set) && set[i>>3]&(1<<(i&7)) != 0 }

// spreadOverNulls moves the first n values to the rows that are not NULL, and zeroes the other rows.
// Exactly n rows must not be NULL. It works backwards, so it overwrites no value that has yet to move.
func spreadOverNulls[T int64 | float64](values []T, n int, nulls col.Bitmap) {
	for row := len(values) - 1; row >= n; row-- {
		if nulls.Get(row) {
			values[row] = 0
		} else {
			n--
			values[row] = values[n]
		}
	}
}

// Resize returns a slice of length n, reusing s if possible. The contents are unspecified.
func Resize[T any](s []T, n int) []T {
	if cap(s) < n {
		return make([]T, n, max(n, 2*cap(s)))
	}
	return s[:n]
}

// AggregatesMatch reports whether the aggregates stored for column i of the last decoded block, if any,
// are those of its values v. They must agree, because a query may read the aggregates on one replica
// and the values on another.
func (dec *Decoder) AggregatesMatch(i int, v *col.Values) bool {
	c := &dec.dir.columns[i]
	if !c.HasAggregates {
		return true
	}
	nulls := countNulls(v.Nulls, 0, v.Len())
	var scratch [80]byte
	var encoded []byte
	switch {
	case nulls == v.Len():
		return false
	case v.Type.Storage() == col.StoreInts:
		values := nonNullValues(&dec.ints, v.Ints, v.Nulls, 0, v.Len(), nulls)
		low, high := minMax(values)
		encoded = appendIntAggregate(scratch[:0], values, low, high)
	default:
		encoded, _ = appendFloatAggregate(scratch[:0], nonNullValues(&dec.floats, v.Floats, v.Nulls, 0, v.Len(), nulls))
	}
	var want ColumnHeader
	d := unpack.Checked(encoded)
	decodeAggregate(&d, &want, v.Type)
	return d.Err() == nil && want.Min == c.Min && want.Max == c.Max && want.First == c.First && want.Last == c.Last && want.Sum == c.Sum
}

// ParseDirectory decodes the first count entries in the directory of a block that is not in the one-row
// form. columns are those of its schema version. The result is valid until dec is used again.
func (dec *Decoder) ParseDirectory(h *Header, columns []col.Column, count int) ([]ColumnHeader, error) {
	err := dec.dir.parseEntries(h, columns, count, true)
	return dec.dir.columns, err
}

// ExpandedBytes returns the length of the texts that the dictionaries of the last decoded block expanded to.
func (dec *Decoder) ExpandedBytes() int { return dec.expandedBytes }
