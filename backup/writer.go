package backup

import (
	"bytes"
	"compress/flate"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash"
	"io"
)

// frameBytes is about how much goes into a frame with tables before it is packed, unless
// a row is longer. A host takes one of them as the body of a request.
const frameBytes = 256 << 10

// frameTables bounds the tables that begin in a frame: one request has to create them.
const frameTables = 512

// Writer writes the part of one vgroup (its head, its super tables, its tables, its end), and then
// those of its days.
type Writer struct {
	to   io.Writer
	sum  hash.Hash
	pack *flate.Writer

	raw          []byte // tables of the next frame
	frame        []byte // memory of the last
	tables, rows uint64 // in raw
	allTables    uint64 // written before
	allRows      uint64
}

// NewWriter begins a part.
func NewWriter(to io.Writer, s Shard) (*Writer, error) {
	pack, err := flate.NewWriter(nil, flate.BestSpeed)
	if err != nil {
		return nil, fmt.Errorf("begin a backup: %w", err)
	}
	payload, err := json.Marshal(s)
	if err != nil {
		return nil, fmt.Errorf("begin a backup: %w", err)
	}
	w := &Writer{to: to, sum: sha256.New(), pack: pack}
	return w, w.write(Frame{KindShard, payload}.Append([]byte(magic)))
}

func (w *Writer) write(b []byte) error {
	w.sum.Write(b)
	if _, err := w.to.Write(b); err != nil {
		return fmt.Errorf("write a backup: %w", err)
	}
	return nil
}

// Stable writes the definition of a super table. It comes before the tables.
func (w *Writer) Stable(s *Stable) error {
	return w.write(Frame{KindStable, s.append(nil)}.Append(nil))
}

// Table writes a table with some of its rows, or without any, and returns how many
// bytes that was before it was packed. More rows of it may follow at once.
func (w *Writer) Table(t *Table) (int, error) {
	written, more := 0, t.More
	for lo := 0; lo == 0 || lo < t.Rows.Len(); {
		hi, size := t.portion(lo)
		if len(w.raw) > 0 && len(w.raw)+size > frameBytes || w.tables == frameTables {
			if err := w.Flush(); err != nil {
				return written, err
			}
		}
		before := len(w.raw)
		w.raw = t.append(w.raw, lo, hi, more)
		written += len(w.raw) - before
		if w.rows += uint64(hi - lo); !more {
			w.tables++
		}
		if lo, more = hi, true; hi == 0 {
			break
		}
	}
	return written, nil
}

// portion is the end of the rows from lo on that go into one frame, and about how many
// bytes they are.
func (t *Table) portion(lo int) (hi, size int) {
	fixed := 10 * (3 + len(t.Rows.Columns))
	for hi = lo; hi < t.Rows.Len(); hi++ {
		row := fixed
		for i := range t.Rows.Columns {
			if c := &t.Rows.Columns[i]; len(c.Ends) > 0 {
				row += len(c.Bytes(hi))
			}
		}
		if hi > lo && size+row > frameBytes {
			break
		}
		size += row
	}
	return hi, size
}

// Flush writes the tables at hand as a frame, also if there are none.
func (w *Writer) Flush() error {
	var err error
	if w.frame, err = packTables(w.frame[:0], w.pack, w.raw, w.tables, w.rows); err != nil {
		return err
	}
	w.allTables, w.allRows = w.allTables+w.tables, w.allRows+w.rows
	w.raw, w.tables, w.rows = w.raw[:0], 0, 0
	return w.write(Frame{KindTables, w.frame}.Append(nil))
}

// packTables appends the payload of a frame with tables.
func packTables(dst []byte, pack *flate.Writer, raw []byte, tables, rows uint64) ([]byte, error) {
	packed := bytes.NewBuffer(binary.AppendUvarint(binary.AppendUvarint(dst, tables), rows))
	pack.Reset(packed)
	if _, err := pack.Write(raw); err != nil {
		return nil, fmt.Errorf("pack a backup: %w", err)
	}
	if err := pack.Close(); err != nil {
		return nil, fmt.Errorf("pack a backup: %w", err)
	}
	return packed.Bytes(), nil
}

// Pack makes a frame of tables, as they were read from one or from several.
func Pack(list []Table) (Frame, error) {
	pack, err := flate.NewWriter(nil, flate.BestSpeed)
	if err != nil {
		return Frame{}, fmt.Errorf("pack a backup: %w", err)
	}
	var raw []byte
	var tables, rows uint64
	for i := range list {
		t := &list[i]
		raw = t.append(raw, 0, t.Rows.Len(), t.More)
		if rows += uint64(t.Rows.Len()); !t.More {
			tables++
		}
	}
	payload, err := packTables(nil, pack, raw, tables, rows)
	return Frame{KindTables, payload}, err
}

// BeginDay begins the part of a day, after End.
func (w *Writer) BeginDay(d Day) error {
	w.sum.Reset()
	w.allTables, w.allRows = 0, 0
	return w.write(d.frame().Append([]byte(magic)))
}

// End ends a part, that of a vgroup with the days that follow it. Without it nobody takes it
// for one.
func (w *Writer) End(days ...Day) error {
	if len(w.raw) > 0 {
		if err := w.Flush(); err != nil {
			return err
		}
	}
	for _, d := range days {
		if err := w.write(d.frame().Append(nil)); err != nil {
			return err
		}
	}
	payload := binary.AppendUvarint(binary.AppendUvarint(nil, w.allTables), w.allRows)
	return w.write(Frame{KindEnd, w.sum.Sum(payload)}.Append(nil))
}
