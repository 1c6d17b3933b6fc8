package store

import (
	"bytes"
	"errors"
	"math"
	"slices"
	"sort"
	"sync"
)

// This file implements the head, which holds unflushed rows in memory. The store's lock guards the
// current head. A head that is being flushed never changes, and the copy in a view (a reader's
// snapshot of the store) belongs to that view. They need no lock.
//
// Most inserts add one row to a table (a series), and a Block for each row would waste memory and
// slow reads. Short blocks therefore collect in a byte buffer, the tail. About every 256 rows the
// tail is packed, that is, encoded again as larger blocks:
//
//	Add ─┬─ under 64 rows and 4 KiB ──▶ tail ── pack ──┐
//	     └─ any other block ───────────────────────────┴──▶ blocks
//
// A query that finds many blocks in a tail combines them within the tail; see View.CompactTail.
// One that finds many overlapping blocks merges them; see View.MergeHead.
//
// Add also increases the weight of the head, an estimate in bytes of what it costs in log space,
// replay and memory. The weight determines when the head is flushed.

// head holds the blocks that have not been flushed.
type head map[Series]*memSeries

// memSeries holds the unflushed blocks of one series. A shallow copy is a snapshot, because blocks
// and tail are append-only while they are shared.
type memSeries struct {
	// A single row uses only these fields. They are adjacent to save a cache miss.
	series        Series // series and slot are valid only in the current head
	slot          Slot
	rowsUntilPack int32 // rows until the tail is packed
	tail          tail

	blocks    []Block
	olderSpan Span // covers all blocks but the last overlapLookback
	// disorder is the most by which a block starts before the end of an earlier one.
	// Invariant: blocks[i].Last <= blocks[j].First + disorder for all i < j.
	disorder        uint64
	rows            int  // in blocks
	overlappingRows int  // in the blocks that overlapped earlier ones when they were added
	shared          bool // a view references the tail
}

// A Slot is the place of a series in the current head. A caller keeps it with its table, and so saves the cache misses
// of a map. The store checks a Slot at each use, so any value is harmless, including one from an earlier head.
type Slot uint32

// slots holds the entries of the current head, in the order in which their series were added. An entry never moves.
type slots []*[slabSlots]memSeries

// slabSlots is the number of entries that are allocated together.
const slabSlots = 16

// at returns the entry in an allocated slot. An unused one has the series zero.
func (s slots) at(slot Slot) *memSeries { return &s[slot/slabSlots][slot%slabSlots] }

// find returns the entry of a series if it is in the given slot, and otherwise nil.
func (s slots) find(series Series, slot Slot) *memSeries {
	if int(slot/slabSlots) >= len(s) || s.at(slot).series != series {
		return nil
	}
	return s.at(slot)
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

// Add stores a copy of b. times has its timestamps, or is nil. Periodically Add calls pack to combine
// the short blocks of the series. The caller holds the lock.
func (s *Store) Add(b *Block, times []int64, pack Packer) error {
	s.pending.written = coverBlock(s.pending.written, b, times)
	return s.addTo(s.headSeries(b.Series), b, pack)
}

// headSeries returns the entry of a series in the head, and creates it if necessary.
func (s *Store) headSeries(series Series) *memSeries {
	x := s.head[series]
	if x == nil {
		slot := Slot(len(s.head))
		if slot%slabSlots == 0 {
			s.slots = append(s.slots, new([slabSlots]memSeries))
		}
		x = s.slots.at(slot)
		x.series, x.slot, x.rowsUntilPack = series, slot, firstTailRows(series)
		s.head[series] = x
	}
	return x
}

// addTo implements Add. x is the entry of b.Series in the head.
func (s *Store) addTo(x *memSeries, b *Block, pack Packer) error {
	s.pending.uncommitted = true
	s.pending.extraWeight += blockWeight
	s.pending.rows += int64(b.Rows)
	if !b.Large() { // a flush combines it with other blocks, possibly without a dictionary
		s.addDecoded(int64(b.Decoded.TextBytes))
	}
	if b.Rows >= tailRows/4 || b.Large() {
		s.addDecoded(x.add(b))
		return nil
	}
	x.tail.add(b)
	x.rowsUntilPack -= int32(b.Rows)
	if x.rowsUntilPack > 0 {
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
	if n > overlapLookback {
		x.disorder = max(x.disorder, excess(x.olderSpan.To-1, b.First))
	}
	for i := max(0, n-overlapLookback); i < n; i++ {
		o := &x.blocks[i]
		x.disorder = max(x.disorder, excess(o.Last, b.First))
		overlaps = overlaps || o.First <= b.Last && b.First <= o.Last
	}
	x.rows += b.Rows
	if overlaps {
		x.overlappingRows += b.Rows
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

// excess returns by how much a exceeds b, or zero.
func excess(a, b int64) uint64 { return uint64(max(a, b)) - uint64(b) }

// blocksNear returns the shortest part of x.blocks that has every block that overlaps span. If there is
// no disorder, the result is sorted and has no other blocks.
func (x *memSeries) blocksNear(span Span) []Block {
	// The conditions need not be monotonic. Wherever a search ends, the invariant of disorder rules out
	// all blocks on one side.
	list := x.blocks
	lo := sort.Search(len(list), func(i int) bool { return excess(span.From, list[i].First) <= x.disorder })
	list = list[max(lo-1, 0):]
	hi := sort.Search(len(list), func(i int) bool { return excess(list[i].Last, span.To) > x.disorder })
	list = list[:min(hi+1, len(list))]
	for len(list) > 0 && !span.overlaps(list[0].First, list[0].Last) {
		list = list[1:]
	}
	for n := len(list) - 1; n >= 0 && !span.overlaps(list[n].First, list[n].Last); n-- {
		list = list[:n]
	}
	return list
}

// appendLatest appends some blocks that overlap span, including the one that starts last.
func (x *memSeries) appendLatest(list []Block, span Span) []Block {
	if near := x.blocksNear(span); len(near) > 0 {
		latest := &near[len(near)-1]
		for i := len(near) - 2; i >= 0 && excess(latest.First, near[i+1].First) < x.disorder; i-- {
			if b := &near[i]; b.First > latest.First && span.overlaps(b.First, b.Last) {
				latest = b
			}
		}
		list = append(list, *latest)
	}
	if t := &x.tail; !t.unordered && span.overlaps(t.last, t.last) {
		span.From = t.last
	}
	return x.tail.appendBlocks(list, span)
}

// headCopy is a view's shallow copy of some series of the head.
type headCopy struct {
	head   head
	series []memSeries // the values of head
	pooled bool        // it belongs to headCopies
}

// headCopies holds empty copies for views of minPooledSeries to maxPooledSeries series. A large
// allocation under the store's lock could make writes wait for the garbage collector.
var headCopies = sync.Pool{New: func() any { return &headCopy{head: head{}, pooled: true} }}

const minPooledSeries, maxPooledSeries = 32, 2048

// copyHead copies the given series of the head, or all if series is nil. slots is as for ViewAt.
// The caller holds the lock.
func (s *Store) copyHead(series []Series, slots []Slot) (c *headCopy) {
	n := len(s.head)
	if series != nil {
		n = min(n, len(series))
	}
	if series != nil && n >= minPooledSeries && n <= maxPooledSeries {
		c, _ = headCopies.Get().(*headCopy)
	} else {
		c = &headCopy{head: make(head, n)}
	}
	c.series = slices.Grow(c.series[:0], n)

	share := func(key Series, x *memSeries) {
		x.shared = true // keeps the writer from reusing a buffer that the view reads
		c.series = append(c.series, *x)
		c.head[key] = &c.series[len(c.series)-1]
	}
	if series == nil {
		for key, x := range s.head {
			share(key, x)
		}
	}
	for i, key := range series {
		var x *memSeries
		if i < len(slots) {
			x = s.slots.find(key, slots[i])
		}
		if x == nil {
			x = s.head[key]
		}
		if x != nil {
			share(key, x)
		}
	}
	return c
}
