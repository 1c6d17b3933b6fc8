package backup

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file encodes and decodes the payloads of KindStable and KindTables frames. A KindTables
// payload has the counts of its tables and rows, followed by the tables, compressed with DEFLATE.
// Each table carries its own columns and tags, so a frame can be decoded without any other.
// values.go encodes the columns. Table.Clip restricts a decoded table to a time range.

// Stable is the definition of a super table.
type Stable struct {
	Name    string
	Columns []sql.Column // the timestamp first
	Tags    []sql.Column
}

// Table is a table's definition with some or all of its rows.
type Table struct {
	Name   string
	Stable string       // name of the super table; empty for a plain table
	Tags   []sql.Column // tag columns of the super table
	Values []sql.Value  // one value per tag
	Time   sql.Column   // the timestamp column
	Rows   *sql.Rows
	// HLCTimes and Origins hold the version of each row: the HLC timestamp of the write and the
	// cluster in which it was made.
	HLCTimes  []hlc.Timestamp
	Origins   []id.Cluster
	Continued bool   // continues a table that appeared earlier in the backup
	TTLDays   uint32 // the option TTL; zero if the table has none
}

// Frame returns the frame that defines the super table.
func (s *Stable) Frame() Frame { return Frame{KindStable, s.append(nil)} }

// Columns returns the columns of the table, the timestamp first.
func (t *Table) Columns() []sql.Column {
	columns := append(make([]sql.Column, 0, 1+len(t.Rows.Columns)), t.Time)
	for i := range t.Rows.Columns {
		columns = append(columns, t.Rows.Columns[i].Column)
	}
	return columns
}

// Clip removes the rows whose timestamps are outside [from, to).
func (t *Table) Clip(from, to int64) {
	lo, _ := slices.BinarySearch(t.Rows.Timestamps, from)
	n, _ := slices.BinarySearch(t.Rows.Timestamps[lo:], to)
	rows := sql.NewRows(t.Columns()[1:], n)
	if n > 0 {
		rows.Append(t.Rows, lo, lo+n)
	}
	t.Rows, t.HLCTimes, t.Origins = rows, t.HLCTimes[lo:lo+n], t.Origins[lo:lo+n]
}

// Remove removes the marked rows, and returns their number. It does not change shared slices.
func (t *Table) Remove(marked sql.Bitmap) (removed int) {
	if len(marked) == 0 {
		return 0
	}
	old := *t
	t.Rows = sql.NewRows(t.Columns()[1:], 0)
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

// Limits for decoding. The row count needs no limit of its own: each value takes at least one byte,
// so the frame size bounds it.
const (
	maxName              = 1 << 10
	maxColumns           = sql.MaxColumns + sql.MaxTags
	maxUncompressedBytes = 4 << 20 // decompressed size of a frame
)

func appendColumns(dst []byte, list []sql.Column) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(list)))
	for _, c := range list {
		dst = append(unpack.AppendPrefixed(dst, c.Name), byte(c.Type))
		dst = binary.AppendUvarint(dst, uint64(c.Length))
		dst = binary.AppendUvarint(dst, uint64(c.Scale))
	}
	return dst
}

func (r *payloadReader) readColumns() (list []sql.Column) {
	for range r.UpTo(maxColumns) {
		c := sql.Column{Name: r.Text(maxName), Type: sql.Type(r.Byte())}
		c.Length, c.Scale = int(r.UpTo(1<<31-1)), int(r.UpTo(1<<31-1))
		if !c.Type.Valid() || c.Type.Storage() == sql.StoreNone {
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
	if len(s.Columns) < 2 || s.Columns[0].Type != sql.TypeTimestamp {
		r.fail("super table needs a timestamp and at least one other column")
	}
	return s, r.end()
}

// The flags of an encoded table.
const (
	flagContinued = 1 << iota
	flagTTL       // the TTL follows; release 0.1.0 cannot read it
)

// append appends the encoding of t, with rows [lo, hi), to dst.
func (t *Table) append(dst []byte, lo, hi int, continued bool) []byte {
	var flags byte
	if continued {
		flags = flagContinued
	}
	if t.TTLDays == 0 {
		dst = append(dst, flags)
	} else {
		dst = binary.AppendUvarint(append(dst, flags|flagTTL), uint64(t.TTLDays))
	}
	dst = unpack.AppendPrefixed(unpack.AppendPrefixed(dst, t.Name), t.Stable)
	dst = appendColumns(dst, t.Tags)
	for i, c := range t.Tags {
		tag := sql.Values{Column: c}
		tag.AppendValue(t.Values[i])
		dst = appendValues(dst, &tag, 0, 1)
	}
	dst = appendColumns(dst, t.Columns())
	dst = binary.AppendUvarint(dst, uint64(hi-lo))
	dst = appendDeltas(dst, t.Rows.Timestamps[lo:hi])
	dst = appendDeltas(dst, t.HLCTimes[lo:hi])
	dst = appendDeltas(dst, t.Origins[lo:hi])
	for i := range t.Rows.Columns {
		dst = appendValues(dst, &t.Rows.Columns[i], lo, hi)
	}
	return dst
}

// readTable decodes the output of Table.append.
func (r *payloadReader) readTable() (t Table) {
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
	if len(columns) < 2 || columns[0].Type != sql.TypeTimestamp {
		r.fail("table needs a timestamp and at least one other column")
		return t
	}
	t.Time = columns[0]
	rows := int(r.UpTo(uint64(len(r.Rest()))))
	t.Rows = &sql.Rows{Timestamps: readDeltas[int64](r, rows)}
	t.HLCTimes, t.Origins = readDeltas[hlc.Timestamp](r, rows), readDeltas[id.Cluster](r, rows)
	for _, c := range columns[1:] {
		if r.Err() != nil {
			return t
		}
		t.Rows.Columns = append(t.Rows.Columns, r.readValues(c, rows))
	}
	return t
}

// Counts returns the number of tables that begin in a KindTables frame, and its number of rows.
func (f Frame) Counts() (tables, rows uint64, err error) {
	r := newPayloadReader(f.Payload)
	tables, rows = r.UpTo(maxUncompressedBytes), r.UpTo(maxUncompressedBytes)
	return tables, rows, r.corruptErr()
}

// UnpackedBytes returns the length of a frame's tables once they are decompressed, in constant
// memory. The result is bounded, and meaningless if Tables fails.
func (f Frame) UnpackedBytes() int {
	packed := newPayloadReader(f.Payload)
	// Skip the counts of tables and rows.
	packed.UpTo(maxUncompressedBytes)
	packed.UpTo(maxUncompressedBytes)
	n, _ := io.CopyN(io.Discard, flate.NewReader(bytes.NewReader(packed.Rest())), maxUncompressedBytes) // Tables reports the error
	return int(n)
}

// Tables decompresses and decodes a KindTables frame.
func (f Frame) Tables() ([]Table, error) {
	packed := newPayloadReader(f.Payload)
	if f.Kind != KindTables {
		packed.fail(fmt.Sprintf("frame of kind %d has no tables", f.Kind))
	}
	tables, rows := packed.UpTo(maxUncompressedBytes), packed.UpTo(maxUncompressedBytes)
	if err := packed.corruptErr(); err != nil {
		return nil, err
	}
	raw, err := inflate(packed.Rest())
	if err != nil {
		return nil, err
	}
	r := newPayloadReader(raw)
	var list []Table
	for len(r.Rest()) > 0 {
		t := r.readTable()
		if err := r.corruptErr(); err != nil {
			return nil, err
		}
		if !t.Continued {
			tables--
		}
		rows -= uint64(t.Rows.Len())
		list = append(list, t)
	}
	if tables != 0 || rows != 0 {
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
