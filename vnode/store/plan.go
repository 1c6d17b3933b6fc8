package store

import (
	"cmp"
	"maps"
	"math"
	"slices"
)

// What goes into which file. Everything here is pure.

// windowOf is the window of a timestamp.
func windowOf(ts, width int64) Span {
	from := ts - (ts%width+width)%width
	return Span{From: from, To: min(from, math.MaxInt64-width) + width}
}

// windowsAtOnce bounds the files of one flush, each of which costs a sync. Who loads ten years at
// once gets the smaller windows in one file; KEEP sweeps such a file instead of removing it.
const windowsAtOnce = 8

// intoWindows sorts blocks into the windows where they end, and keeps their order.
func intoWindows(blocks []*Block, width int64) []*run {
	sizes := map[Span]int{}
	for _, b := range blocks {
		sizes[windowOf(b.Last, width)] += b.Size
	}
	largest := slices.SortedFunc(maps.Keys(sizes), func(a, b Span) int {
		return cmp.Or(cmp.Compare(sizes[b], sizes[a]), cmp.Compare(a.From, b.From))
	})
	runs := make([]*run, min(len(largest), windowsAtOnce))
	for i := range runs {
		runs[i] = &run{window: largest[i]}
	}
	if len(largest) > len(runs) {
		runs[len(runs)-1].window = Span{}
	}
	for _, b := range blocks {
		r := runs[len(runs)-1]
		if i := slices.Index(largest[:len(runs)], windowOf(b.Last, width)); i >= 0 {
			r = runs[i]
		}
		r.blocks, r.bytes = append(r.blocks, b), r.bytes+int64(b.Size)+entryBytes
	}
	return runs
}

const (
	// mergeLeast is how many neighbours make a merge while their window is written, mergeMost
	// how many one takes.
	mergeLeast = 6
	mergeMost  = 32
	// smallFile is what smaller files count as: they are not worth tiers.
	smallFile = 256 << 10
	// coldAfter is after how many files that were made for others a window counts as complete.
	coldAfter = 64
)

// chooseMerge picks files to become one of at most limit bytes; nil if none should. They are of one
// window and neighbours in age, so rows that came in order stay in order. newest is the highest
// number that a file has.
func chooseMerge(files []*file, limit int64, newest uint64) (best []*file) {
	files = slices.SortedFunc(slices.Values(files), func(a, b *file) int {
		return cmp.Or(cmp.Compare(a.window.From, b.window.From), cmp.Compare(a.window.To, b.window.To), byAge(a, b))
	})
	for len(files) > 0 {
		n, cold := 0, true
		for ; n < len(files) && files[n].window == files[0].window; n++ {
			cold = cold && files[n].number+coldAfter <= newest
		}
		for i := range n {
			if some := worthMerging(files[i:min(n, i+mergeMost)], limit, cold); len(some) > len(best) {
				best = some
			}
		}
		files = files[n:]
	}
	return best
}

func byAge(a, b *file) int {
	return cmp.Or(cmp.Compare(a.born, b.born), cmp.Compare(a.number, b.number))
}

// worthMerging is the longest start of some files that is worth a merge. Each byte gets into a
// file four times as large, which bounds how often it is written; in a complete window, where it
// is the last time, a third larger is enough.
func worthMerging(files []*file, limit int64, cold bool) (some []*file) {
	var bytes, sum, largest int64
	for i, f := range files {
		if bytes += f.size; bytes > limit || f.damaged.Load() {
			break
		}
		sum, largest = sum+max(f.size, smallFile), max(largest, f.size, smallFile)
		if i+1 >= mergeLeast && 4*largest <= sum || cold && 4*largest <= 3*sum {
			some = files[:i+1]
		}
	}
	return some
}

// worthSweeping reports whether a file is to be written again without so much garbage.
func worthSweeping(size, garbage int64, tight bool) bool {
	return 4*garbage >= size || tight && 100*garbage >= size
}

// Share is about how many bytes of a block are of rows in a span.
func (b *Block) Share(span Span) int {
	if !span.meets(b.First, b.Last) {
		return 0
	}
	inside := uint64(min(b.Last, span.To-1) - max(b.First, span.From))
	return int(float64(b.Size) * ((float64(inside) + 1) / (float64(uint64(b.Last-b.First)) + 1)))
}
