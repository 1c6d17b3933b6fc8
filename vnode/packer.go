package vnode

import (
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file packs rows: it rewrites many small or overlapping blocks as a few large ones, without
// changing any live value or its version. A builder encodes the blocks, and a packer feeds it from
// a reader (reader.go). Apply uses a packer for the rows in memory. Flushes and compactions use a
// storeCatalog, which also identifies garbage: rows that were deleted or whose table was purged.
// None of these types is safe for concurrent use.

// builder combines runs, given in ascending time order, into large blocks. Every value keeps its
// version.
type builder struct {
	width    int64 // the longest time span of a block
	schema   *Schema
	emit     func(*store.Block) error
	block    store.Block
	rows     *sql.Rows
	versions rowVersions
	enc      encoder
	encoded  []byte       // the last block that enc has encoded
	dec      blockDecoder // measures the blocks
}

// begin starts a series. Its runs must have all live columns of the schema.
func (b *builder) begin(of store.Series, schema *Schema, emit func(*store.Block) error) {
	if schema != b.schema {
		b.schema, b.rows = schema, sql.NewRows(schema.Live(), 0)
	}
	b.block.Series, b.emit = of, emit
}

// add appends the rows of a decoded run.
func (b *builder) add(r run) error {
	for r.lo < r.hi {
		hi := min(r.hi, r.lo+blockRows-b.rows.Len())
		b.rows.Append(r.block.rows, r.lo, hi)
		b.versions.append(&r.block.versions, r.lo, hi)
		if err := b.flushIfFull(); err != nil {
			return err
		}
		r.lo = hi
	}
	return nil
}

// addIf adds the rows of a decoded run for which keep returns true.
func (b *builder) addIf(r run, keep func(row int) bool) error {
	from := r.lo
	for row := r.lo; row <= r.hi; row++ {
		if row == r.hi || !keep(row) {
			if err := b.add(run{block: r.block, lo: from, hi: row}); err != nil {
				return err
			}
			from = row + 1
		}
	}
	return nil
}

func (b *builder) flushIfFull() error {
	size := 8 * b.rows.Len() * len(b.rows.Columns)
	for i := range b.rows.Columns {
		size += len(b.rows.Columns[i].Data)
	}
	if b.rows.Len() < blockRows && size < batchBytes {
		return nil
	}
	return b.flush()
}

// flush encodes and emits the buffered rows.
func (b *builder) flush() error {
	if b.rows.Len() == 0 {
		return nil
	}
	defer b.rows.Reset()
	defer b.versions.reset()
	at := blockBoundaries(b.rows, len(b.rows.Columns), b.width)
	for i, hi := range at[1:] {
		lo := at[i]
		own, oldest := b.versions.slice(lo, hi)
		b.encoded = b.enc.appendBlock(b.encoded[:0], b.rows, lo, hi, b.schema.Version, &own)
		var err error
		if hi-lo == 1 && len(b.encoded) > maxBlockBytes {
			err = b.emitSplitRow(lo)
		} else {
			err = b.emitBlock(lo, hi, own.all, oldest)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// emitBlock emits the most recently encoded block, which holds rows [lo, hi).
func (b *builder) emitBlock(lo, hi int, newest version, oldest hlc.Timestamp) error {
	b.block = store.Block{
		Series: b.block.Series, First: b.rows.Timestamps[lo], Last: b.rows.Timestamps[hi-1], Rows: hi - lo,
		HLCTime: newest.hlcTime, Origin: newest.origin, Oldest: oldest, Size: len(b.encoded), Data: b.encoded,
		Decoded: b.dec.sizeOf(b.encoded, b.schema),
	}
	return b.emit(&b.block)
}

// emitSplitRow emits a row that is too large for one block. It emits one block for the row itself
// and one for each value.
func (b *builder) emitSplitRow(row int) error {
	emit := func(columns []sql.Values, place int, v version) error {
		p := sparseRows{rows: &sql.Rows{Timestamps: b.rows.Timestamps, Columns: columns}, indexes: []int{place}}
		b.encoded = appendOneRow(b.encoded[:0], &p, len(b.rows.Columns), row, b.schema.Version)
		return b.emitBlock(row, row+1, v, v.hlcTime)
	}
	err := emit(nil, 0, b.versions.at(row))
	for j := range b.rows.Columns {
		if v := b.versions.cell(j, row); v != absent && err == nil {
			err = emit(b.rows.Columns[j:j+1], j, v)
		}
	}
	return err
}

// packer rewrites the rows of one series at a time into large blocks. See store.Packer.
type packer struct {
	r reader
	b builder
}

// pack emits the live rows of a series in a range.
func (p *packer) pack(from seriesFeed, schema *Schema, span Range, emit func(*store.Block) error) error {
	p.r.wantAll(schema)
	p.b.begin(from.of, schema, emit)
	single, origin := from.source.SingleRows(from.of)
	if n := len(single); n > 0 && single[0].Time >= span.From && single[n-1].Time < span.To &&
		len(from.tombstones.overlapping(single[0].Time, single[n-1].Time)) == 0 && decodePlainRows(p.b.rows, &p.b.versions, single, schema.Version, origin) {
		return p.b.flush()
	}
	if err := p.r.readSeries(from, span, p.add); err != nil {
		return err
	}
	return p.b.flush()
}

func (p *packer) add(r run) error {
	c := r.block
	if !r.whole {
		return p.r.decodeRun(r, p.b.add)
	}
	switch err := p.r.load(c); {
	case err != nil:
		return err
	case c.Large(): // already large; emit it unchanged
		if err := p.b.flush(); err != nil {
			return err
		}
		return p.b.emit(&c.Block)
	case c.header.oneRow && !c.header.partial && !c.from.missingColumns: // decode directly into the builder
		p.b.versions.add(versionOf(&c.Block))
		if err := decodeOneRow(p.b.rows, nil, &c.header, c.from.columns, c.from.want); err != nil {
			return c.failed(err)
		}
		return p.b.flushIfFull()
	}
	return p.r.decodeRun(r, p.b.add)
}

// storeCatalog implements store.Catalog. It reads the given records and not the in-memory catalog,
// which may be ahead of the state that a restart would recover.
type storeCatalog struct {
	packer
	records  store.Records
	retained Range
	expired  rangeTombstones // see horizon
	owners   seriesOwners
	stables  map[objectID]*Schema // cache of super table schemas

	// The current series:
	of         store.Series
	schema     *Schema // nil if the table was dropped
	tombstones rangeTombstones
}

// newStoreCatalog returns the store.Catalog for a flush or compaction of the given records.
func newStoreCatalog(c retention, records store.Records) (store.Catalog, error) {
	at, err := readPosition(records)
	if err != nil {
		return nil, err
	}
	s := &storeCatalog{records: records, retained: at.retained(), expired: at.horizon.expired, stables: map[objectID]*Schema{}}
	s.b.width = c.window(at)
	s.owners, err = readSeriesOwners(records)
	return s, err
}

// Retention implements store.Catalog.
func (s *storeCatalog) Retention() (oldest, window int64) { return s.retained.From, s.b.width }

// setSeries sets the current series, and loads its schema and range tombstones.
func (s *storeCatalog) setSeries(of store.Series) (err error) {
	if of != s.of {
		if s.schema, err = s.schemaOf(s.owners.table(of)); err != nil {
			return fmt.Errorf("read table %d: %w", of, err)
		}
		s.of, s.tombstones = of, rangeTombstonesOf(s.records, of).union(s.expired.of(of))
	}
	return nil
}

// schemaOf returns the schema of an object that is live or in the trash, or nil if it was purged.
func (s *storeCatalog) schemaOf(of objectID) (*Schema, error) {
	record := s.records.Get(objectKey(keyObject, of))
	if record == nil {
		return nil, nil
	}
	o, err := parseObject(record)
	if err != nil || o.kind != objectChild {
		return o.schema, err
	}
	if s.stables[o.stable] == nil {
		s.stables[o.stable], err = s.schemaOf(o.stable)
	}
	return s.stables[o.stable], err
}

// Garbage implements store.Catalog.
func (s *storeCatalog) Garbage(b *store.Block, after id.Index) (bytes int, err error) {
	if err := s.setSeries(b.Series); err != nil || s.schema == nil {
		return b.Size, err
	}
	for _, e := range s.tombstones.overlapping(b.First, b.Last) {
		if e.index > after && e.upTo.hlcTime >= b.Oldest {
			bytes += b.BytesIn(store.Span(e.Range))
		}
	}
	return bytes, nil
}

// Pack implements store.Catalog.
func (s *storeCatalog) Pack(r *store.Reader, of store.Series, emit func(*store.Block) error) error {
	if err := s.setSeries(of); err != nil || s.schema == nil {
		return err
	}
	return s.pack(seriesFeed{source: r, of: of, tombstones: s.tombstones}, s.schema, s.retained, emit)
}

// packAll emits all rows that r has of a series, in blocks that span at most width. It ignores tombstones.
func (p *packer) packAll(r *store.Reader, of store.Series, schema *Schema, width int64, emit func(*store.Block) error) error {
	p.b.width = width
	return p.pack(seriesFeed{source: r, of: of}, schema, Range{}.whole(), emit)
}
