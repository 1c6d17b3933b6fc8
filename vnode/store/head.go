package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// head is the blocks that no file has yet.
type head map[Series]*recent

// recent is those of one series. A copy of it is a snapshot: both slices are only appended
// to, unless nobody has a copy.
type recent struct {
	blocks []Block
	tail   tail
	older  Span  // covers all blocks but the last overlapLook
	due    int32 // rows until the tail is packed
	shared bool  // a view has the tail
}

const (
	// tailRows is after how many rows a tail is packed. A reader decodes so many short
	// blocks of a table at most.
	tailRows = 256
	// What blocks weigh beside their bytes in the log: each its entry, and one that lies over
	// others its decoded size, as a reader holds them all decoded. That is at least
	// overlapWeight for each row.
	blockWeight   = rowHeadBytes
	overlapWeight = 32
	// overlapLook is with how many blocks a new one is compared one by one.
	overlapLook = 16
)

// firstTail is after how many rows a series packs its tail first. Tables that are written
// alike, as a plant's are, would all be due in one entry otherwise.
func firstTail(of Series) int32 {
	const golden = 0x9e3779b97f4a7c15 // 2^64 by the golden ratio: neighbours come far apart
	return tailRows/4 + int32(uint64(of)*golden>>32%tailRows)
}

// ErrKeepTail is returned by the Packer of Add, before it has emitted a block, to leave the
// short blocks of a series as they are until the next flush.
var ErrKeepTail = errors.New("tail is not packed")

// Add stores a copy of a block. Now and then it has pack join the short ones of the series.
// The caller holds the lock.
func (s *Store) Add(b *Block, pack Packer) error {
	s.pending.open = true
	s.pending.extra += blockWeight
	x := s.head[b.Series]
	if x == nil {
		x = &recent{due: firstTail(b.Series)}
		s.head[b.Series] = x
	}
	if !b.Long() { // a flush joins it with others, and may then use no dictionary
		s.addDecoded(int64(b.Decoded.TextBytes))
	}
	if b.Rows >= tailRows/4 || b.Long() {
		s.addDecoded(x.add(b))
		return nil
	}
	x.tail.add(b)
	if x.due -= int32(b.Rows); x.due > 0 {
		return nil
	}
	return s.packTail(b.Series, x, pack)
}

// addDecoded adds memory that the flush of the head will need to its weight.
func (s *Store) addDecoded(bytes int64) {
	s.pending.extra += bytes
	s.pending.decoded += bytes
}

func (s *Store) packTail(of Series, x *recent, pack Packer) error {
	s.tails.heads = append(s.tails.heads[:0], head{of: {tail: x.tail}})
	err := pack(&s.tails, of, func(b *Block) error {
		s.addDecoded(x.add(b))
		return nil
	})
	if errors.Is(err, ErrKeepTail) {
		x.due = math.MaxInt32
		return nil
	}
	if x.tail.bytes, x.due = x.tail.bytes[:0], tailRows; x.shared {
		x.tail.bytes, x.shared = make([]byte, 0, cap(x.tail.bytes)), false
	}
	return err
}

// add keeps a copy of a block as it is, and returns what it weighs for lying over others.
func (x *recent) add(b *Block) (weight int64) {
	n := len(x.blocks)
	overlaps := n > overlapLook && x.older.meets(b.First, b.Last)
	for i := max(0, n-overlapLook); i < n; i++ {
		o := &x.blocks[i]
		overlaps = overlaps || o.First <= b.Last && b.First <= o.Last
	}
	if overlaps {
		weight = int64(max(overlapWeight*b.Rows, b.Decoded.Bytes))
	}
	if n == overlapLook {
		x.older = Span{x.blocks[0].First, x.blocks[0].Last + 1}
	} else if n > overlapLook {
		o := &x.blocks[n-overlapLook]
		x.older = Span{min(x.older.From, o.First), max(x.older.To, o.Last+1)}
	}
	x.blocks = append(x.blocks, b.clone())
	return weight
}

// clone is a block whose Data stays valid.
func (b *Block) clone() Block {
	own := *b
	if !b.lasting {
		own.Data, own.in, own.lasting = bytes.Clone(b.Data), nil, true
	}
	return own
}

// appendBlocks appends those that have rows in a span, in no order.
func (x *recent) appendBlocks(list []Block, span Span) []Block {
	for i := range x.blocks {
		if b := &x.blocks[i]; span.meets(b.First, b.Last) {
			list = append(list, *b)
		}
	}
	return x.tail.appendBlocks(list, span)
}

// tail is the short blocks of a series, as they came. It is in memory only. Most are one row of
// this cluster, which has a form that costs no decoding:
//
//	uint16 size │ int64 timestamp │ uint64 stamp │ data       one row, of the origin of base
//	uint16 0    │ entry, as a difference from base │ data     any other
type tail struct {
	bytes []byte
	base  base
}

const rowHeadBytes = 2 + 8 + 8

// Row is a block of one row that was written at once.
type Row struct {
	Time  int64
	Stamp hlc.Stamp
	Data  []byte
}

// add appends a block that is not Long.
func (t *tail) add(b *Block) {
	if len(t.bytes) == 0 {
		t.base = b.base()
	}
	if b.Rows > 1 || b.Origin != t.base.origin || b.Oldest != b.Stamp {
		t.bytes = append(b.appendEntry(append(t.bytes, 0, 0), t.base), b.Data...)
		return
	}
	dst := binary.LittleEndian.AppendUint16(t.bytes, uint16(b.Size))
	dst = binary.LittleEndian.AppendUint64(dst, uint64(b.First))
	t.bytes = append(binary.LittleEndian.AppendUint64(dst, uint64(b.Stamp)), b.Data...)
}

// cutRow reads the row that rest begins with. Without Data it is a block of the other form.
func cutRow(rest []byte) (Row, []byte) {
	end := rowHeadBytes + int(binary.LittleEndian.Uint16(rest))
	if end == rowHeadBytes {
		return Row{}, rest[2:]
	}
	return Row{int64(binary.LittleEndian.Uint64(rest[2:])), hlc.Stamp(binary.LittleEndian.Uint64(rest[10:])), rest[rowHeadBytes:end]}, rest[end:]
}

// appendBlocks appends those that have rows in a span.
func (t *tail) appendBlocks(list []Block, span Span) []Block {
	for rest := t.bytes; len(rest) > 0; {
		var row Row
		if row, rest = cutRow(rest); row.Data == nil {
			var b Block
			r := unpack.From(rest)
			b.readEntry(&r, t.base) // add wrote it
			if b.Data, rest = r.Bytes(uint64(b.Size)), r.Rest(); span.meets(b.First, b.Last) {
				list = append(list, b)
			}
		} else if span.meets(row.Time, row.Time) {
			list = append(list, Block{
				Series: t.base.series, First: row.Time, Last: row.Time, Rows: 1, Size: len(row.Data),
				Stamp: row.Stamp, Origin: t.base.origin, Oldest: row.Stamp, Data: row.Data,
			})
		}
	}
	return list
}

// SingleRows is a short cut for a Packer: all that the reader has of a series, in strictly rising
// order of time, if that is single rows of one origin. Otherwise it is empty. It is valid until the
// next call.
func (r *Reader) SingleRows(of Series) ([]Row, id.Cluster) {
	if len(r.files) > 0 || len(r.heads) != 1 || r.heads[0][of] == nil || len(r.heads[0][of].blocks) > 0 {
		return nil, 0
	}
	t, rows := &r.heads[0][of].tail, r.rows[:0]
	for rest := t.bytes; len(rest) > 0; {
		var row Row
		row, rest = cutRow(rest)
		at := len(rows)
		for rows = append(rows, row); at > 0 && rows[at-1].Time > row.Time; at-- { // few are late
			rows[at], rows[at-1] = rows[at-1], row
		}
		if row.Data == nil || at > 0 && rows[at-1].Time == row.Time {
			return nil, 0
		}
	}
	r.rows = rows
	return rows, t.base.origin
}
