package backup

import (
	"bytes"
	"compress/flate"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file has two helpers for a restore. Joiner merges small frames into larger ones, and
// Stable.Merge merges two schemas of a super table.

// smallFrameBytes is the payload size below which a Joiner merges frames.
const smallFrameBytes = 8 << 10

// Joiner merges small frames of rows, so that a restore sends one request for many small
// days and not one for each. The order of all frames is kept.
type Joiner struct {
	emit    func(Frame) error
	pending *packer
}

// NewJoiner returns a Joiner that passes frames on to emit.
func NewJoiner(emit func(Frame) error) *Joiner { return &Joiner{emit, newPacker()} }

// Add buffers or emits the next frame, which may be of any kind.
func (j *Joiner) Add(f Frame) error {
	packed := newPayloadReader(f.Payload)
	tables, rows := packed.UpTo(maxUncompressedBytes), packed.UpTo(maxUncompressedBytes)
	if f.Kind != KindTables || len(f.Payload) >= smallFrameBytes || tables > 0 || packed.Err() != nil {
		if err := j.Flush(); err != nil {
			return err
		}
		return j.emit(f)
	}
	raw, err := inflate(packed.Rest())
	if err == nil && j.pending.rawBytes+len(raw) > targetFrameBytes {
		err = j.Flush()
	}
	if err == nil {
		j.pending.write(raw, rows)
	}
	return err
}

// Flush emits the buffered rows, if there are any.
func (j *Joiner) Flush() error {
	if j.pending.rawBytes == 0 {
		return nil
	}
	f, err := j.pending.frame()
	if err != nil {
		return err
	}
	return j.emit(f)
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

// Merge merges the schema of o into s. It adds the columns and tags that s lacks, and widens those
// that have the same type and a greater length in o. It returns the alterations that make the same
// changes to a table.
func (s *Stable) Merge(o Stable) (steps []sql.Alteration) {
	merge := func(has, wanted []sql.Column, tag bool) []sql.Column {
		has = slices.Clone(has)
		for _, c := range wanted {
			switch i := slices.IndexFunc(has, func(h sql.Column) bool { return h.Name == c.Name }); {
			case i < 0:
				has, steps = append(has, c), append(steps, sql.Alteration{Action: sql.AlterAdd, Tag: tag, Column: c})
			case has[i].Type == c.Type && has[i].Length < c.Length:
				has[i], steps = c, append(steps, sql.Alteration{Action: sql.AlterModify, Tag: tag, Column: c})
			}
		}
		return has
	}
	s.Columns = merge(s.Columns, o.Columns[min(1, len(o.Columns)):], false) // the timestamp column is matched by position
	s.Tags = merge(s.Tags, o.Tags, true)
	return steps
}
