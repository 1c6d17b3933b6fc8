package backup

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"slices"
)

// ErrNotWhole means that a backup, or a part of one, lacks its end.
var ErrNotWhole = errors.New("the backup is not whole")

// Reader reads a backup frame by frame, and checks everything on the way.
type Reader struct {
	from   *bufio.Reader
	sum    hash.Hash // of the part at hand; nil: between two
	part   Part
	tables bool // the part's super tables are through
	parts  []Part
	ended  bool
}

// NewReader reads a backup, or a single part of one.
func NewReader(from io.Reader) *Reader { return &Reader{from: bufio.NewReaderSize(from, 64<<10)} }

// Parts are those that were read to their end.
func (r *Reader) Parts() []Part { return r.parts }

// Part is the one at hand, as far as it was read; after its end the last one.
func (r *Reader) Part() Part { return r.part }

// Next is the next frame. io.EOF comes behind the end of a whole backup, or of a part if
// nothing follows it: then KindWhole has not been seen.
func (r *Reader) Next() (Frame, error) {
	f, err := r.next()
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, io.EOF) && r.sum != nil:
		return f, fmt.Errorf("%w: it is cut off in vgroup %d of database %s", ErrNotWhole, r.part.Shard.Group, r.part.Shard.Database)
	case err == nil || errors.Is(err, io.EOF):
		return f, err
	}
	return f, fmt.Errorf("vgroup %d of database %s, behind byte %d: %w", r.part.Shard.Group, r.part.Shard.Database, r.part.Bytes, err)
}

func (r *Reader) next() (Frame, error) {
	first := r.sum == nil
	if first {
		if err := r.begin(); err != nil {
			return Frame{}, err
		}
	}
	f, err := ReadFrame(r.from)
	if err != nil {
		return f, err
	}
	if first != (f.Kind == KindShard || f.Kind == KindWhole) {
		return f, fmt.Errorf("%w: a frame of kind %d where none belongs", ErrDamaged, f.Kind)
	}
	sum := r.sum.Sum(nil) // before this frame
	head := f.head()
	r.sum.Write(head)
	r.sum.Write(f.Payload)
	r.part.Bytes += uint64(len(head) + len(f.Payload))
	return f, r.take(f, sum)
}

// begin reads what begins a part.
func (r *Reader) begin() error {
	word := make([]byte, len(magic))
	if _, err := io.ReadFull(r.from, word); err != nil {
		return err
	}
	switch {
	case r.ended:
		return fmt.Errorf("%w: it goes on after its end", ErrDamaged)
	case string(word) != magic:
		return errNoBackup(word)
	}
	r.sum, r.part, r.tables = sha256.New(), Part{Bytes: uint64(len(magic))}, false
	r.sum.Write(word)
	return nil
}

// take checks a frame against those before it. sum is that of all of the part before it.
func (r *Reader) take(f Frame, sum []byte) (err error) {
	switch f.Kind {
	case KindShard:
		r.part.Shard, err = f.Shard()
		return err
	case KindStable:
		if r.tables {
			return fmt.Errorf("%w: a super table behind tables", ErrDamaged)
		}
		return nil
	case KindTables:
		r.tables = true
		tables, rows, err := f.Counts()
		r.part.Tables, r.part.Rows = r.part.Tables+tables, r.part.Rows+rows
		return err
	case KindEnd:
		return r.endPart(f, sum)
	case KindWhole:
		return r.endAll(f)
	}
	return fmt.Errorf("%w: a frame of the unknown kind %d", ErrDamaged, f.Kind)
}

func (r *Reader) endPart(f Frame, sum []byte) error {
	says := read(f.Payload)
	tables, rows := says.UpTo(1<<62), says.UpTo(1<<62)
	if says.Err() != nil || tables != r.part.Tables || rows != r.part.Rows || !bytes.Equal(says.Rest(), sum) {
		return fmt.Errorf("%w: it is not what its end says", ErrDamaged)
	}
	r.part.Sum, r.sum = sum, nil
	r.parts = append(r.parts, r.part)
	return nil
}

func (r *Reader) endAll(f Frame) error {
	w, err := f.Whole()
	if err != nil {
		return err
	}
	same := func(a, b Part) bool { return a.Shard.Group == b.Shard.Group && bytes.Equal(a.Sum, b.Sum) }
	if !slices.EqualFunc(w.Parts, r.parts, same) {
		return fmt.Errorf("%w: it has other parts than its end says", ErrDamaged)
	}
	r.sum, r.ended = nil, true
	return nil
}
