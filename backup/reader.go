package backup

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
)

// ErrNotWhole means that a backup, or one of its parts, is truncated.
var ErrNotWhole = errors.New("the backup is truncated")

// notWhole converts an end-of-file error to ErrNotWhole and returns other errors unchanged.
func notWhole(err error) error {
	if errors.Is(cut(err), io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w: unexpected end of input", ErrNotWhole)
	}
	return err
}

// Reader reads a backup frame by frame and verifies its checksums and structure. It presents a vgroup
// and its days as a single part: it omits KindDay frames and returns one KindEnd frame after the
// vgroup's last rows.
type Reader struct {
	from  *bufio.Reader
	at    *partReader // the part being read; nil between parts
	group Part        // the current vgroup, including the days already read
	due   []Day       // its remaining days
	parts []Part
	ended bool
}

// NewReader returns a Reader for a backup, or for a single vgroup of one.
func NewReader(from io.Reader) *Reader { return &Reader{from: bufio.NewReaderSize(from, 64<<10)} }

// Part returns the totals read so far for the current vgroup. Between vgroups and at the end of the
// backup, it returns those of the last vgroup read.
func (r *Reader) Part() Part {
	switch {
	case r.at == nil:
		return r.group
	case len(r.due) > 0:
		return r.group.With(r.at.part)
	}
	return r.at.part
}

// Next returns the next frame. It returns io.EOF after the end of a complete backup, and also if the
// input ends after a complete vgroup. In the latter case, it has not returned a KindWhole frame.
func (r *Reader) Next() (Frame, error) {
	for {
		f, err := r.next()
		switch {
		case errors.Is(err, io.EOF) && len(r.due) == 0:
			return f, err
		case err != nil:
			return f, fmt.Errorf("%s: %w", r.where(), notWhole(err))
		case f.Kind != KindDay && (f.Kind != KindEnd || len(r.due) == 0):
			return f, nil
		}
	}
}

// where describes the current position for an error message.
func (r *Reader) where() string {
	switch s := r.Part().Shard; {
	case len(r.due) > 0:
		return fmt.Sprintf("vgroup %d of database %s, rows of %s", s.Group, s.Database, r.due[0])
	case r.at != nil && s.Group != 0:
		return fmt.Sprintf("vgroup %d of database %s", s.Group, s.Database)
	}
	return fmt.Sprintf("after %d complete vgroups", len(r.parts))
}

func (r *Reader) next() (f Frame, err error) {
	if r.at == nil {
		if r.at, err = beginPart(r.from); err != nil {
			return f, err
		}
	}
	if f, err = r.at.next(); err != nil {
		return f, err
	}
	switch day := r.at.first == KindDay; {
	case r.ended:
		return f, fmt.Errorf("%w: unexpected data after the trailer", ErrDamaged)
	case day != (len(r.due) > 0), day && r.at.part.Day != r.due[0]:
		return f, fmt.Errorf("%w: days do not match the vgroup's list", ErrDamaged)
	case f.Kind == KindEnd:
		r.endPart()
	case f.Kind == KindWhole:
		err = r.endAll(f)
	}
	return f, err
}

func (r *Reader) endPart() {
	r.group, r.at = r.Part(), nil
	if len(r.due) > 0 {
		r.due = r.due[1:]
	} else {
		r.due = r.group.Days
	}
	if len(r.due) == 0 {
		r.parts = append(r.parts, r.group)
	}
}

func (r *Reader) endAll(f Frame) error {
	w, err := f.Whole()
	if err != nil {
		return err
	}
	same := func(a, b Part) bool { return a.Shard.Group == b.Shard.Group && bytes.Equal(a.Sum, b.Sum) }
	if !slices.EqualFunc(w.Parts, r.parts, same) {
		return fmt.Errorf("%w: parts do not match the trailer", ErrDamaged)
	}
	r.at, r.ended = nil, true
	return nil
}
