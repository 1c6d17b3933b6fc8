package wal

import "github.com/tarbitrator/tarbitrator/internal/id"

// Pinned is how many bytes of the log stay on the disk for the entries of a group behind after. It never
// rises with after, and does no I/O.
//
// Groups share segments, and a segment goes as a whole. So each counts from the first of these entries to
// its end, whoever wrote that. In a nearly empty one only the entries count: they are carried out of it.
func (l *Log) Pinned(g id.Group, after id.Index) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	state := l.mu.groups[g]
	if state == nil {
		return 0
	}
	first, skip, ok := state.index.find(max(after, state.start.Index) + 1)
	if !ok {
		return 0
	}
	pinned := map[*segment]int64{} // entries that were carried make several runs in one
	for _, r := range state.index.runs[first:] {
		extents := r.extents[skip:]
		if skip = 0; r.seg.live > l.opt.SegmentBytes/nearlyEmpty {
			pinned[r.seg] = max(pinned[r.seg], r.seg.end-extents[0].offset())
			continue
		}
		for _, e := range extents {
			pinned[r.seg] += int64(e.part(max(e.first, after+1), e.end()).bytes)
		}
	}
	var bytes uint64
	for _, n := range pinned {
		bytes += uint64(n)
	}
	return bytes
}
