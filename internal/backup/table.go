package backup

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file encodes and decodes the payloads of frames with super tables and tables. The latter have
// counts, followed by the tables, compressed with DEFLATE.
// Each table carries its own columns and tags, so a frame can be decoded without any other.
// values.go encodes the columns. Table.Clip restricts a decoded table to a time range.

// Stable is the definition of a super table.
type Stable struct {
	Name    string
	Columns []col.Column // the timestamp first
	Tags    []col.Column
}

// Table is a table's definition with some or all of its rows.
type Table struct {
	Name   string
	Stable string       // name of the super table; empty for a plain table
	Tags   []col.Column // tag columns of the super table
	Values []col.Value  // one value per tag
	Time   col.Column   // the timestamp column
	Rows   *col.Rows
	// HLCTimes and Origins hold the version of each row: the HLC timestamp of the write and the
	// cluster in which it was made.
	HLCTimes []hlc.Timestamp
	Origins  []id.Cluster
	// Block, if set, holds the rows and versions, and Rows has only their columns. It is input to a
	// Writer, and is never set in a decoded table.
	Block     Block
	Continued bool   // continues a table that appeared earlier in the backup
	TTLDays   uint32 // the option TTL; zero if the table has none
}

// Block is rows in the encoding of a block.Standalone.
type Block struct {
	Data         []byte
	Rows         int
	DecodedBytes int // the memory of the decoded rows; their versions take at most as much again
}

// A BlockDecoder decodes the untrusted Data of a Block into its rows, their versions and its DecodedBytes.
// columns excludes the timestamp.
type BlockDecoder interface {
	DecodeStandalone(data []byte, columns []col.Column) (_ *col.Rows, _ []hlc.Timestamp, _ []id.Cluster, decodedBytes int, _ error)
}

// Frame returns the frame that defines the super table.
func (s *Stable) Frame() Frame { return Frame{KindStable, s.append(nil)} }

// Columns returns the columns of the table, the timestamp first.
func (t *Table) Columns() []col.Column {
	columns := append(make([]col.Column, 0, 1+len(t.Rows.Columns)), t.Time)
	for i := range t.Rows.Columns {
		columns = append(columns, t.Rows.Columns[i].Column)
	}
	return columns
}

// Clip removes the rows whose timestamps are outside [from, to).
func (t *Table) Clip(from, to int64) {
	lo, _ := slices.BinarySearch(t.Rows.Timestamps, from)
	n, _ := slices.BinarySearch(t.Rows.Timestamps[lo:], to)
	rows := col.NewRows(t.Columns()[1:], n)
	if n > 0 {
		rows.Append(t.Rows, lo, lo+n)
	}
	t.Rows, t.HLCTimes, t.Origins = rows, t.HLCTimes[lo:lo+n], t.Origins[lo:lo+n]
}

// Remove removes the marked rows, and returns their number. It does not change shared slices.
func (t *Table) Remove(marked col.Bitmap) (removed int) {
	if len(marked) == 0 {
		return 0
	}
	old := *t
	t.Rows = col.NewRows(t.Columns()[1:], 0)
	t.HLCTimes, t.Origins = nil, nil
	for row := range old.Rows.Len() {
		if !marked.Get(row) {
			t.Rows.Append(old.Rows, row, row+1)
			t.HLCTimes = append(t.HLCTimes, old.HLCTimes[row])
			t.Origins = append(t.Origins, old.Origins[row])
		}
	}
	return old.Rows.Len() - t.Rows.Len()
}

// Limits for decoding. The row count needs no limit of its own: each value takes at least one byte
// in the frame, or eight in a decoded block.
const (
	maxName              = 1 << 10
	maxColumns           = sql.MaxColumns + sql.MaxTags
	maxUncompressedBytes = 4 << 20 // decompressed size of a frame
	maxDecodedBytes      = 4 << 20 // sum of Block.DecodedBytes in a frame
)

func appendColumns(dst []byte, list []col.Column) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(list)))
	for _, c := range list {
		dst = append(unpack.AppendPrefixed(dst, c.Name), byte(c.Type))
		dst = binary.AppendUvarint(dst, uint64(c.Length))
		dst = binary.AppendUvarint(dst, uint64(c.Scale))
	}
	return dst
}

func (r *payloadReader) readColumns() (list []col.Column) {
	for range r.UpTo(maxColumns) {
		c := col.Column{Name: r.Text(maxName), Type: col.Type(r.Byte())}
		c.Length, c.Scale = int(r.UpTo(1<<31-1)), int(r.UpTo(1<<31-1))
		if !c.Type.Valid() || c.Type.Storage() == col.StoreNone {
			r.fail(fmt.Sprintf("invalid type %s for column %s", c.Type, c.Name))
		}
		if r.Err() != nil {
			return nil
		}
		list = append(list, c)
	}
	return list
}

func (s *Stable) append(dst []byte) []byte {
	return appendColumns(appendColumns(unpack.AppendPrefixed(dst, s.Name), s.Columns), s.Tags)
}

// Stable decodes a KindStable frame.
func (f Frame) Stable() (Stable, error) {
	r := newPayloadReader(f.Payload)
	if f.Kind != KindStable {
		r.fail(fmt.Sprintf("frame of kind %d is not a super table", f.Kind))
	}
	s := Stable{Name: r.Text(maxName), Columns: r.readColumns(), Tags: r.readColumns()}
	if len(s.Columns) < 2 || s.Columns[0].Type != col.TypeTimestamp {
		r.fail("super table needs a timestamp and at least one other column")
	}
	return s, r.end()
}

// The flags of an encoded table.
const (
	flagContinued = 1 << iota
	flagTTL       // the TTL follows
	flagBlock     // the rows are a Block; only in a KindBlocks frame
)

// append appends the encoding of t to dst.
func (t *Table) append(dst []byte) []byte {
	var flags byte
	if t.Continued {
		flags = flagContinued
	}
	if t.Block.Data != nil {
		flags |= flagBlock
	}
	if t.TTLDays == 0 {
		dst = append(dst, flags)
	} else {
		dst = binary.AppendUvarint(append(dst, flags|flagTTL), uint64(t.TTLDays))
	}

	dst = unpack.AppendPrefixed(unpack.AppendPrefixed(dst, t.Name), t.Stable)
	dst = appendColumns(dst, t.Tags)
	for i, c := range t.Tags {
		tag := col.Values{Column: c}
		tag.AppendValue(t.Values[i])
		dst = appendValues(dst, &tag)
	}

	dst = appendColumns(dst, t.Columns())
	if t.Block.Data != nil {
		return unpack.AppendPrefixed(dst, t.Block.Data)
	}

	rows := t.Rows.Len()
	dst = binary.AppendUvarint(dst, uint64(rows))
	dst = appendDeltas(dst, t.Rows.Timestamps)
	dst = appendDeltas(dst, t.HLCTimes[:rows])
	dst = appendDeltas(dst, t.Origins[:rows])
	for i := range t.Rows.Columns {
		dst = appendValues(dst, &t.Rows.Columns[i])
	}
	return dst
}

// tableReader decodes the decompressed tables of a frame.
type tableReader struct {
	*payloadReader
	blocks       BlockDecoder // nil if blocks are not allowed
	decodedBytes int          // what the frame's header leaves for the remaining blocks
}

// readBlock decodes the rows and versions of a table with flagBlock.
func (r *tableReader) readBlock(t *Table, columns []col.Column) {
	data := r.Prefixed()
	if r.blocks == nil {
		r.fail("unexpected block")
	}
	if r.Err() != nil {
		return
	}
	rows, hlcTimes, origins, decodedBytes, err := r.blocks.DecodeStandalone(data, columns)
	t.Rows, t.HLCTimes, t.Origins = rows, hlcTimes, origins
	r.decodedBytes -= decodedBytes
	if err != nil {
		r.Fail(err)
	} else if r.decodedBytes < 0 {
		r.fail("blocks are larger than the frame header states")
	}
}

// readTable decodes the output of Table.append.
func (r *tableReader) readTable() (t Table) {
	flags := r.Byte()
	t.Continued = flags&flagContinued != 0
	if flags&flagTTL != 0 {
		t.TTLDays = uint32(r.UpTo(sql.MaxTTLDays))
	}

	t.Name, t.Stable, t.Tags = r.Text(maxName), r.Text(maxName), r.readColumns()
	for _, c := range t.Tags {
		tag := r.readValues(c, 1)
		if r.Err() != nil {
			return t
		}
		t.Values = append(t.Values, tag.Value(0))
	}

	columns := r.readColumns()
	if len(columns) < 2 || columns[0].Type != col.TypeTimestamp {
		r.fail("table needs a timestamp and at least one other column")
		return t
	}
	t.Time = columns[0]
	if flags&flagBlock != 0 {
		r.readBlock(&t, columns[1:])
		return t
	}

	// Each row takes at least one byte. That bounds the count, so damaged input cannot cause a huge allocation.
	rows := int(r.UpTo(uint64(len(r.Rest()))))
	t.Rows = &col.Rows{Timestamps: readDeltas[int64](r.payloadReader, rows)}
	t.HLCTimes = readDeltas[hlc.Timestamp](r.payloadReader, rows)
	t.Origins = readDeltas[id.Cluster](r.payloadReader, rows)
	for _, c := range columns[1:] {
		if r.Err() != nil {
			return t
		}
		t.Rows.Columns = append(t.Rows.Columns, r.readValues(c, rows))
	}
	return t
}

// counts is the header of a frame with tables.
type counts struct {
	tables, rows uint64 // the tables that begin in the frame, and its rows
	decodedBytes int    // of its blocks
}

func (t *Table) counts() counts {
	c := counts{rows: uint64(t.Rows.Len() + t.Block.Rows), decodedBytes: t.Block.DecodedBytes}
	if !t.Continued {
		c.tables = 1
	}
	return c
}

// frame returns the frame with this header.
func (c counts) frame(compressed []byte) Frame {
	header := binary.AppendUvarint(binary.AppendUvarint(nil, c.tables), c.rows)
	if c.decodedBytes == 0 {
		return Frame{KindTables, append(header, compressed...)}
	}
	header = binary.AppendUvarint(header, uint64(c.decodedBytes))
	return Frame{KindBlocks, append(header, compressed...)}
}

// split is the inverse of counts.frame.
func (f Frame) split() (c counts, compressed []byte, _ error) {
	r := newPayloadReader(f.Payload)
	if !f.Kind.HasTables() {
		r.fail(fmt.Sprintf("frame of kind %d has no tables", f.Kind))
	}
	c.tables, c.rows = r.UpTo(maxUncompressedBytes), r.UpTo(maxUncompressedBytes)
	if f.Kind == KindBlocks {
		c.decodedBytes = int(r.UpTo(maxDecodedBytes))
	}
	return c, r.Rest(), r.corruptErr()
}

// Counts returns the number of tables that begin in a frame with tables, and its number of rows.
func (f Frame) Counts() (tables, rows uint64, err error) {
	c, _, err := f.split()
	return c.tables, c.rows, err
}

// UnpackedBytes returns the length of a frame's tables once they are decompressed, and the memory of
// its blocks once they are decoded. It needs constant memory. The results are bounded, and meaningless
// if Tables fails.
func (f Frame) UnpackedBytes() (tables, blocks int) {
	c, compressed, _ := f.split() // Tables reports the errors
	n, _ := io.CopyN(io.Discard, flate.NewReader(bytes.NewReader(compressed)), maxUncompressedBytes)
	return int(n), c.decodedBytes
}

// Tables decompresses and decodes a frame with tables. blocks may be nil for a frame from Pack.
func (f Frame) Tables(blocks BlockDecoder) ([]Table, error) {
	left, compressed, err := f.split()
	if err != nil {
		return nil, err
	}
	raw, err := inflate(compressed)
	if err != nil {
		return nil, err
	}
	r := &tableReader{newPayloadReader(raw), blocks, left.decodedBytes}
	var list []Table
	for len(r.Rest()) > 0 {
		t := r.readTable()
		if err := r.corruptErr(); err != nil {
			return nil, err
		}
		if !t.Continued {
			left.tables--
		}
		left.rows -= uint64(t.Rows.Len())
		list = append(list, t)
	}
	if left.tables != 0 || left.rows != 0 {
		return nil, fmt.Errorf("%w: table or row count does not match the frame header", ErrCorrupt)
	}
	return list, nil
}

// inflate decompresses the tables of a frame.
func inflate(packed []byte) ([]byte, error) {
	raw, err := io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(packed)), maxUncompressedBytes+1))
	if len(raw) > maxUncompressedBytes {
		err = errors.New("too long")
	}
	if err != nil {
		return nil, fmt.Errorf("%w: decompression failed after %d bytes: %w", ErrCorrupt, len(raw), unexpectedEOF(err))
	}
	return raw, nil
}
