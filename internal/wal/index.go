package wal

import (
	"slices"
	"sort"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file implements the in-memory index that maps a group's entries to their locations in the
// segments. An extent covers neighbouring entries of one term, and a run lists consecutive extents
// in one segment. Log.mu guards the index of each group. Recovery rebuilds the indexes from the
// segments, using one segmentIndex for each.
//
// For example, a group whose term changed at entry 6, and whose log continues in a second segment
// (WAL file) at entry 10, has two runs and three extents:
//
//	run in segment 3: [1..5, term 1] [6..9, term 2]
//	run in segment 4: [10..12, term 2]

// spanTarget limits the byte range that one extent covers. It is a trade-off: reading one entry
// reads the whole range, and each extent takes 32 bytes of memory.
const spanTarget = 16 << 10

// extent locates consecutive entries of one term in one segment. Records of other groups may lie
// between their records. The first and last record may also hold entries outside the extent.
type extent struct {
	first id.Index
	term  id.Term
	off   uint32 // offset of the first record, in units of recordAlign
	span  uint32 // bytes from off to the end of the last record
	bytes uint32 // bytes in the span that belong to this group
	count uint32 // number of entries
}

func (e *extent) end() id.Index { return e.first + id.Index(e.count) }
func (e *extent) offset() int64 { return int64(e.off) * recordAlign }

// run is a sequence of extents in one segment.
type run struct {
	seg     *segment
	extents []extent
}

func (r *run) first() id.Index { return r.extents[0].first }
func (r *run) end() id.Index   { return r.extents[len(r.extents)-1].end() }

// entryIndex locates the entries of one group. Runs and extents are in log order and contiguous,
// except while recovery reads an old segment.
//
// It also maintains segment.live, the number of bytes of a segment that are still needed.
type entryIndex struct {
	runs  []run
	bytes int64 // total of all extents
	// sealed makes add start a new extent instead of growing the last one. It is set by truncation,
	// relocation and recovery, after which the last extent's record may hold obsolete entries.
	sealed bool
}

// addLiveBytes adds bytes, which may be negative, to the live bytes of seg and x.
func (x *entryIndex) addLiveBytes(seg *segment, bytes int64) {
	seg.live += bytes
	x.bytes += bytes
}

// compactableIndex returns the last entry that can be discarded while keeping keep bytes of entries, or zero.
// Its cost is proportional to the number of discardable extents.
func (x *entryIndex) compactableIndex(keep int64) id.Index {
	var last id.Index
	left := x.bytes
	for i := range x.runs {
		for j := range x.runs[i].extents {
			e := &x.runs[i].extents[j]
			left -= int64(e.bytes)
			if left < keep {
				return last
			}
			last = e.end() - 1
		}
	}
	return last
}

// lastIn returns the last entry that is in a matching segment, or zero.
func (x *entryIndex) lastIn(matches func(*segment) bool) id.Index {
	for _, r := range slices.Backward(x.runs) {
		if matches(r.seg) {
			return r.end() - 1
		}
	}
	return 0
}

// tail returns a run for each extent of the entries after an index, or nil if they take more than maxBytes.
func (x *entryIndex) tail(after id.Index, maxBytes int64) (runs []run) {
	for at := after + 1; ; {
		seg, e := x.at(at)
		if e == nil {
			return runs
		}
		part := e.slice(at, e.end())
		maxBytes -= int64(part.bytes)
		if maxBytes < 0 {
			return nil
		}
		runs, at = append(runs, run{seg, []extent{part}}), e.end()
	}
}

// add appends the entries of b, whose record has the given offset and size in seg. It extends the
// last extent if b continues it in the same term and the span stays within spanTarget.
//
// slabStart is the segment offset of the memory buffer (slab) that holds the record. An extent that
// begins before it is not extended, so that a cached extent can be read from a single buffer.
func (x *entryIndex) add(seg *segment, b *entryBlock, off, bytes, slabStart int64) {
	x.addLiveBytes(seg, bytes)
	if n := len(x.runs); n > 0 && x.runs[n-1].seg == seg {
		r := &x.runs[n-1]
		e := &r.extents[len(r.extents)-1]
		span := off + bytes - e.offset()
		continues := !x.sealed && e.term == b.term && e.end() == b.first
		sameSlab := e.offset() >= slabStart
		if continues && sameSlab && span <= spanTarget {
			e.span = uint32(span)
			e.bytes += uint32(bytes)
			e.count += b.count
			return
		}
		r.extents = append(r.extents, newExtent(b, off, bytes))
	} else {
		x.runs = append(x.runs, run{seg: seg, extents: []extent{newExtent(b, off, bytes)}})
	}
	x.sealed = false
}

func newExtent(b *entryBlock, off, bytes int64) extent {
	return extent{
		first: b.first, term: b.term, count: b.count,
		off: uint32(off / recordAlign), span: uint32(bytes), bytes: uint32(bytes),
	}
}

// truncate removes the entries at and after index.
func (x *entryIndex) truncate(index id.Index) {
	for n := len(x.runs); n > 0; n = len(x.runs) {
		r := &x.runs[n-1]
		for m := len(r.extents); m > 0; m = len(r.extents) {
			e := &r.extents[m-1]
			if e.end() <= index {
				return
			}
			x.sealed = true
			if e.first < index {
				e.count = uint32(index - e.first)
				return
			}
			x.addLiveBytes(r.seg, -int64(e.bytes))
			r.extents = r.extents[:m-1]
		}
		x.runs[n-1] = run{}
		x.runs = x.runs[:n-1]
	}
}

// compact removes the entries up to and including index.
func (x *entryIndex) compact(index id.Index) {
	for len(x.runs) > 0 {
		r := &x.runs[0]
		for len(r.extents) > 0 && r.extents[0].end() <= index+1 {
			x.addLiveBytes(r.seg, -int64(r.extents[0].bytes))
			r.extents = r.extents[1:]
		}
		if len(r.extents) > 0 {
			if e := &r.extents[0]; e.first <= index {
				x.addLiveBytes(r.seg, -int64(e.bytes))
				*e = e.slice(index+1, e.end())
				x.addLiveBytes(r.seg, int64(e.bytes))
			}
			return
		}
		x.runs = slices.Delete(x.runs, 0, 1)
	}
}

// clear removes all entries.
func (x *entryIndex) clear() {
	for _, r := range x.runs {
		for i := range r.extents {
			x.addLiveBytes(r.seg, -int64(r.extents[i].bytes))
		}
	}
	*x = entryIndex{}
}

// find returns the run and the extent that hold index.
func (x *entryIndex) find(index id.Index) (r, e int, ok bool) {
	r = sort.Search(len(x.runs), func(i int) bool { return x.runs[i].end() > index })
	if r == len(x.runs) || x.runs[r].first() > index {
		return 0, 0, false
	}
	extents := x.runs[r].extents
	e = sort.Search(len(extents), func(i int) bool { return extents[i].end() > index })
	return r, e, extents[e].first <= index
}

// at returns the extent that holds index and the segment it is in.
func (x *entryIndex) at(index id.Index) (*segment, *extent) {
	r, e, ok := x.find(index)
	if !ok {
		return nil, nil
	}
	return x.runs[r].seg, &x.runs[r].extents[e]
}

// slice returns e restricted to the entries in [lo, hi). The index does not know the sizes of single
// entries, so off and span stay the same, and bytes is estimated in proportion to the count.
func (e *extent) slice(lo, hi id.Index) extent {
	p := *e
	p.first, p.count = lo, uint32(hi-lo)
	p.bytes = uint32(uint64(e.bytes) * uint64(p.count) / uint64(e.count))
	return p
}

// relocate records that the entries of b have moved to offset off in seg. The locations of other
// entries are unchanged.
//
// It replaces the runs that overlap b with up to three runs. For example, if entries
// 4 to 6 move from segment A to segment B:
//
//	before  A[1..9]
//	after   A[1..3]  B[4..6]  A[7..9]
//	        left     middle   right
func (x *entryIndex) relocate(seg *segment, b *entryBlock, off, bytes int64) {
	end := b.last() + 1
	i := sort.Search(len(x.runs), func(i int) bool { return x.runs[i].end() > b.first })

	var left, middle, right run
	nextRun, nextExtent := i, 0 // x.runs[nextRun].extents[nextExtent] is the next extent to examine
	if i < len(x.runs) {
		extents := x.runs[i].extents
		nextExtent = sort.Search(len(extents), func(j int) bool { return extents[j].end() > b.first })
		left = run{seg: x.runs[i].seg, extents: extents[:nextExtent:nextExtent]}
	}

	// Remove the extents that overlap b, but keep their parts before and after it.
	for nextRun < len(x.runs) && x.runs[nextRun].extents[nextExtent].first < end {
		r := &x.runs[nextRun]
		e := r.extents[nextExtent]
		x.addLiveBytes(r.seg, -int64(e.bytes))
		if e.first < b.first {
			p := e.slice(e.first, b.first)
			x.addLiveBytes(r.seg, int64(p.bytes))
			left.extents = append(left.extents, p)
		}
		if e.end() > end {
			p := e.slice(end, e.end())
			x.addLiveBytes(r.seg, int64(p.bytes))
			right = run{seg: r.seg, extents: []extent{p}}
		}
		nextExtent++
		if nextExtent == len(r.extents) {
			nextRun, nextExtent = nextRun+1, 0
		}
	}

	// If the loop stopped within a run, the rest of that run goes to the right.
	if nextRun < len(x.runs) && (nextExtent > 0 || nextRun == i) {
		right = run{seg: x.runs[nextRun].seg, extents: append(right.extents, x.runs[nextRun].extents[nextExtent:]...)}
		nextRun++
	}

	x.addLiveBytes(seg, bytes)
	middle = run{seg: seg, extents: []extent{newExtent(b, off, bytes)}}
	// If the preceding run is already in seg, extend it instead of adding a run.
	if i > 0 && len(left.extents) == 0 && x.runs[i-1].seg == seg {
		x.runs[i-1].extents = append(x.runs[i-1].extents, middle.extents[0])
		middle.extents = nil
	}

	replacement := slices.DeleteFunc([]run{left, middle, right}, func(r run) bool { return len(r.extents) == 0 })
	x.runs = slices.Replace(x.runs, i, nextRun, replacement...)
	x.sealed = true
}

// between returns the extents of the entries in [lo, hi], and reports whether all were found. Missing
// entries get an extent without a term or a location.
func (x *entryIndex) between(lo, hi id.Index) (out []extent, complete bool) {
	complete = true
	missingBefore := func(end id.Index) {
		if lo < end {
			out = append(out, extent{first: lo, count: uint32(end - lo)})
			complete = false
		}
	}

	for i := range x.runs {
		for _, e := range x.runs[i].extents {
			first, end := max(e.first, lo), min(e.end(), hi+1)
			if first < end {
				missingBefore(first)
				out = append(out, e.slice(first, end))
				lo = end
			}
		}
	}
	missingBefore(hi + 1)
	return out, complete
}

// segmentIndex locates the entries in one segment, ignoring all other segments.
type segmentIndex struct {
	scratch segment // placeholder, so that indexing does not change the real segment's live bytes
	groups  map[id.Group]*entryIndex
}

func (x *segmentIndex) of(g id.Group) *entryIndex {
	if x.groups == nil {
		x.groups = make(map[id.Group]*entryIndex)
	}
	if x.groups[g] == nil {
		x.groups[g] = new(entryIndex)
	}
	return x.groups[g]
}

// replay indexes the record at p. A drop or a restart of the log clears the group's index. Entries
// copied from an older segment change only their location. Appended entries replace all entries
// from their first index on, as in Raft.
func (x *segmentIndex) replay(rec record, p location) error {
	if rec.kind != kindChange && rec.kind != kindCopied {
		return nil
	}
	c, err := parseChange(rec)
	if err != nil {
		return err
	}

	index := x.of(rec.group)
	if c.flags&(hasDrop|hasStart) != 0 {
		index.clear()
	}
	if c.flags&hasEntries == 0 {
		return nil
	}

	if rec.kind == kindCopied {
		index.relocate(&x.scratch, &c.entries, p.off, p.bytes)
		return nil
	}
	index.truncate(c.entries.first)
	index.add(&x.scratch, &c.entries, p.off, p.bytes, 0)
	return nil
}
