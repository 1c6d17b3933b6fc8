package scan

import (
	"fmt"
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file holds the part of a Reader (reader.go) that works on single blocks. A Cursor belongs to one
// Reader, and takes a block through these steps:
//
//	acquire           takes a cursor from the Reader's pool; Release returns it
//	load              reads the bytes, and finds the column mapping for the block's schema
//	decode            decodes the wanted columns, those that the Reader's caller selected
//	applyTombstones   removes deleted values
//	combine           merges a row with those of other blocks that have its timestamp
//
// The version of a row or value is the time and cluster of its write. A schema version is unrelated:
// it determines which columns a block has.

// Cursor is a reader's handle on one block. It starts with the block's index entry. The bytes are
// loaded, and the rows decoded, on demand.
//
// If the block lacks most of the wanted columns, Values omits them. The cursor is then narrow (layout.go).
type Cursor struct {
	store.Block                         // the index entry (First, Last, Rows), and Data once it is loaded
	source      *store.Reader           // loads Data
	tombstones  catalog.RangeTombstones // range tombstones that may affect the block

	raw     []byte // buffer for the block's bytes
	Header  block.Header
	mapping *columnMapping // maps the block's columns to the wanted ones; nil until it is loaded

	Values          *col.Rows         // the wanted columns, or fewer if narrow; nil until decoded
	layout          *layout           // which columns those are
	Versions        block.RowVersions // the version of each row and value in Values
	nextRow, endRow int               // rows [nextRow, endRow) have not been returned yet
	heldBytes       int64             // its memory, if it overlaps another block or is padded; see hold
}

// width returns the number of columns of a decoded block.
func (c *Cursor) width() int { return len(c.Values.Columns) }

// Version returns the version of a row of a decoded block.
func (c *Cursor) Version(row int) block.Version { return c.Versions.At(row) }

// ColumnIn returns the index in other.Values of a column of c.Values. ok is false if other lacks it, so
// that it is absent there. Both cursors must have the same wanted columns.
func (c *Cursor) ColumnIn(other *Cursor, column int) (_ int, ok bool) {
	if c.layout == other.layout {
		return column, true
	}
	return other.layout.find(c.layout.wantedIndex(column))
}

// ValueHash returns a hash of a value of a decoded block. If two values have equal versions, the
// larger hash wins. That happens if two clusters have renamed different columns to the same name.
func (c *Cursor) ValueHash(column, row int) uint64 {
	switch v := &c.Values.Columns[column]; {
	case v.Nulls.Get(row):
		return 0
	case v.Type.Storage() == col.StoreInts:
		return Mix(uint64(v.Ints[row]) + notNull)
	case v.Type.Storage() == col.StoreFloats:
		return Mix(math.Float64bits(v.Floats[row]) + notNull)
	default:
		return xxhash.Sum64(v.Bytes(row))
	}
}

// notNull makes the hash of zero differ from that of NULL. It is 2^64 divided by the golden ratio.
const notNull = 0x9e3779b97f4a7c15

// time returns the timestamp of the next row.
func (c *Cursor) time() int64 { return c.Values.Timestamps[c.nextRow] }

// hasColumnsOf reports whether two decoded blocks have the same columns.
func (c *Cursor) hasColumnsOf(other *Cursor) bool {
	if c.width() != other.width() {
		return false
	}
	for j := range c.Values.Columns {
		if c.Values.Columns[j].Name != other.Values.Columns[j].Name {
			return false
		}
	}
	return true
}

// replaces reports whether a row of c overwrites every value of a row of older. Each is n rows after the next
// row of its block. The cursors must have the same columns.
func (c *Cursor) replaces(older *Cursor, n int) bool {
	row, olderRow := c.nextRow+n, older.nextRow+n
	if olderRow >= older.endRow || c.Values.Timestamps[row] != older.Values.Timestamps[olderRow] {
		return false
	}
	version := c.Version(row)
	if !version.NewerThan(older.Version(olderRow)) {
		return false
	}
	for j, cells := range c.Versions.Cells {
		if len(cells) > 0 && cells[row] != version && older.Versions.Cell(j, olderRow) != block.Absent {
			return false
		}
	}
	return true
}

// maxFree bounds how many cursors, row buffers and column mappings a reader keeps for reuse.
const maxFree = 64

func (r *Reader) acquire() *Cursor {
	if n := len(r.freeCursors); n > 0 {
		c := r.freeCursors[n-1]
		r.freeCursors, c.mapping, c.tombstones = r.freeCursors[:n-1], nil, nil
		return c
	}
	return &Cursor{}
}

// acquireRows gives a cursor empty rows with a layout.
func (r *Reader) acquireRows(c *Cursor, l *layout) {
	columns := l.columnsOf(r.wanted)
	c.layout = l
	if l != nil {
		c.Versions.Cells = nil // do not keep the memory of a wider cursor
	}
	for i, rows := range slices.Backward(r.freeRows) {
		if len(rows.Columns) == len(columns) {
			c.Values, r.freeRows = rows, slices.Delete(r.freeRows, i, i+1)
			if l == nil {
				rows.Reset()
			} else {
				rows.Init(columns)
			}
			return
		}
	}
	c.Values = col.NewRows(columns, 0)
}

// acquireScratch returns a cursor without a block, for assembling rows.
func (r *Reader) acquireScratch(l *layout) *Cursor {
	c := r.acquire()
	r.acquireRows(c, l)
	c.Versions.Reset()
	return c
}

// hold adds the memory of a decoded block to r.heldBytes until its release, and reports the sum.
func (r *Reader) hold(c *Cursor) {
	c.heldBytes = int64(cap(c.raw)) + c.Values.Size() + c.Versions.Size()
	r.heldBytes += c.heldBytes
	r.reportHeld(0)
}

// reportHeld reports the memory of the reader's blocks, plus that of the caller's buffers.
func (r *Reader) reportHeld(bufferBytes int64) {
	if r.onHold != nil {
		r.onHold(r.heldBytes + r.waitingBytes + bufferBytes)
	}
}

// Release recycles a cursor. The caller must not use it or its rows afterwards.
func (r *Reader) Release(c *Cursor) {
	r.heldBytes -= c.heldBytes
	c.heldBytes = 0
	if c.Values != nil && len(r.freeRows) < maxFree {
		r.freeRows = append(r.freeRows, c.Values)
	}
	c.Values = nil
	if len(r.freeCursors) < maxFree {
		r.freeCursors = append(r.freeCursors, c)
	}
}

// load reads and checks the bytes of a block, unless they are already loaded.
func (r *Reader) load(c *Cursor) error {
	if c.mapping != nil {
		return nil
	}
	err := c.source.Load(&c.Block, &c.raw)
	if err == nil {
		err = c.Header.Parse(c.Data)
	}
	if err == nil && c.Header.Rows != c.Rows {
		err = unpack.Corruptf("block has %d rows, but the index lists %d", c.Header.Rows, c.Rows)
	}
	if err == nil {
		c.mapping, err = r.mappingFor(&c.Header)
	}
	return c.wrapError(err)
}

// wrapError wraps err with the identity of the block. It returns nil if err is nil.
func (c *Cursor) wrapError(err error) error {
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
	r.acquireRows(c, c.mapping.layout)
	c.Versions.All = block.VersionOf(&c.Block)
	return c.wrapError(r.dec.Decode(c.Values, &c.Versions, &c.Header, c.mapping.columns, c.mapping.projection))
}

// columnsWithValues passes to found the ID of the timestamp, and of each wanted column in which a block
// of source has a value other than NULL.
func (r *Reader) columnsWithValues(source *store.Reader, b *store.Block, found func(id uint16)) error {
	c := r.acquire()
	defer r.Release(c)
	c.Block, c.source = *b, source
	if err := r.load(c); err != nil {
		return err
	}

	var hasValue func(j int) bool // j is a column of the block's layout
	if c.Header.OneRow {          // it has no directory
		if err := r.decode(c); err != nil {
			return err
		}
		hasValue = func(j int) bool { return !c.Values.Columns[j].Nulls.Get(0) }
	} else {
		directory, err := r.dec.ParseDirectory(&c.Header, c.mapping.columns, len(c.mapping.columns))
		if err != nil {
			return c.wrapError(err)
		}
		hasValue = func(j int) bool { return directory[c.mapping.projection.From[j]].Nulls < c.Rows }
	}

	found(store.TimeColumn)
	for j, blockColumn := range c.mapping.projection.From {
		if blockColumn >= 0 && hasValue(j) {
			found(r.ids[c.mapping.layout.wantedIndex(j)])
		}
	}
	return nil
}

// applyTombstones removes from a decoded block the rows and values that its range tombstones cover.
//
// A tombstone deletes what was written in its time range up to the version UpTo. Rows outside the
// ranges are copied unchanged. A row inside one survives only if it was written again later, and
// then keeps only the later values.
func (r *Reader) applyTombstones(c *Cursor) {
	kept, times, row := r.acquireScratch(c.layout), c.Values.Timestamps, 0
	keepUntil := func(end int) {
		kept.Values.Append(c.Values, row, end)
		kept.Versions.Append(&c.Versions, row, end)
		row = end
	}
	for _, tombstone := range c.tombstones {
		n, _ := slices.BinarySearch(times[row:], tombstone.From)
		keepUntil(row + n)
		for ; row < len(times) && times[row] < tombstone.To; row++ {
			c.nextRow = row
			if c.Version(row).NewerThan(tombstone.UpTo) {
				r.combine(kept, c, []*Cursor{c}, tombstone.UpTo)
			}
		}
	}
	keepUntil(len(times))
	c.Values, kept.Values = kept.Values, c.Values
	c.Versions, kept.Versions = kept.Versions, c.Versions
	r.Release(kept)
}

// combine merges the current rows of sources, which have the same timestamp, and appends the result
// to dst, whose layout covers theirs. newest is the source with the newest row. Each column gets its newest
// value, or none if that is not newer than deletedUpTo. For example, with value@version:
//
//	source 1  a=1@10  b=2@10
//	source 2  a=5@20  b omitted
//	result    a=5@20  b=2@10
func (r *Reader) combine(dst, newest *Cursor, sources []*Cursor, deletedUpTo block.Version) {
	row, rowVersion := dst.Values.Len(), newest.Version(newest.nextRow)
	dst.Values.Timestamps = append(dst.Values.Timestamps, newest.time())
	dst.Versions.Add(rowVersion)

	winners := block.Resize(r.winners, dst.width())
	for _, src := range sources {
		for k := range src.Values.Columns {
			j, _ := src.ColumnIn(dst, k)
			best, version := &winners[j], src.Versions.Cell(k, src.nextRow)
			tied := version == best.version && version != block.Absent
			// Of two values with the same version the larger hash wins, so the result does not depend on the order
			// of the sources.
			if version.NewerThan(best.version) ||
				tied && src.ValueHash(k, src.nextRow) > best.source.ValueHash(best.column, best.source.nextRow) {
				*best = winner{src, k, version}
			}
		}
	}

	for j, best := range winners {
		if best.version.NewerThan(deletedUpTo) {
			dst.Values.Columns[j].Append(&best.source.Values.Columns[best.column], best.source.nextRow, best.source.nextRow+1)
		} else {
			best.version = block.Absent
			dst.Values.Columns[j].AppendNull()
		}
		if best.version != rowVersion {
			dst.Versions.EnsureCells(j, row+1)[row] = best.version
		}
	}
	clear(winners)
	r.winners = winners
}

// winner is the newest value of a column that combine has seen so far.
type winner struct {
	source  *Cursor
	column  int // in source.Values
	version block.Version
}
