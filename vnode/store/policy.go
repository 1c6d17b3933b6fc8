package store

import (
	"cmp"
	"maps"
	"math"
	"slices"
)

// This file decides which blocks a flush writes to which file, and which files are worth
// compacting. Time is divided into windows of equal width. A file normally holds one window, so
// that expired rows can be removed as whole files. Within a window, compaction is size-tiered. The
// functions do no I/O and change no shared state.

// WindowOf returns the time window that contains ts.
func WindowOf(ts, width int64) Span {
	from := ts - (ts%width+width)%width // rounds down for a negative ts too
	return Span{From: from, To: min(from, math.MaxInt64-width) + width}
}

// maxFilesPerFlush limits the number of files per flush, because each costs a sync. If a bulk load
// spans more windows, the smaller ones share a file. When its rows expire, compaction rewrites that
// file instead of removing it.
const maxFilesPerFlush = 8

// intoWindows assigns blocks to files by the window of their last timestamp, preserving their order.
// If there are more than maxFilesPerFlush windows, the last file takes all the smallest ones, and its
// window is the zero Span.
func intoWindows(blocks []*Block, width int64) []*plannedFile {
	sizes := map[Span]int{}
	for _, b := range blocks {
		sizes[WindowOf(b.Last, width)] += b.Size
	}
	largest := slices.SortedFunc(maps.Keys(sizes), func(a, b Span) int {
		return cmp.Or(cmp.Compare(sizes[b], sizes[a]), cmp.Compare(a.From, b.From))
	})
	planned := make([]*plannedFile, min(len(largest), maxFilesPerFlush))
	for i := range planned {
		planned[i] = &plannedFile{window: largest[i]}
	}
	if len(largest) > len(planned) {
		planned[len(planned)-1].window = Span{}
	}
	for _, b := range blocks {
		r := planned[len(planned)-1]
		if i := slices.Index(largest[:len(planned)], WindowOf(b.Last, width)); i >= 0 {
			r = planned[i]
		}
		r.blocks, r.bytes = append(r.blocks, b), r.bytes+int64(b.Size)+entryBytes
	}
	return planned
}

const (
	// minMergeFiles is the minimum number of files in a merge while their window is still written.
	// maxMergeFiles is the maximum number of files in any merge.
	minMergeFiles = 6
	maxMergeFiles = 32
	// smallFile is the least size that worthMerging counts for a file when it compares sizes. All
	// smaller files thus count as equal, and are merged however much their real sizes differ.
	smallFile = 256 << 10
	// coldAfter is how far the store's file numbers must advance past a window's newest file before
	// the window is cold: no more writes to it are expected. Key-value record files take numbers too.
	coldAfter = 64
)

// chooseMerge picks files to merge into one of at most limit bytes, or returns nil. The files
// belong to one window and are consecutive in age, so rows that arrived in order stay in order.
// newest is the highest file number.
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
			if some := worthMerging(files[i:min(n, i+maxMergeFiles)], limit, cold); len(some) > len(best) {
				best = some
			}
		}
		files = files[n:]
	}
	return best
}

// byAge orders files by the oldest flush whose rows they hold.
func byAge(a, b *file) int {
	return cmp.Or(cmp.Compare(a.firstNumber, b.firstNumber), cmp.Compare(a.number, b.number))
}

// worthMerging returns the longest prefix of files that is worth merging. It stops at a damaged file,
// or at limit bytes. The inputs together must be four times as large as the largest of them, which
// bounds write amplification. In a cold window this is the last merge, so 4/3 as large is enough.
// Files with overlapping blocks are also worth it once readers have merged as many bytes as they have.
func worthMerging(files []*file, limit int64, cold bool) (some []*file) {
	var bytes, sum, largest int64 // sum and largest count each file as at least smallFile
	var overlapBytes int64
	for i, f := range files {
		bytes += f.size
		if bytes > limit || f.damaged.Load() {
			break
		}
		sum, largest = sum+max(f.size, smallFile), max(largest, f.size, smallFile)
		if i+1 >= minMergeFiles && 4*largest <= sum || cold && 4*largest <= 3*sum {
			some = files[:i+1]
		}
		overlapBytes += f.overlapBytes.Load()
		bothEndsOverlap := i > 0 && files[0].overlapBytes.Load() > 0 && f.overlapBytes.Load() > 0
		if bothEndsOverlap && overlapBytes >= bytes {
			some = files[:i+1]
		}
	}
	return some
}

// worthRewriting reports whether a file has enough garbage to be rewritten: 25% of its size, or 1% if
// disk space is low.
func worthRewriting(size, garbage int64, lowSpace bool) bool {
	return 4*garbage >= size || lowSpace && 100*garbage >= size
}
