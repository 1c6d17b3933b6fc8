package backup

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"fmt"
	"hash"
	"io"
)

// This file reads and verifies one part of a backup (part.go): a magic string, then checksummed
// frames. A frame's checksum cannot reveal that another frame is missing, so the end frame of a vgroup
// or day has its counts and its SHA-256. A partReader belongs to one goroutine.

// ReadPart reads and verifies one vgroup or day part, and does not read past its end. It calls visit
// with each frame and the totals so far, and stops if visit returns an error.
func ReadPart(from io.Reader, visit func(Frame, PartSummary) error) (PartSummary, error) {
	r, err := beginPart(from)
	if err != nil {
		return PartSummary{}, asTruncated(err)
	}
	for r.last != KindEnd {
		f, err := r.next()
		if err == nil {
			err = visit(f, r.summary)
		}
		if err != nil {
			return r.summary, err
		}
	}
	return r.summary, nil
}

// SkipToPart discards bytes up to the next place that looks like the start of a part, and
// returns their number. found is false if the input ends or fails first.
func SkipToPart(from *bufio.Reader) (skipped int64, found bool) {
	for ; ; skipped++ {
		if b, err := from.Peek(len(magic)); err != nil || isMagic(b) {
			return skipped, err == nil
		}
		_, _ = from.Discard(1) // the byte is buffered
	}
}

// partReader reads one part and performs all checks that do not depend on other parts.
type partReader struct {
	from        io.Reader
	sum         hash.Hash
	summary     PartSummary
	first, last Kind // kinds of the first and the latest frame; zero before the first
}

// beginPart reads and checks the magic. It returns io.EOF only if the input is already at its end.
func beginPart(from io.Reader) (*partReader, error) {
	word := make([]byte, len(magic))
	if n, err := io.ReadFull(from, word); n == 0 {
		return nil, err
	} else if err != nil {
		return nil, asTruncated(err)
	}
	if err := checkMagic(word); err != nil {
		return nil, err
	}
	r := &partReader{from: from, sum: sha256.New(), summary: PartSummary{Bytes: uint64(len(word))}}
	r.sum.Write(word)
	return r, nil
}

// next reads and checks one frame, and adds it to r.summary and the running SHA-256. The frame is
// hashed after record, because the sum in an end frame covers only the bytes before that frame.
func (r *partReader) next() (Frame, error) {
	f, err := ReadFrame(r.from)
	if err != nil {
		return f, asTruncated(err)
	}
	if !r.allows(f.Kind) {
		return f, fmt.Errorf("%w: unexpected frame of kind %d", ErrCorrupt, f.Kind)
	}
	r.last = f.Kind
	if r.first == 0 {
		r.first = f.Kind
	}
	err = r.record(f)
	r.sum.Write(f.header())
	r.sum.Write(f.Payload)
	r.summary.Bytes += uint64(headerBytes + len(f.Payload))
	return f, err
}

// allows reports whether a frame of this kind may come next. The first frame determines the
// kind of part: a vgroup (KindShard), the rows of one day, or the manifest. In a vgroup, the super
// tables precede all other contents.
func (r *partReader) allows(k Kind) bool {
	switch r.first {
	case 0:
		return k == KindShard || k == KindDay || k == KindManifest
	case KindShard:
		return k == KindTables || k == KindDay || k == KindEnd || k == KindStable && r.last <= KindStable
	case KindDay:
		return k.HasTables() || k == KindEnd
	}
	return false
}

// record adds the contents of f to r.summary. For a KindEnd frame, it verifies the counts and checksum.
func (r *partReader) record(f Frame) (err error) {
	p := &r.summary
	switch f.Kind {
	case KindShard:
		if p.Shard, err = f.Shard(); err == nil {
			err = p.Shard.Check()
		}

	case KindDay:
		var d Day
		d, err = f.day()
		if r.first == KindDay {
			p.Day = d
		} else {
			p.Days = append(p.Days, d)
		}

	case KindTables, KindBlocks:
		var tables, rows uint64
		tables, rows, err = f.Counts()
		p.Tables, p.Rows = p.Tables+tables, p.Rows+rows

	case KindEnd:
		p.Sum = r.sum.Sum(nil)
		end := newPayloadReader(f.Payload)
		tables, rows := end.Uvarint(), end.Uvarint()
		if end.Err() != nil || tables != p.Tables || rows != p.Rows || !bytes.Equal(end.Rest(), p.Sum) {
			return fmt.Errorf("%w: counts or checksum do not match the end frame", ErrCorrupt)
		}
		if r.first == KindDay && rows != p.Day.Rows {
			return fmt.Errorf("%w: day has %d rows, want %d", ErrCorrupt, rows, p.Day.Rows)
		}
	}
	return err
}
