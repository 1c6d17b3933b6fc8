package route

import (
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file divides an aggregate query whose result in one vgroup (a Part) is too large for one
// message. Only the query is divided; this is unrelated to splitting a database into more vgroups.
//
//  1. The leader discards the result, and answers with a point at which to divide (splitRequest).
//  2. The caller computes the two halves, called slices (Slice.Split), and requests each.
//  3. A half that is still too large is divided again.
//
// A result with several INTERVAL windows is divided by time, and any other by table. The halves
// never overlap, and together they cover the whole. A Slice is a plain value.

// Slice is a subset of the input of an aggregate query: a time range, and the tables whose
// name hash ends in certain bits. The zero slice covers everything. The partial
// aggregates of slices can be merged, so a result that is too large for one message is
// fetched as several slices.
type Slice struct {
	span       block.Range // the zero value means all time
	Depth      byte        // number of low bits of the hash that are tested; 0 selects all tables
	hashSuffix uint64      // the required value of those bits
}

// maxDepth bounds how often the set of tables is split in half.
const maxDepth = 32

// Within returns the intersection of span and the slice's time range.
func (s Slice) Within(span block.Range) block.Range {
	if s.span == (block.Range{}) {
		return span
	}
	return block.Range{From: max(span.From, s.span.From), To: min(span.To, s.span.To)}
}

// Has reports whether a table is in the slice.
func (s Slice) Has(table string) bool {
	return s.Depth == 0 || xxhash.Sum64String(table)&(1<<s.Depth-1) == s.hashSuffix
}

// Split divides s into the rows before the time splitAt and the rest. For noSplitTime it divides the
// tables by one more hash bit instead: hashes that end in binary 1 become those that end in 01 and
// those that end in 11. ok is false if a time range would be empty, or s has reached maxDepth.
func (s Slice) Split(splitAt int64) (a, b Slice, ok bool) {
	a, b = s, s
	if splitAt != noSplitTime {
		all := s.Within(block.Range{From: math.MinInt64, To: math.MaxInt64})
		a.span, b.span = block.Range{From: all.From, To: splitAt}, block.Range{From: splitAt, To: all.To}
		return a, b, all.From < splitAt && splitAt < all.To
	}
	a.Depth++
	b.Depth++
	b.hashSuffix |= 1 << s.Depth
	return a, b, s.Depth < maxDepth
}

// noSplitTime is the value of Part.SplitAt if there is only one window, so tables must be split instead.
const noSplitTime = math.MinInt64

// splitRequest returns the response that replaces an oversized aggregate part. It has no rows, only
// the time at which to split the request. That is the median window start of p's rows, but no
// earlier than the second window, so that both halves have rows. p must not be empty.
func (p *Part) splitRequest() *Part {
	starts := slices.Clone(p.Columns[p.WindowStartColumn].Ints)
	slices.Sort(starts)
	splitAt := int64(noSplitTime)
	if at, _ := slices.BinarySearch(starts, starts[0]+1); at < len(starts) { // there is a second window
		splitAt = starts[max(at, len(starts)/2)]
	}
	return &Part{Super: p.Super, Precision: p.Precision, SplitAt: &splitAt}
}
