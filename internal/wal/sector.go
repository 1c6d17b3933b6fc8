package wal

import (
	"errors"
	"io"
	"slices"
	"sync/atomic"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
)

// A disk reports a bad sector as an I/O error, and so do btrfs and ZFS when their checksum fails. This file
// confines such an error to its sector. The sector reads as zeros, so the rules for wrong bytes apply to it.
// A loose cable causes the same error, but only for a while. Options.StrictReads lets the caller try again first.
//
// Invariant: an unreadable sector is never taken for the end of the log, because it may hold synced records.

// sectorBytes is the unit in which a read or a write fails: a page of the kernel's cache.
const sectorBytes = 4 << 10

var errUnreadable = errors.New("the disk cannot read a sector")

// read fills b from the offset off of s. It returns the offsets of the unreadable sectors, and fills them with zeros.
func (s *segment) read(b []byte, off int64) (unreadable []int64, _ error) {
	_, err := s.file.ReadAt(b, off)
	if !checkfile.IsUnreadable(err) {
		return nil, err
	}

	for len(b) > 0 {
		part := b[:min(len(b), int(sectorBytes-off%sectorBytes))]
		_, err := s.file.ReadAt(part, off)
		switch {
		case checkfile.IsUnreadable(err):
			clear(part)
			unreadable = append(unreadable, off-off%sectorBytes)
		case err != nil:
			return unreadable, err
		}
		b, off = b[len(part):], off+int64(len(part))
	}
	return unreadable, nil
}

// write writes b at the offset off of s. No needed bytes may follow in s.
//
// To change a part of a sector, the kernel must read the rest. If that fails, write replaces the whole last
// sector instead, which needs no read.
func (l *Log) write(s *segment, b []byte, off int64) error {
	_, err := s.file.WriteAt(b, off)
	if !checkfile.IsUnreadable(err) {
		return err
	}

	l.markDamaged(s, off, err)
	padding := -(off + int64(len(b))) & (sectorBytes - 1)
	_, err = s.file.WriteAt(slices.Concat(b, zeros[:padding]), off)
	return err
}

// fill reads b for the scanner, and remembers the unreadable sectors in its segment.
func (s *scanner) fill(b []byte, off int64) error {
	unreadable, err := s.seg.read(b, off)
	s.seg.unreadable = append(s.seg.unreadable, unreadable...)
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// cause returns why the size bytes at s.off are no record: errUnreadable if they touch a bad sector, and otherwise err.
func (s *scanner) cause(err error, size int64) error {
	for _, sector := range s.seg.unreadable {
		if sector < s.off+size && s.off < sector+sectorBytes {
			return errUnreadable
		}
	}
	return err
}

// markUnreadable marks the segments with an unreadable sector as damaged, so that they are reported and removed.
// It must follow discardLost: a sector that held no record is no reason to distrust the entries of its segment.
func (r *recovery) markUnreadable(segments []*segment) {
	for _, s := range segments {
		if len(s.unreadable) > 0 {
			r.markDamaged(s, s.unreadable[0], errUnreadable)
		}
	}
}

// readWatch remembers the first failed read of its watchedFiles. It is safe for concurrent use.
type readWatch struct{ first atomic.Pointer[error] }

// err returns the error of that read, or nil.
func (w *readWatch) err() error {
	if err := w.first.Load(); err != nil {
		return *err
	}
	return nil
}

// watchedFile is a File that reports its failed reads to a readWatch.
type watchedFile struct {
	File
	watch *readWatch
}

func (f watchedFile) ReadAt(b []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(b, off)
	if err != nil && !errors.Is(err, io.EOF) {
		f.watch.first.CompareAndSwap(nil, new(err))
	}
	return n, err
}
