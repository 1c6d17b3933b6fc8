package backup

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
)

// This file reads a backup as one stream and checks the order of its parts: each vgroup is followed
// by exactly the days that it lists, and the manifest comes last and matches the vgroups before it.
// part_reader.go verifies each single part.
//
// A frame is one checksummed record. A part is a sequence of frames that holds the tables of a
// vgroup, one day of its rows, or the manifest. For example:
//
//	vgroup 2 (lists days 1 and 2), day 1, day 2, vgroup 3 (lists day 2), day 2, manifest

// ErrTruncated means that a backup, or one of its parts, is truncated.
var ErrTruncated = errors.New("the backup is truncated")

// asTruncated converts an end-of-file error to ErrTruncated and returns other errors unchanged.
func asTruncated(err error) error {
	if errors.Is(unexpectedEOF(err), io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w: unexpected end of input", ErrTruncated)
	}
	return err
}

// Reader reads a backup frame by frame and verifies its checksums and structure. It presents a vgroup
// and its days as a single part: it omits KindDay frames and returns one KindEnd frame after the
// vgroup's last rows. It is not safe for concurrent use, and does not close its input.
type Reader struct {
	from        *bufio.Reader
	current     *partReader   // the part being read; nil between parts
	vgroup      PartSummary   // the current vgroup, including the days already read
	pendingDays []Day         // its remaining days
	sums        Sums          // of its parts that have been read
	finished    []PartSummary // the vgroups read completely, to compare with the manifest
	ended       bool          // the manifest has been read
}

// NewReader returns a Reader for a backup, or for a single vgroup of one.
func NewReader(from io.Reader) *Reader { return &Reader{from: bufio.NewReaderSize(from, 64<<10)} }

// Summary returns the totals read so far for the current vgroup. Between vgroups and at the end of the
// backup, it returns those of the last vgroup read.
func (r *Reader) Summary() PartSummary {
	switch {
	case r.current == nil:
		return r.vgroup
	case len(r.pendingDays) > 0:
		return r.vgroup.AddDay(r.current.summary)
	}
	return r.current.summary
}

// Sums returns the hashes of the parts of a vgroup, after Next has returned its KindEnd frame.
func (r *Reader) Sums() Sums { return r.sums }

// InDay reports whether the frame that Next has returned holds the rows of a day.
func (r *Reader) InDay() bool { return r.current != nil && r.current.first == KindDay }

// Next returns the next frame. It returns io.EOF after the end of a complete backup, and also if the
// input ends after a complete vgroup. In the latter case, it has not returned a KindManifest frame.
func (r *Reader) Next() (Frame, error) {
	for {
		f, err := r.next()
		switch {
		case errors.Is(err, io.EOF) && len(r.pendingDays) == 0:
			return f, err
		case err != nil:
			return f, fmt.Errorf("%s: %w", r.where(), asTruncated(err))
		case f.Kind != KindDay && (f.Kind != KindEnd || len(r.pendingDays) == 0):
			return f, nil
		}
	}
}

// where describes the current position for an error message.
func (r *Reader) where() string {
	switch s := r.Summary().Shard; {
	case len(r.pendingDays) > 0:
		return fmt.Sprintf("vgroup %d of database %s, rows of %s", s.Group, s.Database, r.pendingDays[0])
	case r.current != nil && s.Group != 0:
		return fmt.Sprintf("vgroup %d of database %s", s.Group, s.Database)
	}
	return fmt.Sprintf("after %d complete vgroups", len(r.finished))
}

// next reads one frame, including those that Next omits, and checks the order of the parts. While
// days are pending, the part must be the first of them. Otherwise it must not be a day.
func (r *Reader) next() (f Frame, err error) {
	if r.current == nil {
		if r.current, err = beginPart(r.from); err != nil {
			return f, err
		}
	}
	if f, err = r.current.next(); err != nil {
		return f, err
	}
	switch day := r.current.first == KindDay; {
	case r.ended:
		return f, fmt.Errorf("%w: unexpected data after the manifest", ErrCorrupt)
	case day != (len(r.pendingDays) > 0), day && r.current.summary.Day != r.pendingDays[0]:
		return f, fmt.Errorf("%w: days do not match the vgroup's list", ErrCorrupt)
	case f.Kind == KindEnd:
		r.endPart()
	case f.Kind == KindManifest:
		err = r.checkManifest(f)
	}
	return f, err
}

// endPart adds the finished part to its vgroup, and records the vgroup after its last day.
func (r *Reader) endPart() {
	part := r.current.summary
	r.vgroup, r.current = r.Summary(), nil
	if len(r.pendingDays) > 0 {
		r.sums.AddDay(part)
		r.pendingDays = r.pendingDays[1:]
	} else {
		r.sums = NewSums(part)
		r.pendingDays = r.vgroup.Days
	}
	if len(r.pendingDays) == 0 {
		r.finished = append(r.finished, r.vgroup)
	}
}

// checkManifest verifies that the manifest in f lists exactly the vgroups that were read.
func (r *Reader) checkManifest(f Frame) error {
	m, err := f.Manifest()
	if err != nil {
		return err
	}
	same := func(a, b PartSummary) bool { return a.Shard.Group == b.Shard.Group && bytes.Equal(a.Sum, b.Sum) }
	if !slices.EqualFunc(m.Parts, r.finished, same) {
		return fmt.Errorf("%w: parts do not match the manifest", ErrCorrupt)
	}
	r.current, r.ended = nil, true
	return nil
}
