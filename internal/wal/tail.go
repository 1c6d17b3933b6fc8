package wal

import "fmt"

// This file implements the write path: it buffers records in slabs, switches to the next segment (a
// rollover), and writes and syncs the slabs. A batch is the records up to a commit mark, which a
// Flush or a rollover appends. Batches are numbered in order. Log.mu guards the tail; Flush and
// Sync release it during I/O.
//
// A segment is one file of the log. Records go to the active segment, which starts with a summary
// of all groups. A spare is a segment that was prepared in advance for a rollover.
//
// Invariant: a slab stays in memory until it is durable, and only one segment has unsynced writes.

// slabBytes is the usual capacity of a slab: large enough that few records start a new one, and
// small enough that an idle log holds little memory. If segments are smaller, their size is used.
const slabBytes = 256 << 10

// slab is an in-memory byte range of a segment. Bytes below len(buf) never change, so they can be
// read and written to disk without the lock.
type slab struct {
	seg     *segment
	off     int64  // segment offset of buf[0]
	buf     []byte // never grows beyond its capacity
	written int    // bytes written to the file
	synced  int    // bytes that are durable
}

// tail is the in-memory end of the log: all data that is not yet durable, and a cache of recent
// durable data.
//
// Appends go into batch seq. Flush advances written, and Sync then advances durable to it.
// An empty batch is a commit mark alone; an idle host writes one to check that its disk responds.
//
// Invariant after Open: lastDurableData <= durable <= written < seq.
type tail struct {
	slabs          []*slab // in the order of the log, across segments
	hasRecords     bool    // records follow the last commit mark
	batchRequested bool    // Append was called, so Flush must end a batch even if it is empty

	summaryEnd      int64    // end offset of the summary (the state of all groups) that starts the active segment
	seq             uint64   // number of the current batch
	first           uint64   // number of the first batch in the active segment
	written         uint64   // last batch written to the file
	durable         uint64   // last batch that is durable
	lastNonEmpty    uint64   // last batch with records, durable or not
	lastDurableData uint64   // min(durable, lastNonEmpty) as of the last Sync; see Log.LastDataSequence
	dirty           *segment // segment written since its last sync, or nil
}

// allocLocked allocates a record of size bytes, in the next segment if the active one is full. The
// returned slice has the length of the header; the caller appends the body. entries is true if the
// operation has log entries, which may not take the last spare segment.
func (l *Log) allocLocked(size int, entries bool) ([]byte, location) {
	fresh := l.mu.active.end == l.mu.tail.summaryEnd // a record that does not fit in a fresh segment fits in none
	if !fresh && !l.fitsLocked(int64(size)+commitSize) && l.mayRollLocked(entries) {
		l.rollLocked()
	}
	l.mu.tail.hasRecords = true
	return l.allocInActiveLocked(size)
}

// allocInActiveLocked is like allocLocked but never leaves the active segment.
func (l *Log) allocInActiveLocked(size int) ([]byte, location) {
	a, t := l.mu.active, &l.mu.tail
	var s *slab
	if n := len(t.slabs); n > 0 {
		s = t.slabs[n-1]
	}
	if s == nil || s.seg != a || cap(s.buf)-len(s.buf) < size {
		s = &slab{seg: a, off: a.end, buf: make([]byte, 0, max(min(slabBytes, int(l.opt.SegmentBytes)), size))}
		t.slabs = append(t.slabs, s)
	}

	n := len(s.buf)
	s.buf = s.buf[:n+size]
	p := location{seg: a, off: a.end, bytes: int64(size), slabStart: s.off}
	a.end += int64(size)
	return s.buf[n : n+recordHeader : n+size], p
}

// commitLocked ends the current batch with a commit mark.
func (l *Log) commitLocked() {
	t := &l.mu.tail
	b, p := l.allocInActiveLocked(commitSize)
	b = appendCommit(b, commitMark{seq: t.seq, durable: t.durable, first: t.first})
	sealRecord(b, p.seg.salt, p.off, kindCommit, 0, 0)

	if t.hasRecords {
		t.lastNonEmpty = t.seq
	}
	t.seq++
	t.hasRecords, t.batchRequested = false, false
}

// fitsLocked reports whether size more bytes fit in the active segment. The limit is at least twice
// the size of the summary, in case the summary alone fills a segment.
func (l *Log) fitsLocked(size int64) bool {
	return l.mu.active.end+size <= max(l.opt.SegmentBytes, 2*l.mu.tail.summaryEnd)
}

// mayRollLocked reports whether a spare may become the active segment. If not, the active segment
// grows, which is slower but does not block.
func (l *Log) mayRollLocked(entries bool) bool {
	spares := len(l.mu.pool.spares)
	if entries && !l.mu.pool.noSpace {
		return spares > 1 // keep one spare for records other than entries
	}
	return spares > 0 // hasSpaceLocked has already checked the reserve
}

// rollLocked ends the current batch and switches to the next segment.
func (l *Log) rollLocked() {
	if l.mu.tail.hasRecords {
		l.commitLocked()
	}

	next := l.mu.pool.spares[0]
	l.mu.pool.spares = l.mu.pool.spares[1:]
	l.retireLocked(l.mu.active)
	l.startLocked(next)
	l.summarizeLocked()
}

// retireLocked adds the previously active segment to the older ones and retires those without live
// entries. They can be recycled once the next summary is durable.
func (l *Log) retireLocked(last *segment) {
	p := &l.mu.pool
	candidates := append(l.mu.older, last)
	l.mu.older = nil
	for _, s := range candidates {
		if s.live > 0 {
			l.mu.older = append(l.mu.older, s)
		} else {
			p.retiring = append(p.retiring, s)
		}
	}
	p.retireSeq = l.mu.tail.seq
}

// startLocked makes next the active segment.
func (l *Log) startLocked(next *segment) {
	next.end = headerBytes
	l.mu.active = next
	l.mu.tail.first = l.mu.tail.seq
}

// summarizeLocked appends the summary to the active segment.
func (l *Log) summarizeLocked() {
	a, t := l.mu.active, &l.mu.tail
	list := make([]segmentEnd, 0, len(l.mu.older))
	for _, s := range l.mu.older {
		list = append(list, segmentEnd{number: s.number, end: s.end})
	}
	b, p := l.allocInActiveLocked(recordSize(segmentsSize(len(list))))
	sealRecord(appendSegments(b, list), a.salt, p.off, kindSegments, 0, 0)

	groups := l.groupsLocked()
	for _, g := range groups {
		b, p = l.allocInActiveLocked(recordSize(groupSize(len(g.index.runs), g.meta)))
		sealRecord(appendGroup(b, g), a.salt, p.off, kindGroup, 0, g.id)
	}

	b, p = l.allocInActiveLocked(recordSize(readyBody))
	b = appendReady(b, readyMark{first: t.first, groups: uint64(len(groups))})
	sealRecord(b, a.salt, p.off, kindReady, 0, 0)
	t.hasRecords = true
	t.summaryEnd = a.end
}

// chunk is the data of one write call.
type chunk struct {
	slab  *slab
	bytes []byte
	off   int64
	end   int // end of bytes in slab.buf
}

// Flush ends the current batch and writes all appended data to the file system. After a segment
// rollover it first syncs the previous segment, so that only the newest can have a torn tail.
//
// Flush returns ErrFull if the disk is full. It may then be retried.
func (l *Log) Flush() error {
	l.mu.Lock()
	if err := l.mu.err; err != nil {
		l.mu.Unlock()
		return err
	}

	t := &l.mu.tail
	if t.hasRecords || t.batchRequested {
		// The empty batches of an idle log also fill the segment, and no Append would roll it over.
		if !t.hasRecords && !l.fitsLocked(commitSize) && l.mayRollLocked(false) {
			l.rollLocked()
		}
		l.commitLocked()
	}

	// The bytes in a slab never change, so they can be written after the lock is released.
	var work []chunk
	for _, s := range t.slabs {
		if s.written < len(s.buf) {
			work = append(work, chunk{
				slab: s, bytes: s.buf[s.written:], off: s.off + int64(s.written), end: len(s.buf),
			})
		}
	}
	seq, dirty := t.seq-1, t.dirty
	l.mu.Unlock()

	for _, c := range work {
		if dirty != nil && dirty != c.slab.seg {
			if err := l.syncSegment(dirty); err != nil {
				return err
			}
		}
		dirty = c.slab.seg
		if err := l.writeChunk(c); err != nil {
			return err
		}
	}

	l.mu.Lock()
	t.written = seq
	l.mu.Unlock()
	return nil
}

func (l *Log) writeChunk(c chunk) error {
	seg := c.slab.seg
	if err := l.write(seg, c.bytes, c.off); err != nil {
		if isNoSpace(err) {
			return fmt.Errorf("write %s at %d: %w: %w", l.fs.Path(seg.name()), c.off, ErrFull, err)
		}
		return l.poison(fmt.Errorf("write %s at %d: %w", l.fs.Path(seg.name()), c.off, err))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	c.slab.written = c.end
	seg.size = max(seg.size, c.off+int64(len(c.bytes)))
	l.mu.tail.dirty = seg
	return nil
}

// Sync makes everything that was flushed durable.
func (l *Log) Sync() error {
	l.mu.Lock()
	err, seq, dirty := l.mu.err, l.mu.tail.written, l.mu.tail.dirty
	l.mu.Unlock()
	if err != nil || dirty == nil {
		return err
	}

	if err := l.syncSegment(dirty); err != nil {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	t := &l.mu.tail
	t.durable, t.lastDurableData = seq, min(seq, t.lastNonEmpty)
	t.trim(l.opt.CacheBytes)

	// Once the summary that omits the retiring segments is durable, recovery no longer looks for them.
	if p := &l.mu.pool; len(p.retiring) > 0 && p.retireSeq <= t.durable {
		p.dead = append(p.dead, p.retiring...)
		p.retiring = nil
	}
	return nil
}

// syncSegment syncs s. If the disk is full, the next Flush rewrites all unsynced data, because the
// file system may have dropped the pages that it could not allocate.
func (l *Log) syncSegment(s *segment) error {
	err := s.file.Sync()
	if err != nil && !isNoSpace(err) {
		return l.poison(fmt.Errorf("sync %s: %w", l.fs.Path(s.name()), err))
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	for _, b := range l.mu.tail.slabs {
		switch {
		case b.seg != s:
		case err != nil:
			b.written = b.synced
		default:
			b.synced = b.written
		}
	}

	if err != nil {
		return fmt.Errorf("sync %s: %w: %w", l.fs.Path(s.name()), ErrFull, err)
	}
	l.mu.tail.dirty = nil
	return nil
}

// trim evicts durable slabs, oldest first, until at most keep bytes remain. It keeps the last slab.
func (t *tail) trim(keep int) {
	held := 0
	for _, s := range t.slabs {
		held += cap(s.buf)
	}

	drop := 0
	for drop < len(t.slabs)-1 && held > keep && t.slabs[drop].synced == len(t.slabs[drop].buf) {
		held -= cap(t.slabs[drop].buf)
		drop++
	}
	if drop > 0 {
		clear(t.slabs[:drop])
		t.slabs = t.slabs[drop:]
	}
}
