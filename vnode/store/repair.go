package store

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/store/fileio"
)

// This file repairs damaged row files; damage.go shows the order of the steps. A lost region is a
// byte range that fails its checksum or cannot be read. Package vnode registers the lost regions,
// fetches their rows from another replica (repair_wire.go), and passes them to Fill. After the next
// flush, Compact rewrites the file without the lost regions.
//
// Registering computes the damaged ranges: the series and times whose rows may be missing. A loss holds
// one file's regions and ranges. Store.losses is current; Store.saved.losses is as of the last flush.
//
// RegisterDamage, Fill and Reread take the store's lock themselves, but must not be called
// concurrently.

// Damage describes one damaged file.
type Damage struct {
	Reason          string         // the first error found
	HasUnregistered bool           // lost regions are waiting for RegisterDamage
	Ranges          []DamagedRange // sorted; must not be modified
	MinApplied      id.Index       // a replica that has applied this entry can fill Ranges

	file *file
}

// Damage returns the files that must be rewritten.
func (s *Store) Damage() (list []Damage) {
	s.Lock()
	defer s.Unlock()
	for _, f := range s.files {
		if !f.damaged.Load() {
			continue
		}
		d := Damage{file: f}
		d.Reason, d.HasUnregistered = f.damageStatus()
		if l := s.losses[f]; l != nil {
			d.Ranges, d.MinApplied = l.ranges, l.minApplied
		}
		list = append(list, d)
	}
	return list
}

// lossOf returns a copy of the registered damage of f: its lost regions, and the time ranges still to be
// fetched. If none is registered, only minApplied is set.
func (s *Store) lossOf(f *file) loss {
	s.Lock()
	defer s.Unlock()
	return *cmp.Or(s.losses[f], &loss{minApplied: cmp.Or(f.asOf, s.saved.index)})
}

// setLossLocked records l as the damage of f. It does nothing if f has been replaced.
func (s *Store) setLossLocked(f *file, l loss) {
	if !slices.Contains(s.files, f) {
		return
	}
	next := losses{}
	maps.Copy(next, s.losses)
	next[f], s.losses = &l, next
	if len(l.ranges) == 0 { // nothing is left to fetch; after a flush, Compact can rewrite f
		s.flushSoonLocked()
	}
}

// flushSoonLocked schedules a write of the records and the manifest, even without new entries.
func (s *Store) flushSoonLocked() {
	p := &s.pending
	p.urgent = true
	if !p.uncommitted {
		s.Commit(p.index, 1, p.oldestRetained) // count one unflushed byte, because a store with none is not flushed
	}
	s.flushDue.Wake()
}

// RegisterDamage turns the lost regions found in a file into damaged ranges. series lists all
// existing series, sorted. newest is the HLC timestamp of the last statement. It reports whether any region was new.
func (s *Store) RegisterDamage(d Damage, series []Series, newest hlc.Timestamp) bool {
	newest = s.firstDamageHLCTime(d.file, newest)
	l, regions := s.lossOf(d.file), map[int64]region{}
	ranges := slices.Clone(l.ranges)
	for _, p := range d.file.takeFound() {
		if !l.wholeFile && !l.has(p.offset) { // older views may report a region again
			regions[p.offset] = p
			ranges = p.appendRanges(ranges, series, newest)
			l.wholeFile = p.isPageList()
		}
	}
	if len(regions) == 0 {
		return false
	}
	maps.Copy(regions, l.regions)
	l.regions, l.ranges = regions, mergeRanges(ranges)
	s.Lock()
	defer s.Unlock()
	s.setLossLocked(d.file, l)
	return true
}

// Fill adds blocks from another replica to the head and reduces the file's damaged ranges to left.
// That replica must have applied d.MinApplied. Fill does nothing and returns false if the ranges are
// unchanged. Otherwise it also updates d.Ranges.
func (s *Store) Fill(d *Damage, blocks []Block, left []DamagedRange) (smaller bool, err error) {
	l := s.lossOf(d.file)
	left = mergeRanges(left)
	if slices.Equal(left, l.ranges) {
		return false, nil
	}
	if err := s.AddFetched(blocks); err != nil {
		return false, err
	}
	s.Lock()
	defer s.Unlock()
	d.Ranges, l.ranges = left, left
	s.setLossLocked(d.file, l)
	return true, nil
}

// AddFetched adds blocks from another replica to the head. That replica must have applied no entry that
// this store has not applied.
func (s *Store) AddFetched(blocks []Block) error {
	blocks = s.missingBlocks(blocks)
	s.ApplyBackpressure()
	s.Lock()
	defer s.Unlock()
	p := &s.pending
	if p.uncommitted {
		return errors.New("this replica has not applied its log yet")
	}
	if len(blocks) > 0 && s.flushErr != nil && p.weight >= maxFlushBacklog*s.cfg.Disk.flushWeight() {
		return s.flushErr
	}
	var weight int64
	for i := range blocks {
		b := &blocks[i]
		weight += s.headSeries(b.Series).add(b) + int64(b.Size) + entryBytes
		s.pending.rows += int64(b.Rows)
	}
	s.Commit(p.index, weight, p.oldestRetained)
	return nil
}

// missingBlocks filters out the blocks that the store can already read, because the damaged ranges of a
// page or file are wider than the actual loss. A duplicate block would cost space and time, but
// would not change any result.
func (s *Store) missingBlocks(blocks []Block) []Block {
	series := make([]Series, len(blocks))
	for i := range blocks {
		series[i] = blocks[i].Series
	}
	s.Lock()
	v := s.View(slices.Compact(series), AllTime)
	s.Unlock()
	defer v.Close()
	r := newReader(v.heads, v.files).skipping(v.losses)
	defer r.Close()
	var memory []byte
	return slices.DeleteFunc(blocks, func(b Block) bool {
		r.Begin(b.Series, Span{b.First, b.First + 1})
		for next, err := r.Next(); next != nil && err == nil; next, err = r.Next() {
			if own := *next; own.base() == b.base() && r.Load(&own, &memory) == nil && bytes.Equal(own.Data, b.Data) {
				return true
			}
		}
		return false
	})
}

// Reread reads the lost regions of a file again and reports whether all are intact, for example
// after a cable was reconnected or the file was restored. If so, it clears the damaged ranges.
func (s *Store) Reread(d Damage) bool {
	l, r := s.lossOf(d.file), s.probeReader(d.file)
	defer r.Close()
	for _, p := range l.regions {
		var err error
		switch {
		case p.isPageList():
			_, err = r.files[0].readList()
		case p.isBlock():
			_, err = r.files[0].readBlock(p, nil)
		default:
			_, err = r.files[0].read(p, nil)
		}
		if err != nil {
			return false
		}
	}
	s.Lock()
	defer s.Unlock()
	s.setLossLocked(d.file, loss{minApplied: l.minApplied})
	return true
}

// Reachable reports whether the store's file system is still accessible. One that was shut down or
// unmounted fails every read, which does not prove that the files are damaged.
func (s *Store) Reachable() bool {
	_, err := os.ReadFile(filepath.Join(s.cfg.Dir, manifestName))
	if errors.Is(err, fs.ErrNotExist) { // there is no manifest before the first flush
		_, err = os.Stat(s.cfg.Dir)
	}
	return err == nil
}

// CanRetryRead reports whether a read that failed with e may get further with a new view.
func (s *Store) CanRetryRead(e *DamageError) bool {
	s.Lock()
	defer s.Unlock()
	return s.losses[e.file] != e.known || !slices.Contains(s.files, e.file)
}

// repairOne examines one damaged file, or rewrites one that has no damaged ranges left. The caller
// holds Disk.compactionToken.
func (s *Store) repairOne(t *fileio.Throttle) (did bool, err error) {
	s.Lock()
	files, saved, known := s.files, s.saved, s.losses
	s.Unlock()

	for _, f := range files {
		if !f.damaged.Load() {
			continue
		}
		if !f.examined.Load() {
			return true, s.examine(f, t)
		}

		reason, hasUnregistered := f.damageStatus()
		// Wait until all lost regions are registered and their repair data has been flushed.
		flushed := saved.losses[f]
		changedSinceFlush := flushed != known[f]
		rowsMissing := flushed != nil && len(flushed.ranges) > 0
		if hasUnregistered || changedSinceFlush || rowsMissing {
			continue
		}

		if err := s.rewrite(f, saved, t); IsShortage(err) {
			continue // compaction may free disk space
		} else if err != nil {
			return false, fmt.Errorf("repair %s: %w", f.path, err)
		}
		s.cfg.Disk.repaired.Add(1)
		s.cfg.Log.Warn("damaged file replaced", "detail", reason)
		return true, nil
	}
	return false, nil
}

// rewrite replaces a damaged file with one that omits its lost regions.
func (s *Store) rewrite(f *file, saved *generation, t *fileio.Throttle) error {
	release, err := s.cfg.Disk.reserve(f.size+overhead, 0)
	if err != nil {
		return err
	}
	defer release()
	catalog, err := s.cfg.Catalog(saved.records)
	if err != nil {
		return err
	}
	return s.merge([]*file{f}, catalog, saved, t)
}

// Examine searches the file of a failed read for other lost regions now, instead of waiting for Compact.
func (s *Store) Examine(ctx context.Context, damage *DamageError) error {
	if damage.file.examined.Load() {
		return nil
	}
	return s.examine(damage.file, fileio.NewThrottle(ctx, s.cfg.Disk.Lull, always))
}

// examine finds all lost regions of f. Damage is rarely limited to one region.
func (s *Store) examine(f *file, t *fileio.Throttle) error {
	reason, _ := f.damageStatus()
	s.cfg.Log.Warn("file is damaged", "detail", reason)
	if err := createMarker(s.cfg.Dir, f.number); err != nil {
		s.cfg.Log.Warn("writing damage marker failed: after a restart, a read or scrub must detect the damage again", "err", err)
	}
	known := s.lossOf(f)
	err := f.findDamage(&known, t)
	f.examined.Store(err == nil)
	return err
}

// findDamage reads the whole file and marks its lost regions. It skips those in known, which may be
// nil. Damage is not an error.
func (f *file) findDamage(known *loss, t *fileio.Throttle) error {
	r := newReader(nil, []*file{f}).skipping(losses{f: known})
	defer r.Close()
	return r.files[0].verify(func(int) error { return t.Step() })
}
