package wal

import (
	"bytes"
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Segments returns the number of segments in the log, including the active one, and the number of
// spares.
func (l *Log) Segments() (live, spares int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.mu.older) + 1, len(l.mu.pool.spares)
}

// ActiveName returns the file name of the active segment.
func (l *Log) ActiveName() string { return segmentName(l.activeNumber()) }

// End returns the offset of the next record in the active segment.
func (l *Log) End() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.active.end
}

// Reseal recomputes the checksums of a segment's header and records, so that fuzzed input passes
// them. It stops at the first invalid record header.
func Reseal(b []byte) {
	if len(b) < headerBytes {
		return
	}
	number := binary.LittleEndian.Uint64(b[24:])
	logID := binary.LittleEndian.Uint64(b[16:])
	copy(b, encodeHeader(logID, number))
	s := newSalt(logID, number)
	for off := headerBytes; ; {
		size, err := parseLength(b[off:])
		if err != nil || size > int64(len(b)-off) {
			return
		}
		end := off + recordHeader + recordLength(b[off:])
		rec := bytes.Clone(b[off:end])
		sealRecord(rec, s, int64(off), kind(rec[8]), rec[9], groupOf(rec))
		copy(b[off:], rec[:end-off])
		off += int(size)
	}
}

// CompactableAlone is CompactableIndex without regard to the other groups.
func (l *Log) CompactableAlone(g id.Group, keepBytes int64) id.Index {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.groups[g].index.compactableIndex(keepBytes)
}
