package vnode

import (
	"container/heap"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file is the read path. A reader merges the blocks of a table into runs of live rows: it
// drops the values that range tombstones cover, and keeps the newest version of each remaining
// value. A series is the store's unit of rows; a table has one or more (tombstone.go). The
// operations on single blocks are in cursor.go.
//
// The end of the file opens a querySnapshot. It takes the store's lock, so that the tables and the
// rows are those of the same log entry. The rows are then read without the lock.

// reader returns the live rows of one table at a time, in ascending time order. It reads blocks
// in order of their first timestamp, and keeps only overlapping blocks in memory. Queries, flushes
// and compactions all use it, so they agree on which values exist.
//
// A reader is not safe for concurrent use.
type reader struct {
	selection
	view         *store.View     // nil if only readSeries is used
	noTombstones bool            // the view has no range tombstones and no table with several series
	expired      rangeTombstones // see horizon
	sources      []*store.Reader // readers of the view, one for each feed

	// cut, if not zero, lets ReadRows skip blocks in which every value is newer than it.
	cut hlc.Timestamp

	// The current table:
	span   Range
	feeds  []seriesFeed
	ahead  *cursor   // the next block, not yet decoded
	active byTime    // decoded blocks with rows left
	taken  []*cursor // the blocks of the last run; not in active
	credit int       // values that may still be decoded before the next fold
}

// selection holds the columns that a reader returns, and the buffers for them.
type selection struct {
	schema *Schema
	wanted []sql.Column
	ids    []uint16     // IDs of the wanted columns
	byID   []sql.Column // wanted, in order of ID; nil until a block lacks a column
	rank   []int        // the index in byID of each wanted column
	plans  []*plan
	dec    blockDecoder
	free   []*cursor
	unused []*sql.Rows // row buffers of released cursors
}

// seriesFeed iterates over the blocks of one series of a table.
type seriesFeed struct {
	source     *store.Reader
	of         store.Series
	tombstones rangeTombstones
	next       *store.Block // nil at the end
}

// run is rows [lo, hi) of a block. All of them are live, and no other block has a row between
// them. If whole is true, the run is an entire stored block, possibly not yet loaded or decoded.
type run struct {
	block  *cursor
	lo, hi int
	whole  bool
}

func newReader(view *store.View) *reader {
	at, _ := readPosition(view.Records) // state.load has read it, or Apply has written it
	return &reader{view: view, expired: at.horizon.expired, noTombstones: !hasAny(view.Records, keyRangeTombstones) && !hasAny(view.Records, keySeries)}
}

func (r *reader) close() {
	for _, source := range r.sources {
		source.Close()
	}
}

// want selects the columns that runs contain, for all tables with schema s.
func (r *reader) want(s *Schema, columns []Column) {
	r.selection = selection{schema: s, dec: r.dec}
	for _, c := range columns {
		r.wanted, r.ids = append(r.wanted, c.Column), append(r.ids, c.ID)
	}
	r.ahead, r.active, r.taken = nil, nil, nil // these cursors have the previous columns
}

// wantAll selects all live columns of a schema. It keeps its memory if it has that schema already.
func (r *reader) wantAll(s *Schema) {
	if s != r.schema {
		r.want(s, s.liveColumns())
	}
}

// readTable passes the runs of a table in a range to take, until take fails or ctx ends.
// A run is valid until take returns. Use decodeRun to read its rows.
func (r *reader) readTable(ctx context.Context, t *Table, span Range, take func(run) error) error {
	r.feedFrom(t)
	return r.readFeeds(ctx, span, take)
}

// readDecoded is like readTable, but decodes each run first.
func (r *reader) readDecoded(ctx context.Context, t *Table, span Range, take func(run) error) error {
	return r.readTable(ctx, t, span, func(x run) error { return r.decodeRun(x, take) })
}

// readSeries is like readTable, for one series and a reader without a view.
func (r *reader) readSeries(f seriesFeed, span Range, take func(run) error) error {
	r.feeds = append(r.feeds[:0], f)
	return r.readFeeds(context.Background(), span, take)
}

func (r *reader) readFeeds(ctx context.Context, span Range, take func(run) error) error {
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

func (r *reader) feedFrom(t *Table) {
	series := []store.Series{store.Series(t.id)}
	if r.feeds = r.feeds[:0]; !r.noTombstones {
		series = appendSeries(nil, r.view.Records, t.id)
	}
	for i, of := range series {
		if i == len(r.sources) {
			r.sources = append(r.sources, r.view.Reader())
		}
		if r.feeds = append(r.feeds, seriesFeed{source: r.sources[i], of: of}); !r.noTombstones {
			r.feeds[i].tombstones = rangeTombstonesOf(r.view.Records, of)
		}
		r.feeds[i].tombstones = r.feeds[i].tombstones.union(r.expired.of(of))
	}
}

func (r *reader) start(span Range) (err error) {
	for _, c := range append(r.taken, r.active...) {
		r.release(c)
	}
	r.span, r.active, r.taken = span, r.active[:0], r.taken[:0]
	for i := range r.feeds {
		f := &r.feeds[i]
		f.source.Begin(f.of, store.Span(span))
		if f.next, err = f.source.Next(); err != nil {
			return err
		}
	}
	return r.advance()
}

// latest returns the first timestamp of the last block of t that overlaps span. ok is false if no
// block does.
func (r *reader) latest(t *Table, span Range) (first int64, ok bool, err error) {
	r.feedFrom(t)
	for _, f := range r.feeds {
		at, found, err := f.source.Latest(f.of, store.Span(span))
		if err != nil {
			return 0, false, err
		}
		if found && (!ok || at > first) {
			first, ok = at, true
		}
	}
	return first, ok, nil
}

// advance sets r.ahead to the next block that range tombstones do not cover entirely.
func (r *reader) advance() (err error) {
	for r.ahead = nil; r.ahead == nil && err == nil; {
		var f *seriesFeed
		for i := range r.feeds {
			if x := &r.feeds[i]; x.next != nil && (f == nil || x.next.First < f.next.First) {
				f = x
			}
		}
		if f == nil {
			return nil
		}
		if tombstones := f.tombstones.overlapping(f.next.First, f.next.Last); !tombstones.cover(f.next) {
			r.ahead = r.acquire()
			if r.ahead.Block, r.ahead.source = *f.next, f.source; tombstones.mayCover(f.next) {
				r.ahead.tombstones = tombstones
			}
		}
		f.next, err = f.source.Next()
	}
	return err
}

// next returns the next run. ok is false at the end. The run is valid until the next call.
// Use decodeRun to read its rows.
func (r *reader) next() (_ run, ok bool, err error) {
	r.requeueTaken()
	for r.ahead != nil && (len(r.active) == 0 || r.ahead.First <= r.active[0].time()) {
		c := r.ahead
		if err := r.advance(); err != nil {
			return run{}, false, err
		}
		if c.tombstones == nil && c.First >= r.span.From && c.Last < r.limit() {
			c.at, c.end, r.taken = 0, 0, append(r.taken, c)
			return run{block: c, hi: c.Rows, whole: true}, true, nil
		}
		if err := r.begin(c); err != nil {
			return run{}, false, err
		}
	}
	if len(r.active) == 0 {
		return run{}, false, nil
	}
	return r.earliest(len(r.wanted)), true, nil
}

// limit returns the earliest timestamp of r.ahead and the active blocks, or the end of the range
// if that is earlier.
func (r *reader) limit() int64 {
	limit := r.span.To
	if r.ahead != nil {
		limit = min(limit, r.ahead.First)
	}
	if len(r.active) > 0 {
		limit = min(limit, r.active[0].time())
	}
	return limit
}

// begin decodes a block, positions it at its first row in the range, and makes it active.
func (r *reader) begin(c *cursor) error {
	if err := r.decode(c); err != nil {
		return err
	}
	c.from = nil // a plan can be much larger than a narrow cursor
	if c.tombstones != nil {
		r.applyTombstones(c)
	}
	c.at, _ = slices.BinarySearch(c.rows.Timestamps, r.span.From)
	c.end, _ = slices.BinarySearch(c.rows.Timestamps, r.span.To)
	if r.requeue(c); len(r.active) < foldBlocks {
		r.credit = max(r.credit, foldValues)
	} else if r.credit -= r.values(c); r.credit < 0 {
		r.fold()
	}
	return nil
}

// A reader holds foldBlocks overlapping blocks, plus foldValues values (about 6 MB) in further
// ones, before it calls fold.
const (
	foldBlocks = 16
	foldValues = 1 << 18
)

// HeldBlocks returns the number of decoded blocks that the reader is merging, which fold bounds.
func (r *reader) HeldBlocks() int { return len(r.active) + len(r.taken) }

// values returns the size of a decoded block, in values. Each column has an overhead of eight.
func (r *reader) values(c *cursor) int { return (c.rows.Len() + 8) * (1 + c.width()) }

// fold merges the active blocks into one block for each width, so narrow rows stay narrow. The
// next fold happens only after as many values were decoded as this one kept. That avoids repeated
// copying of rows that overwrite nothing.
func (r *reader) fold() {
	byWidth, ahead := map[int]byTime{}, r.ahead
	for _, c := range r.active {
		byWidth[c.width()] = append(byWidth[c.width()], c)
	}
	var folded byTime
	r.ahead, r.credit = nil, 0
	for _, width := range slices.Sorted(maps.Keys(byWidth)) {
		r.active = byWidth[width]
		heap.Init(&r.active)
		all := r.scratch(width)
		all.Block = r.active[0].Block
		for len(r.active) > 0 {
			x := r.earliest(width)
			all.rows.Append(x.block.rows, x.lo, x.hi)
			all.versions.append(&x.block.versions, x.lo, x.hi)
			r.requeueTaken()
		}
		all.at, all.end, r.credit = 0, all.rows.Len(), r.credit+r.values(all)
		heap.Push(&folded, all)
	}
	r.active, r.ahead = folded, ahead
}

func (r *reader) requeueTaken() {
	for _, c := range r.taken {
		r.requeue(c)
	}
	r.taken = r.taken[:0]
}

// requeue returns a block to the active heap if it has rows left, and releases it otherwise.
func (r *reader) requeue(c *cursor) {
	if c.at < c.end {
		heap.Push(&r.active, c)
	} else {
		r.release(c)
	}
}

// earliest returns the run that begins with the earliest row of the active blocks. A row that
// combines several blocks gets the given width. A run has at most maxBlockRows rows.
func (r *reader) earliest(width int) run {
	newest := r.active[0]
	for ts := newest.time(); len(r.active) > 0 && r.active[0].time() == ts; {
		c := r.active[0]
		heap.Pop(&r.active)
		if r.taken = append(r.taken, c); c.version(c.at).newerThan(newest.version(newest.at)) {
			newest = c
		}
	}
	if lo := newest.at; len(r.taken) == 1 { // the run extends to the next row of another block
		more, _ := slices.BinarySearch(newest.rows.Timestamps[lo+1:min(newest.end, lo+maxBlockRows)], r.limit())
		newest.at += 1 + more
		return run{block: newest, lo: lo, hi: newest.at}
	}
	row := run{block: newest, lo: newest.at, hi: newest.at + 1}
	mayAdd := func(c *cursor) bool {
		return c.width() > newest.width() || c != newest && c.version(c.at) == newest.version(newest.at)
	}
	if !newest.versions.complete(newest.at) || slices.ContainsFunc(r.taken, mayAdd) {
		c := r.scratch(width)
		r.combine(c, newest, r.taken, absent)
		c.Block, c.at, c.end = newest.Block, 0, 1
		row, r.taken = run{block: c, hi: 1}, append(r.taken, c)
	}
	for _, c := range r.taken {
		c.at++
	}
	return row
}

// byTime is a min-heap of cursors, ordered by the timestamp of their next row.
type byTime []*cursor

func (h *byTime) Len() int           { return len(*h) }
func (h *byTime) Less(i, j int) bool { return (*h)[i].time() < (*h)[j].time() }
func (h *byTime) Swap(i, j int)      { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }
func (h *byTime) Push(c any)         { *h = append(*h, c.(*cursor)) }

func (h *byTime) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}

// querySnapshot is a query's snapshot of tables, columns and rows, as of one log entry.
type querySnapshot struct {
	view    *store.View // the query closes it
	span    Range       // excludes expired timestamps
	tables  []*Table
	schema  *Schema
	columns []Column
}

// read opens a table, or the children of a super table for which pick returns true. Nil columns
// selects all columns. The caller closes the view.
func (s *View) read(name string, schemaHash SchemaHash, pick func(*Table) bool, columns []string, span Range) (*querySnapshot, error) {
	// pick may be slow, so it runs without the store's lock. If Apply changes the catalog in the
	// meantime, all children are opened and pick runs again.
	r, before := &querySnapshot{}, s.catalogChanges.Load()
	r.tables, r.schema = s.catalog.targets(name)
	r.filterTables(pick)
	s.store.Lock()
	again := s.catalogChanges.Load() != before
	if again {
		r.tables, r.schema = s.catalog.targets(name)
	}
	r.span = s.cfg.visibleRange(s.position(), span)
	r.view = s.store.View(seriesOf(s.store.Records(), r.tables), store.Span(r.span))
	s.store.Unlock()
	if again {
		r.filterTables(pick)
	}
	slices.SortFunc(r.tables, byObject) // the order in the files
	if err := r.selectColumns(name, schemaHash, columns); err != nil {
		r.view.Close()
		return nil, err
	}
	return r, nil
}

// targets returns the table with a name, or the children of the super table with that name in no
// particular order. The schema is nil if neither exists.
func (c *catalog) targets(name string) ([]*Table, *Schema) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if t := visible(c.tables[name]); t != nil {
		return []*Table{t}, t.Schema()
	}
	if s := c.stables[name]; s != nil {
		return slices.Collect(maps.Values(c.children[s.id])), s.Schema()
	}
	return nil, nil
}

func (r *querySnapshot) filterTables(pick func(*Table) bool) {
	if pick != nil {
		r.tables = slices.DeleteFunc(r.tables, func(t *Table) bool { return !pick(t) })
	}
}

func (r *querySnapshot) selectColumns(name string, schemaHash SchemaHash, columns []string) error {
	if r.schema == nil {
		return fmt.Errorf("%w: %s", ErrNoTable, name)
	}
	if !schemaHash.matches(r.schema) {
		return fmt.Errorf("table %s: %w", name, ErrSchemaChanged)
	}
	if columns == nil {
		r.columns = r.schema.liveColumns()
	}
	for _, wanted := range columns {
		i := r.schema.liveIndex(wanted)
		if i < 0 {
			return fmt.Errorf("%w: %s of %s", ErrNoColumn, wanted, name)
		}
		r.columns = append(r.columns, r.schema.Columns[i])
	}
	return nil
}

func (r *querySnapshot) reader() *reader {
	rows := newReader(r.view)
	rows.want(r.schema, r.columns)
	return rows
}

func seriesOf(records store.Records, tables []*Table) []store.Series {
	list, several := make([]store.Series, 0, len(tables)), hasAny(records, keySeries)
	for _, t := range tables {
		if several {
			list = appendSeries(list, records, t.id)
		} else {
			list = append(list, store.Series(t.id))
		}
	}
	return list
}

// view opens all series as of one entry. The caller closes the view.
func (s *View) view() *store.View { return s.viewOf(nil, store.Always) }

// viewOf is store.View for a caller that does not hold the store's lock.
func (s *View) viewOf(series []store.Series, span store.Span) *store.View {
	s.store.Lock()
	defer s.store.Unlock()
	return s.store.View(series, span)
}
