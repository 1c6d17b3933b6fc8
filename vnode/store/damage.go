package store

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// The life of a part that the disk has lost:
//
//	       a read fails         Admit             Fill                 flush, Compact
//	sound ─────────────▶ found ───────▶ gaps ─────────────▶ no gaps ─────────────────▶ file replaced
//	                                         blocks of another
//	                                         replica, into the head
//
// From Admit on, readers pass over the part and fail at its gaps instead. What is known of the
// damage goes with the head into views and flushes, so each of them has the gap or what fills it.
// It is in memory only: a start finds it again.
//
// Invariant: a file loses a part only when the manifest names what has closed its gaps.

// health is what readers have found wrong with a file.
type health struct {
	damaged  atomic.Bool // it is to be written again, and is not merged
	examined atomic.Bool // all of it was read since
	found    struct {
		sync.Mutex
		first error          // nil: it was found before this start
		parts map[int64]part // by offset, until Admit
	}
}

// mark says why a file is to be written again, and which parts of it are lost.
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

// takeFound is the lost parts that were found since the last call.
func (h *health) takeFound() []part {
	h.found.Lock()
	defer h.found.Unlock()
	defer clear(h.found.parts)
	return slices.Collect(maps.Values(h.found.parts))
}

// finding is what was found first, and whether any lost parts are not admitted yet.
func (f *file) finding() (what string, more bool) {
	f.found.Lock()
	defer f.found.Unlock()
	if f.found.first == nil {
		return fmt.Sprintf("%s: %v", f.path, ErrDamaged), false
	}
	return f.found.first.Error(), len(f.found.parts) > 0
}

// loss is the admitted damage of one file. It is replaced, never changed.
type loss struct {
	parts map[int64]part // by offset
	all   bool           // one of them is the list of pages, without which nothing is found
	gaps  []Gap          // united
	holds id.Index       // the file has nothing of later entries
}

// losses is that of all files. It is replaced, never changed.
type losses map[*file]*loss

// has reports whether the part at an offset is lost. l may be nil.
func (l *loss) has(offset int64) (lost bool) {
	if l != nil {
		_, lost = l.parts[offset]
	}
	return lost
}

// without is l when some files are gone.
func (l losses) without(gone []*file) losses {
	l = maps.Clone(l)
	maps.DeleteFunc(l, func(f *file, _ *loss) bool { return slices.Contains(gone, f) })
	return l
}

// DamageError says that a reader has met a lost part of a file, or a gap. It is an ErrDamaged.
type DamageError struct {
	Gap Gap // zero: the part is not admitted yet

	file  *file
	known *loss // to the reader
	text  string
}

func (e *DamageError) Error() string { return e.text }

func (e *DamageError) Unwrap() error { return ErrDamaged }

func (f *file) gapError(l *loss, g Gap) *DamageError {
	what, _ := f.finding()
	return &DamageError{Gap: g, file: f, known: l, text: what}
}

var errChanged = errors.New("they have changed")

// provesDamage tells the faults of a disk from other reasons why a read fails, such as too many
// open files. A file system reports a wrong checksum of its own as EBADMSG.
func provesDamage(err error) bool {
	return slices.ContainsFunc([]error{errChanged, checkfile.ErrCorrupt, io.EOF, fs.ErrNotExist, syscall.EIO, syscall.EBADMSG, errBadStructure},
		func(proof error) bool { return errors.Is(err, proof) })
}

// trailer is the part on which everything in a file depends.
func (f *file) trailer() part {
	return part{high: math.MaxUint64, first: f.first, last: f.last, offset: f.size - trailerBytes, size: trailerBytes}
}

// failed is the error of a part that could not be read.
func (c *fileCursor) failed(p part, cause error) error {
	if !provesDamage(cause) {
		return cause
	}
	e := &DamageError{file: c.file, known: c.lost, text: fmt.Sprintf("%s: %v: %d bytes at %d: %v", c.path, ErrDamaged, p.size, p.offset, cause)}
	if errors.Is(cause, fs.ErrNotExist) {
		p, e.text = c.trailer(), fmt.Sprintf("%s: %v: the file is gone", c.path, ErrDamaged)
	}
	c.mark(e, p)
	return e
}

// around has a new reader pass over lost parts.
func (r *Reader) around(l losses) *Reader {
	for i := range r.files {
		r.files[i].lost = l[r.files[i].file]
	}
	return r
}

// appendGaps appends a block without rows for each gap of a series in a span. Next fails there.
func (l losses) appendGaps(list []Block, of Series, span Span) []Block {
	for f, lost := range l {
		for _, g := range gapsOf(lost.gaps, of) {
			if span.meets(g.From, g.To-1) {
				list = append(list, Block{Series: of, First: g.From, Last: g.To - 1, gap: f.gapError(lost, g)})
			}
		}
	}
	return list
}

// IgnoreGaps has the readers that are made from now on give what is left, and no error.
func (v *View) IgnoreGaps() { v.ignoreGaps = true }

// Complete is nil unless the view is known to lack rows: a *DamageError.
func (v *View) Complete() error {
	for _, f := range v.files {
		if l := v.losses[f]; l != nil && len(l.gaps) > 0 {
			return f.gapError(l, l.gaps[0])
		}
	}
	return nil
}
