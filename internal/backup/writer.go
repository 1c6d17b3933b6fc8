package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash"
	"io"

	"github.com/klauspost/compress/flate"
)

// This file writes the backup of one vgroup, as a sequence of parts:
//
//	first part   header, super tables, tables, the list of days, end frame
//	each day     header, the rows of that day, end frame
//
// Tables and rows are compressed into frames of bounded size. An end frame holds the counts and the
// SHA-256 of its part.

// During a restore, a host receives each frame as the body of one request, and writes it in one statement.
// A single table may exceed these sizes.
const (
	targetFrameBytes = 256 << 10 // uncompressed size of a frame with tables
	// targetDecodedBytes limits the sum of Block.DecodedBytes in a frame. Each frame repeats the timestamps
	// and versions that its blocks share, so larger is better. But Pack may need 2.4 times as many bytes for
	// their rows, and must stay within maxUncompressedBytes.
	targetDecodedBytes = 1536 << 10
)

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
	raw     []byte        // reusable buffer for encoding one table
	sum     hash.Hash     // SHA-256 of the current part so far
	builder *frameBuilder // the tables of the next frame

	tables, rows uint64 // totals of the frames written in the current part
}

// NewWriter writes the header of the part for s and returns a Writer for the rest.
func NewWriter(to io.Writer, s Shard) (*Writer, error) {
	s.Blocks = true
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

// Table writes a table with zero or more of its rows, and returns the uncompressed size in bytes. The rows
// must fit into one frame. Further rows of the same table may follow in later calls, with t.Continued set.
// t.Block may be set only in a day.
func (w *Writer) Table(t *Table) (int, error) {
	w.raw = t.append(w.raw[:0])
	if !w.builder.hasRoom(len(w.raw), t.counts()) {
		if err := w.Flush(); err != nil {
			return 0, err
		}
	}
	w.builder.add(w.raw, t.counts())
	return len(w.raw), nil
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

// frameBuilder builds frames with tables. It compresses each table as it is added, because compressing a
// whole frame at once would take a CPU away from writes for milliseconds.
type frameBuilder struct {
	flate    *flate.Writer // compresses into packed
	packed   bytes.Buffer
	rawBytes int // uncompressed size of the current frame
	counts       // of the current frame
}

// compressionLevel is the fastest level that finds the timestamps and versions that adjacent blocks share.
// The standard library takes more than twice as long for that.
const compressionLevel = 3

func newFrameBuilder() *frameBuilder {
	p := &frameBuilder{}
	p.flate, _ = flate.NewWriter(&p.packed, compressionLevel) // fails only for an invalid level
	return p
}

// hasRoom reports whether encoded tables of the given size should be added to the current frame.
func (p *frameBuilder) hasRoom(rawBytes int, c counts) bool {
	if p.rawBytes == 0 {
		return true
	}
	return p.rawBytes+rawBytes <= targetFrameBytes &&
		p.decodedBytes+c.decodedBytes <= targetDecodedBytes &&
		p.tables+c.tables <= maxFrameTables
}

// add adds encoded tables.
func (p *frameBuilder) add(raw []byte, c counts) {
	_, _ = p.flate.Write(raw) // errors are sticky, and Close returns them
	p.rawBytes += len(raw)
	p.counts = counts{p.tables + c.tables, p.rows + c.rows, p.decodedBytes + c.decodedBytes}
}

// finishFrame returns a frame with everything added since the previous call, and resets p.
func (p *frameBuilder) finishFrame() (Frame, error) {
	if err := p.flate.Close(); err != nil {
		return Frame{}, fmt.Errorf("compress backup: %w", err)
	}
	f := p.counts.frame(p.packed.Bytes())
	p.packed.Reset()
	p.flate.Reset(&p.packed)
	p.rawBytes, p.counts = 0, counts{}
	return f, nil
}

// Pack encodes tables, typically decoded from one or more frames, as a single KindTables frame.
func Pack(list []Table) (Frame, error) {
	p := newFrameBuilder()
	var raw []byte
	for i := range list {
		raw = list[i].append(raw[:0])
		p.add(raw, list[i].counts())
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
