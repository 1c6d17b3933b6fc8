package scan

import (
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file packs rows: it rewrites many small or overlapping blocks as a few large ones, without
// changing any live value or its version (the time and cluster of its write). It has two layers,
// neither safe for concurrent use:
//
//   - A Builder buffers rows and encodes them as blocks.
//   - A Packer feeds a Builder from a Reader (reader.go). Apply uses one for the rows in memory.
//     Flushes and compactions use one through store_catalog.go.

// Builder combines runs (consecutive rows of a decoded block) into large blocks. For each table, call
// Begin, add the runs in ascending time order, and call Flush. Every value keeps its version.
type Builder struct {
	MaxSpan  int64 // the longest time span of a block
	schema   *catalog.Schema
	columns  []col.Column             // the wanted columns of the runs
	encode   func(*Builder)           // if set, Flush calls it, and uses neither schema nor emit
	emit     func(*store.Block) error // receives each finished block
	block    store.Block              // reused for the calls of emit
	rows     col.Rows                 // buffered rows that are not encoded yet
	layout   *layout                  // their subset of columns
	values   int                      // their values, without those that the Builder has added as padding
	versions block.RowVersions        // their versions
	enc      block.Encoder
	encoded  []byte        // the last block that enc has encoded
	dec      block.Decoder // computes the decoded size of each block
}

// Begin starts the blocks of a series, the ID under which the store keeps a table's rows. The runs must
// come from a Reader that wants all live columns of schema. emit must copy a block that it wants to keep.
func (b *Builder) Begin(of store.Series, schema *catalog.Schema, emit func(*store.Block) error) {
	if schema != b.schema {
		b.schema, b.columns, b.rows = schema, schema.Live(), col.Rows{}
	}
	b.block.Series, b.emit = of, emit
}

// Rows with different layouts are padded with absent values. A Builder
// allows freePadding of them, plus paddingPerValue for each value, and otherwise starts a new block.
const (
	freePadding     = 1024
	paddingPerValue = 16
)

// prepare makes b.layout cover the layout of the next rows, and counts their values. It may flush.
func (b *Builder) prepare(l *layout, rows int) error {
	values := rows * len(l.columnsOf(b.columns))
	if b.rows.Len() > 0 {
		both := union(b.columns, b.layout, l)
		padded := (b.rows.Len() + rows) * len(both.columnsOf(b.columns))
		b.values += values
		if padded <= freePadding+paddingPerValue*b.values {
			if both != b.layout {
				addColumns(&b.rows, &b.versions, b.columns, b.layout, both)
				b.layout = both
			}
			return nil
		}
		if err := b.Flush(); err != nil {
			return err
		}
	}
	if columns := l.columnsOf(b.columns); l != b.layout || len(columns) != len(b.rows.Columns) {
		b.rows.Init(columns)
	}
	b.layout, b.values = l, values
	return nil
}

// add appends the rows of a decoded run.
func (b *Builder) add(r RowRun) error {
	l := r.presentLayout(b.columns)
	for r.Lo < r.Hi {
		n := min(r.Hi-r.Lo, block.TargetRows-b.rows.Len())
		if err := b.prepare(l, n); err != nil {
			return err
		}
		if width := len(b.rows.Columns); width > r.Cursor.width() {
			n = min(n, paddedRows(width))
		}
		appendRun(&b.rows, &b.versions, b.layout, RowRun{Cursor: r.Cursor, Lo: r.Lo, Hi: r.Lo + n})
		if err := b.flushIfFull(); err != nil {
			return err
		}
		r.Lo += n
	}
	return nil
}

// AddIf adds the rows of a decoded run for which keep returns true.
func (b *Builder) AddIf(r RowRun, keep func(row int) bool) error {
	from := r.Lo
	for row := r.Lo; row <= r.Hi; row++ {
		if row == r.Hi || !keep(row) {
			if err := b.add(RowRun{Cursor: r.Cursor, Lo: from, Hi: row}); err != nil {
				return err
			}
			from = row + 1
		}
	}
	return nil
}

func (b *Builder) flushIfFull() error {
	size := 8 * b.rows.Len() * len(b.rows.Columns)
	for i := range b.rows.Columns {
		size += b.rows.Columns[i].TextBytes()
	}
	if b.rows.Len() < block.TargetRows && size < batchBytes {
		return nil
	}
	return b.Flush()
}

// Flush encodes and emits the buffered rows.
func (b *Builder) Flush() error {
	if b.rows.Len() == 0 {
		return nil
	}
	defer b.rows.Reset()
	defer b.versions.Reset()
	if b.encode != nil {
		b.encode(b)
		return nil
	}

	target := b.schema.BlockTarget()
	at := b.boundaries(target)
	for i, hi := range at[1:] {
		lo := at[i]
		own, oldest := b.versions.Slice(lo, hi)
		b.encoded = b.enc.AppendFor(b.encoded[:0], target, b.layout.sparse(&b.rows), lo, hi, &own)
		var err error
		if hi-lo == 1 && len(b.encoded) > block.MaxBytes {
			err = b.emitSplitRow(lo)
		} else {
			err = b.emitBlock(lo, hi, own.All, oldest)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// boundaries is block.Boundaries for the buffered rows. Compact blocks also end with their time window.
// Otherwise late rows could overlap a block in a file of the next window, and no compaction would merge them.
func (b *Builder) boundaries(t block.Target) []int {
	if !b.enc.Compact {
		return t.Boundaries(&b.rows, b.MaxSpan)
	}
	at, times := t.Boundaries(&b.rows, math.MaxInt64), b.rows.Timestamps
	for row := 0; row < len(times); {
		n, _ := slices.BinarySearch(times[row:], store.WindowOf(times[row], b.MaxSpan).To)
		row += max(n, 1)
		at = append(at, row)
	}
	slices.Sort(at)
	return slices.Compact(at)
}

// emitBlock emits the most recently encoded block, which holds rows [lo, hi).
func (b *Builder) emitBlock(lo, hi int, newest block.Version, oldest hlc.Timestamp) error {
	b.block = store.Block{
		Series: b.block.Series, First: b.rows.Timestamps[lo], Last: b.rows.Timestamps[hi-1], Rows: hi - lo,
		HLCTime: newest.HLCTime, Origin: newest.Origin, MinHLCTime: oldest, Size: len(b.encoded), Data: b.encoded,
		Decoded: b.dec.SizeOf(b.encoded, b.schema),
	}
	return b.emit(&b.block)
}

// emitSplitRow emits a row that is too large for one block. It emits one block with only the row's
// timestamp and version, and one for each value.
func (b *Builder) emitSplitRow(row int) error {
	emit := func(columns []col.Values, indexes []int, v block.Version) error {
		p := block.SparseRows{Rows: &col.Rows{Timestamps: b.rows.Timestamps, Columns: columns}, Indexes: indexes}
		b.encoded = block.AppendRowFor(b.encoded[:0], b.schema.BlockTarget(), &p, row)
		return b.emitBlock(row, row+1, v, v.HLCTime)
	}
	err := emit(nil, nil, b.versions.At(row))
	for j := range b.rows.Columns {
		if v := b.versions.Cell(j, row); v != block.Absent && err == nil {
			err = emit(b.rows.Columns[j:j+1], []int{b.layout.wantedIndex(j)}, v)
		}
	}
	return err
}

// Packer rewrites the rows of one series at a time into large blocks. See store.Packer.
type Packer struct {
	r Reader
	b Builder
}

// PackAll emits all rows that r has of a series, in blocks that span at most maxSpan.
// It ignores tombstones.
func (p *Packer) PackAll(r *store.Reader, of store.Series, schema *catalog.Schema, maxSpan int64, emit func(*store.Block) error) error {
	p.b.MaxSpan = maxSpan
	return p.pack(seriesIterator{source: r, series: of}, schema, block.Range{}.OrAllTime(), func(b *store.Block) error {
		if b.Large() && b.Decoded == (store.DecodedSize{}) { // passed on from a compacted tail, which does not store the size
			b.Decoded = p.b.dec.SizeOf(b.Data, schema)
		}
		return emit(b)
	})
}

// pack emits the live rows of a series in a range.
func (p *Packer) pack(from seriesIterator, schema *catalog.Schema, span block.Range, emit func(*store.Block) error) error {
	p.r.SelectAllColumns(schema)
	p.b.Begin(from.series, schema, emit)
	// Fast path: the series has only one-row blocks, all in span and none deleted. They need no merging,
	// and are decoded directly into the builder.
	single, origin := from.source.SingleRows(from.series)
	if allLive(single, span, from.tombstones) && p.addPlainRows(single, origin) {
		return p.b.Flush()
	}
	if err := p.r.readSeries(from, span, p.add); err != nil {
		return err
	}
	return p.b.Flush()
}

// addPlainRows decodes rows into the empty builder, if all are plain and have the same columns.
func (p *Packer) addPlainRows(rows []store.Row, origin id.Cluster) (ok bool) {
	var h block.Header
	if h.Parse(rows[0].Data) != nil {
		return false // the general path reports the error
	}
	m, err := p.r.mappingFor(&h)
	if err != nil || !m.matchesLayout() || p.b.prepare(m.layout, len(rows)) != nil || p.b.layout != m.layout {
		return false
	}
	return block.DecodePlainRows(&p.b.rows, &p.b.versions, rows, origin)
}

// allLive reports whether the sorted rows are not empty, lie within span, and overlap no tombstone.
func allLive(rows []store.Row, span block.Range, tombstones catalog.RangeTombstones) bool {
	if len(rows) == 0 {
		return false
	}
	first, last := rows[0].Time, rows[len(rows)-1].Time
	return first >= span.From && last < span.To && len(tombstones.Overlapping(first, last)) == 0
}

// isFinished reports whether a loaded block is emitted unchanged. A compact block has a table for each
// column, so it is combined with its neighbours until it is half full. Rows that arrive slowly thus end
// up in blocks as large as those of a bulk load.
func (p *Packer) isFinished(c *Cursor) bool {
	if !p.b.enc.Compact || c.Header.OneRow || c.mapping.missingColumns { // added columns could multiply the work
		return c.Large()
	}
	if !c.Header.Compact {
		return false
	}
	return c.Rows >= block.TargetRows/2 || p.b.dec.SizeOf(c.Data, p.b.schema).Bytes >= block.TargetBytes/2
}

// add passes a run to the builder, and avoids decoding or copying it where possible.
func (p *Packer) add(r RowRun) error {
	c := r.Cursor
	if !r.whole {
		return p.b.add(r)
	}

	switch err := p.r.load(c); {
	case err != nil:
		return err
	case p.isFinished(c):
		if err := p.b.Flush(); err != nil {
			return err
		}
		return p.b.emit(&c.Block)
	case c.Header.OneRow && !c.Header.Partial && !c.mapping.missingColumns: // decode directly into the builder
		if err := p.b.prepare(c.mapping.layout, 1); err != nil {
			return err
		}
		if p.b.layout.compare(c.mapping.layout) == 0 {
			p.b.versions.Add(block.VersionOf(&c.Block))
			if err := block.DecodeOneRow(&p.b.rows, nil, &c.Header, c.mapping.columns, c.mapping.projection); err != nil {
				return c.wrapError(err)
			}
			return p.b.flushIfFull()
		}
	}

	if err := p.r.decode(c); err != nil {
		return err
	}
	return p.b.add(r)
}
