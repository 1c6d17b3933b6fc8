package store

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"maps"
	"math"
	"path/filepath"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store/fileio"
)

// A search for the last value of a column would read all blocks of a series that has none. This file
// keeps an upper bound of the newest timestamp for each column that a series has a value in.
//
// The bounds are derived from the row files, so no writer maintains them. When compaction has no other
// work, it reads the new files, which are then covered. The heads and all other files are not covered, and
// are searched as if there were no bounds. A bound never decreases, even if its value is deleted.
//
// Invariant: no value in a covered file is later than the bound of its series and column, unless the
// series was purged.

// TimeColumn stands for the timestamp among the IDs of columns. Every row has a value in it.
const TimeColumn = 0

const (
	columnTimesName = "store.columns"
	// The bounds are written again when the files that they do not cover are coverFactor times as large as
	// they are, which limits the cost of writing them. They count as at least minColumnTimesBytes.
	coverFactor         = 32
	minColumnTimesBytes = 1 << 10
)

var columnTimesMagic = checkfile.Magic{'T', 'A', 'R', 'C', 'O', 'L', 'S', '1'}

// columnTimes holds the bounds of a store. It is immutable.
type columnTimes struct {
	covered map[fileInfo]bool
	encoded []byte         // for each series, its ID and its bounds
	index   []seriesOffset // by series
}

// seriesOffset locates the bounds of a series in columnTimes.encoded.
type seriesOffset struct {
	series Series
	offset int
}

// memory returns the heap bytes of c, without the list of files.
func (c *columnTimes) memory() int64 {
	const seriesOffsetBytes = 16
	return int64(cap(c.encoded) + seriesOffsetBytes*cap(c.index))
}

// of yields the columns of a series with their bounds.
func (c *columnTimes) of(series Series) iter.Seq2[uint16, int64] {
	return func(yield func(uint16, int64) bool) {
		i, found := slices.BinarySearchFunc(c.index, series, func(x seriesOffset, s Series) int { return cmp.Compare(x.series, s) })
		if !found {
			return
		}
		r := unpack.From(c.encoded[c.index[i].offset:])
		var newest int64
		for list := unpack.From(r.Prefixed()); len(list.Rest()) > 0; {
			column := uint16(list.Uvarint())
			newest += list.Varint()
			if !yield(column, newest) {
				return
			}
		}
	}
}

// encodeBounds returns the bounds of one series in the form that columnTimes.of reads.
func encodeBounds(newest map[uint16]int64) (list []byte) {
	var previous int64
	for _, column := range slices.Sorted(maps.Keys(newest)) {
		list = binary.AppendUvarint(list, uint64(column))
		list = binary.AppendVarint(list, newest[column]-previous)
		previous = newest[column]
	}
	return list
}

// indexColumnTimes returns the encoded bounds of the given files with their index.
func indexColumnTimes(covered []fileInfo, encoded []byte) (*columnTimes, error) {
	c := &columnTimes{covered: map[fileInfo]bool{}, encoded: encoded}
	for _, info := range covered {
		c.covered[info] = true
	}
	r := unpack.Checked(encoded)
	for previous := Series(0); len(r.Rest()) > 0; {
		series := Series(r.Uvarint())
		if series <= previous {
			r.Invalid("series are out of order")
		}
		c.index = append(c.index, seriesOffset{series, len(encoded) - len(r.Rest())})
		r.Prefixed()
		previous = series
	}
	return c, r.Err()
}

// A coveredFile is saved with its usage, so that a start need not read its index.
type coveredFile struct {
	fileInfo
	usage *Usage[Owner]
}

// parseColumnTimes decodes the content that columnTimes.write stores.
func parseColumnTimes(content []byte) (*columnTimes, map[fileInfo]*Usage[Owner], error) {
	r := unpack.Checked(content)
	m, err := parseManifest(r.Prefixed())
	usages := map[fileInfo]*Usage[Owner]{}
	for _, info := range m.files {
		usages[info] = readFileUsage(&r, info.size)
	}
	if err := cmp.Or(err, r.Err()); err != nil {
		return nil, nil, err
	}
	c, err := indexColumnTimes(m.files, r.Rest())
	return c, usages, err
}

// write stores the bounds in dir, as those of the given files.
func (c *columnTimes) write(dir string, covered []coveredFile) error {
	var m manifest
	var usages []byte
	for _, f := range covered {
		m.files = append(m.files, f.fileInfo)
		usages = appendFileUsage(usages, f.usage)
	}
	content := slices.Concat(unpack.AppendPrefixed(nil, m.append(nil)), usages, c.encoded)
	return checkfile.Write(filepath.Join(dir, columnTimesName), columnTimesMagic, content)
}

// loadColumnTimes reads the bounds when the store is opened. Without them, no file is covered.
func (s *Store) loadColumnTimes() {
	s.columnTimes = &columnTimes{}
	content, err := checkfile.Read(filepath.Join(s.cfg.Dir, columnTimesName), columnTimesMagic)
	var c *columnTimes
	var usages map[fileInfo]*Usage[Owner]
	if err == nil {
		c, usages, err = parseColumnTimes(content)
	}
	if err == nil {
		s.setColumnTimes(c)
		for _, f := range s.files {
			f.usage.Store(usages[f.fileInfo])
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		s.cfg.Log.Warn("column times are unreadable and will be rebuilt", "dir", s.cfg.Dir, "err", err)
	}
}

func (s *Store) setColumnTimes(c *columnTimes) {
	s.Lock()
	defer s.Unlock()
	s.addMemory(c.memory() - s.columnTimes.memory())
	s.columnTimes = c
}

// coverFiles extends the bounds to the oldest files that they do not cover, if that is due. The caller
// holds the compaction token.
func (s *Store) coverFiles(t *fileio.Throttle) (did bool, err error) {
	s.Lock()
	files, saved, old := s.files, s.saved, s.columnTimes
	s.Unlock()

	dueAt := coverFactor * int64(max(len(old.encoded), minColumnTimesBytes))
	var covered, next []*file
	for _, f := range files {
		if old.covered[f.fileInfo] {
			covered = append(covered, f)
		} else if !f.damaged.Load() {
			next = append(next, f)
		}
	}
	if sizeOf(next) < dueAt {
		return false, nil
	}

	next = next[:min(len(next), maxOpen)]
	for len(next) > 1 && sizeOf(next) > max(dueAt, s.cfg.Disk.maxFileBytes()) { // other compactions are waiting
		next = next[:len(next)-1]
	}

	catalog, err := s.cfg.Catalog(saved.records)
	if err != nil {
		return false, err
	}
	ownerOf := s.cfg.Owners(saved.records)
	for _, f := range next {
		if err := f.measure(ownerOf, t.Step); err != nil {
			return false, fmt.Errorf("measure %s: %w", f.path, err)
		}
	}
	encoded, err := old.extend(next, catalog, t)
	if err != nil {
		return false, fmt.Errorf("find column times: %w", err)
	}

	covered = append(covered, next...)
	c, err := indexColumnTimes(infos(covered), encoded)
	if err != nil {
		return false, err
	}
	s.setColumnTimes(c) // first, so that a full disk does not cause the files to be read again

	list := make([]coveredFile, len(covered))
	for i, f := range covered {
		list[i] = coveredFile{f.fileInfo, f.usage.Load()}
	}
	return true, c.write(s.cfg.Dir, list)
}

// extend returns the encoded bounds of c and of the values in files, without the purged series.
func (c *columnTimes) extend(files []*file, catalog Catalog, t *fileio.Throttle) (encoded []byte, err error) {
	r := newReader(nil, files)
	defer r.Close()
	r.sequential = true
	known, newest := c.index, map[uint16]int64{}
	inFiles, err := r.nextSeries(0)
	for err == nil && (inFiles != 0 || len(known) > 0) {
		series := inFiles
		if len(known) > 0 && (inFiles == 0 || known[0].series <= inFiles) {
			series, known = known[0].series, known[1:]
		}
		clear(newest)
		maps.Insert(newest, c.of(series))
		exists, failed := catalog.RaiseTimes(r, series, newest, t.Step)
		if err = cmp.Or(failed, t.Step()); exists {
			encoded = unpack.AppendPrefixed(binary.AppendUvarint(encoded, uint64(series)), encodeBounds(newest))
		}
		if err == nil && series == inFiles {
			inFiles, err = r.nextSeries(series)
		}
	}
	return encoded, err
}

// coveredEnd returns a timestamp from which the covered files have no value of the series in a needed column.
func (r *Reader) coveredEnd(series Series, needs func(column uint16) bool) int64 {
	end := int64(math.MinInt64)
	for column, newest := range r.columnTimes.of(series) {
		if newest >= end && needs(column) {
			end = newest + 1
		}
	}
	return end
}

// ValuesEnd returns a timestamp in [span.From, span.To] from which the series has no value in a needed
// column within span. It loads no block. Begin must be called again before Next.
func (r *Reader) ValuesEnd(series Series, span Span, needs func(column uint16) bool) (int64, error) {
	if len(r.columnTimes.covered) == 0 {
		return span.To, nil
	}
	r.skipCovered = true
	defer func() { r.skipCovered = false }()
	span.From = max(span.From, r.coveredEnd(series, needs))
	for span.From < span.To { // the block that starts last need not end last
		latest, ok, err := r.Latest(series, span)
		if err != nil || !ok {
			return span.From, err
		}
		span.From = latest.Last + 1
	}
	return span.To, nil
}

// ValuesStart is like ValuesEnd, but returns a timestamp before which there is no such value.
func (r *Reader) ValuesStart(series Series, span Span, needs func(column uint16) bool) (int64, error) {
	if len(r.columnTimes.covered) == 0 || r.coveredEnd(series, needs) > span.From {
		return span.From, nil
	}
	r.skipCovered = true
	defer func() { r.skipCovered = false }()
	r.Begin(series, span)
	first, err := r.Next()
	if err != nil || first == nil {
		return span.To, err
	}
	return max(first.First, span.From), nil
}
