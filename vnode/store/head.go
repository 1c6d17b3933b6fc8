package store

import "bytes"

// head is the blocks that no file has yet.
type head map[Series]*recent

// recent is those of one series. A copy of it is a snapshot: both slices are only appended
// to, unless nobody has a copy.
type recent struct {
	blocks []Block
	tail   tail
	due    int32 // rows until the tail is packed
	shared bool  // a view has the tail
}

const (
	// tailRows is after how many rows a tail is packed. A reader decodes so many short
	// blocks of a table at most.
	tailRows = 256
	// What blocks weigh beside their bytes in the log: each its entry, and one that lies over
	// others its rows, as a reader holds them all decoded.
	blockWeight   = rowHeadBytes
	overlapWeight = 32
	// overlapLook is with how many blocks a new one is compared.
	overlapLook = 16
)

// firstTail is after how many rows a series packs its tail first. Tables that are written
// alike, as a plant's are, would all be due in one entry otherwise.
func firstTail(of Series) int32 {
	const golden = 0x9e3779b97f4a7c15 // 2^64 by the golden ratio: neighbours come far apart
	return tailRows/4 + int32(uint64(of)*golden>>32%tailRows)
}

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
	if b.Rows >= tailRows/4 || b.Long() {
		s.pending.extra += x.add(b)
		return nil
	}
	x.tail.add(b)
	if x.due -= int32(b.Rows); x.due > 0 {
		return nil
	}
	return s.packTail(b.Series, x, pack)
}

func (s *Store) packTail(of Series, x *recent, pack Packer) error {
	s.tails.heads = append(s.tails.heads[:0], head{of: {tail: x.tail}})
	err := pack(&s.tails, of, func(b *Block) error {
		s.pending.extra += x.add(b)
		return nil
	})
	if x.tail.bytes, x.due = x.tail.bytes[:0], tailRows; x.shared {
		x.tail.bytes, x.shared = make([]byte, 0, cap(x.tail.bytes)), false
	}
	return err
}

// add keeps a copy of a block as it is, and returns what it weighs for lying over others.
func (x *recent) add(b *Block) (weight int64) {
	for i := max(0, len(x.blocks)-overlapLook); i < len(x.blocks); i++ {
		if o := &x.blocks[i]; o.First <= b.Last && b.First <= o.Last {
			weight = overlapWeight * int64(b.Rows)
		}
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
