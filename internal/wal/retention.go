package wal

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file bounds the log that all groups together retain for other hosts. A segment is freed only as a
// whole, so the bound is a segment number, the horizon. CompactableIndex offers the entries before the
// horizon for compaction. The caller still decides whether to compact them.

const (
	// minRetainedSegments older segments are within any limit, so that a replica that lags briefly can
	// catch up from the log.
	minRetainedSegments = 3
	// maxRetainedExtents limits the in-memory index of the retained segments to 64 MiB. It binds if many
	// groups interleave small entries.
	maxRetainedExtents = 2 << 20
)

// RetainedBytes returns the size of the segments before the active one that the log still needs.
func (l *Log) RetainedBytes() (bytes uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.mu.older {
		bytes += uint64(s.size)
	}
	return bytes
}

// LimitRetention moves the horizon, so that the segments from there to the active one take at most
// limitBytes. Call it regularly. It does no I/O.
func (l *Log) LimitRetention(limitBytes uint64) { l.limitRetention(limitBytes, maxRetainedExtents) }

func (l *Log) limitRetention(limitBytes uint64, limitExtents int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	extentsIn := map[*segment]int{}
	for _, g := range l.mu.groups {
		for _, r := range g.index.runs {
			extentsIn[r.seg] += len(r.extents)
		}
	}
	l.mu.horizon = 0
	var segments, extents int
	var bytes uint64
	for _, s := range slices.Backward(l.mu.older) {
		if s.live == 0 { // the next rollover frees it
			continue
		}
		segments++
		bytes += uint64(s.size)
		extents += extentsIn[s]
		exceeded := bytes > limitBytes || extents > limitExtents
		if exceeded && segments > minRetainedSegments {
			l.mu.horizon = s.number + 1
			return
		}
	}
}

// lastBefore returns the last entry that is in a segment with a number below horizon, or zero.
func (x *entryIndex) lastBefore(horizon uint64) id.Index {
	for _, r := range slices.Backward(x.runs) {
		if r.seg.number < horizon {
			return r.end() - 1
		}
	}
	return 0
}
