package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file decides when to flush and performs the flush. It freezes the head, which holds the
// unflushed rows, under the store's lock. Without the lock, it then packs the rows, that is,
// combines them into large blocks, and writes the row files, the records and the manifest.
//
// The weight of data is its cost in bytes while it is unflushed. A flush becomes due when:
//
//   - the head is flushInterval old;
//   - all stores of the host together have applied Disk.flushBytes of weight since the head began;
//   - disk space is low, FlushSoon or a repair has requested it, or the last flush failed;
//   - the head is garbageFlushDelay old, and a flush lets deleted rows, an expired file or too much
//     retained log be reclaimed.
//
// Throttle also flushes a head that has reached maxHeadDecoded, and Flush does so on demand.
//
// The Store.flushing token allows one flush at a time. It runs in Run, Flush or Throttle. Views
// read the frozen head until the manifest is replaced. After a failure the head stays frozen, and
// the next flush retries it.

// generation is a frozen head together with the records as of its last entry.
type generation struct {
	index        id.Index // last log entry that it contains
	lastDeletion id.Index // last log entry that deleted or dropped rows
	head         head     // nil in Store.saved, whose rows are in files
	records      Records
	losses       losses // the known disk damage when the head was frozen
	weight       int64  // of the head, in bytes
	number       uint64 // number of the records file
}

const (
	// flushInterval limits how long rows are durable only in the log.
	flushInterval = 10 * time.Minute
	// garbageFlushDelay replaces flushInterval for a head that has created garbage or retains too much log.
	// Neither can be reclaimed before the flush.
	garbageFlushDelay = 2 * time.Second
	// maxFlushBacklog is how many flushes' worth of data a host may hold in memory before Throttle waits.
	maxFlushBacklog = 3
	// maxHeadDecoded is the decoded size at which a head takes no further entries.
	maxHeadDecoded = 64 << 20
)

// flushIsDue reports whether there is a reason to flush now.
func (s *Store) flushIsDue() bool {
	s.Lock()
	defer s.Unlock()
	p, d := &s.pending, s.cfg.Disk
	switch age := time.Since(p.since); {
	case s.frozen != nil: // the last attempt failed
		return true
	case p.weight == 0:
		return false
	case age >= flushInterval, p.urgent, d.lowSpace.Load(), d.appliedWeight.Load()-p.appliedAtStart >= d.flushBytes():
		return true
	case age >= garbageFlushDelay:
		// Flush early if that frees disk space: rows were deleted, the head retains too much log, or a whole
		// file has expired.
		return p.lastDeletion > s.saved.index || d.LogBytes > 0 && uint64(p.weight) >= d.LogBytes ||
			slices.ContainsFunc(s.files, func(f *file) bool { return f.last < p.oldest })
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
	return s.flush(newThrottle(ctx, func() bool { return d.lowSpace.Load() || d.appliedWeight.Load()-began > d.flushBytes()/2 }))
}

// Flush makes all committed changes durable, without throttling.
func (s *Store) Flush(ctx context.Context) error {
	t := newThrottle(ctx, always)
	if err := s.flush(t); err != nil { // may only finish an earlier, failed flush
		return err
	}
	return s.flush(t)
}

// HeadFull reports whether the caller must Commit and Throttle before it applies another entry.
// A few kilobytes of log can fill a head faster than a flush begins. The caller holds the lock.
func (s *Store) HeadFull() bool { return s.pending.decoded >= maxHeadDecoded && s.failed == nil }

// Throttle flushes a full head. Otherwise it waits for the running flush if the host has too much
// unflushed data. It does not wait while flushes are failing, because a statement that frees
// disk space must still be applied.
func (s *Store) Throttle() {
	s.Lock()
	behind := s.failed == nil && s.cfg.Disk.unflushedWeight.Load() >= maxFlushBacklog*s.cfg.Disk.flushBytes()
	full := s.HeadFull()
	s.Unlock()
	if full {
		_ = s.flush(newThrottle(context.Background(), always)) // Durable reports the error
	} else if behind {
		s.flushing <- struct{}{}
		<-s.flushing
	}
}

// flush writes one generation.
func (s *Store) flush(t *throttle) error {
	s.flushing <- struct{}{}
	defer func() { <-s.flushing }()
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
	if t.ctx.Err() == nil {
		s.Lock()
		s.failed = err
		s.Unlock()
	}
	return err
}

// freeze returns the generation to flush, or nil. If it freezes the head, a new head accepts rows
// immediately.
func (s *Store) freeze() *generation {
	s.Lock()
	defer s.Unlock()
	if p := &s.pending; s.frozen == nil && p.weight > 0 && !p.uncommitted {
		s.frozen = &generation{index: p.index, lastDeletion: p.lastDeletion, head: s.head, records: s.records.clone(), losses: s.losses, weight: p.weight}
		s.head, p.weight, p.decoded, p.urgent = head{}, 0, 0, false
	}
	return s.frozen
}

// overhead is the disk space that a flush or merge needs in addition to blocks and records: the
// manifest and the file system's rounding.
const overhead = 256 << 10

// save writes the rows and records of g to new files and commits them to the manifest.
func (s *Store) save(g *generation, t *throttle) error {
	packed, err := s.beginPacking([]head{g.head}, g.records)
	if err == nil {
		err = packed.packUntil(math.MaxInt, t)
	}
	if err != nil {
		return err
	}
	_, width := packed.catalog.Retention()
	runs, need := intoWindows(packed.blocks, width), g.records.bytes+overhead
	for _, r := range runs {
		need += r.bytes
	}
	release, err := s.cfg.Disk.reserve(need, 0)
	if err != nil {
		return err
	}
	defer release()
	w := s.newWriter(fileInfo{asOf: g.index})
	for _, r := range runs {
		if err := r.write(w, t); err != nil {
			return errors.Join(err, w.discard())
		}
	}
	g.number = s.number.Add(1)
	path := numberedPath(s.cfg.Dir, g.number, recordsSuffix)
	if err := g.records.write(path, t); err != nil {
		return errors.Join(err, w.discard())
	}
	s.cfg.Disk.written.Add(g.records.bytes)
	if err = s.replace(nil, w, g); err != nil && !errors.Is(err, errInDoubt) {
		s.removeLater(path)
	}
	return err
}

// run is the content of one file: the sorted blocks of one window.
type run struct {
	window Span
	blocks []*Block
	bytes  int64 // including index entries
}

func (r *run) write(w *writer, t *throttle) error {
	w.template.window = r.window
	for _, b := range r.blocks {
		if err := cmp.Or(w.add(b), t.step()); err != nil {
			return err
		}
	}
	return w.finishFile()
}

// packing packs the rows of one or more heads into large blocks, one series at a time.
type packing struct {
	catalog Catalog
	reader  *Reader
	left    []Series // series that are not packed yet, ascending
	blocks  []*Block // output so far
	// tailsOnly packs only the tails and leaves other blocks unchanged, which bounds the work per
	// series.
	tailsOnly bool
}

func (s *Store) beginPacking(heads []head, records Records) (*packing, error) {
	catalog, err := s.cfg.Catalog(records)
	if err != nil {
		return nil, err
	}
	var series []Series
	for _, h := range heads {
		series = slices.AppendSeq(series, maps.Keys(h))
	}
	slices.Sort(series)
	return &packing{catalog: catalog, reader: newReader(heads, nil), left: slices.Compact(series)}, nil
}

// packUntil packs until there are at least n blocks or no series is left. After an error, p must not
// be used.
func (p *packing) packUntil(n int, t *throttle) (err error) {
	keep := func(b *Block) error {
		own := b.clone()
		p.blocks = append(p.blocks, &own)
		return t.step()
	}
	for ; len(p.blocks) < n && len(p.left) > 0 && err == nil; p.left = p.left[1:] {
		if p.tailsOnly {
			err = p.packTails(p.left[0], keep)
		} else {
			err = p.catalog.Pack(p.reader, p.left[0], keep)
		}
	}
	return err
}

// packTails packs the tails of a series, and adds its other blocks to the output unchanged.
func (p *packing) packTails(series Series, keep func(*Block) error) error {
	at := len(p.blocks)
	var tails []head
	for _, h := range p.reader.heads {
		if x := h[series]; x != nil {
			tails = append(tails, head{series: {tail: x.tail}})
			for i := range x.blocks {
				p.blocks = append(p.blocks, &x.blocks[i])
			}
		}
	}
	err := p.catalog.Pack(newReader(tails, nil), series, keep)
	slices.SortStableFunc(p.blocks[at:], func(a, b *Block) int { return cmp.Compare(a.First, b.First) })
	return err
}
