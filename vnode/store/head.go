package store

import (
	"bytes"
	"errors"
	"math"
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
