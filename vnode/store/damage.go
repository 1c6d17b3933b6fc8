package store

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"os"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file tracks the data that the disk has lost; repair.go restores it. A part is a byte range
// of a row file with one checksum: a block, an index page or the page list. Any reader may mark a
// part as found, under the file's own mutex. The store's lock guards the registered damage,
// Store.losses.
//
// A damaged part goes through these states:
//
//	       a read fails     RegisterDamage            Fill            flush, Compact
//	intact ────────────▶ found ────────────▶ damaged ───────▶ filled ───────────────▶ file replaced
//	                                         ranges
//
// The type health holds a file's found parts, and the type loss its registered ones. Registering
// translates the lost bytes into damaged ranges: the tables and times whose rows may be missing.
// Fill adds another replica's blocks for those ranges to the head.
//
// After RegisterDamage, readers skip the part and fail only in its ranges (see DamagedRange). Views
// and flushes capture the damage state together with the head, so each has either the damaged range
// or the blocks that repair it. This state is in memory only and is rediscovered after a restart.
//
// Invariant: a part is dropped from a file only after the manifest includes the data that
// repaired its ranges.

// health records the damage that readers have found in a file.
type health struct {
	damaged  atomic.Bool // the file must be rewritten and is excluded from merges
	examined atomic.Bool // the whole file was read after the damage was found
	found    struct {
		sync.Mutex
		first error          // the first read error; nil if the damage was found before the last restart
		parts map[int64]part // by offset; cleared by RegisterDamage
	}
}

// mark flags the file as damaged, and records the reason and the lost parts.
func (h *health) mark(why error, lost ...part) {
	h.found.Lock()
	defer h.found.Unlock()
	if h.found.first == nil {
		h.found.first, h.found.parts = why, map[int64]part{}
	}
	for _, p := range lost {
		h.found.parts[p.offset] = p
	}
	h.damaged.Store(true)
}

// takeFound returns the lost parts found since the last call.
func (h *health) takeFound() []part {
	h.found.Lock()
	defer h.found.Unlock()
	defer clear(h.found.parts)
	return slices.Collect(maps.Values(h.found.parts))
}

// finding describes the first error found, and reports whether lost parts are waiting for
// RegisterDamage.
func (f *file) finding() (reason string, more bool) {
	f.found.Lock()
	defer f.found.Unlock()
	if f.found.first == nil {
		return fmt.Sprintf("%s: %v", f.path, ErrDamaged), false
	}
	return f.found.first.Error(), len(f.found.parts) > 0
}

// loss is the damage of one file, as recorded by RegisterDamage. It is copy-on-write.
type loss struct {
	parts      map[int64]part // by offset
	all        bool           // the page list is lost, so the whole file is unreadable
	ranges     []DamagedRange // sorted and merged
	minApplied id.Index       // a replica that has applied this entry can supply the lost rows
}

// losses is the registered damage of all files. It is copy-on-write.
type losses map[*file]*loss

// has reports whether the part at an offset is lost. l may be nil.
func (l *loss) has(offset int64) (lost bool) {
	if l != nil {
		_, lost = l.parts[offset]
	}
	return lost
}

// without returns a copy of l without the given files.
func (l losses) without(removed []*file) losses {
	l = maps.Clone(l)
	maps.DeleteFunc(l, func(f *file, _ *loss) bool { return slices.Contains(removed, f) })
	return l
}

// A DamageError reports that a reader hit a lost part of a file or a DamagedRange. It wraps
// ErrDamaged.
type DamageError struct {
	Range DamagedRange // zero if the part has not been registered yet

	file  *file
	known *loss // the damage registered in the reader's view
	text  string
}

// Error returns the path of the file and a description of the damage.
func (e *DamageError) Error() string { return e.text }

// Unwrap returns ErrDamaged.
func (e *DamageError) Unwrap() error { return ErrDamaged }

func (f *file) rangeError(l *loss, dr DamagedRange) *DamageError {
	reason, _ := f.finding()
	return &DamageError{Range: dr, file: f, known: l, text: reason}
}

var errChecksum = errors.New("checksum mismatch")

// provesDamage reports whether err is a disk fault, as opposed to a failure such as too many
// open files. A file system reports a mismatch of its own checksums as EBADMSG.
func provesDamage(err error) bool {
	return slices.ContainsFunc([]error{errChecksum, checkfile.ErrCorrupt, io.EOF, fs.ErrNotExist, syscall.EIO, syscall.EBADMSG, errBadStructure},
		func(proof error) bool { return errors.Is(err, proof) })
}

// trailer returns the file's trailer as a part on which all rows of the file depend.
func (f *file) trailer() part {
	return part{high: math.MaxUint64, first: f.first, last: f.last, offset: f.size - trailerBytes, size: trailerBytes}
}

// readError returns the error for a failed read of p. If cause proves damage, it also marks the file.
func (c *fileCursor) readError(p part, cause error) error {
	if !provesDamage(cause) {
		return cause
	}
	e := &DamageError{file: c.file, known: c.lost, text: fmt.Sprintf("%s: %v: %d bytes at %d: %v", c.path, ErrDamaged, p.size, p.offset, cause)}
	if errors.Is(cause, fs.ErrNotExist) {
		p, e.text = c.trailer(), fmt.Sprintf("%s: %v: the file is missing", c.path, ErrDamaged)
	}
	c.mark(e, p)
	return e
}

// skipping makes a new reader skip the lost parts in l.
func (r *Reader) skipping(l losses) *Reader {
	for i := range r.files {
		r.files[i].lost = l[r.files[i].file]
	}
	return r
}

// appendPlaceholders appends a placeholder block for each damaged range of the series that overlaps
// span. Next returns an error when it reaches one.
func (l losses) appendPlaceholders(list []Block, series Series, span Span) []Block {
	for f, lost := range l {
		for _, dr := range rangesOf(lost.ranges, series) {
			if span.overlaps(dr.From, dr.To-1) {
				list = append(list, Block{Series: series, First: dr.From, Last: dr.To - 1, damage: f.rangeError(lost, dr)})
			}
		}
	}
	return list
}

// SkipDamage makes subsequently created readers skip damaged ranges instead of failing.
func (v *View) SkipDamage() { v.skipDamage = true }

// Complete returns a *DamageError if the view is known to lack rows, and nil otherwise.
func (v *View) Complete() error {
	for _, f := range v.files {
		if l := v.losses[f]; l != nil && len(l.ranges) > 0 {
			return f.rangeError(l, l.ranges[0])
		}
	}
	return nil
}

// A DamagedRange is a time span in which disk damage may have lost rows of a series.
type DamagedRange struct {
	Series Series
	Span
	HLCTime hlc.Timestamp // upper bound of the HLC timestamps of the lost rows
}

// mergeRanges sorts ranges by series and time, and merges those that overlap or are adjacent.
func mergeRanges(ranges []DamagedRange) (list []DamagedRange) {
	for _, dr := range slices.SortedFunc(slices.Values(ranges), func(a, b DamagedRange) int {
		return cmp.Or(cmp.Compare(a.Series, b.Series), cmp.Compare(a.From, b.From))
	}) {
		if n := len(list) - 1; n >= 0 && list[n].Series == dr.Series && dr.From <= list[n].To {
			list[n].To, list[n].HLCTime = max(list[n].To, dr.To), max(list[n].HLCTime, dr.HLCTime)
		} else {
			list = append(list, dr)
		}
	}
	return list
}

// rangesOf returns the ranges of one series. ranges must be a result of mergeRanges.
func rangesOf(ranges []DamagedRange, series Series) []DamagedRange {
	ranges = ranges[sort.Search(len(ranges), func(i int) bool { return ranges[i].Series >= series }):]
	return ranges[:sort.Search(len(ranges), func(i int) bool { return ranges[i].Series > series })]
}

// appendRanges appends the damaged ranges caused by the loss of p. series must be sorted.
func (p *part) appendRanges(ranges []DamagedRange, series []Series, newest hlc.Timestamp) []DamagedRange {
	newest = cmp.Or(p.hlcTime, newest)
	for i, _ := slices.BinarySearch(series, p.low); i < len(series) && series[i] <= p.high; i++ {
		ranges = append(ranges, DamagedRange{series[i], Span{p.first, p.last + 1}, newest})
	}
	return ranges
}

func encodeRanges(dst []byte, ranges []DamagedRange) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(ranges)))
	for _, dr := range ranges {
		dst = binary.AppendVarint(binary.AppendVarint(binary.AppendUvarint(dst, uint64(dr.Series)), dr.From), dr.To)
		dst = binary.AppendUvarint(dst, uint64(dr.HLCTime))
	}
	return dst
}

func decodeRanges(r *unpack.Reader) (ranges []DamagedRange) {
	const minBytes = 4
	for range r.Count(uint64(len(r.Rest())), minBytes) {
		dr := DamagedRange{Series(r.Uvarint()), Span{r.Varint(), r.Varint()}, hlc.Timestamp(r.Uvarint())}
		if ranges = append(ranges, dr); dr.Series == 0 || dr.From >= dr.To {
			r.Fail(ErrCorrupt)
		}
	}
	return ranges
}

// markerSuffix is the suffix of a marker file. It records across restarts that the row file with
// the same number is damaged.
const markerSuffix = ".damaged"

var markerMagic = checkfile.Magic{'T', 'A', 'R', 'L', 'O', 'S', 'S', '1'}

// parseMarker decodes the content of a marker file; see firstDamageHLCTime.
func parseMarker(src []byte) (_ hlc.Timestamp, ok bool) {
	if len(src) != 8 {
		return 0, false
	}
	return hlc.Timestamp(binary.BigEndian.Uint64(src)), true
}

// createMarker creates an empty marker file for f unless one exists.
func (s *Store) createMarker(f *file) error {
	mark, err := os.OpenFile(numberedPath(s.cfg.Dir, f.number, markerSuffix), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	return mark.Close()
}

// firstDamageHLCTime returns the value that newest had when damage in f was first registered, even before
// a restart. A later HLC timestamp would also bound the lost rows, but it would reopen damaged
// ranges that a DELETE has closed since.
func (s *Store) firstDamageHLCTime(f *file, newest hlc.Timestamp) hlc.Timestamp {
	path := numberedPath(s.cfg.Dir, f.number, markerSuffix)
	if kept, err := checkfile.Read(path, markerMagic); err == nil {
		if hlcTime, ok := parseMarker(kept); ok {
			return hlcTime
		}
	}
	if err := checkfile.Write(path, markerMagic, binary.BigEndian.AppendUint64(nil, uint64(newest))); err != nil {
		s.cfg.Log.Warn("writing damage marker failed: after a restart, the alarm may list deleted ranges again", "err", err)
	}
	return newest
}

// loadMarkers flags the files that have a marker file, are missing or are truncated, so that they
// are examined.
func (s *Store) loadMarkers() {
	for _, f := range s.files {
		_, err := os.Stat(numberedPath(s.cfg.Dir, f.number, markerSuffix))
		info, statErr := os.Stat(f.path)
		f.damaged.Store(err == nil || provesDamage(statErr) || statErr == nil && info.Size() < f.size)
	}
}
