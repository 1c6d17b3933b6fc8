package vnode

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// A block is an encoded sequence of rows of one table. The log and the store use the same
// encoding, which docs/internals/format/block.md describes.
//
// Invariant: timestamps are strictly increasing within a block. The decoder does not check this.
// For a forged block it only returns rows in the wrong order.
//
// This file parses the header of a block and its directory, which has the codec, size and
// aggregates of each column. blockwrite.go and blockread.go encode and decode the values. A value
// is absent if its write omitted the column; unlike NULL, it does not overwrite an older value.

const (
	blockVersion = 1
	// partialVersion marks a block with absent values, or with values older than their row.
	partialVersion = 2
	versionMask    = 0x0f

	flagOneRow      = 0x10 // a single row, without directory
	flagRowVersions = 0x20 // each row has its own version: a compacted block
	flagNulls       = 0x40 // one row only: some column is NULL

	// maxBlockRows bounds the decoder's allocations for a block. maxBlockBytes bounds the size of
	// a block in the log, and of each section of any block.
	maxBlockRows  = 1 << 13
	maxBlockBytes = 512 << 10

	// blockRows is the number of rows at which writes and compactions start a new block.
	blockRows = 4096

	// aggregateRows is the minimum number of values for which the directory stores aggregates.
	aggregateRows = 16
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

	codecMask      = 0x0f
	codecCells     = 0x20 // the versions of the values come first
	codecAggregate = 0x40
	codecNulls     = 0x80
)

// blockHeader is the decoded header of a block.
type blockHeader struct {
	schema         uint32
	rows           int
	first, last    int64
	oneRow         bool
	hasRowVersions bool
	partial        bool
	nulls          bool // one row only

	size          int    // of the whole block, in bytes
	body          []byte // the bytes after the header
	versionsBytes int
	timesBytes    int
}

// parseBlockHeader decodes and validates the header of a block. It does not read the body.
func parseBlockHeader(src []byte) (blockHeader, error) {
	d := unpack.Checked(src)
	flags := d.Byte()
	if d.Err() == nil && flags&versionMask != blockVersion {
		if err := unpack.CheckVersion("block", flags&versionMask, partialVersion); err != nil {
			return blockHeader{}, err
		}
	}
	h := blockHeader{
		rows:           1,
		oneRow:         flags&flagOneRow != 0,
		hasRowVersions: flags&flagRowVersions != 0,
		partial:        flags&versionMask == partialVersion,
		nulls:          flags&flagNulls != 0,
	}
	if h.oneRow && h.hasRowVersions { // never written: the format has no field for the version
		return blockHeader{}, unpack.Corruptf("compacted block in the one-row format")
	}
	schema := d.Uvarint()
	h.schema = uint32(schema)
	if h.oneRow {
		h.first = d.Varint()
		h.last = h.first
	} else {
		rows := d.Uvarint()
		if rows == 0 || rows > maxBlockRows {
			return blockHeader{}, unpack.Corruptf("invalid block row count %d", rows)
		}
		h.rows = int(rows)
		h.first = d.Varint()
		h.last = h.first + int64(d.Uvarint())
		h.timesBytes = decodeSize(&d)
		if h.hasRowVersions {
			h.versionsBytes = decodeSize(&d)
		}
	}
	if d.Err() == nil && (h.last < h.first || schema == 0 || schema > 1<<31) {
		return blockHeader{}, unpack.Corruptf("invalid block header: schema version %d, timestamps %d to %d", schema, h.first, h.last)
	}
	h.size, h.body = len(src), d.Rest()
	return h, d.Err()
}

// columnHeader is the entry of one column in a block's directory.
type columnHeader struct {
	codec         uint8
	nulls         int  // how many values are NULL
	hasAggregates bool // the aggregates below are set
	cells         bool // values have their own versions
	min, max      scalar
	first         scalar
	lastValue     scalar
	sum           scalar
	size          int
	body          []byte
}

// directory describes the columns of a block that is not in the single-row form.
type directory struct {
	columns []columnHeader
	rest    []byte // the encoded data after the directory

	// Set by find.
	times    []byte
	versions []byte
}

// parse decodes the directory that follows h. columns are the columns of the block's schema
// version.
func (dir *directory) parse(h *blockHeader, columns []sql.Column) error {
	d := unpack.Checked(h.body)
	if n := d.Uvarint(); n != uint64(len(columns)) {
		return unpack.Corruptf("block has %d columns, but its schema has %d", n, len(columns))
	}
	if cap(dir.columns) < len(columns) {
		dir.columns = make([]columnHeader, len(columns))
	}
	dir.columns = dir.columns[:len(columns)]
	for i := range dir.columns {
		c := &dir.columns[i]
		flags := d.Byte()
		*c = columnHeader{codec: flags & codecMask, hasAggregates: flags&codecAggregate != 0, cells: flags&codecCells != 0, size: decodeSize(&d)}
		if flags&codecNulls != 0 {
			c.nulls = int(min(d.Uvarint(), maxBlockRows+1))
			if c.nulls > h.rows {
				d.Invalid("more NULLs than rows")
			}
		}
		if c.hasAggregates {
			decodeAggregate(&d, c, columns[i].Type)
		}
	}
	dir.rest = d.Rest()
	return d.Err()
}

// find locates the timestamps, versions and column bodies of the block. Call parse first.
func (dir *directory) find(h *blockHeader) error {
	d := unpack.Checked(dir.rest)
	dir.times = d.Next(h.timesBytes)
	dir.versions = d.Next(h.versionsBytes)
	for i := range dir.columns {
		dir.columns[i].body = d.Next(dir.columns[i].size)
	}
	return d.End()
}

// decodeAggregate decodes the output of appendIntAggregate or appendFloatAggregate.
func decodeAggregate(d *unpack.Reader, c *columnHeader, t sql.Type) {
	switch t.Storage() {
	case sql.StoreInts:
		c.min.int = d.Varint()
		c.max.int = c.min.int + int64(d.Uvarint())
		c.first.int = c.min.int + int64(d.Uvarint())
		c.lastValue.int = c.min.int + int64(d.Uvarint())
		c.sum.int = d.Varint()
	case sql.StoreFloats:
		c.min.float, c.max.float = decodeNumber(d), decodeNumber(d)
		c.first.float, c.lastValue.float = decodeNumber(d), decodeNumber(d)
		c.sum.float = decodeNumber(d)
	default:
		d.Invalid("unexpected aggregates for a text column")
	}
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
	low, high, sum := floatStats(values)
	if sum != sum { // a value is NaN, or there are opposite infinities
		return dst, false
	}
	for _, v := range [...]float64{low, high, values[0], values[len(values)-1], sum} {
		dst = appendNumber(dst, v)
	}
	return dst, true
}

// floatStats returns the minimum, the maximum and the sum of values, which is not empty.
// If the sum is NaN, the other results may be wrong.
func floatStats(values []float64) (low, high, sum float64) {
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

// A block of a few bytes can decode to megabytes: a constant or absent column takes no space per
// row, and a dictionary stores a long text once. The following functions compute the decoded
// size of a block without decoding its values.

const (
	decodedValueBytes = 8  // a number, or the offset of a text
	decodedCellBytes  = 16 // the version of a value that differs from that of its row
)

// ColumnsAt returns the columns of the blocks of a schema version. The result must not be changed.
func (s *Schema) ColumnsAt(version uint32) (columns []sql.Column, err error) {
	switch {
	case version == s.Version:
		return s.Live(), nil
	case version > s.Version:
		return nil, unpack.Corruptf("unknown schema version %d", version)
	}
	for c := range s.of(version) {
		columns = append(columns, c.Column)
	}
	return columns, nil
}

// measure returns the decoded size of an untrusted block. It returns ErrTooLarge for a block
// that is more than twice as large as blockBoundaries allows. A block of the one-row form has the
// size zero: it does not repeat anything.
func (b *blockDecoder) measure(h *blockHeader, s blockSchema) (size store.DecodedSize, err error) {
	if h.oneRow {
		return size, nil
	}
	columns, err := s.ColumnsAt(h.schema)
	if err != nil {
		return size, err
	}
	if err := b.dir.parse(h, columns); err != nil {
		return size, err
	}
	if err := b.dir.find(h); err != nil {
		return size, err
	}
	total, text := plainSize(h, len(columns)), 0
	budget := maxBlockBytes - h.rows*minRowBytes(len(columns))
	for i := 0; i < len(columns) && text <= budget; i++ {
		c := &b.dir.columns[i]
		if c.cells || c.codec == codecAbsent {
			if total += h.rows * decodedCellBytes; !h.partial {
				return size, unpack.Corruptf("absent values in a block of version %d", blockVersion)
			}
		}
		if c.codec == codecDictionary {
			n, err := b.dictionaryBytes(c, h.rows)
			if text += n; err != nil {
				return size, err
			}
		}
	}
	if text > budget {
		return size, fmt.Errorf("%w: a block of %d rows and %d columns decodes to more than %d KiB", ErrTooLarge, h.rows, len(columns), maxBlockBytes>>10)
	}
	return store.DecodedSize{Bytes: total + text, TextBytes: text}, nil
}

// minRowBytes returns the size that blockBoundaries counts for a row in which all columns are
// absent.
func minRowBytes(columns int) int { return 8 + 2*columns }

// plainSize returns the decoded size of a block without dictionaries and absent values.
func plainSize(h *blockHeader, columns int) int { return h.size + h.rows*(1+columns)*decodedValueBytes }

// dictionaryBytes returns the total length of the texts of a dictionary column.
func (b *blockDecoder) dictionaryBytes(c *columnHeader, rows int) (total int, err error) {
	if rows < aggregateRows {
		return 0, unpack.Corruptf("dictionary in a block of %d rows", rows)
	}
	d := unpack.Checked(c.body)
	if b.ints = resize(b.ints, rows); c.cells {
		for range 3 { // see appendCells
			decodeInts(&d, b.ints)
		}
	}
	if c.nulls > 0 {
		d.Next((rows + 7) / 8)
	}
	b.texts = resize(b.texts, d.ListLen(1))
	for i := range b.texts {
		b.texts[i] = d.Prefixed()
	}
	numbers := b.ints[:rows-c.nulls]
	decodeInts(&d, numbers)
	for _, n := range numbers {
		if d.Err() != nil || uint64(n) >= uint64(len(b.texts)) {
			d.Invalid("dictionary index out of range")
			break
		}
		total += len(b.texts[n])
	}
	return total, d.Err()
}

// sizeOf is like measure, for a block that was encoded locally or has passed the validator. It
// reads the directory only if the block can have dictionaries or absent values.
func (b *blockDecoder) sizeOf(block []byte, s blockSchema) store.DecodedSize {
	if len(block) == 0 || isOneRow(block) {
		return store.DecodedSize{}
	}
	h, err := parseBlockHeader(block)
	if err != nil {
		return store.DecodedSize{}
	}
	isText := func(c sql.Column) bool { return c.Type.Storage() == sql.StoreBytes }
	if latest, live := s.Latest(); h.schema == latest && !h.partial && (h.rows < aggregateRows || !slices.ContainsFunc(live, isText)) {
		return store.DecodedSize{Bytes: plainSize(&h, len(live))}
	}
	size, _ := b.measure(&h, s) // a reader of the block reports the error
	return size
}

// isOneRow reports whether a non-empty block has the one-row form.
func isOneRow(block []byte) bool { return block[0]&flagOneRow != 0 }

// isPlainRow reports whether a non-empty block is one row without NULL or absent values.
func isPlainRow(block []byte) bool { return block[0] == plainRow }

// hasRowVersions reports whether a non-empty block stores a version for each row.
func hasRowVersions(block []byte) bool { return block[0]&flagRowVersions != 0 }

// isPartial reports whether a non-empty block may have absent values, or values older than their row.
func isPartial(block []byte) bool { return block[0]&versionMask == partialVersion }

// blockSchema supplies the columns of a table, without the timestamp.
type blockSchema interface {
	// Latest returns the newest schema version and its columns.
	Latest() (version uint32, columns []sql.Column)
	// ColumnsAt returns the columns of a schema version.
	ColumnsAt(version uint32) ([]sql.Column, error)
}

// Latest returns s.Version and s.Live(). It implements block.Schema.
func (s *Schema) Latest() (version uint32, columns []sql.Column) { return s.Version, s.Live() }

// parseDirectory decodes the directory of a block that is not in the one-row form. columns are those of
// its schema version. The result is valid until b is used again.
func (b *blockDecoder) parseDirectory(h *blockHeader, columns []sql.Column) ([]columnHeader, error) {
	err := b.dir.parse(h, columns)
	return b.dir.columns, err
}

// expandedBytes returns the length of the texts that the dictionaries of the last decoded block expanded to.
func (b *blockDecoder) expandedBytes() int { return b.unpacked }
