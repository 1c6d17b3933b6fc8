package store

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/vnode/store/fileio"
	"github.com/tarbitrator/tarbitrator/vnode/store/kv"
)

// This file holds the records, which are the key-value half of the store, and their files. The
// store's lock guards the current records. Views and flushes use snapshots, which need no lock.
//
// On disk, the records are a base file with all records as of some flush, and a delta file with the
// changes of each later flush. When the files would reach twice the size of the records, the flush
// merges them: it writes a new base file from memory. Over time, the bytes written are therefore
// proportional to the changes, and Open reads at most twice the size of the records.

// Records is an in-memory ordered map of small values: the catalog, statement IDs and range
// tombstones. Every key begins with a letter.
type Records = kv.Map

// Set stores a copy of value under key, and returns the copy, which is immutable. The caller holds
// the lock.
func (s *Store) Set(key, value []byte) []byte {
	s.pending.uncommitted = true
	stored, old := s.records.Set(key, value)
	s.addMemory(s.memoryOf(key, stored) - s.memoryOf(key, old))
	return stored
}

// Delete removes a key, if it is there. The caller holds the lock.
func (s *Store) Delete(key []byte) {
	s.pending.uncommitted = true
	s.addMemory(-s.memoryOf(key, s.records.Delete(key)))
}

// RecordMemory returns the sum of Config.RecordMemory over all records, plus the memory of the
// column times, which also grows with the tables. It needs no lock.
func (s *Store) RecordMemory() int64 { return s.recordHeapBytes.Load() }

// memoryOf returns the heap bytes of a record. A nil value means that there is no record.
func (s *Store) memoryOf(key, value []byte) int64 {
	if value == nil || s.cfg.RecordMemory == nil {
		return 0
	}
	return s.cfg.RecordMemory(key, value)
}

func (s *Store) addMemory(bytes int64) {
	if bytes != 0 {
		s.recordHeapBytes.Add(bytes)
		s.cfg.Disk.recordHeapBytes.Add(bytes)
	}
}

// Records returns the current records. They are valid only while the caller holds the lock.
func (s *Store) Records() Records { return s.records.Map }

const (
	recordsSuffix = ".records"
	// minRecordFileCost is the least that a record file counts toward a merge, in bytes. It bounds the
	// number of files. Records that are smaller than this in total are always written whole.
	minRecordFileCost = 256 << 10
)

// recordFiles lists the files that hold the records.
type recordFiles struct {
	base   uint64   // file number; zero before the first flush
	deltas []uint64 // file numbers, oldest first; copy-on-write
	cost   int64    // the sum of their sizes, each at least minRecordFileCost; not in the manifest
}

// numbers returns the numbers of all files, oldest first.
func (f recordFiles) numbers() []uint64 {
	if f.base == 0 {
		return nil
	}
	return append([]uint64{f.base}, f.deltas...)
}

// with returns f with one more file. The first file is the base.
func (f recordFiles) with(number uint64, bytes int64) recordFiles {
	f.cost += max(bytes, minRecordFileCost)
	if f.base == 0 {
		f.base = number
	} else {
		f.deltas = append(slices.Clip(f.deltas), number)
	}
	return f
}

// planRecords returns what a flush must write to make records durable, its size, and the files that
// it extends: either all current ones or none. The caller holds flushToken.
func (s *Store) planRecords(records Records) (delta kv.Delta, bytes int64, kept recordFiles) {
	s.Lock()
	saved, damaged := s.saved, s.damagedBase
	s.Unlock()
	kept = saved.recordFiles
	if kept.base != 0 && kept.base != damaged {
		delta = kv.Delta{From: saved.records, To: records}
		bytes = delta.DiskBytes()
		if bytes < records.DiskBytes() && kept.cost+max(bytes, minRecordFileCost) < 2*records.DiskBytes() {
			return delta, bytes, kept
		}
	}
	return kv.Delta{To: records}, records.DiskBytes(), recordFiles{}
}

// writeRecords writes a new record file and syncs it. It does not sync the directory.
func writeRecords(path string, delta kv.Delta, t *fileio.Throttle) error {
	out, err := fileio.Create(path)
	if err != nil {
		return err
	}
	if err = delta.Encode(func(b []byte) error { return cmp.Or(out.Write(b), t.Step()) }); err == nil {
		err = out.Finish(nil)
	}
	if err != nil {
		return errors.Join(err, out.Discard())
	}
	_ = updateMirror(path) // the file is complete; the scrub tries again
	return nil
}

// readRecords applies record files to s.records, in order. The error wraps ErrDamaged if one is
// missing or fails a checksum, and its mirror too.
func (s *Store) readRecords(numbers []uint64) (files recordFiles, _ error) {
	for _, number := range numbers {
		path := numberedPath(s.cfg.Dir, number, recordsSuffix)
		size, err := checkfile.ReadMirrored(path, s.applyRecordFile) // applying a part twice is harmless
		if errors.Is(err, checkfile.ErrCorrupt) || errors.Is(err, fs.ErrNotExist) {
			err = fmt.Errorf("%w: %w", ErrDamaged, err)
		}
		if err != nil {
			return files, fmt.Errorf("%s: %w", path, err)
		}
		files = files.with(number, size)
	}
	return files, nil
}

// applyRecordFile applies one file to s.records, and returns its size.
func (s *Store) applyRecordFile(path string) (size int64, _ error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	if err := s.records.Apply(f); err != nil {
		return 0, err
	}
	return f.Seek(0, io.SeekEnd)
}
