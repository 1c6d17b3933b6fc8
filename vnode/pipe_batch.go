package vnode

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file defines the wire format of the payload that a pipe delivers. The source encodes it with
// a pipeBatchWriter (see batch_builder.go), and the sink decodes it into a pipeBatch (see
// deliver.go). The payload comes from another cluster, so the decoder checks every count and index.
// P2 is a property in docs/internals/pipes.md.

// pipeBatch is a batch of changes that a stream delivers to one vgroup of the sink. It refers to
// tables and columns by name, so ids need not match between clusters. See docs/internals/format/pipe.md.
//
// Rows are sent as they appear in the log. For definitions, tags, drops and range tombstones, a
// batch carries the current state and not the statements. Applying a batch twice, late or out of
// order is therefore harmless (P2).
type pipeBatch struct {
	definitions []*definition
	tables      []tableState
	checksums   []rangeChecksum // checksums for the sink to compare
	blocks      []byte          // see pipedBlock
	// oldest and newestRow bound the HLC timestamps of the values in the blocks.
	oldest, newestRow hlc.Timestamp
	decodedBytes      int // decoded size of definitions and tables
}

const (
	pipeBatchVersion = 2
	// A batch is full once it has this many bytes, blocks, or items in one of its other lists.
	fullPipeBatchBytes = 1280 << 10
	maxPipeBatchBlocks = 1 << 16
	maxPipeBatchItems  = 1 << 13
)

// definition describes a super table. If name is empty, it holds the schema of a plain table.
type definition struct {
	name           string
	tableTombstone         // the tombstone of the super table
	schema         *Schema // nil if the table does not exist

	// The sink caches sourcesOf.sources(schema) here, because all children need the same result.
	sourcesOf *Schema
	sources   []int
}

func (f *definition) identity() identity { return identity{name: f.name, stable: true} }

// tableState is the state of a table in a batch. If def.schema is nil, the table does not exist.
type tableState struct {
	name string
	def  *definition
	incarnation
	tableTombstone
	// described is true if the following fields are set. They are omitted for a child that only
	// receives rows.
	described  bool
	created    version
	tags       []tagState      // in the order of the schema
	tombstones rangeTombstones // a subset of the shared range tombstones
}

func (t *tableState) identity() identity { return identity{name: t.name, under: t.def.name} }

// tagState is the value of a tag and its version.
type tagState struct {
	sql.Value
	set version
}

// newerThan reports whether t wins over o. As in rows, the values break a tie between versions.
func (t tagState) newerThan(o tagState) bool {
	return t.set.newerThan(o.set) || t.set == o.set && t.Value != o.Value && bytes.Compare(appendValue(nil, t.Value), appendValue(nil, o.Value)) > 0
}

// rangeChecksum is the row checksum of a time range of a table. Resyncs and splits send it for comparison.
type rangeChecksum struct {
	table uint64 // in a pipe, an index into the batch's tables; in a split, the ID in the successor
	Range
	rowSum
}

func (c rangeChecksum) append(dst []byte) []byte {
	return c.rowSum.append(binary.AppendVarint(binary.AppendVarint(binary.AppendUvarint(dst, c.table), c.From), c.To))
}

func decodeRangeChecksum(d *unpack.Reader) rangeChecksum {
	return rangeChecksum{d.Uvarint(), Range{d.Varint(), d.Varint()}, rowSum{d.Uvarint(), d.BigUint64()}}
}

func (f *definition) append(dst []byte) []byte {
	if dst = unpack.AppendBool(f.tableTombstone.append(unpack.AppendPrefixed(dst, f.name)), f.schema != nil); f.schema == nil {
		return dst
	}
	schema := *f.schema
	schema.changed = 0 // all vgroups must encode a super table identically
	return appendSchema(dst, &schema)
}

func decodeDefinition(d *unpack.Reader) *definition {
	f := &definition{name: d.PrefixedText(), tableTombstone: decodeTableTombstone(d)}
	if d.Byte() != 0 {
		f.schema = decodeSchema(d)
	}
	if d.Err() == nil && (f.name != "" && checkName(f.name) != nil || f.schema != nil && (!f.schema.valid() || (f.name == "") != (len(f.schema.tags) == 0))) {
		d.Invalid("invalid table definition")
	}
	return f
}

// valid reports whether CREATE and ALTER could have produced s. It validates received schemas.
func (s *Schema) valid() bool {
	for i, c := range s.Columns {
		if int(c.ID) != i+1 || c.Added == 0 || max(c.Added, c.Dropped) > s.Version || checkColumn(c.Column) != nil {
			return false
		}
	}
	for i, slot := range s.droppedSlots {
		if slot >= s.slots() || i > 0 && slot <= s.droppedSlots[i-1] {
			return false
		}
	}
	return s.Version <= 2*MaxColumns && checkColumns(s.all, s.tags) == nil && s.withinLimits()
}

// append encodes the table without its definition.
func (t *tableState) append(dst []byte) []byte {
	if dst = unpack.AppendBool(t.tableTombstone.append(t.incarnation.append(unpack.AppendPrefixed(dst, t.name))), t.described); !t.described {
		return dst
	}
	dst = appendVersion(dst, t.created)
	for _, tag := range t.tags {
		dst = appendVersion(appendValue(dst, tag.Value), tag.set)
	}
	return unpack.AppendPrefixed(dst, t.tombstones.append(nil))
}

func decodeTableState(d *unpack.Reader, def *definition) tableState {
	t := tableState{name: decodeName(d), def: def, incarnation: decodeIncarnation(d), tableTombstone: decodeTableTombstone(d), described: d.Byte() != 0}
	if !t.described {
		return t
	}
	d.Fail(checkName(t.name))
	t.created = decodeVersion(d)
	if def.schema != nil {
		for _, c := range def.schema.tags {
			t.tags = append(t.tags, tagState{decodeValue(d), decodeVersion(d)})
			d.Fail(checkTag(c, t.tags[len(t.tags)-1].Value))
		}
	}
	var err error
	t.tombstones, err = parseRangeTombstones(d.Prefixed())
	d.Fail(err)
	return t
}

// decodePipeBatch decodes a batch from the rest of the input. It validates everything except the contents
// of the blocks.
func decodePipeBatch(d *unpack.Reader) *pipeBatch {
	p := &pipeBatch{}
	if v := d.Byte(); d.Err() == nil {
		d.Fail(unpack.CheckVersion("batch", v, pipeBatchVersion))
	}
	below := func(n uint64, limit int) int {
		if n >= uint64(limit) {
			d.Invalid("count or index out of range in a batch")
			return 0
		}
		return int(n)
	}
	checkHasSchema := func(table uint64) {
		n := below(table, len(p.tables))
		if d.Err() == nil && p.tables[n].def.schema == nil {
			d.Invalid("rows of a table without a schema")
		}
	}
	count := func(bytes int) {
		p.decodedBytes += bytes
		d.Fail(checkDecoded(p.decodedBytes))
	}
	for n := below(d.Uvarint(), 2*maxPipeBatchItems); n > 0 && d.Err() == nil; n-- {
		p.definitions = append(p.definitions, decodeDefinition(d))
		count(p.definitions[len(p.definitions)-1].schema.decodedBytes())
	}
	for n := below(d.Uvarint(), 2*maxPipeBatchItems); n > 0 && d.Err() == nil; n-- {
		if def := below(d.Uvarint(), len(p.definitions)); d.Err() == nil {
			p.tables = append(slices.Grow(p.tables, min(n, len(d.Rest()))), decodeTableState(d, p.definitions[def]))
			count(p.tables[len(p.tables)-1].decodedBytes())
		}
	}
	for n := below(d.Uvarint(), 2*maxPipeBatchItems); n > 0 && d.Err() == nil; n-- {
		c := decodeRangeChecksum(d)
		checkHasSchema(c.table)
		p.checksums = append(p.checksums, c)
	}
	p.blocks, p.oldest = d.Rest(), math.MaxUint64
	for b := (pipedBlock{}); decodePipedBytes(d, &b); {
		if checkHasSchema(uint64(b.table)); d.Err() == nil {
			p.newestRow, p.oldest = max(p.newestRow, b.newest.hlcTime), min(p.oldest, b.earliest())
		}
	}
	return p
}

// newest returns the largest HLC timestamp in the batch.
func (p *pipeBatch) newest() hlc.Timestamp {
	newest := p.newestRow
	for _, f := range p.definitions {
		if newest = max(newest, f.tableTombstone.newest()); f.schema != nil {
			newest = max(newest, f.schema.naming.newest(), f.schema.incarnation.since, f.schema.incarnation.generation)
		}
	}
	for i := range p.tables {
		t := &p.tables[i]
		newest = max(newest, t.tableTombstone.newest(), t.since, t.generation, t.created.hlcTime, t.tombstones.newest().hlcTime)
		for _, tag := range t.tags {
			newest = max(newest, tag.set.hlcTime)
		}
	}
	return newest
}

// tableState returns the state that a pipe ships for t, with all its shared range tombstones.
// def holds the schema of t.
func (s *View) tableState(t *Table, def *definition) tableState {
	s.store.Lock()
	defer s.store.Unlock()
	records := s.store.Records()
	return tableState{
		name: t.Name, def: def, incarnation: t.incarnation, described: true, tableTombstone: s.tableTombstoneLocked(t.identity()),
		created: s.creation(t), tags: s.tagStates(t, def.schema), tombstones: s.pipes.sharedRangeTombstones(records, t.id),
	}
}

// tagStates returns the values of a table's tags with their versions, in the order of a schema.
func (s *View) tagStates(t *Table, schema *Schema) (tags []tagState) {
	for i := range schema.tags {
		tag := tagState{Value: schema.Tag(t, i)}
		if versions, slot := t.tagValues().versions, schema.slot(i); slot < len(versions) {
			tag.set = versions[slot]
		}
		if tag.set == absent && !tag.IsNull() {
			tag.set = s.creation(t)
		}
		tags = append(tags, tag)
	}
	return tags
}

// pipeBatchWriter encodes a pipeBatch. The zero value is an empty batch.
type pipeBatchWriter struct {
	definitions, tables, checksums, blocks section

	numbers      map[*definition]int
	last         blockChain
	decodedBytes int // as counted by the sink's validator

}

// reset empties the writer, and keeps its largest buffers.
func (p *pipeBatchWriter) reset() {
	*p = pipeBatchWriter{tables: section{bytes: p.tables.bytes[:0]}, blocks: section{bytes: p.blocks.bytes[:0]}}
}

// tableCount returns the number of tables that were added.
func (p *pipeBatchWriter) tableCount() int { return p.tables.count }

// section is one encoded list of a pipeBatch.
type section struct {
	count int
	bytes []byte
}

// grow returns s.bytes with spare capacity for at least more bytes. It doubles the buffer,
// because append would grow it in small steps.
func (s *section) grow(more int) []byte {
	if cap(s.bytes)-len(s.bytes) < 2*more {
		s.bytes = slices.Grow(s.bytes, len(s.bytes)+2*more)
	}
	return s.bytes
}

// added stores bytes, which is s.bytes with one element appended, and returns the element's index.
func (s *section) added(bytes []byte) int {
	s.bytes = bytes
	s.count++
	return s.count - 1
}

func (p *pipeBatchWriter) size() int {
	return len(p.definitions.bytes) + len(p.tables.bytes) + len(p.checksums.bytes) + len(p.blocks.bytes)
}

func (p *pipeBatchWriter) full() bool {
	return p.size() >= fullPipeBatchBytes || p.decodedBytes >= fullDecodedBytes || p.blocks.count >= maxPipeBatchBlocks ||
		max(p.definitions.count, p.tables.count, p.checksums.count) >= maxPipeBatchItems
}

// define adds a definition if it is new, and returns its index.
func (p *pipeBatchWriter) define(f *definition) int {
	n, known := p.numbers[f]
	if !known {
		if p.numbers == nil {
			p.numbers = map[*definition]int{}
		}
		n = p.definitions.added(f.append(p.definitions.bytes))
		p.numbers[f] = n
		p.decodedBytes += f.schema.decodedBytes()
	}
	return n
}

// add adds a table and returns its index.
func (p *pipeBatchWriter) add(t *tableState) int {
	p.decodedBytes += t.decodedBytes()
	return p.tables.added(t.append(binary.AppendUvarint(p.tables.grow(len(t.name)), uint64(p.define(t.def)))))
}

// addName is like add for a child table that is not described. See tableState.described.
func (p *pipeBatchWriter) addName(definition int, name string, i incarnation, last tableTombstone) int {
	t := tableState{name: name, incarnation: i, tableTombstone: last}
	return p.tables.added(t.append(binary.AppendUvarint(p.tables.grow(len(t.name)), uint64(definition))))
}

func (p *pipeBatchWriter) addChecksum(c rangeChecksum) {
	p.checksums.added(c.append(p.checksums.bytes))
}

func (p *pipeBatchWriter) addBlock(table int, b *pipedBlock) {
	p.blocks.added(p.last.append(p.blocks.grow(len(b.block)), objectID(table), b.newest, b.path, b.block))
}

// append appends the encoded batch to dst.
func (p *pipeBatchWriter) append(dst []byte) []byte {
	dst = append(slices.Grow(dst, p.size()+3*binary.MaxVarintLen32), pipeBatchVersion)
	for _, s := range []section{p.definitions, p.tables, p.checksums} {
		dst = append(binary.AppendUvarint(dst, uint64(s.count)), s.bytes...)
	}
	return append(dst, p.blocks.bytes...)
}
