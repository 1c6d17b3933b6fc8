package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// A segment is a header followed by records, each aligned to 8 bytes:
//
//	crc32c  length  kind  flags  zero  group  body ... zero padding
//	4       4       1     1      2     4      length
//
// All numbers are little-endian. docs/format/wal.md has every byte.
const (
	recordHeader = 16
	recordAlign  = 8
)

// kind says what a record holds. The numbers are part of the format; zero is
// none of them, so that a stretch of zeros never parses.
type kind uint8

const (
	kindChange   kind = 1 // one Op, or a part of one
	kindCarried  kind = 2 // entries copied forward from an older segment
	kindSegments kind = 3 // summary: the older segments that are still needed
	kindGroup    kind = 4 // summary: one group
	kindReady    kind = 5 // end of the summary
	kindCommit   kind = 6 // end of a batch
	kindEnd      kind = 7 // first number without meaning
)

// castagnoli has hardware support on every machine that we run on.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// salt is different for any two segments of one log, so that what an earlier
// use has left in a recycled file never passes for a record.
type salt uint32

// newSalt mixes the log's identity with the segment's number. For a given log
// it maps numbers one to one (modulo 2^32): the multiplier is odd.
func newSalt(logID, number uint64) salt {
	return salt((uint32(logID) ^ uint32(logID>>32)) + uint32(number)*0x9E3779B1)
}

// seed is where the checksum of a record at off starts. The place is part of
// it, so a record that ends up elsewhere does not parse either.
func (s salt) seed(off int64) uint32 { return uint32(s) + uint32(off/recordAlign)*0x85EBCA6B }

// record is one parsed record. Only parseRecord makes one, and it has checked
// the sum.
type record struct {
	kind  kind
	flags uint8
	group id.Group
	body  []byte
}

// recordSize is how many bytes a record with such a body takes.
func recordSize(body int) int {
	return (recordHeader + body + recordAlign - 1) &^ (recordAlign - 1)
}

// sealRecord completes the record in b, whose body begins at recordHeader and
// ends at the end of b, and pads it.
func sealRecord(b []byte, s salt, off int64, k kind, flags uint8, group id.Group) []byte {
	binary.LittleEndian.PutUint32(b[4:], uint32(len(b)-recordHeader))
	b[8], b[9], b[10], b[11] = byte(k), flags, 0, 0
	binary.LittleEndian.PutUint32(b[12:], uint32(group))
	binary.LittleEndian.PutUint32(b, crc32.Update(s.seed(off), castagnoli, b[4:]))
	for len(b)%recordAlign != 0 {
		b = append(b, 0)
	}
	return b
}

// parseLength returns the size of the record whose header is in b, or why
// there can't be one.
func parseLength(b []byte) (int64, error) {
	if len(b) < recordHeader {
		return 0, fmt.Errorf("%d bytes are too few for a record", len(b))
	}
	if k := kind(b[8]); k == 0 || k >= kindEnd {
		return 0, fmt.Errorf("no record of kind %d", k)
	}
	return int64(recordSize(recordLength(b))), nil
}

// recordLength and groupOf read two fields of a record's header.
func recordLength(b []byte) int { return int(binary.LittleEndian.Uint32(b[4:])) }
func groupOf(b []byte) id.Group { return id.Group(binary.LittleEndian.Uint32(b[12:])) }

// parseRecord parses the record at the start of b, which stands at off in its
// segment, and returns its size.
func parseRecord(b []byte, s salt, off int64) (record, int, error) {
	size, err := parseLength(b)
	if err != nil {
		return record{}, 0, err
	}
	if size > int64(len(b)) {
		return record{}, 0, fmt.Errorf("record of %d bytes, of which %d are there", size, len(b))
	}
	end := recordHeader + recordLength(b)
	if crc32.Update(s.seed(off), castagnoli, b[4:end]) != binary.LittleEndian.Uint32(b) {
		return record{}, 0, fmt.Errorf("wrong checksum of a record of %d bytes", size)
	}
	return record{
		kind:  kind(b[8]),
		flags: b[9],
		group: groupOf(b),
		body:  b[recordHeader:end:end],
	}, int(size), nil
}

// reader takes a body apart.
type reader struct{ unpack.Reader }

func (r *reader) position() Position {
	return Position{Index: id.Index(r.Uint64()), Term: id.Term(r.Uint64())}
}

func (r *reader) hard() HardState {
	return HardState{Term: id.Term(r.Uint64()), Vote: id.Replica(r.Uint64()), Commit: id.Index(r.Uint64())}
}

func appendUint32(b []byte, v uint32) []byte { return binary.LittleEndian.AppendUint32(b, v) }
func appendUint64(b []byte, v uint64) []byte { return binary.LittleEndian.AppendUint64(b, v) }

func appendPosition(b []byte, p Position) []byte {
	return appendUint64(appendUint64(b, uint64(p.Index)), uint64(p.Term))
}

func appendHard(b []byte, h HardState) []byte {
	return appendUint64(appendUint64(appendUint64(b, uint64(h.Term)), uint64(h.Vote)), uint64(h.Commit))
}

// DamageError says that something in the log can't be read that was once
// acknowledged, so that what is left must not be used.
type DamageError struct {
	Path   string
	Offset int64
	Reason string
}

func (e *DamageError) Error() string {
	return fmt.Sprintf("log file %s is damaged at offset %d: %s; "+
		"what this host has acknowledged may be lost, so it must not go on with the rest: "+
		"check the disk, move the data directory away and restore this host from the others",
		e.Path, e.Offset, e.Reason)
}

// scanBytes is how much of a segment is read at once.
const scanBytes = 1 << 20

// scanner reads the records of a segment in order, a window at a time.
type scanner struct {
	seg   *segment
	limit int64 // read no further
	off   int64 // of the next record
	buf   []byte
	base  int64 // place of buf[0]
	err   error // the disk's
}

func newScanner(s *segment, limit int64) *scanner {
	return &scanner{seg: s, limit: limit, off: headerBytes, base: headerBytes}
}

// window returns the bytes from off on: n of them, and perhaps more. There are
// fewer only at the limit.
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
		if _, err := s.seg.file.ReadAt(s.buf[kept:], s.base+int64(kept)); err != nil && !errors.Is(err, io.EOF) {
			s.err = fmt.Errorf("read segment %s at %d: %w", s.seg.name(), s.base+int64(kept), err)
			s.buf = s.buf[:kept]
		}
	}
	return s.buf[s.off-s.base:]
}

// next returns the record at off and its place, and moves on. An error says
// why there is none; if it is the disk's, err is set. The body is valid until
// the following call.
func (s *scanner) next() (record, place, error) {
	size, err := parseLength(s.window(recordHeader))
	if err == nil && size > s.limit-s.off {
		err = fmt.Errorf("record of %d bytes, of which %d are there", size, s.limit-s.off)
	}
	if s.err != nil {
		return record{}, place{}, s.err
	}
	if err != nil {
		return record{}, place{}, err
	}
	rec, n, err := parseRecord(s.window(size), s.seg.salt, s.off)
	if err != nil {
		return record{}, place{}, err
	}
	p := place{seg: s.seg, off: s.off, bytes: int64(n)}
	s.off += int64(n)
	return rec, p, nil
}

// commitWord is what stands at byte 4 of every commit mark: length, kind,
// flags.
const commitWord = commitBody | uint64(kindCommit)<<32

// findCommit looks behind off for the end of a batch that proves a point.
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
		s.off += int64(len(b)-commitSize)/recordAlign*recordAlign + recordAlign
	}
	return 0, false
}

// Every segment starts with a header of its own, written and synced before the
// file gets its name. It lies within one sector, so it is there whole or not
// at all:
//
//	magic  version  crc32c  log  number  zero
//	8      4        4       8    8       32
//
// The sum covers the header without the sum itself. log is the identity of the
// log, number that of the segment.
const (
	headerBytes = 64
	magic       = "tarbwal\n"
	version     = 1
)

// Names: a segment is called by its number. The file that is being filled with
// zeros means nothing to Open.
const (
	// SegmentSuffix ends the names of a log's files: by it a directory is known to
	// be one.
	SegmentSuffix = ".wal"
	makingName    = "segment.new"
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
// Invariant: nobody reads or writes file once the segment is in pool.dead with
// no pins, except the goroutine that recycles it.
type segment struct {
	number uint64
	file   File
	size   int64 // length of the file; past it the file grows
	end    int64 // the next record goes here
	live   int64 // bytes of records whose entries are still needed
	pins   int   // readers that use file without the lock
	salt   salt
}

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

// errHeader says that the bytes were never written as a header.
var errHeader = errors.New("the segment header is damaged")

// parseHeader returns the identities in a header.
func parseHeader(b []byte) (logID, number uint64, err error) {
	if len(b) < headerBytes || string(b[:8]) != magic {
		return 0, 0, errHeader
	}
	sum := crc32.Update(crc32.Checksum(b[:12], castagnoli), castagnoli, b[16:headerBytes])
	if sum != binary.LittleEndian.Uint32(b[12:]) {
		return 0, 0, errHeader
	}
	if v := binary.LittleEndian.Uint32(b[8:]); v != version {
		return 0, 0, fmt.Errorf("format version %d is not known to this program, which reads version %d", v, version)
	}
	return binary.LittleEndian.Uint64(b[16:]), binary.LittleEndian.Uint64(b[24:]), nil
}
