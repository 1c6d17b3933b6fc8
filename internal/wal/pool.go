package wal

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file manages the disk space of the log: it creates, recycles and removes segments, and
// detects a full disk. Log.mu guards the pool. After Open, only the goroutine that calls Maintain
// does this I/O, without the lock. The reserve is the spare segments that entries may not use on a
// full disk, so that other records, such as votes and compactions, can still be written.

// pool holds the segments that are not part of the log. A segment cycles through these states:
//
//	spare     zero-filled or recycled, and synced with its header; ready for use
//	active    receives new records (Log.mu.active)
//	older     no longer written; had needed entries at the last rollover (Log.mu.older)
//	retiring  has no needed entries, but recovery could still look for it
//	dead      recovery no longer needs it; Maintain makes it a spare, or deletes it
//
// A rollover makes a spare the active segment, and starts it with a summary that lists the older
// segments. Those that it omits are retiring until that summary is durable.
//
// Writing to a spare changes no file metadata, which halves the cost of a sync.
type pool struct {
	spares    []*segment // in the order of use
	retiring  []*segment // obsolete once batch retireSeq is durable
	retireSeq uint64
	dead      []*segment // obsolete, but readers may still have them pinned
	next      uint64     // number of the next spare
	noSpace   bool       // the last attempt to create a spare found the disk full
}

// freeableLocked returns the number of segments that are free after the next segment rollover.
func (l *Log) freeableLocked() int {
	n := len(l.mu.pool.retiring) + len(l.mu.pool.dead)
	for _, s := range l.mu.older {
		if s.live == 0 {
			n++
		}
	}
	return n
}

// Full reports whether the caller should stop appending entries, because the disk is full and only
// the reserve remains after the active segment. Entries already in flight can use the rest of the
// active segment. Other operations are not affected.
func (l *Log) Full() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.pool.noSpace && len(l.mu.pool.spares)+l.freeableLocked() <= l.opt.Reserve
}

// needsSpareSoon reports whether the active segment is half full, and no spare is ready to follow it.
func (l *Log) needsSpareSoon() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.mu.pool.spares) == 0 && !l.fitsLocked(l.opt.SegmentBytes/2)
}

// hasSpaceLocked reports whether ops can be appended without using the reserve. It always returns
// true while the disk is not full.
func (l *Log) hasSpaceLocked(ops []Op) bool {
	if !l.mu.pool.noSpace {
		return true
	}

	var size int64
	anyEntries := false
	for i := range ops {
		for first, j := true, 0; first || j < len(ops[i].Entries); first = false {
			var c change
			c, j = nextChange(&ops[i], j)
			size += int64(recordSize(c.size()))
			anyEntries = anyEntries || c.flags&hasEntries != 0
		}
	}
	if !anyEntries || l.fitsLocked(size+commitSize) {
		return true
	}

	// The entries need further segments. Each loses space to its summary, and up to about one record at
	// its end. Enough spares must be ready now, and those left over, together with the segments that
	// are about to be freed, must still make up the reserve.
	perSegment := max(l.opt.SegmentBytes-l.mu.tail.summaryEnd-recordTarget, l.opt.SegmentBytes/4)
	segmentsNeeded := int(size/perSegment) + 1
	spares := len(l.mu.pool.spares)
	return segmentsNeeded <= spares && spares-segmentsNeeded+l.freeableLocked() >= l.opt.Reserve
}

// Maintain performs one step of background work: it creates a spare segment, recycles or removes
// an obsolete one, or copies the remaining entries out of a nearly empty one. It reports whether it
// did anything. Call it until it returns false, and again after a few batches. It may be slow, but
// it blocks no other method.
//
// A full disk is not an error here; see Full.
func (l *Log) Maintain() (did bool, err error) {
	if err := l.advanceMarker(); err != nil {
		return false, err
	}

	maxSpares := l.maxSpares()

	l.mu.Lock()
	err = l.mu.err
	p := &l.mu.pool
	if len(p.spares) > maxSpares {
		p.dead = append(p.dead, p.spares[maxSpares:]...)
		p.spares = p.spares[:maxSpares]
	}
	// The log needs Reserve+1 spares: the reserve, and one for the next rollover.
	needsSpare := len(p.spares) < maxSpares                                    // an obsolete segment should be recycled, not deleted
	needsNewFile := len(p.spares)+len(p.retiring)+len(p.dead) <= l.opt.Reserve // recycling will not be enough: create a spare
	dead := p.takeDead()
	l.mu.Unlock()

	switch {
	case err != nil:
		return false, err
	case dead != nil && needsSpare && l.reusable(dead):
		return true, l.recycle(dead)
	case dead != nil:
		return true, l.remove(dead)
	case needsNewFile && l.newSpare == nil && !l.hasSpaceForSpare():
		l.markDiskFull()
	case needsNewFile:
		if did, err = l.makeSpare(); did || err != nil {
			return did, err
		}
	}

	// No segment was created, recycled or removed. Empty the older ones, so that a rollover can free them.
	if l.copyOldForward() {
		return true, nil
	}
	l.copyTailsForward()
	return l.rollToFree(), nil
}

const (
	// surplusSpares is how many spares are kept beyond those that the log needs. Compactions free segments in bursts.
	// A segment that is deleted then must be replaced before the next burst, and its zeros double the bytes written.
	surplusSpares = 2
	// ampleSegments is the free disk space, in segments, below which the surplus is deleted. With 2 GiB for segments of
	// 64 MiB, that usually happens before a host begins to free other space or to reject rows.
	ampleSegments = 32
)

// maxSpares returns how many spares the log may keep. It keeps no surplus if the free space is unknown.
func (l *Log) maxSpares() int {
	needed := l.opt.Reserve + 1
	if free, known := l.freeBytes(); known && free >= ampleSegments*uint64(l.opt.SegmentBytes) {
		return needed + surplusSpares
	}
	return needed
}

// reusable reports whether s is intact, and close enough to the standard size to be recycled. A segment grows
// if no spare is ready when it fills up.
func (l *Log) reusable(s *segment) bool {
	return !s.damaged() && s.size >= l.opt.SegmentBytes && s.size <= 2*l.opt.SegmentBytes
}

// takeDead removes and returns a dead segment that no reader has pinned, or nil.
func (p *pool) takeDead() *segment {
	for i, s := range p.dead {
		if s.pins == 0 {
			p.dead = slices.Delete(p.dead, i, i+1)
			return s
		}
	}
	return nil
}

// recycle turns a dead segment into a spare.
func (l *Log) recycle(s *segment) error {
	was := s.name()
	l.renumber(s)

	// The new number changes the salt, so the old records no longer parse and the file needs no zeros.
	err := l.fs.Rename(was, s.name())
	if err == nil {
		err = l.write(s, encodeHeader(l.id, s.number), 0)
	}
	if err == nil {
		err = s.file.Sync()
	}
	if err == nil {
		err = l.fs.SyncDir()
	}
	if err != nil {
		return l.poison(fmt.Errorf("recycle segment %s as %s: %w", l.fs.Path(was), s.name(), err))
	}

	l.addSpare(s)
	return nil
}

// renumber assigns s the next segment number, which has never been used for any write.
func (l *Log) renumber(s *segment) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s.number = l.mu.pool.next
	l.mu.pool.next++
	s.salt = newSalt(l.id, s.number)
	s.end, s.live = 0, 0
}

func (l *Log) addSpare(s *segment) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.pool.spares = append(l.mu.pool.spares, s)
	if len(l.mu.pool.spares) > l.opt.Reserve {
		l.mu.pool.noSpace = false
	}
}

// remove deletes an obsolete segment.
func (l *Log) remove(s *segment) error {
	err := s.file.Close()
	if err == nil {
		err = l.fs.Remove(s.name())
	}
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		err = l.fs.SyncDir()
	}
	if err != nil {
		return l.poison(fmt.Errorf("remove segment %s: %w", l.fs.Path(s.name()), err))
	}
	return nil
}

// fillBytes is the number of zeros written per step. Each step is synced, so that the log's own
// syncs do not queue behind a large write.
const fillBytes = 2 << 20

var zeros [fillBytes]byte // outside the heap, where it would raise the garbage collector's target

// makeSpare performs one step of creating a spare: it writes zeros and, once the file is complete,
// writes the header and renames the file. It returns false if the disk is full.
func (l *Log) makeSpare() (bool, error) {
	err := l.fillStep()
	if err == nil && l.filled == l.opt.SegmentBytes {
		err = l.finishSpare()
	}
	if err == nil {
		return true, nil
	}

	if !isNoSpace(err) {
		return false, l.poison(fmt.Errorf("create segment: %w", err))
	}
	if err := l.discardNewSpare(); err != nil {
		return false, l.poison(fmt.Errorf("remove incomplete segment after running out of disk space: %w", err))
	}
	l.markDiskFull()
	return false, nil
}

func (l *Log) markDiskFull() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.pool.noSpace = true
}

// minFreeBytes is the disk space that must remain free after a new segment is created, so that the
// log does not fill the disk for other writers.
const minFreeBytes = 16 << 20

// hasSpaceForSpare reports whether there is enough disk space to preallocate a segment. It returns true
// if the free space is unknown.
func (l *Log) hasSpaceForSpare() bool {
	free, known := l.freeBytes()
	return !known || free >= uint64(l.opt.SegmentBytes)+minFreeBytes
}

func (l *Log) freeBytes() (free uint64, known bool) {
	fs, ok := l.fs.(SpaceReporter)
	if !ok {
		return 0, false
	}
	free, err := fs.FreeBytes()
	return free, err == nil
}

// fillStep writes and syncs the next zeros of the new spare, and creates its file if necessary.
func (l *Log) fillStep() error {
	if l.newSpare == nil {
		f, err := l.fs.Create(newSpareName)
		if err != nil {
			return err
		}
		l.newSpare, l.filled = &segment{file: f, size: l.opt.SegmentBytes}, 0
	}

	n := min(int64(len(zeros)), l.opt.SegmentBytes-l.filled)
	if _, err := l.newSpare.file.WriteAt(zeros[:n], l.filled); err != nil {
		return err
	}
	l.filled += n
	return l.newSpare.file.Sync()
}

// finishSpare gives the zero-filled file its header and its name, and adds it to the pool.
func (l *Log) finishSpare() error {
	s := l.newSpare
	l.renumber(s)

	if _, err := s.file.WriteAt(encodeHeader(l.id, s.number), 0); err != nil {
		return err
	}
	if err := s.file.Sync(); err != nil {
		return err
	}

	// The file gets a segment's name only after that sync, so Open never finds a segment that is partly filled.
	if err := l.fs.Rename(newSpareName, s.name()); err != nil {
		return err
	}
	l.newSpare = nil
	if err := l.fs.SyncDir(); err != nil {
		return errors.Join(err, s.file.Close())
	}
	l.addSpare(s)
	return nil
}

func (l *Log) discardNewSpare() error {
	s := l.newSpare
	if s == nil {
		return nil
	}
	l.newSpare = nil
	if err := s.file.Close(); err != nil {
		return err
	}
	return l.fs.Remove(newSpareName)
}

// activeNumber returns the number of the active segment.
func (l *Log) activeNumber() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.active.number
}

// rollToFree switches to the next segment early if the new summary frees at least two segments, or
// helps to remove a damaged one. Each such rollover shrinks the log or its damage, so it cannot repeat forever.
func (l *Log) rollToFree() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	unneeded, damaged := 0, l.mu.active.damaged()
	for _, s := range l.mu.older {
		if s.live == 0 {
			unneeded++
			damaged = damaged || s.damaged()
		}
	}

	due := unneeded >= 2 || damaged
	if !due || len(l.mu.pool.spares) == 0 {
		return false
	}
	l.rollLocked()
	return true
}

// Pinned returns how many bytes of the log cannot be freed as long as group g keeps its entries from
// index after+1 on. A higher index never gives a larger result. Pinned does no I/O.
//
// Groups share segments, and a segment is freed as a whole. Each segment therefore counts from the
// first such entry to its end, including the records of other groups. In a nearly empty segment
// only the entries count, because Maintain copies them out.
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

	pinned := map[*segment]int64{} // copied entries can create several runs in one segment
	for _, r := range state.index.runs[first:] {
		// r locates consecutive entries in one segment. Only the first r can have earlier ones to skip.
		extents := r.extents[skip:]
		skip = 0
		if r.seg.live > l.opt.SegmentBytes/nearlyEmptyDivisor {
			pinned[r.seg] = max(pinned[r.seg], r.seg.end-extents[0].offset())
			continue
		}
		for _, e := range extents {
			pinned[r.seg] += int64(e.slice(max(e.first, after+1), e.end()).bytes)
		}
	}

	var bytes uint64
	for _, n := range pinned {
		bytes += uint64(n)
	}
	return bytes
}
