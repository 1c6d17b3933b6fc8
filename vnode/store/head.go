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

// This file implements the head, which holds unflushed rows in memory. The store's lock guards the
// current head. A head that is being flushed and a view's copy never change, and need no lock.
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
func (s *Store) Add(b *Block, pack Packer) error {
	s.pending.uncommitted = true
	s.pending.extraWeight += blockWeight
	x := s.head[b.Series]
	if x == nil {
		x = &memSeries{rowsUntilPack: firstTailRows(b.Series)}
		s.head[b.Series] = x
	}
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

// tail holds the short blocks of a series in arrival order, in memory only. Most are single rows
// from the local cluster, so these have a fixed layout that needs no decoding:
//
//	uint16 size │ int64 timestamp │ uint64 HLCTime │ data     one row with the origin of base
//	uint16 0    │ entry, delta-encoded from base │ data       any other block
type tail struct {
	bytes []byte
	base  base // series, timestamp and version of the first block in bytes
}

const rowHeaderBytes = 2 + 8 + 8 // size, timestamp and HLCTime

// A Row is a block of a single row whose values share one HLC timestamp.
type Row struct {
	Time    int64
	HLCTime hlc.Timestamp
	Data    []byte
}

// add appends a block that is not Large.
func (t *tail) add(b *Block) {
	if len(t.bytes) == 0 {
		t.base = b.base()
	}
	if b.Rows > 1 || b.Origin != t.base.origin || b.MinHLCTime != b.HLCTime {
		t.bytes = append(b.appendEntry(append(t.bytes, 0, 0), t.base), b.Data...)
		return
	}
	dst := binary.LittleEndian.AppendUint16(t.bytes, uint16(b.Size))
	dst = binary.LittleEndian.AppendUint64(dst, uint64(b.First))
	t.bytes = append(binary.LittleEndian.AppendUint64(dst, uint64(b.HLCTime)), b.Data...)
}

// cutRow decodes the row at the start of rest and returns the remaining bytes. If the row's Data
// is nil, they start with a block in the general layout.
func cutRow(rest []byte) (Row, []byte) {
	end := rowHeaderBytes + int(binary.LittleEndian.Uint16(rest))
	if end == rowHeaderBytes {
		return Row{}, rest[2:]
	}
	return Row{int64(binary.LittleEndian.Uint64(rest[2:])), hlc.Timestamp(binary.LittleEndian.Uint64(rest[10:])), rest[rowHeaderBytes:end]}, rest[end:]
}

// appendBlocks appends the blocks that overlap span.
func (t *tail) appendBlocks(list []Block, span Span) []Block {
	for rest := t.bytes; len(rest) > 0; {
		var row Row
		if row, rest = cutRow(rest); row.Data == nil {
			var b Block
			r := unpack.From(rest)
			b.readEntry(&r, t.base) // written by add, so it is valid
			b.Data = r.Bytes(uint64(b.Size))
			rest = r.Rest()
			if span.overlaps(b.First, b.Last) {
				list = append(list, b)
			}
		} else if span.overlaps(row.Time, row.Time) {
			list = append(list, Block{
				Series: t.base.series, First: row.Time, Last: row.Time, Rows: 1, Size: len(row.Data),
				HLCTime: row.HLCTime, Origin: t.base.origin, MinHLCTime: row.HLCTime, Data: row.Data,
			})
		}
	}
	return list
}

// SingleRows is a fast path for a Packer. If the reader has only single rows of one origin with
// distinct timestamps for the series, it returns them in time order, with the origin. Otherwise it
// returns no rows. The result is valid until the next call.
func (r *Reader) SingleRows(series Series) ([]Row, id.Cluster) {
	if len(r.files) > 0 || len(r.heads) != 1 || r.heads[0][series] == nil || len(r.heads[0][series].blocks) > 0 {
		return nil, 0
	}
	t, rows := &r.heads[0][series].tail, r.rows[:0]
	for rest := t.bytes; len(rest) > 0; {
		var row Row
		row, rest = cutRow(rest)
		at := len(rows)
		rows = append(rows, row)
		for ; at > 0 && rows[at-1].Time > row.Time; at-- { // insertion sort: few rows are out of order
			rows[at], rows[at-1] = rows[at-1], row
		}
		if row.Data == nil || at > 0 && rows[at-1].Time == row.Time {
			return nil, 0
		}
	}
	r.rows = rows
	return rows, t.base.origin
}
