package wal

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// All groups share the segments (WAL files), so a few entries of an idle group can keep a whole
// segment on disk. This file copies such live (still needed) entries into the active segment, so that
// Maintain can free the old one. Open uses the same code to rewrite entries that may not be durable.
//
// The unit of copying is an extent, a range of one group's entries (index.go). Log.mu guards the
// index, and is released while an extent is read.
//
// Invariant: a copy changes only the location of entries. Each extent is looked up again before it
// is rewritten, so entries that were compacted or replaced during the read do not reappear.

// nearlyEmptyDivisor bounds the bytes copied per byte freed: the entries of a segment are copied
// forward only if they take at most 1/nearlyEmptyDivisor of it.
const nearlyEmptyDivisor = 8

// copyOldForward copies the entries of a nearly empty older segment forward, so that idle groups do not
// pin segments. A single older segment is left alone, unless it is damaged.
// It reports whether it read all entries of a segment. It picks the one with the fewest live bytes, and
// starts only if the active segment has space for twice that amount.
func (l *Log) copyOldForward() bool {
	l.mu.Lock()
	var from *segment
	for _, s := range l.mu.older {
		unwanted := len(l.mu.older) >= 2 || s.damaged()
		nearlyEmpty := s.live > 0 && s.live <= l.opt.SegmentBytes/nearlyEmptyDivisor
		if unwanted && nearlyEmpty && (from == nil || s.live < from.live) {
			from = s
		}
	}
	// A copy never causes a rollover, so it must fit in the active segment.
	if from == nil || !l.fitsLocked(2*from.live+commitSize) {
		l.mu.Unlock()
		return false
	}

	list := l.extentsInLocked(from, 0)
	from.pins++
	l.mu.Unlock()

	err := l.copyForward(from, list, false)
	l.unpin(from)
	return err == nil
}

// maxTailBytes limits what copyTailsForward copies for one group. It holds the entries of 400 elections.
const maxTailBytes = 16 << 10

// copyTailsForward moves the entries after each group's checkpoint to the active segment, if they are few.
// No checkpoint covers the elections of an idle group, so their segment could otherwise never be lost (damage.go).
func (l *Log) copyTailsForward() {
	l.mu.Lock()
	older := slices.Clone(l.mu.older)
	if len(older) == 0 {
		l.mu.Unlock()
		return
	}

	// The share of each group is limited so that all tails together leave a segment nearly empty.
	limit := min(maxTailBytes, l.opt.SegmentBytes/nearlyEmptyDivisor/int64(len(l.mu.groups)+1))
	tails := map[*segment][]groupExtent{}
	for _, g := range l.groupsLocked() {
		for _, r := range g.index.tail(g.checkpoint, limit) {
			tails[r.seg] = append(tails[r.seg], groupExtent{g.id, r.extents[0]})
		}
	}
	l.mu.Unlock()

	for _, s := range older { // only this goroutine recycles segments, so they need no pins
		_ = l.copyForward(s, tails[s], false) // TakeDamage reports its error
	}
}

// groupExtent is an extent with its group.
type groupExtent struct {
	group  id.Group
	extent extent
}

// extentsInLocked lists the extents in s that reach beyond the offset after.
func (l *Log) extentsInLocked(s *segment, after int64) []groupExtent {
	var list []groupExtent
	for _, g := range l.groupsLocked() {
		for i := range g.index.runs {
			if g.index.runs[i].seg != s {
				continue
			}
			for _, e := range g.index.runs[i].extents {
				if e.offset()+int64(e.span) > after {
					list = append(list, groupExtent{group: g.id, extent: e})
				}
			}
		}
	}
	return list
}

// copyForward copies the listed extents that are still live from the segment from to the active one.
// If all is false (Maintain), it skips those that do not fit there. Open sets all.
//
// It returns a *DamageError if an extent is unreadable. Maintain then only tries again: TakeDamage reports
// the damage, and the next checkpoint may cover those entries.
func (l *Log) copyForward(from *segment, list []groupExtent, all bool) (damage error) {
	for _, w := range list {
		entries, err := l.readSpan(nil, from, w.group, w.extent)
		if err != nil {
			damage = err
			continue
		}

		l.mu.Lock()
		if all || l.fitsLocked(int64(w.extent.span)+commitSize) {
			l.copyForwardLocked(from, &w, entries)
		}
		l.mu.Unlock()
	}
	return damage
}

// copyForwardLocked rewrites those of entries that are still located in w.
func (l *Log) copyForwardLocked(from *segment, w *groupExtent, entries []Entry) {
	g := l.mu.groups[w.group]
	if g == nil {
		return
	}

	seg, e := g.index.at(max(w.extent.first, g.start.Index+1))
	if seg != from || e.off != w.extent.off || e.first >= w.extent.end() {
		return // compacted or replaced in the meantime
	}

	first, end := max(e.first, w.extent.first), min(e.end(), w.extent.end())
	entries = entries[first-w.extent.first : end-w.extent.first]
	b := entryBlock{first: first, term: e.term, count: uint32(len(entries)), list: entries}
	c := change{flags: hasEntries, entries: b}

	dst, p := l.allocInActiveLocked(recordSize(c.size()))
	sealRecord(c.append(dst), p.seg.salt, p.off, kindCopied, c.flags, g.id)
	l.mu.tail.hasRecords = true
	g.index.relocate(p.seg, &b, p.off, p.bytes)
}
