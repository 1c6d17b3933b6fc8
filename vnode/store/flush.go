package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/store/fileio"
)

// New rows are in memory, in the head, and are durable only in the Raft log. A flush writes them to
// files, so that the memory and the log can be freed:
//
//  1. Under the store's lock, it freezes the head and starts a new one.
//  2. Without the lock, it combines the frozen rows into large blocks (pack.go).
//  3. It writes the row files and the changed records, and then the manifest that lists them.
//
// Store.flushToken allows one flush at a time. It runs in Run, Flush or ApplyBackpressure. Views
// read the frozen head until the manifest is replaced. After a failure the head stays frozen, and
// the next flush retries it.

// generation is a frozen head together with the records as of its last entry.
type generation struct {
	index        id.Index // last log entry that it contains
	lastDeletion id.Index // last log entry that deleted or dropped rows
	head         head     // nil in Store.saved, whose rows are in files
	records      Records
	losses       losses      // the known disk damage when the head was frozen
	backdated    backdatings // as of index
	rowTimes     rowTimes    // as of index
	garbage      rowTimes    // the timestamps of the rows that entries may have turned into garbage
	weight       int64       // the head's size in the log plus an allowance for replay, in bytes
	rows         int64       // added to the head
	recordFiles  recordFiles // the files that hold records; set by save
}

const (
	// flushInterval limits how long rows are durable only in the log.
	flushInterval = 10 * time.Minute
	// garbageFlushDelay replaces flushInterval for a head that has created garbage or retains too much log.
	// Neither can be reclaimed before the flush.
	garbageFlushDelay = 2 * time.Second
	// maxFlushBacklog is how many flushes' worth of data a host may hold in memory before ApplyBackpressure waits.
	maxFlushBacklog = 3
	// maxHeadDecoded is the decoded size at which a head takes no further entries.
	maxHeadDecoded = 64 << 20
)

// flushIsDue reports whether there is a reason to flush now. The weight of unflushed data is its size
// in the log, plus an allowance for replay (disk.go).
func (s *Store) flushIsDue() bool {
	s.Lock()
	defer s.Unlock()
	p, d := &s.pending, s.cfg.Disk
	switch age := time.Since(p.since); {
	case s.frozen != nil: // the last attempt failed
		return true
	case p.weight == 0:
		return false
	case age >= flushInterval, p.urgent, d.lowSpace.Load():
		return true
	case d.appliedWeight.Load()-p.hostWeightAtStart >= d.flushWeight(): // counts all stores, which share the WAL
		return true
	case age >= garbageFlushDelay: // flush early if that frees disk space
		rowsDeleted := p.lastDeletion > s.saved.index
		tooMuchLog := d.LogBytes > 0 && uint64(p.weight) >= d.LogBytes
		expired := func(f *file) bool { return f.last < p.oldestRetained }
		return rowsDeleted || tooMuchLog || slices.ContainsFunc(s.files, expired)
	}
	return false
}

// FlushSoon makes a flush due, if there is anything to flush.
func (s *Store) FlushSoon() {
	s.Lock()
	defer s.Unlock()
	s.pending.urgent = s.pending.urgent || s.pending.weight > 0
}

// flushIfDue flushes if a flush is due. The throttle is lifted if disk space is low, or once half
// of the next flush has accumulated.
func (s *Store) flushIfDue(ctx context.Context) error {
	if !s.flushIsDue() {
		return nil
	}
	d := s.cfg.Disk
	began := d.appliedWeight.Load()
	isUrgent := func() bool { return d.lowSpace.Load() || d.appliedWeight.Load()-began > d.flushWeight()/2 }
	return s.flush(fileio.NewThrottle(ctx, d.Lull, isUrgent))
}

func always() bool { return true }

// Flush makes all changes up to the last Commit durable, without throttling.
func (s *Store) Flush(ctx context.Context) error {
	t := fileio.NewThrottle(ctx, s.cfg.Disk.Lull, always)
	if err := s.flush(t); err != nil { // may only finish an earlier, failed flush
		return err
	}
	return s.flush(t)
}

// HeadFull reports whether the caller must Commit and ApplyBackpressure before it applies another entry.
// A few kilobytes of log can fill a head faster than a flush begins. The caller holds the lock.
func (s *Store) HeadFull() bool { return s.pending.decodedBytes >= maxHeadDecoded && s.flushErr == nil }

// ApplyBackpressure flushes a full head. Otherwise it waits for the running flush if the host has too much
// unflushed data. It does not wait while flushes are failing, because a statement that frees
// disk space must still be applied.
func (s *Store) ApplyBackpressure() {
	s.Lock()
	behind := s.flushErr == nil && s.cfg.Disk.unflushedWeight.Load() >= maxFlushBacklog*s.cfg.Disk.flushWeight()
	full := s.HeadFull()
	s.Unlock()
	if full {
		_ = s.flush(fileio.NewThrottle(context.Background(), s.cfg.Disk.Lull, always)) // Durable reports the error
	} else if behind {
		s.flushToken <- struct{}{}
		<-s.flushToken
	}
}

// flush writes one generation.
func (s *Store) flush(t *fileio.Throttle) error {
	s.flushToken <- struct{}{}
	defer func() { <-s.flushToken }()
	g := s.freeze()
	if g == nil {
		return nil
	}
	err := s.save(g, t)
	if err != nil {
		err = fmt.Errorf("flush up to entry %d: %w", g.index, err)
	} else {
		s.cfg.Disk.unflushedWeight.Add(-g.weight)
		s.compactionDue.Wake()
	}
	if !t.Cancelled() {
		s.Lock()
		s.flushErr = err
		s.Unlock()
	}
	return err
}

// freeze returns the generation to flush, or nil. If it freezes the head, a new head accepts rows
// immediately. It does not freeze a head that has changed since the last Store.Commit.
func (s *Store) freeze() *generation {
	s.Lock()
	defer s.Unlock()
	if p := &s.pending; s.frozen == nil && p.weight > 0 && !p.uncommitted {
		s.frozen = &generation{
			index: p.index, lastDeletion: p.lastDeletion, head: s.head, records: s.records.Snapshot(),
			losses: s.losses, backdated: s.backdated, weight: p.weight, rows: p.rows,
			rowTimes: s.saved.rowTimes.with(p.index, p.written),
			garbage:  s.saved.garbage.with(p.index, p.garbage),
		}
		p.written, p.garbage = nil, nil
		s.head, s.slots = head{}, nil
		p.weight, p.decodedBytes, p.rows, p.urgent = 0, 0, 0, false
	}
	return s.frozen
}

// overhead is the disk space that a flush or merge needs in addition to blocks and records: the
// manifest and the file system's rounding.
const overhead = 256 << 10

// save writes the rows and records of g to new files and commits them to the manifest.
func (s *Store) save(g *generation, t *fileio.Throttle) error {
	s.cfg.Disk.packingTokens <- struct{}{} // its holders do no I/O and take no other token
	packed, err := s.beginPacking([]head{g.head}, g.records)
	if err == nil {
		err = packed.packUntil(math.MaxInt, t)
	}
	<-s.cfg.Disk.packingTokens
	if err != nil {
		return err
	}

	_, width := packed.catalog.Retention()
	delta, deltaBytes, kept := s.planRecords(g.records)
	planned, need := intoWindows(packed.blocks, width), deltaBytes+overhead
	for _, f := range planned {
		need += f.bytes
	}
	release, err := s.cfg.Disk.reserve(need, 0)
	if err != nil {
		return err
	}
	defer release()

	w := s.newWriter(fileInfo{asOf: g.index})
	for _, f := range planned {
		if err := f.write(w, t); err != nil {
			return errors.Join(err, w.discard())
		}
	}

	number := s.lastFileNumber.Add(1)
	g.recordFiles = kept.with(number, deltaBytes)
	path := numberedPath(s.cfg.Dir, number, recordsSuffix)
	if err := writeRecords(path, delta, t); err != nil {
		return errors.Join(err, w.discard())
	}
	s.cfg.Disk.written.Add(deltaBytes)

	// After errInDoubt the manifest on disk may list the file of records, so that file must stay.
	if err = s.replace(nil, w, g); err != nil && !errors.Is(err, errInDoubt) {
		s.removeLater(path)
	}
	return err
}

// plannedFile is the content of one file: the sorted blocks of one window.
type plannedFile struct {
	window Span
	blocks []*Block
	bytes  int64 // including index entries
}

func (f *plannedFile) write(w *writer, t *fileio.Throttle) error {
	w.template.window = f.window
	for _, b := range f.blocks {
		if err := cmp.Or(w.add(b), t.Step()); err != nil {
			return err
		}
	}
	return w.finishFile()
}
