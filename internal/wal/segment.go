package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"strconv"
	"strings"
)

// This file defines a segment, which is one file of the log: its name, its header, and the scanner
// with which Open reads its records. Log.mu guards the counters of a segment, and pool.go has its
// life cycle. A commit mark is the record that ends a batch of writes.

// Every segment starts with a header, which is written and synced before a new file gets its name.
// The header lies within one sector, so it is written atomically:
//
//	magic  version  crc32c  log  number  zero
//	8      4        4       8    8       32
//
// The checksum covers the rest of the header. log is the log ID and number is the segment number.
const (
	headerBytes = 64
	magic       = "tarbwal\n"
	version     = 1
)

// File names. A segment is named after its number. newSpareName is the file being zero-filled; Open
// removes it.
const (
	// SegmentSuffix is the suffix of segment files. It identifies a directory as a log directory.
	SegmentSuffix = ".wal"
	newSpareName  = "segment.new"
)

func segmentName(number uint64) string { return fmt.Sprintf("%016x%s", number, SegmentSuffix) }

// parseName returns the number in a segment's name.
func parseName(name string) (uint64, bool) {
	digits, ok := strings.CutSuffix(name, SegmentSuffix)
	if !ok || len(digits) != 16 {
		return 0, false
	}
	n, err := strconv.ParseUint(digits, 16, 64)
	return n, err == nil && n != 0
}

// segment is one file of the log.
//
// Invariant: once a segment is in pool.dead with no pins, only the goroutine that recycles it
// accesses file.
type segment struct {
	number uint64
	file   File
	size   int64 // file size; writes beyond it grow the file
	end    int64 // offset of the next record
	live   int64 // bytes of records whose entries are still needed
	pins   int   // readers that use file without the lock
	salt   salt
	damage *DamageError // the first damage found, or nil (damage.go)

	unreadable []int64 // offsets of the bad sectors that scanners have met (sector.go)
}

func (s *segment) damaged() bool { return s.damage != nil }

func (s *segment) name() string { return segmentName(s.number) }

func encodeHeader(logID, number uint64) []byte {
	b := make([]byte, 12, headerBytes)
	copy(b, magic)
	binary.LittleEndian.PutUint32(b[8:], version)
	sum := crc32.Update(crc32.Checksum(b, castagnoli), castagnoli, headerTail(logID, number))
	return append(appendUint32(b, sum), headerTail(logID, number)...)
}

func headerTail(logID, number uint64) []byte {
	b := make([]byte, 0, headerBytes-16)
	return appendUint64(appendUint64(b, logID), number)[:headerBytes-16]
}

// errHeader means that the bytes are not a valid segment header.
var errHeader = errors.New("the segment header is damaged")

// parseHeader returns the log ID and the segment number in a header.
func parseHeader(b []byte) (logID, number uint64, err error) {
	if len(b) < headerBytes || string(b[:8]) != magic {
		return 0, 0, errHeader
	}
	sum := crc32.Update(crc32.Checksum(b[:12], castagnoli), castagnoli, b[16:headerBytes])
	if sum != binary.LittleEndian.Uint32(b[12:]) {
		return 0, 0, errHeader
	}
	if v := binary.LittleEndian.Uint32(b[8:]); v != version {
		return 0, 0, fmt.Errorf("unsupported format version %d; this program reads version %d", v, version)
	}
	return binary.LittleEndian.Uint64(b[16:]), binary.LittleEndian.Uint64(b[24:]), nil
}

// scanBytes is the size of a read when scanning a segment.
const scanBytes = 1 << 20

// scanner reads the records of a segment sequentially through a buffer.
type scanner struct {
	seg   *segment
	limit int64 // offset at which to stop
	off   int64 // offset of the next record
	buf   []byte
	base  int64 // offset of buf[0]
	err   error // I/O error, if any, except for unreadable sectors

	atLimit bool // the last call of next needed bytes beyond limit
}

func newScanner(s *segment, limit int64) *scanner {
	return &scanner{seg: s, limit: limit, off: headerBytes, base: headerBytes}
}

// window returns at least n bytes starting at s.off, or fewer at the limit or after an I/O error.
func (s *scanner) window(n int64) []byte {
	n = min(n, s.limit-s.off)
	have := s.base + int64(len(s.buf)) - s.off
	if have < n && s.err == nil {
		kept := copy(s.buf, s.buf[len(s.buf)-int(have):])
		want := int(min(max(n, scanBytes), s.limit-s.off))
		if cap(s.buf) < want {
			s.buf = append(make([]byte, 0, want), s.buf[:kept]...)
		}
		s.buf, s.base = s.buf[:want], s.off
		if err := s.fill(s.buf[kept:], s.base+int64(kept)); err != nil {
			s.err = fmt.Errorf("read segment %s at %d: %w", s.seg.name(), s.base+int64(kept), err)
			s.buf = s.buf[:kept]
		}
	}
	return s.buf[s.off-s.base:]
}

// next returns the record at s.off with its location, and advances. If there is no valid record it
// returns an error; an I/O error also sets s.err. The error is errUnreadable if a bad sector may hide a record.
// The body is valid until the next call.
func (s *scanner) next() (record, location, error) {
	size, err := parseLength(s.window(recordHeader))
	s.atLimit = max(size, recordHeader) > s.limit-s.off
	if err == nil && s.atLimit {
		err = fmt.Errorf("truncated record: want %d bytes, have %d", size, s.limit-s.off)
	}
	if s.err != nil {
		return record{}, location{}, s.err
	}
	if err != nil {
		return record{}, location{}, s.cause(err, recordHeader)
	}

	rec, n, err := parseRecord(s.window(size), s.seg.salt, s.off)
	if err != nil {
		return record{}, location{}, s.cause(err, size)
	}

	p := location{seg: s.seg, off: s.off, bytes: int64(n)}
	s.off += int64(n)
	return rec, p, nil
}

// skip advances past the bytes at which next has failed.
func (s *scanner) skip() {
	if s.err == nil {
		s.off += int64(nextHeader(s.window(recordHeader)))
		return
	}
	s.off += scanBytes // the size of the failed read
	s.buf, s.base, s.err = s.buf[:0], s.off, nil
}

// commitWord is the 8 bytes at offset 4 of every commit mark: length, kind and flags.
const commitWord = commitBody | uint64(kindCommit)<<32

// findCommit searches from s.off for a commit mark that satisfies proves, and returns its offset.
func (s *scanner) findCommit(proves func(commitMark) bool) (int64, bool) {
	for s.off%recordAlign != 0 {
		s.off++
	}

	for s.off+commitSize <= s.limit {
		b := s.window(scanBytes)
		if s.err != nil {
			return 0, false
		}
		for at := 0; at+commitSize <= len(b); at += recordAlign {
			if binary.LittleEndian.Uint64(b[at+4:]) != commitWord {
				continue
			}
			rec, _, err := parseRecord(b[at:], s.seg.salt, s.off+int64(at))
			if err != nil {
				continue
			}
			if m, err := parseCommit(rec.body); err == nil && proves(m) {
				return s.off + int64(at), true
			}
		}

		// Windows overlap, so that a mark that crosses the end of one is found in the next.
		s.off += int64(len(b)-commitSize)/recordAlign*recordAlign + recordAlign
	}
	return 0, false
}
