package store

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/store/fileio"
)

// This file tracks the data that the disk has lost, and makes reads of it fail; repair.go restores it.
// The unit of loss is a region: a byte range of a row file with one checksum, such as a block.
// For example, if the block with the rows of one table from 10:00 to 10:05 fails its checksum, only
// reads of that table and time should fail, until another replica supplies the rows. The steps are:
//
//  1. Found. A read of the region fails. The reader records the region in the file's health, which has its
//     own mutex.
//  2. Registered. RegisterDamage moves the region to the file's loss, under the store's lock, and
//     computes its damaged ranges: the series and times whose rows may be missing. Readers now skip
//     the region, and fail only in those ranges.
//  3. Filled. Fill adds another replica's rows to the head, and removes the damaged ranges.
//  4. Removed. Compact rewrites the file without the region.
//
// Invariant: step 4 waits until the rows of step 3 are flushed. This state is in memory only, so after
// a crash the bad region must still be there to be found again.
//
// A View or a flush captures the losses together with the head, so it has either a damaged range or the
// rows that filled it.

// health records the damage that readers have found in a file.
type health struct {
	damaged  atomic.Bool // the file must be rewritten and is excluded from merges
	examined atomic.Bool // the whole file was read after the damage was found
	found    struct {
		sync.Mutex
		first   error            // the first read error; nil if the damage was found before the last restart
		regions map[int64]region // by offset; cleared by RegisterDamage
	}
}

// mark flags the file as damaged, and records the reason and the lost regions.
func (h *health) mark(why error, lost ...region) {
	h.found.Lock()
	defer h.found.Unlock()
	if h.found.first == nil {
		h.found.first, h.found.regions = why, map[int64]region{}
	}
	for _, p := range lost {
		h.found.regions[p.offset] = p
	}
	h.damaged.Store(true)
}

// takeFound returns the lost regions found since the last call.
func (h *health) takeFound() []region {
	h.found.Lock()
	defer h.found.Unlock()
	defer clear(h.found.regions)
	return slices.Collect(maps.Values(h.found.regions))
}

// damageStatus describes the first error found, and reports whether lost regions are waiting for
// RegisterDamage.
func (f *file) damageStatus() (reason string, hasUnregistered bool) {
	f.found.Lock()
	defer f.found.Unlock()
	if f.found.first == nil {
		return fmt.Sprintf("%s: %v", f.path, ErrDamaged), false
	}
	return f.found.first.Error(), len(f.found.regions) > 0
}

// loss is the damage of one file, as recorded by RegisterDamage. It is copy-on-write.
type loss struct {
	regions    map[int64]region // by offset
	wholeFile  bool             // the page list, which locates the blocks, is lost, so the whole file is unreadable
	ranges     []DamagedRange   // sorted and merged
	minApplied id.Index         // a replica that has applied this entry can supply the lost rows
}

// losses is the registered damage of all files. It is copy-on-write.
type losses map[*file]*loss

// has reports whether the region at an offset is lost. l may be nil.
func (l *loss) has(offset int64) (lost bool) {
	if l != nil {
		_, lost = l.regions[offset]
	}
	return lost
}

// without returns a copy of l without the given files.
func (l losses) without(removed []*file) losses {
	l = maps.Clone(l)
	maps.DeleteFunc(l, func(f *file, _ *loss) bool { return slices.Contains(removed, f) })
	return l
}

// A DamageError reports that a reader hit a lost region of a file or a DamagedRange. It wraps
// ErrDamaged.
type DamageError struct {
	Range DamagedRange // zero if the region has not been registered yet

	file  *file
	known *loss // the damage registered in the reader's view
	text  string
}

// Error returns the path of the file and a description of the damage.
func (e *DamageError) Error() string { return e.text }

// Unwrap returns ErrDamaged.
func (e *DamageError) Unwrap() error { return ErrDamaged }

func (f *file) rangeError(l *loss, dr DamagedRange) *DamageError {
	reason, _ := f.damageStatus()
	return &DamageError{Range: dr, file: f, known: l, text: reason}
}

var errChecksum = errors.New("checksum mismatch")

// provesDamage reports whether err is a disk fault, as opposed to a failure such as too many
// open files. A file system reports a mismatch of its own checksums as EBADMSG.
func provesDamage(err error) bool {
	proofs := []error{errChecksum, checkfile.ErrCorrupt, io.EOF, fs.ErrNotExist, syscall.EIO, syscall.EBADMSG, fileio.ErrBadStructure}
	return slices.ContainsFunc(proofs, func(proof error) bool { return errors.Is(err, proof) })
}

// trailer returns the file's trailer as a region on which all rows of the file depend.
func (f *file) trailer() region {
	return region{maxSeries: math.MaxUint64, first: f.first, last: f.last, offset: f.size - trailerBytes, size: trailerBytes}
}

// isPageList reports whether p is the page list or the trailer, without which no block can be located.
func (p *region) isPageList() bool { return p.maxSeries == math.MaxUint64 }

// isBlock reports whether p is a block. No other region that is read has an HLC timestamp.
func (p *region) isBlock() bool { return p.hlcTime != 0 }

// readError returns the error for a failed read of p. If cause proves damage, it also marks the file.
func (c *fileCursor) readError(p region, cause error) error {
	if !provesDamage(cause) {
		return cause
	}
	e := &DamageError{
		file:  c.file,
		known: c.lost,
		text:  fmt.Sprintf("%s: %v: %d bytes at %d: %v", c.path, ErrDamaged, p.size, p.offset, cause),
	}
	if errors.Is(cause, fs.ErrNotExist) {
		p, e.text = c.trailer(), fmt.Sprintf("%s: %v: the file is missing", c.path, ErrDamaged)
	}
	if p.size == len(lostOnSender) {
		e.text = "this disk is not at fault: the master had already lost them when this host caught up"
	}
	c.mark(e, p)
	return e
}

// skipping makes a new reader skip the lost regions in l.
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

// CheckComplete returns a *DamageError if the view is known to lack rows, and nil otherwise.
func (v *View) CheckComplete() error {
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
func (p *region) appendRanges(ranges []DamagedRange, series []Series, newest hlc.Timestamp) []DamagedRange {
	newest = cmp.Or(p.hlcTime, newest)
	for i, _ := slices.BinarySearch(series, p.minSeries); i < len(series) && series[i] <= p.maxSeries; i++ {
		ranges = append(ranges, DamagedRange{series[i], Span{p.first, p.last + 1}, newest})
	}
	return ranges
}
