package wal

import (
	"fmt"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file reads entries, from any goroutine. A read finds an extent (index.go) under Log.mu: the
// byte range of a segment file that holds consecutive entries of one group. It pins the segment, so
// that Maintain cannot recycle it. It then decodes the bytes without the lock, from the file or from
// a slab (tail.go), a buffer of recently written bytes.
//
// An I/O error or a bad checksum marks the segment as damaged (damage.go).

// Term returns the term of an entry, or of the position after which the log
// starts, without I/O.
func (l *Log) Term(g id.Group, index id.Index) (id.Term, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.err != nil {
		return 0, l.mu.err
	}
	state := l.mu.groups[g]
	switch {
	case state == nil:
		return 0, ErrNoGroup
	case index < state.start.Index:
		return 0, ErrCompacted
	case index > state.last.Index:
		return 0, ErrBeyondEnd
	}
	return state.term(index), nil
}

// CompactableIndex returns the last entry of a group that can be compacted while keeping keepBytes bytes of
// its log, or zero if there is none. Groups share the segments, so it also offers the entries in those
// segments that are followed by keepBytes bytes of any groups, and by at least a segment. It does no I/O.
func (l *Log) CompactableIndex(g id.Group, keepBytes uint64) id.Index {
	l.mu.Lock()
	defer l.mu.Unlock()
	state := l.mu.groups[g]
	if state == nil || keepBytes > math.MaxInt64 {
		return 0
	}

	oldestKept, kept := l.mu.active, l.mu.active.end
	for _, s := range slices.Backward(l.mu.older) {
		if kept < max(int64(keepBytes), l.opt.SegmentBytes) {
			oldestKept = s
			kept += s.end
		}
	}

	tooOld := state.index.lastIn(func(s *segment) bool { return s.number < oldestKept.number })
	return max(state.index.compactableIndex(int64(keepBytes)), tooOld)
}

// Entries returns a group's entries in [lo, hi), limited to maxBytes bytes of data. It returns the
// first entry even if that exceeds the limit. The data must not be modified.
func (l *Log) Entries(g id.Group, lo, hi id.Index, maxBytes uint64) ([]Entry, error) {
	var out []Entry
	var bytes uint64
	for at := lo; at < hi; at = lo + id.Index(len(out)) {
		before := len(out)
		var err error
		if out, err = l.readExtent(g, at, hi, out); err != nil {
			return nil, err
		}

		for i := before; i < len(out); i++ {
			bytes += uint64(len(out[i].Data))
			if bytes > maxBytes && i > 0 {
				return out[:i], nil
			}
		}
		if bytes >= maxBytes {
			break
		}
	}
	return out, nil
}

// readExtent appends the entries from lo on, up to hi-1 or the end of the
// extent that holds lo.
func (l *Log) readExtent(g id.Group, lo, hi id.Index, out []Entry) ([]Entry, error) {
	l.mu.Lock()
	if err := l.checkRangeLocked(g, lo, hi); err != nil {
		l.mu.Unlock()
		return nil, err
	}

	seg, found := l.mu.groups[g].index.at(lo)
	e := *found // copied, because the index may change after Unlock
	seg.pins++
	l.mu.Unlock()
	defer l.unpin(seg)

	out, err := l.readSpan(out, seg, g, e.slice(lo, min(hi, e.end())))
	if err != nil {
		return nil, l.readFailed(g, lo, err)
	}
	return out, nil
}

func (l *Log) checkRangeLocked(g id.Group, lo, hi id.Index) error {
	state := l.mu.groups[g]
	switch {
	case l.mu.err != nil:
		return l.mu.err
	case state == nil:
		return ErrNoGroup
	case lo <= state.start.Index:
		return ErrCompacted
	case hi > state.last.Index+1:
		return ErrBeyondEnd
	}
	return nil
}

func (l *Log) unpin(s *segment) {
	l.mu.Lock()
	s.pins--
	l.mu.Unlock()
}

// cachedLocked returns the bytes of e if they are in memory, or nil. An extent never crosses a
// slab boundary, so it is cached entirely or not at all.
func (l *Log) cachedLocked(seg *segment, e *extent) []byte {
	slabs := l.mu.tail.slabs
	for i := len(slabs) - 1; i >= 0; i-- {
		if s := slabs[i]; s.seg == seg && s.off <= e.offset() {
			from := e.offset() - s.off
			if to := from + int64(e.span); to <= int64(len(s.buf)) {
				return s.buf[from:to:to]
			}
			return nil
		}
	}
	return nil
}

// readSpan appends the entries of e to out, or returns a *DamageError. The caller has pinned seg.
func (l *Log) readSpan(out []Entry, seg *segment, g id.Group, e extent) ([]Entry, error) {
	l.mu.Lock()
	b := l.cachedLocked(seg, &e)
	l.mu.Unlock()

	var unreadable []int64
	var err error
	if b == nil {
		b = make([]byte, e.span)
		unreadable, err = seg.read(b, e.offset())
	}
	if len(unreadable) > 0 {
		l.markDamaged(seg, unreadable[0], errUnreadable)
	}

	if err == nil {
		out, err = l.collectSpan(out, b, seg, g, e)
	}
	if err != nil {
		l.markDamaged(seg, e.offset(), err)
		return nil, seg.damage
	}
	return out, nil
}

// collectSpan appends the entries of e to out. b holds the bytes of e, and the entries' data aliases it.
// It skips damaged records, because they may belong to other groups or hold only compacted entries.
func (l *Log) collectSpan(out []Entry, b []byte, seg *segment, g id.Group, e extent) ([]Entry, error) {
	for at, next := 0, e.first; next < e.end(); {
		if at == len(b) {
			return nil, fmt.Errorf("entry %d of group %d is missing", next, g)
		}

		off := e.offset() + int64(at)
		rec, size, err := parseRecord(b[at:], seg.salt, off)
		if err != nil {
			l.markDamaged(seg, off, err)
			at += nextHeader(b[at:])
			continue
		}
		at += size

		if !rec.hasEntriesOf(g) {
			continue
		}
		c, err := parseChange(rec)
		if err != nil {
			return nil, err
		}
		if c.entries.first > next || c.entries.last() < next || c.entries.term != e.term {
			continue // same group, but other entries
		}

		if out, err = c.entries.collect(out, next, e.end()); err != nil {
			return nil, err
		}
		next = c.entries.last() + 1
	}
	return out, nil
}
