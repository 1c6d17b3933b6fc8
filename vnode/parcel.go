package vnode

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// parcel is what a stream brings to one vgroup of its sink at once: docs/format/pipe.md. It names
// tables and columns, so nothing has to be equal on both sides.
//
// Rows travel as the log has them. Of definitions, tags, drops and erasures it carries the present
// state, not the statements: to take one in twice, late or out of order changes nothing (P2).
type parcel struct {
	definitions []*definition
	tables      []tableState
	stretches   []stretchSum // to be compared
	blocks      []byte       // see pipedBlock
	// oldest and newestRow bound the stamps of the values in the blocks.
	oldest, newestRow hlc.Stamp
	decodedBytes      int // of definitions and tables
}

const (
	parcelVersion = 2
	// A parcel takes nothing further once it has so many bytes, blocks, or tables and definitions.
	fullParcelBytes = 1280 << 10
	maxParcelBlocks = 1 << 16
	maxParcelItems  = 1 << 13
)

// definition is a super table, or without a name the columns of a plain table.
type definition struct {
	name     string
	lastDrop         // of the super table
	schema   *Schema // nil if there is none

	// At the sink, as all children ask for the same:
	sourcesOf *Schema
	sources   []int
}

func (f *definition) identity() identity { return identity{name: f.name, stable: true} }

// tableState is a table. Without a schema in its definition it does not exist.
type tableState struct {
	name string
	def  *definition
	incarnation
	lastDrop
	// described says that the other fields are set. A child that only gets rows does without them.
	described bool
	created   version
	tags      []tagState // in the order of the schema
	erased    erasures   // some of the shared ones
}

func (t *tableState) identity() identity { return identity{name: t.name, under: t.def.name} }

// tagState is the value of a tag, and when it was set.
type tagState struct {
	sql.Value
	set version
}

// above reports whether a tag replaces another. As in rows, the values decide between equal versions.
func (t tagState) above(o tagState) bool {
	return t.set.above(o.set) || t.set == o.set && t.Value != o.Value && bytes.Compare(appendValue(nil, t.Value), appendValue(nil, o.Value)) > 0
}

// stretchSum is the rows of a table in a range.
type stretchSum struct {
	table int
	Range
	rowSum
}

func (f *definition) append(dst []byte) []byte {
	if dst = appendBool(f.lastDrop.append(appendBytes(dst, f.name)), f.schema != nil); f.schema == nil {
		return dst
	}
	schema := *f.schema
	schema.changed = 0 // so that all vgroups say the same of a super table
	return appendSchema(dst, &schema)
}

func (d *decoder) definition() *definition {
	f := &definition{name: d.text(), lastDrop: d.lastDrop()}
	if d.byte() != 0 {
		f.schema = d.schema()
	}
	if d.err() == nil && (f.name != "" && checkName(f.name) != nil || f.schema != nil && (!f.schema.sound() || (f.name == "") != (len(f.schema.tags) == 0))) {
		d.fail("bad definition")
	}
	return f
}

// sound reports whether CREATE and ALTER can have made a schema that another cluster has sent.
func (s *Schema) sound() bool {
	for i, c := range s.Columns {
		if int(c.ID) != i+1 || c.Added == 0 || max(c.Added, c.Dropped) > s.Version || checkColumn(c.Column) != nil {
			return false
		}
	}
	for i, slot := range s.vacant {
		if slot >= s.slots() || i > 0 && slot <= s.vacant[i-1] {
			return false
		}
	}
	return s.Version <= 2*MaxColumns && checkColumns(s.all, s.tags) == nil && s.withinLimits()
}

// append appends all of a table but its definition.
func (t *tableState) append(dst []byte) []byte {
	if dst = appendBool(t.lastDrop.append(t.incarnation.append(appendBytes(dst, t.name))), t.described); !t.described {
		return dst
	}
	dst = appendVersion(dst, t.created)
	for _, tag := range t.tags {
		dst = appendVersion(appendValue(dst, tag.Value), tag.set)
	}
	return appendBytes(dst, t.erased.append(nil))
}

func (d *decoder) tableState(def *definition) tableState {
	t := tableState{name: d.name(), def: def, incarnation: d.incarnation(), lastDrop: d.lastDrop(), described: d.byte() != 0}
	if !t.described {
		return t
	}
	d.stop(checkName(t.name))
	t.created = d.version()
	if def.schema != nil {
		for _, c := range def.schema.tags {
			t.tags = append(t.tags, tagState{d.value(), d.version()})
			d.stop(checkTag(c, t.tags[len(t.tags)-1].Value))
		}
	}
	var err error
	t.erased, err = parseErasures(d.bytes())
	d.stop(err)
	return t
}

// parcel reads one up to the end, and proves all but what is inside its blocks.
func (d *decoder) parcel() *parcel {
	p := &parcel{}
	if v := d.byte(); d.err() == nil {
		d.stop(checkVersion("parcel", v, parcelVersion))
	}
	below := func(n uint64, limit int) int {
		if n >= uint64(limit) {
			d.fail("number out of range in a parcel")
			return 0
		}
		return int(n)
	}
	withRows := func(table uint64) int {
		n := below(table, len(p.tables))
		if d.err() == nil && p.tables[n].def.schema == nil {
			d.fail("rows without columns")
		}
		return n
	}
	count := func(bytes int) {
		p.decodedBytes += bytes
		d.stop(checkDecoded(p.decodedBytes))
	}
	for n := below(d.uvarint(), 2*maxParcelItems); n > 0 && d.err() == nil; n-- {
		p.definitions = append(p.definitions, d.definition())
		count(p.definitions[len(p.definitions)-1].schema.decodedBytes())
	}
	for n := below(d.uvarint(), 2*maxParcelItems); n > 0 && d.err() == nil; n-- {
		if def := below(d.uvarint(), len(p.definitions)); d.err() == nil {
			p.tables = append(slices.Grow(p.tables, min(n, len(d.rest()))), d.tableState(p.definitions[def]))
			count(p.tables[len(p.tables)-1].decodedBytes())
		}
	}
	for n := below(d.uvarint(), 2*maxParcelItems); n > 0 && d.err() == nil; n-- {
		p.stretches = append(p.stretches, stretchSum{withRows(d.uvarint()), Range{d.varint(), d.varint()}, rowSum{d.uvarint(), d.uint64()}})
	}
	p.blocks, p.oldest = d.rest(), math.MaxUint64
	for b := (pipedBlock{}); d.pipedBytes(&b); {
		if withRows(uint64(b.table)); d.err() == nil {
			p.newestRow, p.oldest = max(p.newestRow, b.newest.stamp), min(p.oldest, b.earliest())
		}
	}
	return p
}

// newest returns the largest stamp in a parcel.
func (p *parcel) newest() hlc.Stamp {
	newest := p.newestRow
	for _, f := range p.definitions {
		if newest = max(newest, f.lastDrop.newest()); f.schema != nil {
			newest = max(newest, f.schema.naming.newest(), f.schema.incarnation.since, f.schema.incarnation.generation)
		}
	}
	for i := range p.tables {
		t := &p.tables[i]
		newest = max(newest, t.lastDrop.newest(), t.since, t.generation, t.created.stamp, t.erased.newest().stamp)
		for _, tag := range t.tags {
			newest = max(newest, tag.set.stamp)
		}
	}
	return newest
}

// stateLocked returns a table as pipes ship it, with all its shared range tombstones. def has its schema.
func (s *state) stateLocked(t *Table, def *definition) tableState {
	records := s.store.Records()
	return tableState{
		name: t.Name, def: def, incarnation: t.incarnation, described: true, lastDrop: s.lastDropLocked(t.identity()),
		created: s.creation(t), tags: s.tagStates(t, def.schema), erased: s.piping.sharedErasures(records, t.id),
	}
}

// tagStates returns the values of a table's tags with their versions, in the order of a schema.
func (s *state) tagStates(t *Table, schema *Schema) (tags []tagState) {
	for i := range schema.tags {
		tag := tagState{Value: schema.Tag(t, i)}
		if versions, slot := t.tags.Load().versions, schema.slot(i); slot < len(versions) {
			tag.set = versions[slot]
		}
		if tag.set == absent && !tag.IsNull() {
			tag.set = s.creation(t)
		}
		tags = append(tags, tag)
	}
	return tags
}

// parcelWriter makes the bytes of a parcel. Its zero value is an empty one.
type parcelWriter struct {
	definitions, tables, stretches, blocks section

	numbers      map[*definition]int
	asked        []Stretch
	last         blockChain
	decodedBytes int // as the validator of the sink counts them

	serial uint64   // tells it from the others of a Roster
	child  struct { // the last one that was only named
		schema     *Schema
		definition int
	}
}

// parcelWriters are empty, and have memory.
var parcelWriters = sync.Pool{New: func() any { return &parcelWriter{} }}

func newParcelWriter(serial uint64) *parcelWriter {
	p := parcelWriters.Get().(*parcelWriter)
	p.serial = serial
	return p
}

// release gives its memory to a later one.
func (p *parcelWriter) release() {
	*p = parcelWriter{tables: section{bytes: p.tables.bytes[:0]}, blocks: section{bytes: p.blocks.bytes[:0]}}
	parcelWriters.Put(p)
}

// section is one of the lists of a parcel.
type section struct {
	count int
	bytes []byte
}

// room is its bytes, with room for about so many more. append would grow them in small steps.
func (s *section) room(more int) []byte {
	if cap(s.bytes)-len(s.bytes) < 2*more {
		s.bytes = slices.Grow(s.bytes, len(s.bytes)+2*more)
	}
	return s.bytes
}

// added takes its bytes with one more element, and returns the number of that.
func (s *section) added(bytes []byte) int {
	s.bytes = bytes
	s.count++
	return s.count - 1
}

func (p *parcelWriter) size() int {
	return len(p.definitions.bytes) + len(p.tables.bytes) + len(p.stretches.bytes) + len(p.blocks.bytes)
}

func (p *parcelWriter) full() bool {
	return p.size() >= fullParcelBytes || p.decodedBytes >= fullDecodedBytes || p.blocks.count >= maxParcelBlocks ||
		max(p.definitions.count, p.tables.count, p.stretches.count) >= maxParcelItems
}

// define adds a definition unless it is there, and returns its number.
func (p *parcelWriter) define(f *definition) int {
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

// add adds a table, and returns its number.
func (p *parcelWriter) add(t *tableState) int {
	p.decodedBytes += t.decodedBytes()
	return p.tables.added(t.append(binary.AppendUvarint(p.tables.room(len(t.name)), uint64(p.define(t.def)))))
}

// addName is add for a table that is not described.
func (p *parcelWriter) addName(definition int, child *seat) int {
	t := tableState{name: child.name, incarnation: child.incarnation, lastDrop: child.lastDrop}
	return p.tables.added(t.append(binary.AppendUvarint(p.tables.room(len(t.name)), uint64(definition))))
}

func (p *parcelWriter) addStretch(table int, s Stretch, sum rowSum) {
	dst := binary.AppendVarint(binary.AppendVarint(binary.AppendUvarint(p.stretches.bytes, uint64(table)), s.From), s.To)
	p.stretches.added(binary.BigEndian.AppendUint64(binary.AppendUvarint(dst, sum.rows), sum.sum))
	p.asked = append(p.asked, s)
}

func (p *parcelWriter) addBlock(table int, b *pipedBlock) {
	p.blocks.added(p.last.append(p.blocks.room(len(b.block)), objectID(table), b.newest, b.path, b.block))
}

// append appends the parcel.
func (p *parcelWriter) append(dst []byte) []byte {
	dst = append(slices.Grow(dst, p.size()+3*binary.MaxVarintLen32), parcelVersion)
	for _, s := range []section{p.definitions, p.tables, p.stretches} {
		dst = append(binary.AppendUvarint(dst, uint64(s.count)), s.bytes...)
	}
	return append(dst, p.blocks.bytes...)
}
