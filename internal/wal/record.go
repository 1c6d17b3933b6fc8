package wal

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file defines the framing and the checksums of the records in a segment file. It keeps no
// state. change.go and summary.go define the bodies of the records. The summary is the first
// records of a segment, which restate the state of all groups.

// A segment is a header followed by records, each aligned to 8 bytes:
//
//	crc32c  length  kind  flags  zero  group  body ... zero padding
//	4       4       1     1      2     4      length
//
// All numbers are little-endian. See docs/internals/format/wal.md.
const (
	recordHeader = 16
	recordAlign  = 8
)

// kind is the type of a record. The values are part of the format. Zero is invalid, so zero-filled
// space never parses.
type kind uint8

const (
	kindChange   kind = 1 // one Op, or a part of one
	kindCopied   kind = 2 // entries copied forward from an older segment
	kindSegments kind = 3 // summary: the older segments that are still needed
	kindGroup    kind = 4 // summary: one group
	kindReady    kind = 5 // end of the summary
	kindCommit   kind = 6 // end of a batch
	kindEnd      kind = 7 // first invalid kind
)

// castagnoli has hardware support on all supported platforms.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// salt differs between any two segments of a log, so that stale data in a recycled file does not
// parse as a record.
type salt uint32

// newSalt combines the log ID with the segment number. The multiplier is odd, so within one log
// distinct numbers (modulo 2^32) give distinct salts.
func newSalt(logID, number uint64) salt {
	return salt((uint32(logID) ^ uint32(logID>>32)) + uint32(number)*0x9E3779B1)
}

// seed returns the initial checksum of a record at off. It depends on the offset, so a misplaced
// record does not parse either.
func (s salt) seed(off int64) uint32 { return uint32(s) + uint32(off/recordAlign)*0x85EBCA6B }

// record is a parsed record with a verified checksum. Only parseRecord creates one.
type record struct {
	kind  kind
	flags uint8
	group id.Group
	body  []byte
}

func (r record) hasEntriesOf(g id.Group) bool {
	isChange := r.kind == kindChange || r.kind == kindCopied
	return isChange && r.group == g && r.flags&hasEntries != 0
}

// recordSize returns the padded size of a record with a body of the given length.
func recordSize(body int) int {
	return (recordHeader + body + recordAlign - 1) &^ (recordAlign - 1)
}

// sealRecord fills in the header of the record in b and pads it. The body is b[recordHeader:].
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

// parseLength returns the size of the record whose header is in b, or an error if the header is
// invalid.
func parseLength(b []byte) (int64, error) {
	if len(b) < recordHeader {
		return 0, fmt.Errorf("truncated record header of %d bytes", len(b))
	}
	if k := kind(b[8]); k == 0 || k >= kindEnd {
		return 0, fmt.Errorf("unknown record kind %d", k)
	}
	length := recordLength(b)
	if length < 0 || length > math.MaxInt-recordHeader-recordAlign { // only where int has 32 bits
		return 0, fmt.Errorf("invalid record length %d", uint32(length))
	}
	return int64(recordSize(length)), nil
}

// nextHeader returns the offset of the first plausible record header in b after its start, or len(b).
// It is used to skip a damaged record, whose length cannot be trusted.
func nextHeader(b []byte) int {
	for at := recordAlign; at < len(b); at += recordAlign {
		h := b[at:]
		if len(h) < recordHeader { // the header may continue after b
			return at
		}
		validKind := h[8] != 0 && kind(h[8]) < kindEnd
		if validKind && h[10] == 0 && h[11] == 0 {
			return at
		}
	}
	return len(b)
}

// recordLength and groupOf read two fields of a record's header.
func recordLength(b []byte) int { return int(binary.LittleEndian.Uint32(b[4:])) }
func groupOf(b []byte) id.Group { return id.Group(binary.LittleEndian.Uint32(b[12:])) }

// parseRecord parses the record at the start of b and returns it with its size. off is the offset
// of b in its segment.
func parseRecord(b []byte, s salt, off int64) (record, int, error) {
	size, err := parseLength(b)
	if err != nil {
		return record{}, 0, err
	}
	if size > int64(len(b)) {
		return record{}, 0, fmt.Errorf("truncated record: want %d bytes, have %d", size, len(b))
	}

	end := recordHeader + recordLength(b)
	if crc32.Update(s.seed(off), castagnoli, b[4:end]) != binary.LittleEndian.Uint32(b) {
		return record{}, 0, fmt.Errorf("checksum mismatch in a record of %d bytes", size)
	}
	return record{
		kind:  kind(b[8]),
		flags: b[9],
		group: groupOf(b),
		body:  b[recordHeader:end:end],
	}, int(size), nil
}

// reader decodes a record body.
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

// A DamageError reports that acknowledged data in the log is unreadable. The rest of the log must
// not be used.
type DamageError struct {
	Path   string
	Offset int64
	Reason string
}

// Error names the damaged place and the remedy.
func (e *DamageError) Error() string {
	return e.describe() + "; acknowledged writes may be lost, so this host must not continue with the remaining data: " +
		"check the disk and keep the data directory; see tnode help reference/rare-failures#the-wal-is-damaged"
}

func (e *DamageError) describe() string {
	return fmt.Sprintf("WAL file %s is damaged at offset %d: %s", e.Path, e.Offset, e.Reason)
}
