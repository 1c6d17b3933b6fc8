package vnode

import (
	"cmp"
	"fmt"
	"math"
	"math/bits"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file holds the part of a reader (reader.go) that works on single blocks: it loads and
// decodes them, maps their schema version to the wanted columns, applies range tombstones, and
// combines rows with equal timestamps. The wanted columns are those that the reader's caller
// selected. A cursor belongs to one reader, which reuses it after release.

// cursor is a reader's handle on one block. It starts with the block's index entry. The bytes are
// loaded, and the rows decoded, on demand.
//
// A block's decoded size is bounded only for the columns of its own schema version. If that
// version lacks most wanted columns, the cursor is therefore narrow: it has only the oldest of
// them, in order of ID, and all others are absent. decodeRun widens its rows for the caller.
type cursor struct {
	store.Block
	source     *store.Reader
	tombstones rangeTombstones // range tombstones that may affect the block

	raw    []byte // buffer for the block's bytes
	header blockHeader
	from   *plan // nil until the block is loaded

	rows     *sql.Rows // the wanted columns, or fewer if narrow; nil until decoded
	versions rowVersions
	at, end  int // rows [at, end) have not been returned yet
}

// width returns the number of columns of a decoded block.
func (c *cursor) width() int { return len(c.rows.Columns) }

// version returns the version of a row of a decoded block.
func (c *cursor) version(row int) version { return c.versions.at(row) }

// value returns a hash of a value of a decoded block. If two values have equal versions, the
// larger hash wins. That happens if two clusters have renamed different columns to the same name.
func (c *cursor) value(column, row int) uint64 {
	switch v := &c.rows.Columns[column]; {
	case v.Nulls.Get(row):
		return 0
	case v.Type.Storage() == sql.StoreInts:
		return mix(uint64(v.Ints[row]) + notNull)
	case v.Type.Storage() == sql.StoreFloats:
		return mix(math.Float64bits(v.Floats[row]) + notNull)
	default:
		return xxhash.Sum64(v.Bytes(row))
	}
}

// notNull makes the hash of zero differ from that of NULL. It is 2^64 divided by the golden ratio.
const notNull = 0x9e3779b97f4a7c15

// time returns the timestamp of the next row.
func (c *cursor) time() int64 { return c.rows.Timestamps[c.at] }

// plan maps the columns of one schema version to the wanted columns.
type plan struct {
	version        uint32
	columns        []sql.Column
	want           projection
	held           projection // the columns that cursors hold; equals want unless they are narrow
	missingColumns bool       // the schema version lacks some wanted column
}

func (r *reader) planOf(version uint32) (*plan, error) {
	for _, p := range r.plans {
		if p.version == version {
			return p, nil
		}
	}
	if version > r.schema.Version {
		return nil, unpack.Corruptf("unknown schema version %d", version)
	}
	p, from := &plan{version: version}, slices.Repeat([]int{-1}, len(r.ids))
	var ids []uint16 // ascending
	for c := range r.schema.of(version) {
		p.columns, ids = append(p.columns, c.Column), append(ids, c.ID)
	}
	for j, wanted := range r.ids {
		if place, found := slices.BinarySearch(ids, wanted); found {
			from[j] = place
		}
	}
	p.want, p.missingColumns = project(from, len(p.columns)), slices.Contains(from, -1)
	if p.held = p.want; p.missingColumns {
		p.held = r.narrowed(p.want)
	}
	if len(r.plans) == maxFree {
		r.plans = nil
	}
	r.plans = append(r.plans, p)
	return p, nil
}

// narrowed returns the projection for cursors of blocks that lack some wanted columns. Its width
// is rounded up to a power of two, so that a reader has cursors of only a few widths.
func (r *reader) narrowed(want projection) projection {
	if r.rank == nil {
		order := make([]int, len(r.ids))
		for j := range order {
			order[j] = j
		}
		slices.SortFunc(order, func(a, b int) int { return cmp.Compare(r.ids[a], r.ids[b]) })
		r.rank = make([]int, len(order))
		for i, j := range order {
			r.rank[j], r.byID = i, append(r.byID, r.wanted[j])
		}
	}
	from, width := make([]int, len(r.ids)), 0
	for j, place := range want.from {
		if from[r.rank[j]] = place; place >= 0 {
			width = max(width, 1<<bits.Len(uint(r.rank[j])))
		}
	}
	if 2*width >= len(from) { // the saving is not worth the copy in decodeRun
		return want
	}
	return project(from[:width], len(want.to))
}

// columnIndex returns the index in src of column j of dst, and whether src has that column. Either dst
// has all wanted columns, or both have the same width.
func (r *reader) columnIndex(dst, src *cursor, j int) (int, bool) {
	if src.width() != dst.width() {
		j = r.rank[j]
	}
	return j, j < src.width()
}

// maxFree bounds how many cursors, row buffers and plans a reader keeps for reuse.
const maxFree = 64

func (r *reader) acquire() *cursor {
	if n := len(r.free); n > 0 {
		c := r.free[n-1]
		r.free, c.from, c.tombstones = r.free[:n-1], nil, nil
		return c
	}
	return &cursor{}
}

// acquireRows gives a cursor empty rows of the given width.
func (r *reader) acquireRows(c *cursor, width int) {
	columns := r.wanted
	if width < len(columns) {
		columns, c.versions.cells = r.byID[:width], nil // do not keep the memory of a wider cursor
	}
	for i, rows := range slices.Backward(r.unused) {
		if len(rows.Columns) == width {
			c.rows, r.unused = rows, slices.Delete(r.unused, i, i+1)
			rows.Reset()
			return
		}
	}
	c.rows = sql.NewRows(columns, 0)
}

// scratch returns a cursor without a block, for assembling rows.
func (r *reader) scratch(width int) *cursor {
	c := r.acquire()
	r.acquireRows(c, width)
	c.versions.reset()
	return c
}

// release recycles a cursor. The caller must not use it or its rows afterwards.
func (r *reader) release(c *cursor) {
	if c.rows != nil && len(r.unused) < maxFree {
		r.unused = append(r.unused, c.rows)
	}
	if c.rows = nil; len(r.free) < maxFree {
		r.free = append(r.free, c)
	}
}

// load reads and checks the bytes of a block, unless they are already loaded.
func (r *reader) load(c *cursor) error {
	if c.from != nil {
		return nil
	}
	err := c.source.Load(&c.Block, &c.raw)
	if err == nil {
		c.header, err = parseBlockHeader(c.Data)
	}
	if err == nil && c.header.rows != c.Rows {
		err = unpack.Corruptf("block has %d rows, but the index lists %d", c.header.rows, c.Rows)
	}
	if err == nil {
		c.from, err = r.planOf(c.header.schema)
	}
	return c.failed(err)
}

// failed wraps err with the identity of the block. It returns nil if err is nil.
func (c *cursor) failed(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("read block %d of table %d: %w", c.First, c.Series, err)
}

// decode loads and decodes a block, unless it is already decoded.
func (r *reader) decode(c *cursor) error {
	if c.rows != nil {
		return nil
	}
	if err := r.load(c); err != nil {
		return err
	}
	return r.decodeAs(c, c.from.held)
}

// decodeAs decodes a loaded block with one of the projections of its plan.
func (r *reader) decodeAs(c *cursor, p projection) error {
	r.acquireRows(c, len(p.from))
	c.versions.all = versionOf(&c.Block)
	return c.failed(r.dec.decode(c.rows, &c.versions, &c.header, c.from.columns, p))
}

// decodeRun passes the rows of a run to take, with all wanted columns. It widens the rows of a
// narrow cursor in chunks of about foldValues values. Each chunk is valid until take returns.
func (r *reader) decodeRun(x run, take func(run) error) error {
	src := x.block
	err := r.decode(src)
	if err == nil && src.width() == len(r.wanted) {
		return take(x)
	}
	for x.lo < x.hi && err == nil {
		n := min(x.hi-x.lo, 1+foldValues/len(r.wanted))
		c := r.scratch(len(r.wanted))
		c.Block, c.rows.Timestamps = src.Block, append(c.rows.Timestamps, src.rows.Timestamps[x.lo:x.lo+n]...)
		for i := range n {
			c.versions.add(src.version(x.lo + i))
		}
		for j := range c.rows.Columns {
			k, ok := r.columnIndex(c, src, j)
			if !ok {
				c.rows.Columns[j].AppendNulls(n)
				clear(c.versions.ensureCells(j, n))
				continue
			}
			c.rows.Columns[j].Append(&src.rows.Columns[k], x.lo, x.lo+n)
			if own := src.versions.column(k); len(own) > 0 {
				copy(c.versions.ensureCells(j, n), own[x.lo:])
			}
		}
		err = take(run{block: c, hi: n})
		r.release(c)
		x.lo += n
	}
	return err
}

// decodeReceived decodes a block that is not in the store. The caller has measured it, and
// releases the cursor, also after an error.
func (r *reader) decodeReceived(h *blockHeader, newest version) (c *cursor, err error) {
	c = r.acquire()
	c.Block, c.header = store.Block{First: h.first, HLCTime: newest.hlcTime, Origin: newest.origin}, *h
	if c.from, err = r.planOf(h.schema); err != nil {
		return c, err
	}
	if err := r.decodeAs(c, c.from.want); err != nil || h.oneRow {
		return c, err
	}
	for j, place := range c.from.want.from {
		if place >= 0 && !r.dec.aggregatesMatch(place, &c.rows.Columns[j]) {
			return c, unpack.Corruptf("aggregates of column %s differ from its values", c.rows.Columns[j].Name)
		}
	}
	return c, nil
}

// applyTombstones removes from a decoded block the rows and values that its range tombstones cover.
func (r *reader) applyTombstones(c *cursor) {
	left, times, row := r.scratch(c.width()), c.rows.Timestamps, 0
	keep := func(end int) {
		left.rows.Append(c.rows, row, end)
		left.versions.append(&c.versions, row, end)
		row = end
	}
	for _, e := range c.tombstones {
		n, _ := slices.BinarySearch(times[row:], e.From)
		for keep(row + n); row < len(times) && times[row] < e.To; row++ {
			if c.at = row; c.version(row).newerThan(e.upTo) {
				r.combine(left, c, []*cursor{c}, e.upTo)
			}
		}
	}
	keep(len(times))
	c.rows, c.versions, left.rows, left.versions = left.rows, left.versions, c.rows, c.versions
	r.release(left)
}

// combine appends to c the current row of newest, which is one of sources. Each column gets the
// newest value that any source has in its current row. Values up to the version deletedUpTo are
// absent.
func (r *reader) combine(c, newest *cursor, sources []*cursor, deletedUpTo version) {
	row, whole := c.rows.Len(), newest.version(newest.at)
	c.rows.Timestamps = append(c.rows.Timestamps, newest.time())
	c.versions.add(whole)
	for j := range c.rows.Columns {
		from, column, v := newest, 0, absent
		for _, o := range sources {
			k, ok := r.columnIndex(c, o, j)
			if !ok {
				continue
			}
			if x := o.versions.cell(k, o.at); x.newerThan(v) || x == v && v != absent && o.value(k, o.at) > from.value(column, from.at) {
				from, column, v = o, k, x
			}
		}
		if v.newerThan(deletedUpTo) {
			c.rows.Columns[j].Append(&from.rows.Columns[column], from.at, from.at+1)
		} else {
			v = absent
			c.rows.Columns[j].AppendNull()
		}
		if v != whole {
			c.versions.ensureCells(j, row+1)[row] = v
		}
	}
}

// receivedValues estimates the memory, in values, that the last decodeReceived has used. c is its
// result, and size is the length of the block.
func (r *reader) receivedValues(c *cursor, size int) int {
	return r.values(c) + (r.dec.expandedBytes()+size)/8 + 16*len(c.from.columns)
}

// plain reports whether the blocks of a schema version have exactly the wanted columns, in their order.
func (r *reader) plain(schema uint32) bool {
	p, err := r.planOf(schema)
	return err == nil && p.plain()
}

// plain reports whether a result of decodeReceived was encoded with exactly the wanted columns, in their order.
func (c *cursor) plain() bool { return c.from.plain() }
