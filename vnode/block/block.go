package block

import (
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// A block is an encoded sequence of rows of one table. The log and the store use the same
// encoding, which docs/internals/format/block.md describes.
//
// Invariant: timestamps are strictly increasing within a block. The decoder does not check this.
// For a forged block it only returns rows in the wrong order.
//
// This file parses the header of a block and its directory, which has the codec, size and
// aggregates of each column. It also computes those aggregates. encode.go and decode.go handle the
// values. The functions are pure, and their results point into the caller's bytes.
//
// A value is absent if its write omitted the column; unlike NULL, it does not overwrite an older value.
// The Version of a row or value identifies its write (versions.go). The schema version is unrelated:
// it determines the columns of the block.

const (
	// The first byte of a block has the format number in the bits of formatMask, and the flags below.
	formatComplete = 1 // every row was written as a whole
	formatPartial  = 2 // values may be absent, or older than their row
	formatMask     = 0x07
	formatSparse   = 0x08 // the block lists its columns (sparse.go)

	flagOneRow      = 0x10 // a single row, without directory
	flagRowVersions = 0x20 // each row has its own version: a compacted block
	flagNulls       = 0x40 // one row only: some column is NULL
	flagCompact     = 0x80 // the block may use the encodings of compact.go and levels.go

	// MaxRows bounds the decoder's allocations for a block.
	MaxRows = 1 << 13
	// MaxBytes bounds the size of a block in the log, and of each section of any block.
	MaxBytes = 512 << 10

	// TargetRows is the number of rows at which writes and compactions start a new block.
	TargetRows = 4096

	// AggregateRows is the minimum number of values for which the directory stores aggregates,
	// and for which a text column may use a dictionary.
	AggregateRows = 16
)

// The codecs of a column. The numbers are part of the format.
const (
	codecInts       = 1 // packed integers
	codecDeltas     = 2 // packed differences
	codecDecimals   = 3 // doubles as packed decimals
	codecGorilla    = 4 // doubles as XORs
	codecTexts      = 5 // packed lengths, bytes
	codecDictionary = 6 // distinct texts, packed indexes
	codecAllNull    = 7 // all NULL
	codecAbsent     = 8 // all absent

	// Only in compact blocks:
	codecDecimals32 = 9  // doubles as decimals that are rounded to 32 bits
	codecBits       = 10 // doubles as the integers with their bits
	codecLevels     = 11 // distinct doubles, indexes

	// A column's directory entry starts with one byte: the codec in the bits of codecMask, and these
	// flags.
	codecMask             = 0x0f
	columnHasCellVersions = 0x20 // the column's body starts with the versions of its values
	columnHasAggregates   = 0x40 // the entry has aggregates, such as the minimum and maximum
	columnHasNulls        = 0x80 // the entry has a count of NULLs
)

// Header is the decoded header of a block. A block has one of two forms:
//
//	header │ directory │ timestamps │ row versions, if any │ one body for each column
//	header │ bitmaps of absent and NULL columns, if any │ values       (OneRow)
//
// In a compact block, the timestamps and row versions precede the directory; see SharedSections.
type Header struct {
	SchemaVersion  uint32 // determines the columns of the block
	Rows           int
	First, Last    int64 // timestamps of the first and the last row
	OneRow         bool
	HasRowVersions bool // the rows come from several writes, so each stores its Version
	Partial        bool // some values may be absent, or older than their row
	Compact        bool // written for a file, with smaller encodings
	nulls          bool // OneRow only: the bitmap of NULL columns is present

	Sparse     bool   // the block has only the columns in ColumnList; Partial refers to those
	ColumnList []byte // encoded; see ListedColumns

	size          int    // of the whole block, in bytes
	Body          []byte // the bytes after the header, and after leading
	leading       []byte // Compact only: the timestamps and row versions
	versionsBytes int    // length of the encoded row versions
	timesBytes    int    // length of the encoded timestamps
}

// ParseHeader decodes and validates the header of a block. It does not read the body.
func ParseHeader(src []byte) (Header, error) {
	d := unpack.Checked(src)
	flags := d.Byte()
	if d.Err() == nil && flags&formatMask != formatComplete {
		if err := unpack.CheckVersion("block", flags&formatMask, formatPartial); err != nil {
			return Header{}, err
		}
	}
	h := Header{
		Rows:           1,
		OneRow:         flags&flagOneRow != 0,
		HasRowVersions: flags&flagRowVersions != 0,
		Partial:        flags&formatMask == formatPartial,
		Compact:        flags&flagCompact != 0,
		nulls:          flags&flagNulls != 0,
	}
	if h.OneRow && h.HasRowVersions { // never written: the format has no field for the version
		return Header{}, unpack.Corruptf("compacted block in the one-row format")
	}

	schema := d.Uvarint()
	h.SchemaVersion = uint32(schema)
	h.Sparse = flags&formatSparse != 0
	if h.Sparse {
		h.ColumnList = d.Prefixed()
	}
	if h.OneRow {
		h.First = d.Varint()
		h.Last = h.First
	} else {
		rows := d.Uvarint()
		if rows == 0 || rows > MaxRows {
			return Header{}, unpack.Corruptf("invalid block row count %d", rows)
		}
		h.Rows = int(rows)
		h.First = d.Varint()
		h.Last = h.First + int64(d.Uvarint())
		h.timesBytes = decodeSize(&d)
		if h.HasRowVersions {
			h.versionsBytes = decodeSize(&d)
		}
	}

	if d.Err() == nil && (h.Last < h.First || schema == 0 || schema > 1<<31) {
		return Header{}, unpack.Corruptf("invalid block header: schema version %d, timestamps %d to %d", schema, h.First, h.Last)
	}

	if h.Compact {
		h.leading = d.Next(h.timesBytes + h.versionsBytes)
	}
	h.size, h.Body = len(src), d.Rest()
	return h, d.Err()
}

// append appends the header of a dense block that is not in the one-row form.
func (h *Header) append(dst []byte) []byte {
	flags := byte(formatComplete)
	if h.Partial {
		flags = formatPartial
	}
	if h.HasRowVersions {
		flags |= flagRowVersions
	}
	if h.Compact {
		flags |= flagCompact
	}
	dst = append(dst, flags)
	dst = binary.AppendUvarint(dst, uint64(h.SchemaVersion))
	dst = binary.AppendUvarint(dst, uint64(h.Rows))
	dst = binary.AppendVarint(dst, h.First)
	dst = binary.AppendUvarint(dst, uint64(h.Last-h.First))
	dst = binary.AppendUvarint(dst, uint64(h.timesBytes))
	if h.HasRowVersions {
		dst = binary.AppendUvarint(dst, uint64(h.versionsBytes))
	}
	return dst
}

// SharedSections is the store.SectionsFunc of blocks. It returns the bounds of the timestamps and the row
// versions of a compact block. Other blocks share nothing.
func SharedSections(src []byte) (from, mid, to int) {
	h, err := ParseHeader(src)
	if err != nil || !h.Compact {
		return 0, 0, 0
	}
	to = len(src) - len(h.Body)
	return to - len(h.leading), to - h.versionsBytes, to
}

// ColumnHeader is the entry of one column in a block's directory.
type ColumnHeader struct {
	codec           uint8
	Nulls           int  // how many values are NULL
	HasAggregates   bool // the aggregates below are set
	hasCellVersions bool // each value (cell) has its own Version
	Min, Max        Scalar
	First           Scalar
	Last            Scalar
	Sum             Scalar
	size            int    // length of body
	body            []byte // the encoded values; nil until the sections are located
}

// directory describes the columns of a block that is not in the one-row form.
type directory struct {
	columns []ColumnHeader
	rest    []byte // the encoded data after the directory

	// Set by locateSections.
	times    []byte
	versions []byte
	compact  bool // Header.Compact
}

// parse decodes the directory that follows h. columns are the columns of the block's schema
// version.
func (dir *directory) parse(h *Header, columns []col.Column) error {
	return dir.parseEntries(h, columns, len(columns), true)
}

// parseEntries is parse for the first count columns. Without needAggregates, it leaves the aggregates
// unspecified. They are most of a directory.
func (dir *directory) parseEntries(h *Header, columns []col.Column, count int, needAggregates bool) error {
	d := unpack.Checked(h.Body)
	if n := d.Uvarint(); n != uint64(len(columns)) {
		return unpack.Corruptf("block has %d columns, but its schema has %d", n, len(columns))
	}

	if cap(dir.columns) < len(columns) {
		dir.columns = make([]ColumnHeader, len(columns))
	}
	dir.columns = dir.columns[:count]
	for i := range dir.columns {
		c := &dir.columns[i]
		flags := d.Byte()
		if needAggregates {
			*c = ColumnHeader{}
		}
		c.codec, c.size, c.Nulls = flags&codecMask, decodeSize(&d), 0
		c.HasAggregates, c.hasCellVersions = flags&columnHasAggregates != 0, flags&columnHasCellVersions != 0
		if flags&columnHasNulls != 0 {
			c.Nulls = int(min(d.Uvarint(), MaxRows+1))
			if c.Nulls > h.Rows {
				d.Invalid("more NULLs than rows")
			}
		}

		if c.HasAggregates && !needAggregates && columns[i].Type.Storage() == col.StoreInts {
			d.Next(intAggregateBytes(d.Rest()))
		} else if c.HasAggregates {
			decodeAggregate(&d, c, columns[i].Type)
		}
	}
	dir.rest = d.Rest()
	return d.Err()
}

// locateSections finds the timestamps, versions and column bodies of the block. Call parse first.
func (dir *directory) locateSections(h *Header) error {
	d := unpack.Checked(dir.rest)
	dir.compact = h.Compact
	if h.Compact {
		dir.times, dir.versions = h.leading[:h.timesBytes], h.leading[h.timesBytes:]
	} else {
		dir.times = d.Next(h.timesBytes)
		dir.versions = d.Next(h.versionsBytes)
	}
	for i := range dir.columns {
		dir.columns[i].body = d.Next(dir.columns[i].size)
	}
	return d.End()
}

// decodeAggregate decodes the output of appendIntAggregate or appendFloatAggregate.
func decodeAggregate(d *unpack.Reader, c *ColumnHeader, t col.Type) {
	switch t.Storage() {
	case col.StoreInts:
		c.Min.Int = d.Varint()
		c.Max.Int = c.Min.Int + int64(d.Uvarint())
		c.First.Int = c.Min.Int + int64(d.Uvarint())
		c.Last.Int = c.Min.Int + int64(d.Uvarint())
		c.Sum.Int = d.Varint()
	case col.StoreFloats:
		c.Min.Float, c.Max.Float = decodeDouble(d), decodeDouble(d)
		c.First.Float, c.Last.Float = decodeDouble(d), decodeDouble(d)
		c.Sum.Float = decodeDouble(d)
	default:
		d.Invalid("unexpected aggregates for a text column")
	}
}

// intAggregateBytes returns the length of the output of appendIntAggregate at the start of src, or more
// than len(src) if it is truncated.
func intAggregateBytes(src []byte) int {
	varints := 5
	for i, b := range src {
		varints -= int(^b >> 7) // a varint ends with a byte below 0x80
		if varints == 0 {
			return i + 1
		}
	}
	return len(src) + 1
}

func appendIntAggregate(dst []byte, values []int64, low, high int64) []byte {
	var sum int64
	for _, v := range values {
		sum += v
	}
	dst = binary.AppendVarint(dst, low)
	dst = binary.AppendUvarint(dst, uint64(high-low))
	dst = binary.AppendUvarint(dst, uint64(values[0]-low))
	dst = binary.AppendUvarint(dst, uint64(values[len(values)-1]-low))
	return binary.AppendVarint(dst, sum)
}

// appendFloatAggregate appends the aggregates of values. If their sum is NaN, it appends nothing
// and ok is false.
func appendFloatAggregate(dst []byte, values []float64) (_ []byte, ok bool) {
	low, high, sum := FloatStats(values)
	if sum != sum { // a value is NaN, or there are opposite infinities
		return dst, false
	}
	for _, v := range [...]float64{low, high, values[0], values[len(values)-1], sum} {
		dst = appendDouble(dst, v)
	}
	return dst, true
}

// FloatStats returns the minimum, the maximum and the sum of values, which is not empty.
// If the sum is NaN, the other results may be wrong.
func FloatStats(values []float64) (low, high, sum float64) {
	low, high = values[0], values[0]
	for _, v := range values {
		sum += v
		if v < low {
			low = v
		}
		if v > high {
			high = v
		}
	}
	return low, high, sum
}

// IsOneRow reports whether a non-empty block has the one-row form.
func IsOneRow(block []byte) bool { return block[0]&flagOneRow != 0 }

// HasRowVersions reports whether a non-empty block stores a version for each row.
func HasRowVersions(block []byte) bool { return block[0]&flagRowVersions != 0 }

// IsPartial reports whether a non-empty block may have absent values, or values older than their row.
func IsPartial(block []byte) bool { return block[0]&formatMask == formatPartial }

// decodeSize reads the length of a section of a block.
func decodeSize(d *unpack.Reader) int {
	n := d.Uvarint()
	if n > MaxBytes {
		d.Invalid("block section is too long")
		return 0
	}
	return int(n)
}

// Scalar is a value of a column whose type is known.
type Scalar struct {
	Int   int64
	Float float64
	Text  string
}

// SchemaVersion returns the schema version in a block's header, and the offset after it.
func SchemaVersion(block []byte) (version uint64, end int) {
	version, n := binary.Uvarint(block[1:])
	return version, 1 + n
}

// WithSchema returns block with another schema version, which must have the same columns.
func WithSchema(block []byte, version uint32) []byte {
	was, end := SchemaVersion(block)
	if was == uint64(version) {
		return block
	}
	return append(binary.AppendUvarint([]byte{block[0]}, uint64(version)), block[end:]...)
}
