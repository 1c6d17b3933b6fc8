package wal

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Salvage returns the readable entries of g that follow after, in order, from a log that Open rejects as
// damaged. There may be gaps between them, and the last ones may never have been committed. Salvage changes
// no segment. The caller must keep other processes from writing to the log.
func Salvage(fs FS, g id.Group, after id.Index) (entries []Entry, err error) {
	r := recovery{Log: &Log{fs: fs, lock: io.NopCloser(nil)}}
	defer func() { err = errors.Join(err, r.closeFiles()) }()

	segments, err := r.openSegments()
	if err != nil && !errors.As(err, new(*DamageError)) {
		return nil, err
	}

	found := map[id.Index]Entry{}
	for _, s := range segments {
		if err := salvageSegment(found, s, g, after); err != nil {
			return nil, err
		}
	}

	// Terms never decrease within a log, so a lower one marks an entry that was truncated.
	var term id.Term
	for _, index := range slices.Sorted(maps.Keys(found)) {
		if e := found[index]; e.Term >= term {
			entries, term = append(entries, e), e.Term
		}
	}
	return entries, nil
}

// salvageSegment adds the entries of g that follow after to found. It skips the rest of a damaged batch.
func salvageSegment(found map[id.Index]Entry, s *segment, g id.Group, after id.Index) error {
	for sc, more := newScanner(s, s.size), true; more; {
		rec, _, err := sc.next()
		if err != nil {
			sc.skip()
			sc.off, more = sc.findCommit(func(commitMark) bool { return true })
			continue
		}

		if !rec.hasEntriesOf(g) {
			continue
		}

		// The entries alias the body, and the scanner reuses its buffer.
		rec.body = bytes.Clone(rec.body)
		c, err := parseChange(rec)
		if err != nil {
			return err
		}
		entries, err := c.entries.collect(nil, after+1, maxIndex)
		if err != nil {
			return err
		}
		for _, e := range entries {
			found[e.Index] = e
		}
	}
	return nil
}
