package store

import (
	"cmp"
	"fmt"
	"math"
	"slices"
)

// This file lists the invariants of a Store's memory. Those about the content of files (column_times.go,
// incremental.go, shared.go) or the order of syncs have their own tests, here and in package vnode.

// CheckInvariants returns an error for the first invariant that s violates. Only tests and simulators call
// it. The caller holds the lock. It does no I/O, so flushes and compactions may be running.
func (s *Store) CheckInvariants() error {
	return cmp.Or(s.checkGenerations(), s.checkListedFiles(), s.checkObsolete(), s.head.check(), s.checkSlots())
}

// checkSlots checks that each series of the head is in its slot, and in no other. A row could otherwise enter another series.
func (s *Store) checkSlots() error {
	for series, x := range s.head {
		if s.slots.find(series, x.slot) != x {
			return fmt.Errorf("series %d is not in its slot %d", series, x.slot)
		}
	}
	if len(s.slots) != (len(s.head)+slabSlots-1)/slabSlots {
		return fmt.Errorf("the head has %d series in %d slabs", len(s.head), len(s.slots))
	}
	return nil
}

// checkGenerations checks that the files, the frozen head and the head follow each other in the log.
func (s *Store) checkGenerations() error {
	frozen := cmp.Or(s.frozen, s.saved)
	if s.saved.index > frozen.index || frozen.index > s.pending.index {
		return fmt.Errorf("entries are out of order: saved %d, frozen %d, committed %d", s.saved.index, frozen.index, s.pending.index)
	}
	return frozen.head.check()
}

// checkListedFiles checks that the files are sorted, and reflect no entry after the manifest's index.
// A compaction that used newer records would discard rows that a replay still needs.
func (s *Store) checkListedFiles() error {
	for i, f := range s.files {
		switch {
		case f.asOf > s.saved.index:
			return fmt.Errorf("file %d is as of entry %d, but the manifest as of %d", f.number, f.asOf, s.saved.index)
		case i > 0 && f.first < s.files[i-1].first:
			return fmt.Errorf("file %d starts before its predecessor", f.number)
		case f.number > s.lastFileNumber.Load():
			return fmt.Errorf("the number of file %d will be used again", f.number)
		case f.refs.Load() < 1:
			return fmt.Errorf("file %d is in the manifest, but has no reference", f.number)
		}
	}
	return nil
}

// checkObsolete checks that no file of the manifest is about to be removed.
func (s *Store) checkObsolete() error {
	s.obsolete.Lock()
	defer s.obsolete.Unlock()
	for _, path := range s.obsolete.paths {
		hasRows := func(f *file) bool { return f.path == path }
		hasRecords := func(number uint64) bool { return numberedPath(s.cfg.Dir, number, recordsSuffix) == path }
		if slices.ContainsFunc(s.files, hasRows) || slices.ContainsFunc(s.saved.recordFiles.numbers(), hasRecords) {
			return fmt.Errorf("%s is in the manifest, but will be removed", path)
		}
	}
	return nil
}

// check checks that no block starts more than disorder before the end of an earlier one. blocksNear would miss it.
func (h head) check() error {
	for series, x := range h {
		end := int64(math.MinInt64)
		for i := range x.blocks {
			b := &x.blocks[i]
			if excess(end, b.First) > x.disorder {
				return fmt.Errorf("series %d: block %d starts at %d, more than %d before %d", series, i, b.First, x.disorder, end)
			}
			end = max(end, b.Last)
		}
	}
	return nil
}
