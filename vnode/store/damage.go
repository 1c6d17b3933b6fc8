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

// Gap is a span in which a store may lack rows of a series, because its disk has lost them.
type Gap struct {
	Series Series
	Span
	Stamp hlc.Stamp // none of them is newer
}

// united is some gaps in order of series and time. Those that touch have become one.
func united(gaps []Gap) (list []Gap) {
	for _, g := range slices.SortedFunc(slices.Values(gaps), func(a, b Gap) int {
		return cmp.Or(cmp.Compare(a.Series, b.Series), cmp.Compare(a.From, b.From))
	}) {
		if n := len(list) - 1; n >= 0 && list[n].Series == g.Series && g.From <= list[n].To {
			list[n].To, list[n].Stamp = max(list[n].To, g.To), max(list[n].Stamp, g.Stamp)
		} else {
			list = append(list, g)
		}
	}
	return list
}

// gapsOf is those of one series among united gaps.
func gapsOf(gaps []Gap, of Series) []Gap {
	gaps = gaps[sort.Search(len(gaps), func(i int) bool { return gaps[i].Series >= of }):]
	return gaps[:sort.Search(len(gaps), func(i int) bool { return gaps[i].Series > of })]
}

// appendGaps appends those that the loss of a part leaves in some series, which are in order.
func (p *part) appendGaps(gaps []Gap, series []Series, newest hlc.Stamp) []Gap {
	newest = cmp.Or(p.stamp, newest)
	for i, _ := slices.BinarySearch(series, p.low); i < len(series) && series[i] <= p.high; i++ {
		gaps = append(gaps, Gap{series[i], Span{p.first, p.last + 1}, newest})
	}
	return gaps
}

func encodeGaps(dst []byte, gaps []Gap) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(gaps)))
	for _, g := range gaps {
		dst = binary.AppendVarint(binary.AppendVarint(binary.AppendUvarint(dst, uint64(g.Series)), g.From), g.To)
		dst = binary.AppendUvarint(dst, uint64(g.Stamp))
	}
	return dst
}

func decodeGaps(r *unpack.Reader) (gaps []Gap) {
	const leastBytes = 4
	for range r.Count(uint64(len(r.Rest())), leastBytes) {
		g := Gap{Series(r.Uvarint()), Span{r.Varint(), r.Varint()}, hlc.Stamp(r.Uvarint())}
		if gaps = append(gaps, g); g.Series == 0 || g.From >= g.To {
			r.Fail(ErrCorrupt)
		}
	}
	return gaps
}

// markSuffix is that of a file which tells the next start that its namesake is damaged.
const markSuffix = ".damaged"

var markMagic = checkfile.Magic{'T', 'A', 'R', 'L', 'O', 'S', 'S', '1'}

func parseMark(src []byte) (_ hlc.Stamp, ok bool) {
	if len(src) != 8 {
		return 0, false
	}
	return hlc.Stamp(binary.BigEndian.Uint64(src)), true
}

// leaveMark makes an empty mark, unless there is one.
func (s *Store) leaveMark(f *file) error {
	mark, err := os.OpenFile(numbered(s.cfg.Dir, f.number, markSuffix), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	return mark.Close()
}

// firstStamp is what newest was when a loss of the file was first admitted, in any run. A later one
// bounds its rows as well, but would open the gaps again that a DELETE has closed since.
func (s *Store) firstStamp(f *file, newest hlc.Stamp) hlc.Stamp {
	path := numbered(s.cfg.Dir, f.number, markSuffix)
	if kept, err := checkfile.Read(path, markMagic); err == nil {
		if stamp, ok := parseMark(kept); ok {
			return stamp
		}
	}
	if err := checkfile.Write(path, markMagic, binary.BigEndian.AppendUint64(nil, uint64(newest))); err != nil {
		s.cfg.Log.Warn("damage can't be noted: after a restart the alarm may name ranges again that were deleted", "err", err)
	}
	return newest
}

// recallMarks has the files examined that a former run has found damaged.
func (s *Store) recallMarks() {
	for _, f := range s.files {
		_, err := os.Stat(numbered(s.cfg.Dir, f.number, markSuffix))
		info, gone := os.Stat(f.path)
		f.damaged.Store(err == nil || provesDamage(gone) || gone == nil && info.Size() < f.size)
	}
}
