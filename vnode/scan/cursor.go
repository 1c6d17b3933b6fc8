package scan

import (
	"cmp"
	"fmt"
	"math"
	"math/bits"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file holds the part of a reader (reader.go) that works on single blocks: it loads and
// decodes them, maps their schema version to the wanted columns, applies range tombstones, and
// combines rows with equal timestamps. The wanted columns are those that the reader's caller
// selected. A cursor belongs to one reader, which reuses it after release.

// Cursor is a reader's handle on one block. It starts with the block's index entry. The bytes are
// loaded, and the rows decoded, on demand.
//
// A block may have been written when its table had 2 columns, and be read when it has 2,000. Padding
// it with NULLs would multiply its memory. So Values has one of two layouts:
//
//   - Full: all wanted columns, in the caller's order.
//   - Narrow: only the first few wanted columns in order of ID. A column that is added later gets a
//     higher ID, so these include all that the block has.
//
// decodeRun converts narrow rows to full ones, a chunk at a time.
type Cursor struct {
	store.Block                         // the index entry (First, Last, Rows), and Data once it is loaded
	source      *store.Reader           // loads Data
	tombstones  catalog.RangeTombstones // range tombstones that may affect the block

	raw    []byte // buffer for the block's bytes
	Header block.Header
	from   *plan // maps the block's columns to the wanted ones; nil until it is loaded

	Values   *sql.Rows         // the wanted columns, or fewer if narrow; nil until decoded
	Versions block.RowVersions // the version of each row and value in Values
	at, end  int               // rows [at, end) have not been returned yet
}

// width returns the number of columns of a decoded block.
func (c *Cursor) width() int { return len(c.Values.Columns) }

// Version returns the version of a row of a decoded block.
func (c *Cursor) Version(row int) block.Version { return c.Versions.At(row) }

// ValueHash returns a hash of a value of a decoded block. If two values have equal versions, the
// larger hash wins. That happens if two clusters have renamed different columns to the same name.
func (c *Cursor) ValueHash(column, row int) uint64 {
	switch v := &c.Values.Columns[column]; {
	case v.Nulls.Get(row):
		return 0
	case v.Type.Storage() == sql.StoreInts:
		return Mix(uint64(v.Ints[row]) + notNull)
	case v.Type.Storage() == sql.StoreFloats:
		return Mix(math.Float64bits(v.Floats[row]) + notNull)
	default:
		return xxhash.Sum64(v.Bytes(row))
	}
}

// notNull makes the hash of zero differ from that of NULL. It is 2^64 divided by the golden ratio.
const notNull = 0x9e3779b97f4a7c15

// time returns the timestamp of the next row.
func (c *Cursor) time() int64 { return c.Values.Timestamps[c.at] }

// plan maps the columns of one schema version to the wanted columns.
type plan struct {
	version        uint32
	columns        []sql.Column     // the columns of that version
	want           block.Projection // the position in columns of each wanted column
	held           block.Projection // the columns that cursors hold; equals want unless they are narrow
	missingColumns bool             // the schema version lacks some wanted column
}

// planOf returns the plan for the blocks of a schema version, and caches it.
func (r *Reader) planOf(version uint32) (*plan, error) {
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
	for c := range r.schema.VersionColumns(version) {
		p.columns, ids = append(p.columns, c.Column), append(ids, c.ID)
	}
	for j, wanted := range r.ids {
		if place, found := slices.BinarySearch(ids, wanted); found {
			from[j] = place
		}
	}
	p.want, p.missingColumns = block.Project(from, len(p.columns)), slices.Contains(from, -1)
	p.held = p.want
	if p.missingColumns {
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
//
// For example, the caller wants the columns with IDs 9, 2, 7, 1, 8, and the block has only 1 and 2:
//
//	r.byID  1 2 7 8 9   the wanted columns, sorted by ID
//	r.rank  4 1 2 0 3   the position in r.byID of 9, 2, 7, 1, 8
//	result  1 2         the prefix of r.byID that covers the block
func (r *Reader) narrowed(want block.Projection) block.Projection {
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
	for j, place := range want.From {
		from[r.rank[j]] = place
		if place >= 0 {
			width = max(width, 1<<bits.Len(uint(r.rank[j]))) // the smallest power of two above the rank
		}
	}
	if 2*width >= len(from) { // the saving is not worth the copy in decodeRun
		return want
	}
	return block.Project(from[:width], len(want.To))
}

// columnIndex returns the index in src of column j of dst, and whether src has that column. Either dst
// has all wanted columns, or both have the same width.
func (r *Reader) columnIndex(dst, src *Cursor, j int) (int, bool) {
	if src.width() != dst.width() {
		j = r.rank[j]
	}
	return j, j < src.width()
}

// maxFree bounds how many cursors, row buffers and plans a reader keeps for reuse.
const maxFree = 64

func (r *Reader) acquire() *Cursor {
	if n := len(r.free); n > 0 {
		c := r.free[n-1]
		r.free, c.from, c.tombstones = r.free[:n-1], nil, nil
		return c
	}
	return &Cursor{}
}

// acquireRows gives a cursor empty rows of the given width.
func (r *Reader) acquireRows(c *Cursor, width int) {
	columns := r.wanted
	if width < len(columns) {
		columns, c.Versions.Cells = r.byID[:width], nil // do not keep the memory of a wider cursor
	}
	for i, rows := range slices.Backward(r.unused) {
		if len(rows.Columns) == width {
			c.Values, r.unused = rows, slices.Delete(r.unused, i, i+1)
			rows.Reset()
			return
		}
	}
	c.Values = sql.NewRows(columns, 0)
}

// scratch returns a cursor without a block, for assembling rows.
func (r *Reader) scratch(width int) *Cursor {
	c := r.acquire()
	r.acquireRows(c, width)
	c.Versions.Reset()
	return c
}

// Release recycles a cursor. The caller must not use it or its rows afterwards.
func (r *Reader) Release(c *Cursor) {
	if c.Values != nil && len(r.unused) < maxFree {
		r.unused = append(r.unused, c.Values)
	}
	c.Values = nil
	if len(r.free) < maxFree {
		r.free = append(r.free, c)
	}
}

// load reads and checks the bytes of a block, unless they are already loaded.
func (r *Reader) load(c *Cursor) error {
	if c.from != nil {
		return nil
	}
	err := c.source.Load(&c.Block, &c.raw)
	if err == nil {
		c.Header, err = block.ParseHeader(c.Data)
	}
	if err == nil && c.Header.Rows != c.Rows {
		err = unpack.Corruptf("block has %d rows, but the index lists %d", c.Header.Rows, c.Rows)
	}
	if err == nil {
		c.from, err = r.planOf(c.Header.SchemaVersion)
	}
	return c.failed(err)
}

// failed wraps err with the identity of the block. It returns nil if err is nil.
func (c *Cursor) failed(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("read block %d of table %d: %w", c.First, c.Series, err)
}

// decode loads and decodes a block, unless it is already decoded.
func (r *Reader) decode(c *Cursor) error {
	if c.Values != nil {
		return nil
	}
	if err := r.load(c); err != nil {
		return err
	}
	return r.decodeAs(c, c.from.held)
}

// decodeAs decodes a loaded block with one of the projections of its plan.
func (r *Reader) decodeAs(c *Cursor, p block.Projection) error {
	r.acquireRows(c, len(p.From))
	c.Versions.All = block.VersionOf(&c.Block)
	return c.failed(r.dec.Decode(c.Values, &c.Versions, &c.Header, c.from.columns, p))
}

// decodeRun passes the rows of a run to take, with all wanted columns. It widens the rows of a
// narrow cursor in chunks of about foldValues values. Each chunk is valid until take returns.
func (r *Reader) decodeRun(x Run, take func(Run) error) error {
	src := x.Block
	err := r.decode(src)
	if err == nil && src.width() == len(r.wanted) {
		return take(x)
	}
	for x.Lo < x.Hi && err == nil {
		n := min(x.Hi-x.Lo, 1+foldValues/len(r.wanted))
		c := r.scratch(len(r.wanted))
		c.Block, c.Values.Timestamps = src.Block, append(c.Values.Timestamps, src.Values.Timestamps[x.Lo:x.Lo+n]...)
		for i := range n {
			c.Versions.Add(src.Version(x.Lo + i))
		}
		for j := range c.Values.Columns {
			k, ok := r.columnIndex(c, src, j)
			if !ok {
				c.Values.Columns[j].AppendNulls(n)
				clear(c.Versions.EnsureCells(j, n)) // the zero version is block.Absent
				continue
			}
			c.Values.Columns[j].Append(&src.Values.Columns[k], x.Lo, x.Lo+n)
			if own := src.Versions.Column(k); len(own) > 0 {
				copy(c.Versions.EnsureCells(j, n), own[x.Lo:])
			}
		}
		err = take(Run{Block: c, Hi: n})
		r.Release(c)
		x.Lo += n
	}
	return err
}

// applyTombstones removes from a decoded block the rows and values that its range tombstones cover.
//
// A tombstone deletes what was written in its time range up to the version UpTo. Rows outside the
// ranges are copied unchanged. A row inside one survives only if it was written again later, and
// then keeps only the later values.
func (r *Reader) applyTombstones(c *Cursor) {
	left, times, row := r.scratch(c.width()), c.Values.Timestamps, 0
	keep := func(end int) {
		left.Values.Append(c.Values, row, end)
		left.Versions.Append(&c.Versions, row, end)
		row = end
	}
	for _, e := range c.tombstones {
		n, _ := slices.BinarySearch(times[row:], e.From)
		for keep(row + n); row < len(times) && times[row] < e.To; row++ {
			c.at = row
			if c.Version(row).NewerThan(e.UpTo) {
				r.combine(left, c, []*Cursor{c}, e.UpTo)
			}
		}
	}
	keep(len(times))
	c.Values, c.Versions, left.Values, left.Versions = left.Values, left.Versions, c.Values, c.Versions
	r.Release(left)
}

// combine merges the current rows of sources, which have the same timestamp, and appends the result
// to its first argument. newest is the source with the newest row. Each column gets its newest
// value, or none if that is not newer than deletedUpTo. For example, with value@version:
//
//	source 1  a=1@10  b=2@10
//	source 2  a=5@20  b omitted
//	result    a=5@20  b=2@10
func (r *Reader) combine(c, newest *Cursor, sources []*Cursor, deletedUpTo block.Version) {
	row, whole := c.Values.Len(), newest.Version(newest.at)
	c.Values.Timestamps = append(c.Values.Timestamps, newest.time())
	c.Versions.Add(whole)
	for j := range c.Values.Columns {
		from, column, v := newest, 0, block.Absent
		for _, o := range sources {
			k, ok := r.columnIndex(c, o, j)
			if !ok {
				continue
			}
			if x := o.Versions.Cell(k, o.at); x.NewerThan(v) || x == v && v != block.Absent && o.ValueHash(k, o.at) > from.ValueHash(column, from.at) {
				from, column, v = o, k, x
			}
		}
		if v.NewerThan(deletedUpTo) {
			c.Values.Columns[j].Append(&from.Values.Columns[column], from.at, from.at+1)
		} else {
			v = block.Absent
			c.Values.Columns[j].AppendNull()
		}
		if v != whole {
			c.Versions.EnsureCells(j, row+1)[row] = v
		}
	}
}
