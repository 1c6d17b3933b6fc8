package wal

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// This file lists the invariants of a Log's memory. Those of its files hold only if they survive a
// crash, so TestCrash and test/sim check them by reopening the log.

// CheckInvariants returns an error for the first invariant that l violates, or nil if l is poisoned or
// closed. Only tests and simulators call it. It does no I/O, and must not run concurrently with Maintain.
func (l *Log) CheckInvariants() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.err != nil {
		return nil //nolint:nilerr // the failure may have interrupted any change
	}

	live := map[*segment]int64{}
	for _, g := range l.mu.groups {
		if err := g.checkIndex(live); err != nil {
			return fmt.Errorf("group %d: %w", g.id, err)
		}
	}
	return cmp.Or(l.checkSegmentsLocked(live), l.checkBatchesLocked(), l.checkSlabsLocked())
}

// checkIndex checks that the index holds exactly the entries start+1 to last. It adds their bytes to live.
func (g *group) checkIndex(live map[*segment]int64) error {
	last := g.start.Index
	var total int64
	for _, r := range g.index.runs {
		var bytes int64
		for i := range r.extents {
			e := &r.extents[i]
			if e.first != last+1 || e.count == 0 {
				return fmt.Errorf("an extent of %d entries from %d follows entry %d", e.count, e.first, last)
			}
			last = e.end() - 1
			bytes += int64(e.bytes)
		}
		live[r.seg] += bytes
		total += bytes
	}

	switch {
	case last != g.last.Index:
		return fmt.Errorf("the index ends at entry %d, but the log at %d", last, g.last.Index)
	case total != g.index.bytes:
		return fmt.Errorf("extents of %d bytes are counted as %d", total, g.index.bytes)
	}
	return nil
}

// checkSegmentsLocked checks that no entry is in a segment of the pool, which may be overwritten, and that
// the others count their live bytes exactly: a segment enters the pool when its count is zero.
func (l *Log) checkSegmentsLocked(live map[*segment]int64) error {
	for s := range live {
		if s != l.mu.active && !slices.Contains(l.mu.older, s) {
			return fmt.Errorf("segment %d has entries, but has left the log", s.number)
		}
	}

	for _, s := range append([]*segment{l.mu.active}, l.mu.older...) {
		if s.live != live[s] {
			return fmt.Errorf("segment %d has %d live bytes, but counts %d", s.number, live[s], s.live)
		}
	}
	return nil
}

// checkBatchesLocked checks the order of the batch numbers, and that the marker names a durable summary.
func (l *Log) checkBatchesLocked() error {
	t := &l.mu.tail
	if t.lastDurableData > t.durable || t.durable > t.written || t.written >= t.seq {
		return fmt.Errorf("batches are out of order: data %d, durable %d, written %d, current %d",
			t.lastDurableData, t.durable, t.written, t.seq)
	}

	lastSummary := l.mu.active.number
	if t.durable < t.first {
		lastSummary--
	}
	if l.marker.segment > lastSummary {
		return fmt.Errorf("the marker names segment %d, whose summary is not durable", l.marker.segment)
	}
	return nil
}

// checkSlabsLocked checks that the slabs have no gaps, and that only one segment has unsynced writes.
func (l *Log) checkSlabsLocked() error {
	t := &l.mu.tail
	allDurable := t.durable == t.seq-1 && !t.hasRecords
	for i, s := range t.slabs {
		end := s.seg.end
		if i+1 < len(t.slabs) && t.slabs[i+1].seg == s.seg {
			end = t.slabs[i+1].off
		}

		switch {
		case s.synced == len(s.buf): // only a cache; its segment may have been recycled
		case allDurable:
			return errors.New("all batches are durable, but a slab is not")
		case s.off+int64(len(s.buf)) != end:
			return fmt.Errorf("the bytes of segment %d before offset %d are neither in memory nor durable", s.seg.number, end)
		case s.written > s.synced && s.seg != t.dirty:
			return fmt.Errorf("segment %d has writes that the next Sync will miss", s.seg.number)
		}
	}
	return nil
}
