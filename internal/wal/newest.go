package wal

import (
	"errors"
	"fmt"
	"io/fs"
)

// A summary lists the older segments and their ends, but no record describes the newest segment. If its
// file was removed or truncated, the rest would look like a complete log that ends earlier. This file keeps
// the evidence outside the segments, in the name of an empty file: the marker.
//
// Invariant: the segment that a marker names has a durable summary, and was preallocated before it got its
// name. No crash can therefore leave the log with an older newest segment, or that segment with a shorter file.

// A marker states that the log has reached a segment. The zero value means that there is none.
type marker struct {
	segment      uint64
	segmentBytes int64 // Options.SegmentBytes, which can change between runs
}

const markerFormat = "newest-%016x-%d"

func (m marker) name() string { return fmt.Sprintf(markerFormat, m.segment, m.segmentBytes) }

func parseMarker(name string) (m marker, ok bool) {
	_, err := fmt.Sscanf(name, markerFormat, &m.segment, &m.segmentBytes)
	if err != nil || m.name() != name {
		return marker{}, false
	}
	return m, true
}

// advanceMarker makes the marker name the active segment, once its summary is durable. It must not run
// concurrently with Maintain. If the disk is full, the old marker stays until a later call.
func (l *Log) advanceMarker() error {
	l.mu.Lock()
	next := marker{segment: l.mu.active.number, segmentBytes: l.opt.SegmentBytes}
	durable := l.mu.err == nil && l.mu.tail.durable >= l.mu.tail.first
	l.mu.Unlock()
	if !durable || next == l.marker {
		return nil
	}

	switch err := l.writeMarker(next); {
	case err == nil:
		l.marker = next
	case !isNoSpace(err):
		return l.poison(fmt.Errorf("write %s: %w", l.fs.Path(next.name()), err))
	}
	return nil
}

func (l *Log) writeMarker(next marker) error {
	err := l.fs.Rename(l.marker.name(), next.name())
	// A new log has no marker to rename, and neither has a log from before markers existed.
	if errors.Is(err, fs.ErrNotExist) {
		var f File
		if f, err = l.fs.Create(next.name()); err == nil {
			err = f.Close()
		}
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return l.fs.SyncDir()
}

// loadMarker reads the marker, and determines the size to which the segments were preallocated.
func (r *recovery) loadMarker(files []FileInfo) {
	var largest int64
	for _, f := range files {
		largest = max(largest, f.Size)
		if m, ok := parseMarker(f.Name); ok && m.segment > r.marker.segment {
			r.marker = m
		}
	}

	r.preallocated = r.marker.segmentBytes
	if r.marker == (marker{}) { // the log predates markers, and its disk may have been smaller
		r.preallocated = min(r.opt.SegmentBytes, largest)
	}
}

// checkMarker returns a *DamageError if the newest segment is older than the one that the marker names.
func (r *recovery) checkMarker() error {
	var newest uint64
	if r.newest != nil {
		newest = r.newest.number
	}
	if newest >= r.marker.segment {
		return nil
	}
	return &DamageError{
		Path:   r.fs.Path(segmentName(r.marker.segment)),
		Reason: "the file was in use, but is missing or has lost its summary",
	}
}

// checkSize examines a segment in which sc has found no further record. It returns a *DamageError if the
// file is truncated, unless only the unused space after the records is missing.
func (r *recovery) checkSize(sc *scanner) error {
	s := sc.seg
	if s.size >= r.preallocated {
		return nil
	}
	r.markDamaged(s, s.size, errMissing)
	if sc.atLimit {
		return s.damage
	}
	return nil
}
