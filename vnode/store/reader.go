package store

import (
	"cmp"
	"math/rand/v2"
	"slices"

	"github.com/tarbitrator/tarbitrator/vnode/store/fileio"
)

// This file implements reads. A View is taken under the store's lock and used without it. A Reader
// merges the blocks of the view's heads (unflushed rows) and files by first timestamp. Blocks may
// overlap and may contain deleted rows; the caller decodes them and resolves the versions.
// A series is an ID under which rows of one table are stored.

// A View is a snapshot of a store as of one log entry. It is safe for concurrent reads. Its files
// stay on disk until it is closed.
type View struct {
	Records  // the key-value records as of that entry
	store    *Store
	heads    []head    // a copy of the current head, then the head being flushed, if any
	headCopy *headCopy // the memory of heads[0]
	files    []*file   // sorted by first timestamp

	backdated   backdatings  // as of that entry
	rowTimes    rowTimes     // of the rows in files
	losses      losses       // the known disk damage in files
	columnTimes *columnTimes // may cover some of files
	skipDamage  bool         // readers omit lost rows instead of failing
	tailReader  *Reader      // scratch memory of CompactTail
}

// View returns a view of the given series in span, or of all series if series is nil. The caller
// holds the store's lock.
func (s *Store) View(series []Series, span Span) *View { return s.ViewAt(series, nil, span) }

// ViewAt is like View, but first looks for series[i] in slots[i], if the caller has one.
func (s *Store) ViewAt(series []Series, slots []Slot, span Span) *View {
	v := &View{
		Records:     s.records.Snapshot(),
		store:       s,
		backdated:   s.backdated,
		rowTimes:    s.saved.rowTimes,
		losses:      s.losses,
		columnTimes: s.columnTimes,
	}
	v.headCopy = s.copyHead(series, slots)
	v.heads = []head{v.headCopy.head}
	if s.frozen != nil {
		v.heads = append(v.heads, s.frozen.head)
	}
	for _, f := range s.files {
		if span.overlaps(f.first, f.last) {
			f.refs.Add(1)
			v.files = append(v.files, f)
		}
	}
	return v
}

// Close releases the view's files. Its readers must be closed first. Close may be called more
// than once.
func (v *View) Close() {
	v.store.release(v.files)
	v.files = nil
	if c := v.headCopy; c != nil && c.pooled {
		v.heads, v.headCopy = nil, nil
		clear(c.head)
		clear(c.series)
		headCopies.Put(c)
	}
}

// A Reader iterates over the blocks of one series at a time, in order of first timestamp. Its
// memory use does not grow with the number of blocks. It is not safe for concurrent use.
type Reader struct {
	heads      []head
	files      []fileCursor   // one cursor for each file
	pageLists  *pageListCache // nil unless the reader is attached to a View
	opened     []*fileCursor  // those that hold a file descriptor; at most maxOpen
	sequential bool           // most blocks will be read, so read ahead
	uncached   bool           // bypass the page cache
	failAt     losses         // damaged ranges at which Next fails
	pageBuffer []byte         // reused buffer
	rows       []Row          // reused buffer
	sections   [maxSections]sharedSection

	columnTimes *columnTimes // of the view
	skipCovered bool         // Next and Latest ignore the files that columnTimes covers

	// The current iteration, which Begin resets:
	series     Series
	span       Span
	headRuns   [][]Block     // the remaining blocks from the heads, as sorted lists; read-only
	headBlocks []Block       // one such list: tails, blocks out of order, and placeholders for failAt
	current    Block         // the block from headRuns that Next returned last
	nextFile   int           // index of the first file not yet considered
	active     []*fileCursor // the earlier files that may have more blocks of the series
}

// Reader returns a new reader of v. The caller must close it.
func (v *View) Reader() *Reader {
	r := &Reader{}
	r.Attach(v)
	return r
}

// Attach makes a new or detached Reader read v.
func (r *Reader) Attach(v *View) {
	r.heads, r.files = v.heads, slices.Grow(r.files, len(v.files))
	r.columnTimes = v.columnTimes
	r.pageLists = &v.store.cfg.Disk.pageLists
	for _, f := range v.files {
		r.files = append(r.files, fileCursor{file: f, reader: r, lost: v.losses[f], covered: v.columnTimes.covered[f.fileInfo]})
	}
	if !v.skipDamage {
		r.failAt = v.losses
	}
}

// Detach closes r and drops its references to the view, but keeps some buffers for the next Attach.
func (r *Reader) Detach() {
	r.Close()
	if cap(r.headBlocks) > pageBlocks {
		r.headBlocks = nil
	}
	clear(r.files)
	clear(r.headRuns[:cap(r.headRuns)])
	r.heads, r.files, r.failAt = nil, r.files[:0], nil
	r.columnTimes = nil
}

func newReader(heads []head, files []*file) *Reader {
	r := &Reader{heads: heads, files: make([]fileCursor, len(files))}
	for i, f := range files {
		r.files[i] = fileCursor{file: f, reader: r}
	}
	return r
}

// maxOpen limits the file descriptors of one reader. Only readers keep files open.
const maxOpen = maxMergeFiles

func (r *Reader) open(c *fileCursor) (fileio.Input, error) {
	if len(r.opened) == maxOpen {
		i := rand.IntN(maxOpen) // evict at random: reads are round-robin, so the oldest file is needed next
		r.opened[i].release()
		r.opened = slices.Delete(r.opened, i, i+1)
	}
	fd, err := fileio.Open(c.path, r.uncached)
	if err == nil {
		r.opened = append(r.opened, c)
	}
	return fd, err
}

// Close closes the files that the reader has opened.
func (r *Reader) Close() {
	for _, c := range r.opened {
		c.release()
	}
	r.opened = nil
	clear(r.sections[:])
}

// Begin positions r before the blocks of the series that overlap span.
func (r *Reader) Begin(series Series, span Span) {
	r.series = series
	r.span = span
	r.headBlocks = r.headBlocks[:0]
	r.headRuns = r.headRuns[:0]
	r.nextFile = 0
	r.active = r.active[:0]
	for _, h := range slices.Backward(r.heads) { // older head first, because most blocks arrive in order
		if x := h[series]; x != nil {
			r.addHead(x)
		}
	}
	r.headBlocks = r.failAt.appendPlaceholders(r.headBlocks, series, span)
	for i := 1; i < len(r.headBlocks); i++ {
		if r.headBlocks[i].First < r.headBlocks[i-1].First {
			slices.SortFunc(r.headBlocks, func(a, b Block) int { return cmp.Compare(a.First, b.First) })
			break
		}
	}
	r.headRuns = append(r.headRuns, r.headBlocks)
}

// addHead adds the blocks of x to the iteration. It does not copy those that are already sorted.
func (r *Reader) addHead(x *memSeries) {
	if near := x.blocksNear(r.span); x.disorder == 0 {
		r.headRuns = append(r.headRuns, near)
	} else {
		for i := range near {
			if b := &near[i]; r.span.overlaps(b.First, b.Last) {
				r.headBlocks = append(r.headBlocks, *b)
			}
		}
	}
	r.headBlocks = x.tail.appendBlocks(r.headBlocks, r.span)
}

// peekHeads returns the earliest block of r.headRuns and the index of its list, or nil.
func (r *Reader) peekHeads() (next *Block, run int) {
	for i, list := range r.headRuns {
		if len(list) > 0 && (next == nil || list[0].First < next.First) {
			next, run = &list[0], i
		}
	}
	return next, run
}

// Next returns the next block, or nil at the end. The pointer is valid until the next call; a copy
// of the Block is valid as long as the reader. At a damaged range, Next returns a *DamageError, and
// the following call continues after it.
func (r *Reader) Next() (next *Block, err error) {
	next, run := r.peekHeads()

	// Look for an earlier block in the files. They are sorted by first timestamp, so a file becomes
	// active only when it starts before the best block so far.
	var from *fileCursor
	for i := 0; ; {
		if i == len(r.active) {
			if err := r.activateNextFile(next); err != nil {
				return nil, err
			}
			if i == len(r.active) {
				break
			}
		}
		b, err := r.active[i].peek(r.series, r.span)
		switch {
		case err != nil:
			return nil, err
		case b == nil:
			r.active = slices.Delete(r.active, i, i+1)
			continue
		case next == nil || b.First < next.First:
			next, from = b, r.active[i]
		}
		i++
	}

	switch {
	case from != nil:
		from.nextBlock++
	case next != nil:
		r.current, r.headRuns[run] = *next, r.headRuns[run][1:]
		next = &r.current
		if next.damage != nil {
			return nil, next.damage
		}
	}
	return next, nil
}

// activateNextFile activates one more file if it may have a block that precedes next.
func (r *Reader) activateNextFile(next *Block) error {
	for r.nextFile < len(r.files) && (next == nil || r.files[r.nextFile].first < next.First) {
		c := &r.files[r.nextFile]
		r.nextFile++
		if r.searches(c, r.span) {
			r.active = append(r.active, c)
			return c.seek(r.series)
		}
	}
	return nil
}

// searches reports whether a search of span must read the index of a file.
func (r *Reader) searches(c *fileCursor, span Span) bool {
	if r.skipCovered && c.covered {
		return false
	}
	return span.overlaps(c.first, c.last)
}

// Load sets the Data and Size of b, a block from r, reading it into *memory if necessary. It returns a
// *DamageError if the data is damaged.
func (r *Reader) Load(b *Block, memory *[]byte) (err error) {
	if b.Data == nil {
		*memory, err = b.cursor.readBlock(b.region(), *memory)
		b.Data = *memory
		if err == nil {
			b.Size = len(b.Data)
		}
	}
	return err
}

// An Extent is the time range and the row count of a block.
type Extent struct {
	First, Last int64
	Rows        int
}

// Latest describes the block that starts last among those of the series that overlap span. ok is false
// if there is none. Begin must be called again before Next.
func (r *Reader) Latest(series Series, span Span) (latest Extent, ok bool, err error) {
	consider := func(b *Block) {
		if b != nil && (!ok || b.First > latest.First) {
			latest, ok = Extent{b.First, b.Last, b.Rows}, true
		}
	}
	r.headBlocks = r.failAt.appendPlaceholders(r.headBlocks[:0], series, span)
	for _, h := range r.heads {
		if x := h[series]; x != nil {
			r.headBlocks = x.appendLatest(r.headBlocks, span)
		}
	}
	for i := range r.headBlocks {
		consider(&r.headBlocks[i])
	}
	for i := len(r.files) - 1; i >= 0 && err == nil; i-- {
		if c := &r.files[i]; r.searches(c, span) && (!ok || c.last > latest.First) {
			var b *Block
			b, err = c.latest(series, span)
			consider(b)
		}
	}
	return latest, ok, err
}

// nextSeries returns the first series in the files that is greater than series, or zero.
func (r *Reader) nextSeries(series Series) (next Series, err error) {
	for i := range r.files {
		x, err := r.files[i].nextSeries(series)
		if err != nil {
			return 0, err
		}
		if x != 0 && (next == 0 || x < next) {
			next = x
		}
	}
	return next, nil
}
