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

// This file writes the backup of one vgroup, as a sequence of parts:
//
//	first part   header, super tables, tables, the list of days, end frame
//	each day     header, the rows of that day, end frame
//
// Tables and rows are compressed into frames of bounded size. An end frame holds the counts and the
// SHA-256 of its part.

// targetFrameBytes is the approximate uncompressed size of a KindTables frame. A single long row can exceed
// it. During a restore, a host receives each frame as the body of one request.
const targetFrameBytes = 256 << 10

// maxFrameTables limits the number of tables that begin in a frame, because one request must create them
// all.
const maxFrameTables = 512

// Writer writes the backup of one vgroup. It is not safe for concurrent use. Call it in this order:
//
//  1. NewWriter.
//  2. Stable for each super table, and then Table for each table.
//  3. EndPart, with the list of days.
//  4. For each day to be written: BeginDay, Table for its rows, and EndPart without arguments.
//
// After any error, the caller must discard the Writer. It does not remember errors, so later calls
// may succeed although the output lacks a frame.
type Writer struct {
	to      io.Writer
	sum     hash.Hash     // SHA-256 of the current part so far
	builder *frameBuilder // the tables of the next frame

	tables, rows uint64 // totals of the frames written in the current part
}

// NewWriter writes the header of the part for s and returns a Writer for the rest.
func NewWriter(to io.Writer, s Shard) (*Writer, error) {
	payload, err := json.Marshal(s)
	if err != nil {
		return nil, fmt.Errorf("write backup header: %w", err)
	}
	w := &Writer{to: to, sum: sha256.New(), builder: newFrameBuilder()}
	return w, w.write(Frame{KindShard, payload}.Append([]byte(magic)))
}

func (w *Writer) write(b []byte) error {
	w.sum.Write(b)
	if _, err := w.to.Write(b); err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	return nil
}

// Stable writes the definition of a super table. All super tables must precede the tables.
func (w *Writer) Stable(s *Stable) error {
	return w.write(s.Frame().Append(nil))
}

// Table writes a table with zero or more of its rows, and returns the uncompressed size in bytes.
// Further rows of the same table may follow in the next call, with t.Continued set.
func (w *Writer) Table(t *Table) (int, error) {
	written, continued := 0, t.Continued
	// The loop runs once for a table without rows, to write its definition.
	for lo := 0; lo == 0 || lo < t.Rows.Len(); {
		hi, size := t.nextChunk(lo)
		if w.builder.rawBytes > 0 && w.builder.rawBytes+size > targetFrameBytes || w.builder.tables == maxFrameTables {
			if err := w.Flush(); err != nil {
				return written, err
			}
		}
		written += w.builder.add(t, lo, hi, continued)
		lo, continued = hi, true
		if hi == 0 {
			break
		}
	}
	return written, nil
}

// nextChunk returns the end of the range of rows, starting at lo, that fits in one frame, and an
// estimate of its size in bytes.
func (t *Table) nextChunk(lo int) (hi, size int) {
	// A varint takes at most 10 bytes. A row has a timestamp, an HLC timestamp, an origin and its
	// columns.
	fixed := 10 * (3 + len(t.Rows.Columns))
	for hi = lo; hi < t.Rows.Len(); hi++ {
		row := fixed
		for i := range t.Rows.Columns {
			if c := &t.Rows.Columns[i]; len(c.Ends) > 0 {
				row += len(c.Bytes(hi))
			}
		}
		if hi > lo && size+row > targetFrameBytes {
			break
		}
		size += row
	}
	return hi, size
}

// Flush writes the buffered tables as one frame. It writes a frame even if no tables are buffered.
func (w *Writer) Flush() error {
	w.tables, w.rows = w.tables+w.builder.tables, w.rows+w.builder.rows
	f, err := w.builder.finishFrame()
	if err != nil {
		return err
	}
	return w.write(f.Append(nil))
}

// frameBuilder builds KindTables frames. It compresses each table as it is added, because compressing a
// whole frame at once would take a CPU away from writes for milliseconds.
type frameBuilder struct {
	flate        *flate.Writer // compresses into packed
	packed       bytes.Buffer
	raw          []byte // reusable buffer for encoding one table
	rawBytes     int    // uncompressed size of the current frame
	tables, rows uint64 // tables that begin in the current frame, and its rows
}

func newFrameBuilder() *frameBuilder {
	p := &frameBuilder{}
	p.flate, _ = flate.NewWriter(&p.packed, flate.BestSpeed) // fails only for an invalid level
	return p
}

// add adds rows [lo, hi) of a table and returns their uncompressed size.
func (p *frameBuilder) add(t *Table, lo, hi int, continued bool) int {
	p.raw = t.append(p.raw[:0], lo, hi, continued)
	p.write(p.raw, uint64(hi-lo))
	if !continued {
		p.tables++
	}
	return len(p.raw)
}

// write adds already encoded tables that contain the given number of rows.
func (p *frameBuilder) write(raw []byte, rows uint64) {
	_, _ = p.flate.Write(raw) // errors are sticky, and Close returns them
	p.rawBytes, p.rows = p.rawBytes+len(raw), p.rows+rows
}

// finishFrame returns a frame with everything added since the previous call, and resets p.
func (p *frameBuilder) finishFrame() (Frame, error) {
	if err := p.flate.Close(); err != nil {
		return Frame{}, fmt.Errorf("compress backup: %w", err)
	}
	payload := append(binary.AppendUvarint(binary.AppendUvarint(nil, p.tables), p.rows), p.packed.Bytes()...)
	p.packed.Reset()
	p.flate.Reset(&p.packed)
	p.rawBytes, p.tables, p.rows = 0, 0, 0
	return Frame{KindTables, payload}, nil
}

// Pack encodes tables, typically decoded from one or more frames, as a single KindTables frame.
func Pack(list []Table) (Frame, error) {
	p := newFrameBuilder()
	for i := range list {
		p.add(&list[i], 0, list[i].Rows.Len(), list[i].Continued)
	}
	return p.finishFrame()
}

// BeginDay begins the part of a day. The previous part must have been finished with EndPart.
func (w *Writer) BeginDay(d Day) error {
	w.sum.Reset()
	w.tables, w.rows = 0, 0
	return w.write(d.frame().Append([]byte(magic)))
}

// EndPart finishes the current part. For the part of a vgroup, days lists the day parts that follow it.
// Readers treat a part that was not ended as truncated.
func (w *Writer) EndPart(days ...Day) error {
	if w.builder.rawBytes > 0 {
		if err := w.Flush(); err != nil {
			return err
		}
	}
	for _, d := range days {
		if err := w.write(d.frame().Append(nil)); err != nil {
			return err
		}
	}
	payload := binary.AppendUvarint(binary.AppendUvarint(nil, w.tables), w.rows)
	return w.write(Frame{KindEnd, w.sum.Sum(payload)}.Append(nil))
}
