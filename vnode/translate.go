package vnode

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file performs the last step of Deliver (deliver.go) before the rows are proposed. It maps
// the source's tables and columns to the local ones by name, and leaves out rows that are older
// than KEEP or whose table was dropped. In a resync it also compares checksums, and leaves out rows
// that are already here. A translation belongs to one call, and does not change the replica.

// translation converts the blocks of a delivered batch into blocks of this vgroup. Every block is
// validated, because one that Apply cannot read would stop all replicas. Most blocks are then
// stored unchanged.
type translation struct {
	*deliveryState
	RowCounts
	statements [][]byte // the encoded blocks of each statement; never empty
	differ     []int

	targets   []destination // indexed like pipeBatch.tables
	local     *reader       // local rows, for a resync or for conflict detection
	records   store.Records // as of local
	conflicts conflictBuffer
	accepted  Range
	build     builder
	last      blockChain
	count     int // number of blocks in the last statement
	decoded   int // values decoded since freeReaders
	dec       blockDecoder
	// lastDecodedBytes is the decoded size of the last statement, and bytes the length of all.
	lastDecodedBytes, bytes int
	take                    []bool // which rows of the current block to store
}

const (
	// maxBlockValues is twice the number of values that blockBoundaries allows in a block.
	maxBlockValues = targetBlockBytes
	// maxTranslatedBytes bounds the size of a delivery after its blocks are encoded again.
	maxTranslatedBytes = 32 * MaxStatementBytes
)

// destination is the local table that receives the rows of one table of a batch.
type destination struct {
	table  *Table // nil if the table was dropped
	schema *Schema
	from   *conversion
	// dropUnseen is true if the source has not seen the last drop of the table or its super table.
	dropUnseen bool
	// written is Table.written if local rows may conflict with rows of the batch, or else zero.
	written hlc.Timestamp
}

// conversion decodes blocks of another cluster's schema into the columns of a local schema.
type conversion struct {
	remote, local *Schema
	reader        *reader // nil until it is needed, and after freeReaders
	partial       bool    // local has dropped a column that remote still has; set with reader
}

func (in *deliveryState) translate(ctx context.Context) (*translation, error) {
	x := &translation{deliveryState: in, statements: [][]byte{make([]byte, 0, len(in.blocks)*5/4)}, accepted: Range{in.v.Oldest(0), maxTimestamp(in.state.cfg.Precision) + 1}}
	x.build.width = in.state.cfg.window(in.state.position())
	targets, view, err := in.state.findDestinations(in.pipeBatch, in.Cut != 0, !in.LaterPass)
	if err != nil {
		return nil, err
	}
	x.targets = targets
	if view != nil {
		defer view.Close()
		x.local = newReader(view)
		x.local.cut, x.records = in.Cut, view.Records
		defer x.local.close()
		if err := x.compare(ctx); err != nil {
			return nil, err
		}
		x.local.cut = 0 // a newer local row makes an older delivered row unnecessary
	}
	d := unpack.Checked(in.blocks)
	for b := (pipedBlock{}); decodePipedBlock(&d, &b); {
		if err := x.block(ctx, &b); err != nil {
			return nil, fmt.Errorf("table %s: %w", in.tables[b.table].name, err)
		}
	}
	if d.Err() != nil {
		return nil, d.Err()
	}
	return x, x.flushConflicts()
}

// readerOf returns a reader that decodes blocks of the remote schema into the columns of own.
func readerOf(remote, own *Schema) *reader {
	columns, incoming := own.liveColumns(), remote.liveColumns()
	for i, from := range own.sources(remote)[1:len(own.all)] {
		if columns[i].ID = 0; from > 0 {
			columns[i].ID = incoming[from-1].ID
		}
	}
	r := &reader{}
	r.want(remote, columns)
	return r
}

// reader returns the reader of a conversion. It keeps the memory of all readers bounded.
func (x *translation) reader(c *conversion) *reader {
	if x.decoded > 4*maxBlockValues {
		x.freeReaders()
	}
	if c.reader == nil {
		c.reader = readerOf(c.remote, c.local)
		c.partial = c.local.hasDroppedColumnOf(c.remote)
		x.decoded += 16 * len(c.local.all) // a reader's memory for a column, in values
	}
	return c.reader
}

func (d *destination) frozen() *Table { return tableWithSchema{d.table, d.schema}.frozen() }

// compare sets x.differ to the indexes of the row ranges whose local checksum differs.
func (x *translation) compare(ctx context.Context) error {
	for i, remote := range x.checksums {
		to := &x.targets[remote.table]
		if to.table == nil {
			continue
		}
		own, err := x.local.checksumUpTo(ctx, tableWithSchema{to.table, to.schema}, remote.Range, x.Cut, remote.rows)
		if err != nil {
			return err
		}
		if own != remote.rowSum {
			x.differ = append(x.differ, i)
		}
	}
	return nil
}

// block validates and translates one delivered block.
func (x *translation) block(ctx context.Context, b *pipedBlock) error {
	to := &x.targets[b.table]
	if to.table == nil {
		x.Dropped += int64(b.header.rows)
		return nil
	}
	if x.bytes > maxTranslatedBytes {
		return fmt.Errorf("%w: the rows of one delivery exceed %d MiB when converted to the sink's schema", ErrTooLarge, maxTranslatedBytes>>20)
	}
	if limit := maxBlockValues / len(to.schema.all); b.header.rows > limit {
		return x.inChunks(ctx, b, to.from.remote, limit/2)
	}
	path := b.path
	// The source has kept these rows in a table or column of the same name, but a drop that it has
	// not seen may remove them from the cluster where they were written.
	if to.dropUnseen || len(to.schema.naming.retired) > len(to.from.remote.naming.retired) {
		path = withEarliestSendTime(path)
	}
	mayConflict := to.written != 0 && b.earliest() <= to.written
	if !mayConflict && x.singleRow(b, to) {
		x.emit(to, path, b.newest, withSchema(b.block, to.schema.Version), 1)
		return nil
	}
	r := x.reader(to.from)
	c, err := r.decodeReceived(&b.header, b.newest)
	defer r.release(c)
	if err != nil {
		return err
	}
	x.decoded += r.receivedValues(c, len(b.block))
	if err := checkBlock(c, to.schema, x.accepted.To-1); err != nil {
		return err
	}
	return x.store(ctx, b, c, path, mayConflict)
}

// inChunks translates a block in chunks of the given number of rows. The local table has more
// columns, and the whole block would need too much memory with them.
func (x *translation) inChunks(ctx context.Context, b *pipedBlock, remote *Schema, rows int) error {
	var r reader
	r.want(remote, slices.Collect(remote.of(b.header.schema)))
	c, err := r.decodeReceived(&b.header, b.newest)
	if err == nil {
		err = checkRows(c, x.accepted.To-1)
	}
	var enc encoder
	for lo := 0; lo < b.header.rows && err == nil; lo += rows {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		hi, chunk := min(lo+rows, b.header.rows), *b
		versions, _ := c.versions.slice(lo, hi)
		chunk.newest, chunk.block = versions.all, enc.appendBlock(nil, c.rows, lo, hi, b.header.schema, &versions)
		if err = chunk.header.parse(chunk.block); err == nil {
			err = x.block(ctx, &chunk)
		}
	}
	return err
}

// store emits the rows of a checked block that are within KEEP and, in a resync, missing here.
func (x *translation) store(ctx context.Context, b *pipedBlock, c *cursor, path []id.Cluster, mayConflict bool) error {
	to := &x.targets[b.table]
	x.take = x.take[:0]
	for _, ts := range c.rows.Timestamps {
		if x.take = append(x.take, ts >= x.accepted.From); ts < x.accepted.From {
			x.TooOld++
		}
	}
	if mayConflict {
		if err := x.countConflicts(ctx, c, to); err != nil {
			return err
		}
	}
	if x.Cut != 0 {
		if err := x.skipKnownRows(ctx, c, to); err != nil {
			return err
		}
	}
	if slices.Contains(x.take, false) || !c.plain() || b.header.last-b.header.first > x.build.width {
		return x.rebuild(c, to, path)
	}
	x.emit(to, path, b.newest, withSchema(b.block, to.schema.Version), b.header.rows)
	return nil
}

// singleRow is a fast path. It reports whether a block is one plain row that needs no conversion.
func (x *translation) singleRow(b *pipedBlock, to *destination) bool {
	if !isPlainRow(b.block) || x.Cut != 0 || b.header.first < x.accepted.From || b.header.first >= x.accepted.To {
		return false
	}
	return x.reader(to.from).plain(b.header.schema) && validPlainRow(b.header.body, to.schema.Live())
}

// freeReaders drops all readers to free their buffers.
func (x *translation) freeReaders() {
	x.decoded = 0
	for _, to := range x.targets {
		if to.from != nil {
			to.from.reader = nil
		}
	}
}

// plain reports whether a block has the wanted columns, in their order, and no others.
func (p *plan) plain() bool {
	return !p.missingColumns && len(p.columns) == len(p.want.from) && slices.IsSorted(p.want.from)
}

// schemaOf returns the schema version in a block's header, and the offset after it.
func schemaOf(block []byte) (version uint64, end int) {
	version, n := binary.Uvarint(block[1:])
	return version, 1 + n
}

// withSchema returns block with another schema version, which must have the same columns.
func withSchema(block []byte, version uint32) []byte {
	was, end := schemaOf(block)
	if was == uint64(version) {
		return block
	}
	return append(binary.AppendUvarint([]byte{block[0]}, uint64(version)), block[end:]...)
}

// skipKnownRows clears x.take for the rows that add nothing. A row is kept only if it has a version at
// or before the cut that wins over the local value and the local range tombstones.
func (x *translation) skipKnownRows(ctx context.Context, c *cursor, to *destination) error {
	times, tombstones := c.rows.Timestamps, rangeTombstonesOf(x.records, to.table.series)
	checkRow := func(row int, own *cursor, at int) {
		floor := tombstones.overlapping(times[row], times[row]).newest()
		lacks := func(v, here version) bool { return v.hlcTime <= x.Cut && v.newerThan(here.max(floor)) }
		isNew := lacks(c.version(row), own.version(at))
		for j := range c.rows.Columns {
			v, here := c.versions.cell(j, row), own.versions.cell(j, at)
			isNew = isNew || lacks(v, here) || v == here && lacks(v, absent) && c.value(j, row) > own.value(j, at)
		}
		x.take[row] = x.take[row] && isNew
	}
	empty := &cursor{}
	for row := range times {
		checkRow(row, empty, 0)
	}
	return x.local.runs(ctx, to.frozen(), Range{c.header.first, c.header.last + 1}, func(r run) error {
		for at := r.lo; at < r.hi; at++ {
			if row, both := slices.BinarySearch(times, r.block.rows.Timestamps[at]); both {
				checkRow(row, r.block, at)
			}
		}
		return nil
	})
}

// rebuild encodes the rows that x.take selects into new blocks.
func (x *translation) rebuild(c *cursor, to *destination, path []id.Cluster) error {
	x.build.begin(store.Series(to.table.id), to.schema, func(b *store.Block) error {
		x.emit(to, path, versionOf(b), b.Data, b.Rows)
		return nil
	})
	taken := func(row int) bool { return x.take[row] }
	if err := x.build.addIf(run{block: c, hi: len(x.take)}, taken); err != nil {
		return err
	}
	return x.build.flush()
}

// emit appends a block to the last statement, or starts a new statement if that one is full.
func (x *translation) emit(to *destination, path []id.Cluster, newest version, block []byte, rows int) {
	const headerBytes = 16 << 10 // space for the statement and block headers, with their cluster lists
	if len(x.statements[len(x.statements)-1])+len(block)+headerBytes > MaxStatementBytes || x.count == maxPipeBatchBlocks || x.lastDecodedBytes >= fullDecodedBytes {
		x.statements, x.last, x.count, x.lastDecodedBytes = append(x.statements, nil), blockChain{}, 0, 0
	}
	last := &x.statements[len(x.statements)-1]
	before := len(*last)
	*last = x.last.append(*last, to.table.id, newest, path, block)
	x.count, x.Stored, x.bytes = x.count+1, x.Stored+int64(rows), x.bytes+len(*last)-before
	x.lastDecodedBytes += x.dec.sizeOf(block, to.schema).Bytes
	if to.from.partial {
		x.Partial += int64(rows)
	}
}

// findDestinations returns the local table for each table of a batch, whose definitions must have been
// merged. It also opens the local rows that the caller must read: all in a resync, and those that may
// conflict if detectConflicts is set. The caller closes that view, which is nil if none is needed.
// The errors are ErrStaleDelivery and ErrUndescribed.
func (s *View) findDestinations(batch *pipeBatch, resync, detectConflicts bool) ([]destination, *store.View, error) {
	s.store.Lock()
	defer s.store.Unlock()
	targets := make([]destination, len(batch.tables))
	var found []*Table
	anyDrops := hasAny(s.store.Records(), keyTableTombstone)
	conversions, dropUnseen := map[*definition]*conversion{}, map[*definition]bool{}
	for _, f := range batch.definitions {
		if f.name == "" {
			continue
		}
		if p, err := s.planStableLocked(f); err != nil || p.step != stepNone { // a client has changed the super table since the merge
			return nil, nil, ErrStaleDelivery
		}
		if s.hasStableLocked(f) {
			conversions[f] = &conversion{remote: f.schema, local: s.catalog.stable(f.name).Schema()}
			if f.tableTombstone != s.tableTombstoneLocked(f.identity()) {
				dropUnseen[f] = true
			}
		}
	}
	for i := range batch.tables {
		in := &batch.tables[i]
		t, from := s.catalog.table(in.name), conversions[in.def]
		if in.def.schema == nil || in.def.name != "" && from == nil {
			continue
		}
		if t == nil || t.identity() != in.identity() {
			t = nil
		}
		var last tableTombstone
		if anyDrops {
			last = s.tableTombstoneLocked(in.identity())
		}
		if t == nil || t.incarnation != in.incarnation {
			if !s.liveLocked(in, last, t) {
				continue
			}
			if t == nil || t.incarnation.merge(in.incarnation) != t.incarnation {
				return nil, nil, ErrUndescribed
			}
		}
		if from == nil {
			if p, err := s.planTableLocked(in, s.position()); err != nil || p.step != stepNone {
				return nil, nil, ErrStaleDelivery
			}
			from = &conversion{remote: in.def.schema, local: t.Schema()}
		}
		to := &targets[i]
		*to = destination{table: t, schema: t.Schema(), from: from, dropUnseen: dropUnseen[in.def] || last.merge(in.tableTombstone) != in.tableTombstone}
		if written := cmp.Or(t.written, math.MaxUint64); written >= batch.oldest && detectConflicts {
			to.written = written
		}
		if to.written != 0 || resync {
			found = append(found, t)
		}
	}
	if len(found) == 0 && !resync {
		return targets, nil, nil
	}
	return targets, s.store.View(seriesOf(s.store.Records(), found), store.Always), nil
}
