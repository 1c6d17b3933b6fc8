package store

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file lets a snapshot omit the rows that its receiver already has. Replicas flush and compact
// independently, so their files cannot be compared. But they apply the same log: a receiver at entry B,
// the base, lacks only what later entries have stored. A snapshot at entry S therefore consists of:
//
//   - the sender's records, which include every deletion;
//   - the sender's blocks that may hold a value from an entry after B (selection);
//   - the sender's damaged ranges that may have held such a value (missedDamage);
//   - the receiver's own row files, as hard links (linkFiles).
//
// Invariant: every value that an entry in (B, S] has stored is sent, unless the sender has discarded it
// because it was overwritten, deleted or expired by entry S, or a damaged range covers it. No value from an
// entry after S is included.
//
// The result is a state that the receiver could have reached from the log, apart from duplicates and the
// layout of blocks. Neither affects a read.
//
// Two tests prove that a value comes from an entry up to B:
//
//  1. Its file was written as of such an entry.
//  2. Its HLC timestamp is at most that of entry B, and is older than all that was backdated after B.
//
// An entry backdates a value if it stores it with an HLC timestamp that the log has already reached.
// Pipes and splits do so. A late row is not backdated: only its timestamp column is old.

// A Base describes the rows that the receiver of a snapshot has. The zero Base stands for no rows.
type Base struct {
	Index   id.Index      // its files contain exactly the entries up to this index
	HLCTime hlc.Timestamp // the largest HLC timestamp that the log had reached by then
}

// A history summarizes all entries in a list of limited size. Each period covers the entries after its
// predecessor, up to its index. It is copy-on-write.
type history[T any] []period[T]

type period[T any] struct {
	index id.Index
	value T
}

// maxPeriods limits a history. With this many, a period covers at most about half as many entries as
// have followed it.
const maxPeriods = 128

// with returns the history with a newer period. merge combines the values of two neighbours.
func (l history[T]) with(index id.Index, value T, merge func(a, b T) T) history[T] {
	l = append(slices.Clip(l), period[T]{index, value})
	if len(l) <= maxPeriods {
		return l
	}
	// Merge the two neighbours that cover the fewest entries relative to their age.
	best, bestShare := 0, math.Inf(1)
	var previous id.Index
	for i := range len(l) - 1 {
		end := l[i+1].index
		if share := float64(end-previous) / float64(index-end+1); share < bestShare {
			best, bestShare = i, share
		}
		previous = l[i].index
	}
	l[best+1].value = merge(l[best].value, l[best+1].value)
	return slices.Delete(l, best, best+1)
}

// bounds is a history of the oldest time that entries have stored. The times ascend.
type bounds[T hlc.Timestamp | int64] history[T]

// backdatings has the HLC timestamps of backdated values.
type backdatings = bounds[hlc.Timestamp]

// with returns the list with a newer period.
func (l bounds[T]) with(index id.Index, oldest T) bounds[T] {
	for len(l) > 0 && l[len(l)-1].value >= oldest {
		l = l[:len(l)-1]
	}
	return bounds[T](history[T](l).with(index, oldest, func(a, b T) T { return min(a, b) }))
}

// oldestAfter returns a lower bound for the entries after index, or limit if that is lower.
func (l bounds[T]) oldestAfter(index id.Index, limit T) T {
	for _, x := range l {
		if x.index > index {
			return min(x.value, limit)
		}
	}
	return limit
}

func (l bounds[T]) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(l)))
	for _, x := range l {
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(x.index)), uint64(x.value))
	}
	return dst
}

func readBounds[T hlc.Timestamp | int64](r *unpack.Reader) (l bounds[T]) {
	for range r.ListLen(2) {
		l = l.with(id.Index(r.Uvarint()), T(r.Uvarint()))
	}
	return l
}

// MarkBackdated notes that the current batch stores values whose HLC timestamps an earlier entry may
// have reached. oldest is a lower bound for them. The caller holds the lock.
func (s *Store) MarkBackdated(oldest hlc.Timestamp) {
	p := &s.pending
	if !p.hasBackdated || oldest < p.oldestBackdated {
		p.hasBackdated, p.oldestBackdated = true, oldest
	}
}

// Saved returns the log index and the records of the last flush.
func (s *Store) Saved() (id.Index, Records) {
	s.Lock()
	defer s.Unlock()
	return s.saved.index, s.saved.records
}

// selection selects the files and blocks that may hold values from entries after a base. The zero value
// selects all.
type selection struct {
	after    id.Index      // the index of the base
	oldest   hlc.Timestamp // no such value is older
	loadedAt id.Index      // Config.LoadedAt of the sender
}

func (s selection) hasFile(f *file) bool {
	asOf := cmp.Or(f.asOf, s.loadedAt, math.MaxUint64)
	return asOf > s.after
}

func (s selection) hasBlock(b *Block) bool { return b.HLCTime >= s.oldest }

// missedDamage returns the parts of the damaged ranges of v that may have held a selected value. The
// receiver has the rest, so the sender can repair that once the receiver has caught up.
func (v *View) missedDamage(s selection) (missed []DamagedRange) {
	written := v.rowTimes.after(s.after)
	for f, lost := range v.losses {
		for _, dr := range lost.ranges {
			if !s.hasFile(f) || dr.HLCTime < s.oldest {
				continue
			}
			for _, w := range written {
				if both := (Span{max(dr.From, w.From), min(dr.To, w.To)}); both.From < both.To {
					missed = append(missed, DamagedRange{dr.Series, both, dr.HLCTime})
				}
			}
		}
	}
	return mergeRanges(missed)
}

// lostOnSender is the content of the pages of writeDamaged. Every other region is longer.
const lostOnSender = "\x00"

// writeDamaged writes a row file that has no rows and yields the given damaged ranges, which are a result of
// mergeRanges. Each range is an index page that fails its checksum. Reads, repairs, alarms and restarts then
// treat the ranges like any other damage.
func (w *writer) writeDamaged(ranges []DamagedRange) error {
	if len(ranges) == 0 {
		return nil
	}
	w.template.window = Span{}
	if err := w.begin(&Block{First: ranges[0].From, Last: ranges[0].To - 1}); err != nil {
		return err
	}
	entries := []byte(lostOnSender)
	for _, dr := range ranges {
		p := page{minSeries: dr.Series, maxSeries: dr.Series, first: dr.From, last: dr.To - 1}
		p.offset, p.size = w.out.Size(), len(entries)
		p.sum = ^checksum(entries)
		w.list = p.append(w.list)
		w.info.first, w.info.last = min(w.info.first, p.first), max(w.info.last, p.last)
		if err := w.out.Write(entries); err != nil {
			return err
		}
	}
	if err := w.finishFile(); err != nil {
		return err
	}
	return createMarker(w.dir, w.info.number)
}

// ErrNoLinks means that a Loader cannot reuse the receiver's files, and needs a snapshot without a base.
var ErrNoLinks = errors.New("existing row files cannot be linked")

// linkFiles creates hard links to the row files of s in dir, and copies their column times. It fails unless
// those files are as of an entry from first to last. It adds offset to their numbers. highest is the
// highest number that s has used.
//
// A damaged or missing file is taken over as it is. The new store repairs it, as s would have.
func (s *Store) linkFiles(dir string, first, last id.Index, offset uint64) (linked []fileInfo, highest uint64, _ error) {
	s.Lock()
	v, index := s.View([]Series{}, AllTime), s.saved.index
	s.Unlock()
	defer v.Close()
	if index < first || index > last {
		return nil, 0, fmt.Errorf("%w: the snapshot needs row files as of an entry from %d to %d, but they are as of entry %d",
			ErrCorrupt, first, last, index)
	}

	var covered []coveredFile
	for _, f := range v.files {
		info := f.fileInfo
		info.number += offset
		for _, suffix := range []string{rowsSuffix, markerSuffix} {
			err := os.Link(numberedPath(s.cfg.Dir, f.number, suffix), numberedPath(dir, info.number, suffix))
			switch {
			case IsShortage(err):
				return nil, 0, err
			case err != nil && !errors.Is(err, fs.ErrNotExist):
				return nil, 0, fmt.Errorf("%w: %w", ErrNoLinks, err)
			}
		}

		linked = append(linked, info)
		if v.columnTimes.covered[f.fileInfo] {
			covered = append(covered, coveredFile{info, f.usage.Load()})
		}
	}
	return linked, s.lastFileNumber.Load(), v.columnTimes.write(dir, covered)
}
