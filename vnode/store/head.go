package store

import (
	"bytes"
	"errors"
	"math"
)

// This file implements the head, which holds unflushed rows in memory. The store's lock guards the
// current head. A head that is being flushed and the copy in a view (a reader's snapshot of the
// store) never change, and need no lock.
//
// Most inserts add one row to a table (a series), and a Block for each row would waste memory and
// slow reads. Short blocks therefore collect in a byte buffer, the tail. About every 256 rows the
// tail is packed, that is, encoded again as larger blocks:
//
//	Add ─┬─ under 64 rows and 4 KiB ──▶ tail ── pack ──┐
//	     └─ any other block ───────────────────────────┴──▶ blocks
//
// Add also increases the weight of the head, an estimate in bytes of what it costs in log space,
// replay and memory. The weight determines when the head is flushed.

// head holds the blocks that have not been flushed.
type head map[Series]*memSeries

// memSeries holds the unflushed blocks of one series. A shallow copy is a snapshot, because blocks
// and tail are append-only while they are shared.
type memSeries struct {
	blocks        []Block
	tail          tail
	olderSpan     Span  // covers all blocks but the last overlapLookback
	rowsUntilPack int32 // rows until the tail is packed
	shared        bool  // a view references the tail
}

const (
	// tailRows is the number of rows after which a tail is packed. It limits the number of short
	// blocks that a reader decodes per table.
	tailRows = 256
	// Blocks weigh more than their bytes in the log. Each block adds blockWeight for its entry. A
	// block that overlaps others also adds its decoded size, at least overlapWeight per row,
	// because a reader holds all overlapping blocks decoded.
	blockWeight   = rowHeaderBytes
	overlapWeight = 32
	// overlapLookback is the number of recent blocks that are checked individually for overlap.
	overlapLookback = 16
)

// firstTailRows returns the number of rows after which a series first packs its tail. It varies by
// series; otherwise tables written at the same rate would all be packed in the same entry.
func firstTailRows(series Series) int32 {
	const golden = 0x9e3779b97f4a7c15 // 2^64 divided by the golden ratio; spreads consecutive numbers
	return tailRows/4 + int32(uint64(series)*golden>>32%tailRows)
}

// ErrKeepTail is returned by the Packer of Add, before it has emitted a block, to leave the
// short blocks of a series as they are until the next flush.
var ErrKeepTail = errors.New("tail is not packed")

// Add stores a copy of b. Periodically it calls pack to combine the short blocks of the series.
// The caller holds the lock.
func (s *Store) Add(b *Block, pack Packer) error { return s.addTo(s.headSeries(b.Series), b, pack) }

// headSeries returns the entry of a series in the head, and creates it if necessary.
func (s *Store) headSeries(series Series) *memSeries {
	x := s.head[series]
	if x == nil {
		x = &memSeries{rowsUntilPack: firstTailRows(series)}
		s.head[series] = x
	}
	return x
}

// addTo implements Add. x is the entry of b.Series in the head.
func (s *Store) addTo(x *memSeries, b *Block, pack Packer) error {
	s.pending.uncommitted = true
	s.pending.extraWeight += blockWeight
	if !b.Large() { // a flush combines it with other blocks, possibly without a dictionary
		s.addDecoded(int64(b.Decoded.TextBytes))
	}
	if b.Rows >= tailRows/4 || b.Large() {
		s.addDecoded(x.add(b))
		return nil
	}
	x.tail.add(b)
	if x.rowsUntilPack -= int32(b.Rows); x.rowsUntilPack > 0 {
		return nil
	}
	return s.packTail(b.Series, x, pack)
}

// addDecoded adds memory that the flush of the head will need to its weight.
func (s *Store) addDecoded(bytes int64) {
	s.pending.extraWeight += bytes
	s.pending.decodedBytes += bytes
}

// packTail combines the short blocks in the tail of x and empties the tail. It reuses the buffer
// unless a view shares it.
func (s *Store) packTail(series Series, x *memSeries, pack Packer) error {
	s.tailReader.heads = append(s.tailReader.heads[:0], head{series: {tail: x.tail}})
	err := pack(&s.tailReader, series, func(b *Block) error {
		s.addDecoded(x.add(b))
		return nil
	})
	if errors.Is(err, ErrKeepTail) {
		x.rowsUntilPack = math.MaxInt32 // do not try again in this head
		return nil
	}
	x.tail.bytes = x.tail.bytes[:0]
	x.rowsUntilPack = tailRows
	if x.shared {
		x.tail.bytes, x.shared = make([]byte, 0, cap(x.tail.bytes)), false
	}
	return err
}

// add stores an unchanged copy of b and returns its extra weight for overlapping other blocks.
func (x *memSeries) add(b *Block) (weight int64) {
	// To take constant time, compare b with each recent block, but with only one span for all older
	// ones. A false overlap merely makes the flush come sooner.
	n := len(x.blocks)
	overlaps := n > overlapLookback && x.olderSpan.overlaps(b.First, b.Last)
	for i := max(0, n-overlapLookback); i < n; i++ {
		o := &x.blocks[i]
		overlaps = overlaps || o.First <= b.Last && b.First <= o.Last
	}
	if overlaps {
		weight = int64(max(overlapWeight*b.Rows, b.Decoded.Bytes))
	}
	// b displaces the oldest of the recent blocks. Extend the span to cover that block.
	if n == overlapLookback {
		x.olderSpan = Span{x.blocks[0].First, x.blocks[0].Last + 1}
	} else if n > overlapLookback {
		o := &x.blocks[n-overlapLookback]
		x.olderSpan = Span{min(x.olderSpan.From, o.First), max(x.olderSpan.To, o.Last+1)}
	}
	x.blocks = append(x.blocks, b.clone())
	return weight
}

// clone returns a copy of b whose Data stays valid.
func (b *Block) clone() Block {
	own := *b
	if !b.immutable {
		own.Data, own.cursor, own.immutable = bytes.Clone(b.Data), nil, true
	}
	return own
}

// appendBlocks appends the blocks that overlap span, in no particular order.
func (x *memSeries) appendBlocks(list []Block, span Span) []Block {
	for i := range x.blocks {
		if b := &x.blocks[i]; span.overlaps(b.First, b.Last) {
			list = append(list, *b)
		}
	}
	return x.tail.appendBlocks(list, span)
}
