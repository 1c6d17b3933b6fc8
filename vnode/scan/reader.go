package scan

import (
	"container/heap"
	"context"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file is the read path. A reader merges the blocks of a table into runs of live rows: it drops
// the values that range tombstones cover, and keeps the newest version of each remaining value.
// A run (RowRun) is a range of consecutive rows of one block. The operations on single blocks are in
// cursor.go.
//
// A series is the ID under which the store keeps a table's rows and range tombstones. A table gets a
// further series when a pipe delivers rows that a local tombstone would hide (catalog/series.go).
// "View" here means a store.View, an immutable state of the store, and not the cluster's metadata.

// Reader returns the live rows of one table at a time, in ascending time order. Queries, flushes
// and compactions all use it, so they agree on which values exist. It is not safe for concurrent use.
//
// It is a k-way merge over blocks, which it reads in order of their first timestamp. For example:
//
//	timestamps  A: 1 2 3    B: 5 6 7 9    C: 7 8
//	runs        A[1 2 3]  B[5 6]  the newer values of 7  C[8]  B[9]
//
// A overlaps nothing, so it is returned whole, without being decoded. B and C are decoded and wait in
// a min-heap (active). Each run starts at the earliest row in the heap, and ends before the next row
// of another block. Only overlapping blocks are in memory together. If there are too many, mergeActive
// merges them early (merge.go).
//
// A Cursor holds one block, and moves between these fields:
//
//	freeCursors ──▶ ahead ──decode──▶ active ◀──rows left──┐
//	     ▲            │                 │ next run         │
//	     │            │                 ▼                  │
//	     │            └──whole block─▶ taken ──────────────┤
//	     └───────────────────no rows left──────────────────┘
type Reader struct {
	selection                          // the schema and the wanted columns; set by SelectColumns
	view       *store.View             // nil if only readSeries is used
	simpleView bool                    // the view has no range tombstones and no table with several series
	expired    catalog.RangeTombstones // hide rows that had expired before KEEP was extended
	sources    []*store.Reader         // readers of the view, one for each iterator
	unclipped  bool                    // a whole run may extend beyond the range; decodeValues clips it
	heldBytes  int64                   // the sum of Cursor.heldBytes
	onHold     func(bytes int64)       // Visitor.Held; may be nil

	// SkipNewerThan, if not zero, lets ReadRows skip blocks in which every value is newer than it.
	SkipNewerThan hlc.Timestamp
	// Tombstones, if set, replaces the range tombstones of each series, to read held rows. Its result must
	// include the final ones (catalog.Holds).
	Tombstones func(store.Records, *catalog.Table, store.Series) catalog.RangeTombstones

	// The current table:
	span         block.Range
	iterators    []seriesIterator // one for each series of the table
	ahead        *Cursor          // the next block, not yet decoded
	active       byTime           // decoded blocks with rows left
	taken        []*Cursor        // the blocks of the last run; not in active
	waiting      []*mergedBlock   // by first timestamp
	waitingBytes int64            // their memory
	merged       bool             // some block of this read was not returned whole
	overlaps     int              // the blocks of this read that have overlapped an earlier one
}

// selection holds the columns that a reader returns, and the buffers for them.
type selection struct {
	schema      *catalog.Schema
	wanted      []col.Column     // the columns that the caller selected, in its order
	ids         []uint16         // IDs of the wanted columns
	sortedIDs   []uint16         // ids, ascending
	byID        []int            // the index in ids of each of sortedIDs; nil if they are equal
	mappings    []*columnMapping // cached column mappings
	winners     []winner         // scratch of combine; all are zero between calls
	dec         block.Decoder
	freeCursors []*Cursor   // released cursors, for reuse
	freeRows    []*col.Rows // row buffers of released cursors
}

// seriesIterator iterates over the blocks of one series of a table.
type seriesIterator struct {
	source     *store.Reader
	series     store.Series
	tombstones catalog.RangeTombstones
	next       *store.Block // nil at the end
}

// RowRun is rows [Lo, Hi) of a block. All of them are live, and no other block has a row between
// them. If whole is true, the run is an entire stored block, possibly not yet loaded or decoded.
type RowRun struct {
	Cursor *Cursor // the block and its decoded rows
	Lo, Hi int
	whole  bool
}

// NewReader returns a Reader of a view. The caller closes the Reader, and then the view.
func NewReader(view *store.View) *Reader {
	r := &Reader{}
	r.setView(view)
	return r
}

func (r *Reader) setView(view *store.View) {
	at, _ := catalog.ReadApplied(view.Records) // apply.Load has read it, or Apply has written it
	r.view, r.expired = view, at.Expiry.Tombstones
	r.simpleView = !catalog.HasRecords(view.Records, catalog.KeyRangeTombstones) && !catalog.HasRecords(view.Records, catalog.KeySeries)
}

// Close releases the readers of the store. It does not close the view.
func (r *Reader) Close() {
	for _, source := range r.sources {
		source.Close()
	}
}

// SelectColumns selects the columns that runs contain, for all tables with schema s.
func (r *Reader) SelectColumns(s *catalog.Schema, columns []catalog.Column) {
	wanted, ids := make([]col.Column, len(columns)), make([]uint16, len(columns))
	for i, c := range columns {
		wanted[i], ids[i] = c.Column, c.ID
	}
	r.setSelection(selection{schema: s, wanted: wanted, ids: ids})
	r.sortIDs()
}

// SelectAllColumns selects all live columns of a schema, in constant time. It keeps its memory if it has
// that schema already.
func (r *Reader) SelectAllColumns(s *catalog.Schema) {
	if s != r.schema {
		r.setSelection(selection{schema: s, wanted: s.Live(), ids: s.LiveIDs(), sortedIDs: s.LiveIDs()})
	}
}

func (r *Reader) setSelection(s selection) {
	s.dec = r.dec
	r.selection = s
	r.ahead, r.active, r.taken = nil, nil, nil // these cursors have the previous columns
}

// readTable passes the runs of a table in a range to take, until take fails or ctx ends.
// A run is valid until take returns. Use decodeRun to read its rows.
func (r *Reader) readTable(ctx context.Context, t *catalog.Table, span block.Range, take func(RowRun) error) error {
	r.openIterators(t, math.MinInt64, math.MaxInt64)
	return r.readRuns(ctx, span, take)
}

// readDecoded is like readTable, but decodes each run first.
func (r *Reader) readDecoded(ctx context.Context, t *catalog.Table, span block.Range, take func(RowRun) error) error {
	return r.readTable(ctx, t, span, func(x RowRun) error { return r.decodeRun(x, take) })
}

// readSeries is like readTable, for one series and a reader without a view.
func (r *Reader) readSeries(it seriesIterator, span block.Range, take func(RowRun) error) error {
	r.iterators = append(r.iterators[:0], it)
	return r.readRuns(context.Background(), span, take)
}

func (r *Reader) readRuns(ctx context.Context, span block.Range, take func(RowRun) error) error {
	if err := r.start(span); err != nil {
		return err
	}
	for ctx.Err() == nil {
		x, ok, err := r.next()
		if err != nil || !ok {
			return err
		}
		if err := take(x); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// openIterators sets up one iterator for each series of t, with the range tombstones that apply to it.
// Rows outside the timestamps [first, last] must not be used, because their tombstones may be omitted.
func (r *Reader) openIterators(t *catalog.Table, first, last int64) {
	series := []store.Series{store.Series(t.ID)}
	r.iterators = r.iterators[:0]
	if !r.simpleView {
		series = catalog.AppendSeries(nil, r.view.Records, t.ID)
	}
	for i, of := range series {
		if i == len(r.sources) {
			r.sources = append(r.sources, r.view.Reader())
		}
		r.iterators = append(r.iterators, seriesIterator{source: r.sources[i], series: of})
		if r.Tombstones != nil {
			r.iterators[i].tombstones = r.Tombstones(r.view.Records, t, of)
		} else if !r.simpleView {
			r.iterators[i].tombstones = catalog.OverlappingTombstonesOf(r.view.Records, of, first, last)
		}
		r.iterators[i].tombstones = r.iterators[i].tombstones.Union(r.expired.ForSeries(of))
	}
}

// start releases the blocks of the previous read, and positions the iterators at the start of span.
func (r *Reader) start(span block.Range) (err error) {
	r.releaseAll()
	r.span, r.merged, r.overlaps = span, false, 0
	for i := range r.iterators {
		it := &r.iterators[i]
		it.source.Begin(it.series, span)
		if it.next, err = it.source.Next(); err != nil {
			return err
		}
	}
	return r.advance()
}

// releaseAll releases the blocks of the current read.
func (r *Reader) releaseAll() {
	for _, c := range append(r.taken, r.active...) {
		r.Release(c)
	}
	if r.ahead != nil {
		r.Release(r.ahead)
	}
	r.ahead, r.active, r.taken = nil, r.active[:0], r.taken[:0]
	r.waiting, r.waitingBytes = nil, 0
	r.heldBytes = 0 // if onHold has panicked, a held cursor is in no list
}

// latest is store.Reader.Latest over all series of the current table.
func (r *Reader) latest(span block.Range) (latest store.Extent, ok bool, err error) {
	for _, it := range r.iterators {
		b, found, err := it.source.Latest(it.series, span)
		if err != nil {
			return latest, false, err
		}
		if found && (!ok || b.First > latest.First) {
			latest, ok = b, true
		}
	}
	return latest, ok, nil
}

// advance sets r.ahead to the next block that range tombstones do not cover entirely.
func (r *Reader) advance() (err error) {
	for r.ahead = nil; r.ahead == nil && err == nil; {
		var it *seriesIterator
		for i := range r.iterators {
			if x := &r.iterators[i]; x.next != nil && (it == nil || x.next.First < it.next.First) {
				it = x
			}
		}
		if it == nil {
			return nil
		}
		if tombstones := it.tombstones.Overlapping(it.next.First, it.next.Last); !tombstones.FullyCover(it.next) {
			r.ahead = r.acquire()
			r.ahead.Block, r.ahead.source = *it.next, it.source
			if tombstones.MayCover(it.next) {
				r.ahead.tombstones = tombstones
			}
		}
		it.next, err = it.source.Next()
	}
	return err
}

// next returns the next run. ok is false at the end. The run is valid until the next call.
// Use decodeRun to read its rows.
func (r *Reader) next() (_ RowRun, ok bool, err error) {
	r.requeueTaken()

	// A row can be returned only after every block that starts at or before it has been considered.
	for {
		limit := r.runLimit()
		if len(r.waiting) > 0 && r.waiting[0].First == limit {
			if err := r.activateWaiting(); err != nil {
				return RowRun{}, false, err
			}
			continue
		}

		c := r.ahead
		if c == nil || c.First > limit {
			break
		}
		if err := r.advance(); err != nil {
			return RowRun{}, false, err
		}

		// Skip decoding if no row is deleted, outside the range, or interleaved with another block.
		inRange := r.unclipped || c.First >= r.span.From && c.Last < r.span.To
		if c.tombstones == nil && inRange && min(c.Last, r.span.To-1) < r.runLimit() {
			c.nextRow, c.endRow = 0, 0 // no rows are left, so the next call releases it
			r.taken = append(r.taken, c)
			return RowRun{Cursor: c, Hi: c.Rows, whole: true}, true, nil
		}
		if err := r.activate(c); err != nil {
			return RowRun{}, false, err
		}
	}

	if len(r.active) == 0 {
		return RowRun{}, false, nil
	}
	return r.takeEarliest(), true, nil
}

// runLimit returns the earliest timestamp of r.ahead and the active and waiting blocks, or the end of
// the range if that is earlier.
func (r *Reader) runLimit() int64 {
	limit := r.span.To
	if r.ahead != nil {
		limit = min(limit, r.ahead.First)
	}
	if len(r.active) > 0 {
		limit = min(limit, r.active[0].time())
	}
	if len(r.waiting) > 0 {
		limit = min(limit, r.waiting[0].First)
	}
	return limit
}

// activate decodes a block, positions it at its first row in the range, and makes it active.
func (r *Reader) activate(c *Cursor) error {
	if err := r.decode(c); err != nil {
		return err
	}
	r.merged = true
	c.mapping = nil // a column mapping can be much larger than a narrow cursor
	if c.tombstones != nil {
		r.applyTombstones(c)
	}
	if len(r.active) > 0 {
		store.NoteOverlap(&c.Block, &r.active[0].Block)
		r.hold(c)
		r.overlaps++
	}
	c.nextRow, _ = slices.BinarySearch(c.Values.Timestamps, r.span.From)
	c.endRow, _ = slices.BinarySearch(c.Values.Timestamps, r.span.To)
	full := len(r.active) >= MaxUnmergedBlocks && r.heldBytes > unmergedLimit(c, r.active[0])
	r.requeue(c) // releases c if it has no row in the range
	if full {
		return r.mergeActive()
	}
	return nil
}

// HeldBlocks returns the number of blocks that the reader is merging, decoded or not.
func (r *Reader) HeldBlocks() int { return len(r.active) + len(r.taken) + len(r.waiting) }

func (r *Reader) requeueTaken() {
	for _, c := range r.taken {
		r.requeue(c)
	}
	r.taken = r.taken[:0]
}

// requeue returns a block to the active heap if it has rows left, and releases it otherwise.
func (r *Reader) requeue(c *Cursor) {
	if c.nextRow < c.endRow {
		heap.Push(&r.active, c)
	} else {
		r.Release(c)
	}
}

// takeEarliest returns the run that begins with the earliest row of the active blocks. A row that
// combines several blocks has the columns of all of them. A run has at most block.MaxRows rows.
func (r *Reader) takeEarliest() RowRun {
	newest := r.active[0]
	for ts := newest.time(); len(r.active) > 0 && r.active[0].time() == ts; {
		c := r.active[0]
		heap.Pop(&r.active)
		r.taken = append(r.taken, c)
		if c.Version(c.nextRow).NewerThan(newest.Version(newest.nextRow)) {
			newest = c
		}
	}

	if lo := newest.nextRow; len(r.taken) == 1 { // the run extends to the next row of another block
		more, _ := slices.BinarySearch(newest.Values.Timestamps[lo+1:min(newest.endRow, lo+block.MaxRows)], r.runLimit())
		newest.nextRow += 1 + more
		return RowRun{Cursor: newest, Lo: lo, Hi: newest.nextRow}
	}

	if n := r.countResent(newest); n > 0 {
		for _, c := range r.taken {
			c.nextRow += n
		}
		return RowRun{Cursor: newest, Lo: newest.nextRow - n, Hi: newest.nextRow}
	}

	// Several blocks have this timestamp. The newest row wins as a whole, unless it omits a column or
	// another row has the same version. Then the rows are combined column by column.
	row := RowRun{Cursor: newest, Lo: newest.nextRow, Hi: newest.nextRow + 1}
	mayContribute := func(c *Cursor) bool {
		return !newest.layout.covers(c.layout) || c != newest && c.Version(c.nextRow) == newest.Version(newest.nextRow)
	}
	if !newest.Versions.Complete(newest.nextRow) || slices.ContainsFunc(r.taken, mayContribute) {
		layouts := make([]*layout, 0, 8)
		for _, c := range r.taken {
			layouts = append(layouts, c.layout)
		}
		c := r.acquireScratch(union(r.wanted, layouts...))
		r.combine(c, newest, r.taken, block.Absent)
		c.Block, c.nextRow, c.endRow = newest.Block, 0, 1
		row, r.taken = RowRun{Cursor: c, Hi: 1}, append(r.taken, c)
	}

	for _, c := range r.taken {
		c.nextRow++
	}
	return row
}

// countResent returns the number of consecutive rows of newest, one of r.taken, that replace the next rows
// of all the others. Rows that were sent again thus form one run.
func (r *Reader) countResent(newest *Cursor) (n int) {
	for _, c := range r.taken {
		if c != newest && !newest.hasColumnsOf(c) {
			return 0
		}
	}
	limit := r.runLimit()
	for ; n < min(newest.endRow-newest.nextRow, block.MaxRows) && newest.Values.Timestamps[newest.nextRow+n] < limit; n++ {
		for _, c := range r.taken {
			if c != newest && !newest.replaces(c, n) {
				return n
			}
		}
	}
	return n
}

// byTime is a min-heap of cursors, ordered by the timestamp of their next row.
type byTime []*Cursor

func (h *byTime) Len() int { return len(*h) }

func (h *byTime) Less(i, j int) bool { return (*h)[i].time() < (*h)[j].time() }

func (h *byTime) Swap(i, j int) { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }

func (h *byTime) Push(c any) { *h = append(*h, c.(*Cursor)) }

func (h *byTime) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}

// ReadRows passes the rows of a table in a range to take, decoded. A run has all live columns, except
// that it may omit absent ones; see Cursor.ColumnIn.
func (r *Reader) ReadRows(ctx context.Context, t *catalog.Table, span block.Range, take func(RowRun) error) error {
	r.SelectAllColumns(t.Schema())
	return r.readTable(ctx, t, span, func(x RowRun) error {
		if x.whole && r.SkipNewerThan != 0 && x.Cursor.MinHLCTime > r.SkipNewerThan {
			return nil
		}
		if err := r.decode(x.Cursor); err != nil {
			return err
		}
		return take(x)
	})
}
