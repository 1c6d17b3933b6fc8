package vnode

import (
	"cmp"
	"slices"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file builds the batches that a stream sends to the sink of a pipe. Log shipping (extract.go)
// and resync (resync.go) select the tables and rows. A batchBuilder routes them to the sink's
// vgroups by table name, and divides them into payloads of bounded size (pipe_batch.go).
//
// A batchBuilder belongs to one call, and takes the store's lock only briefly. A table is added to
// a payload before its rows: either described, with its tags and range tombstones, or by name only.

// Sink describes the destination of a batch.
type Sink struct {
	Stream StreamID
	// Applied holds, for each vgroup of the sink, the last entry of this log that it has received.
	Applied []id.Index
	// VgroupOf returns the index in Applied of the vgroup that a name hashes to.
	VgroupOf func(name string) int
	// Direct lists the origins that have their own pipes to the sink. Their rows are omitted.
	Direct []id.Cluster
	// OwnOnly omits all rows that arrived through another pipe.
	OwnOnly bool
	// Oldest is the smallest timestamp that the sink retains.
	Oldest int64
	// Lost holds the result of Vnode.LostBefore for each vgroup of the sink.
	Lost []hlc.Timestamp
	// Describe includes the full state of every table that has rows in the batch, and of every
	// dropped super table.
	Describe bool
	// Skips, if set, reports whether an operator has excluded a table or super table from an entry.
	Skips func(name string, entry id.Index) bool
	// Cache, if set, is the table cache that the stream's previous batch used.
	Cache *TableCache
}

// Batch is the set of changes that a stream sends to its sink at one time.
type Batch struct {
	Payloads [][]Payload // for each vgroup of the sink, in delivery order
	// Since is the HLC timestamp of the first entry that is relevant to pipes, and Upto is the
	// position of the last. Both are zero if there is none.
	Since   hlc.Timestamp
	Upto    Position
	Omitted []id.Cluster // the origins in Sink.Direct whose rows were omitted
	// Horizon is zero unless the rows of a dropped table were left out. It is then an entry at
	// or after the DROP, which may be later than Upto.
	Horizon id.Index
	// Rows counts the rows in Payloads. Filtered counts rows that the sink already has or receives
	// from their origin, or that Sink.OwnOnly omits. Skipped counts rows that Sink.Skips excludes.
	Rows, Filtered, Skipped int64
}

// Payload is the encoded payload of one Delivery, with the row ranges that the sink must compare.
type Payload struct {
	Bytes  []byte
	Ranges []RowRange
}

// batchBuilder builds the payloads of one batch. It does not block Apply, so it may see a table that
// is dropped a moment later. It reads the table tombstone after the table, so a table is never
// sent without the drops of its name that preceded it.
type batchBuilder struct {
	Sink
	Batch
	state *View
	entry id.Index // the current entry; during a resync, the resync start
	// tombstonesAfter excludes range tombstones up to this index, which earlier batches have sent.
	tombstonesAfter id.Index
	isResync        bool
	omittedRows     bool // the rows of a dropped table were omitted

	open        []*payloadWriter // by vgroup
	definitions map[*Schema]*definition
	added       map[string]bool
	dec         blockDecoder
}

// tableWithSchema is a table with the schema that it had when its rows were read.
type tableWithSchema struct {
	*Table
	schema *Schema
}

func withCurrentSchema(t *Table) tableWithSchema { return tableWithSchema{t, t.Schema()} }

// frozen returns a copy of the table whose schema is fixed at t.schema, for use by a reader.
func (t tableWithSchema) frozen() *Table {
	frozen := t.clone()
	frozen.Stable = nil
	frozen.schema.Store(t.schema)
	return frozen
}

func newBatchBuilder(s *View, to Sink) *batchBuilder {
	to.Cache = cmp.Or(to.Cache, &TableCache{})
	to.Cache.begin(s.catalog, len(to.Applied))
	return &batchBuilder{
		Sink: to, Batch: Batch{Payloads: make([][]Payload, len(to.Applied))}, state: s,
		open: make([]*payloadWriter, len(to.Applied)), definitions: map[*Schema]*definition{}, added: map[string]bool{},
	}
}

// needsEntry returns the sink vgroup of a name, and whether that vgroup still needs the current entry.
func (x *batchBuilder) needsEntry(name string) (vgroup int, ok bool) {
	vgroup = x.VgroupOf(name)
	return vgroup, x.isResync || x.entry > x.Applied[vgroup]
}

func (x *batchBuilder) skips(ident identity) bool {
	return x.Skips != nil && (x.Skips(ident.name, x.entry) || ident.under != "" && x.Skips(ident.under, x.entry))
}

// writerFor returns a writer for the vgroup with space for one more item. It starts a new payload if
// the current one is full.
func (x *batchBuilder) writerFor(vgroup int) *payloadWriter {
	p := x.open[vgroup]
	if p != nil && !p.full() {
		return p
	}
	x.finishPayload(vgroup)
	x.Cache.payloads++
	x.open[vgroup] = newPayloadWriter(x.Cache.payloads)
	if p == nil && x.Describe { // a child of a dropped super table may block a new table of its name
		for _, r := range x.state.Pipes().sharedDrops(x.state.records(), allDrops, func(r dropRecord) bool { return r.stable && !x.skips(r.identity) }) {
			x.writerFor(vgroup).define(&definition{name: r.name, tableTombstone: r.tableTombstone})
		}
	}
	return x.open[vgroup]
}

func (x *batchBuilder) finishPayload(vgroup int) {
	if p := x.open[vgroup]; p != nil {
		x.Payloads[vgroup] = append(x.Payloads[vgroup], Payload{p.append(nil), p.ranges})
		x.open[vgroup] = nil
		p.release()
	}
}

// end finishes the batch and returns it. It returns ErrGap if changes that follow the entry
// after may be missing from it.
func (x *batchBuilder) end(after id.Index) (*Batch, error) {
	for vgroup := range x.open {
		x.finishPayload(vgroup)
	}
	last, ok := x.state.canShip(x.Stream.Pipe, after)
	if !ok {
		return nil, ErrGap
	}
	if x.omittedRows {
		x.Horizon = last
	}
	return &x.Batch, nil
}

func (x *batchBuilder) stableDefinition(s *Stable, schema *Schema) *definition {
	if x.definitions[schema] == nil {
		x.definitions[schema] = &definition{name: s.Name, tableTombstone: x.state.tableTombstone(s.identity()), schema: schema}
	}
	return x.definitions[schema]
}

// tombstonesPerState limits the range tombstones in one state of a table. A table with more is described repeatedly.
const tombstonesPerState = 2048

// describe adds the state of a table to the payload for its vgroup, including the range
// tombstones written after the entry tombstonesAfter.
func (x *batchBuilder) describe(vgroup int, t tableWithSchema, tombstonesAfter id.Index) {
	var def *definition
	if t.Stable != nil {
		def = x.stableDefinition(t.Stable, t.schema)
	} else {
		def = &definition{schema: t.schema}
	}
	state := x.state.tableState(t.Table, def)
	left := slices.DeleteFunc(state.tombstones, func(e rangeTombstone) bool { return e.index <= tombstonesAfter })
	for more := true; more; more = len(left) > 0 {
		p, n := x.writerFor(vgroup), min(len(left), tombstonesPerState)
		state.tombstones, left = left[:n], left[n:]
		at := x.Cache.findOrAdd(x.state, t.Table, vgroup)
		at.payload, at.number, at.schema = p.serial, p.add(&state), t.schema
	}
}

// writerForTable returns the writer for the rows of a table, and the table's number in that payload. It
// adds the table to the payload if necessary.
func (x *batchBuilder) writerForTable(vgroup int, t tableWithSchema) (*payloadWriter, int) {
	p, at := x.writerFor(vgroup), x.Cache.findOrAdd(x.state, t.Table, vgroup)
	switch {
	case at.payload == p.serial && at.schema == t.schema:
	case x.Describe:
		x.describe(vgroup, t, 0)
	case t.Stable == nil:
		x.describe(vgroup, t, x.tombstonesAfter)
	default:
		x.addChildByName(p, at, t.schema)
	}
	return x.open[vgroup], at.number
}

// addChildByName adds a child table to a payload by name, without its full state.
func (x *batchBuilder) addChildByName(p *payloadWriter, child *cachedTable, schema *Schema) {
	if p.child.schema != schema {
		p.child.schema, p.child.definition = schema, p.define(x.stableDefinition(child.stable, schema))
	}
	child.payload, child.number, child.schema = p.serial, p.addName(p.child.definition, child.name, child.incarnation, child.tombstone), schema
}

func (x *batchBuilder) addBlock(vgroup int, t tableWithSchema, b pipedBlock) {
	p, n := x.writerForTable(vgroup, t)
	p.addBlock(n, &b)
	p.decodedBytes += x.dec.sizeOf(b.block, t.schema).Bytes
	x.Rows += int64(b.header.rows)
}

// addName adds the current state of a name: its table tombstones, and its table or super table.
func (x *batchBuilder) addName(name string) {
	vgroup, due := x.needsEntry(name)
	t, s := x.state.catalog.table(name), x.state.catalog.stable(name)
	if !due || x.added[name] || x.skips(identity{name: name}) || t != nil && x.skips(t.identity()) {
		return
	}
	x.added[name] = true
	drops := x.state.sharedDropsOf(name, func(r dropRecord) bool {
		return (t == nil || r.identity != t.identity()) && (s == nil || !r.stable)
	})
	for _, r := range drops {
		if r.stable {
			x.writerFor(vgroup).define(&definition{name: name, tableTombstone: r.tableTombstone})
		} else {
			x.writerFor(vgroup).add(&tableState{name: name, def: &definition{name: r.under}, described: true, tableTombstone: r.tableTombstone})
		}
	}
	if s != nil {
		x.writerFor(vgroup).define(x.stableDefinition(s, s.Schema()))
	}
	if t != nil {
		x.describe(vgroup, withCurrentSchema(t), x.tombstonesAfter)
	}
}

// TableCache caches a stream's tables between batches, so that a row needs no catalog lookup and no
// hash of its table name. The zero value is an empty cache. It is not safe for concurrent use.
//
// Invariant: at the start of a batch it holds only tables that are in the catalog, which also
// bounds its size. The cache therefore does not affect the contents of a batch, except that a
// concurrent drop is treated as if it came after the batch.
type TableCache struct {
	validFor tableCacheKey
	entries  []cachedTable // in order of first use
	indexes  map[objectID]int
	next     int    // the index after the last entry found
	payloads uint64 // the number of payloads started
}

// tableCacheKey holds everything that cached entries depend on. A change invalidates the cache.
type tableCacheKey struct {
	catalog  *catalog
	removals uint64
	vgroups  int // of the sink
}

// cachedTable is an entry of a TableCache. It includes the table's number in the last payload that
// contained it.
type cachedTable struct {
	table       objectID
	name        string
	stable      *Stable // nil for a plain table
	vgroup      int
	incarnation incarnation
	tombstone   tableTombstone

	payload uint64 // see payloadWriter.serial
	number  int
	schema  *Schema
}

// begin clears the cache if it is stale. It must be called before a batch reads the catalog.
func (r *TableCache) begin(c *catalog, vgroups int) {
	if key := (tableCacheKey{c, c.removalCount(), vgroups}); key != r.validFor {
		clear(r.entries)
		*r = TableCache{validFor: key, entries: r.entries[:0], indexes: make(map[objectID]int, len(r.entries))}
	}
}

// find returns the entry of a table, or nil. The pointer is valid until the next call of findOrAdd.
func (r *TableCache) find(table objectID) *cachedTable {
	at := r.next // clients usually write their tables in the same order each time
	if at == len(r.entries) || r.entries[at].table != table {
		var known bool
		if at, known = r.indexes[table]; !known {
			return nil
		}
	}
	r.next = at + 1
	return &r.entries[at]
}

// findOrAdd is like find, but adds the table if it is not cached.
func (r *TableCache) findOrAdd(in *View, t *Table, vgroup int) *cachedTable {
	if s := r.find(t.id); s != nil {
		return s
	}
	last := in.tableTombstone(t.identity())
	r.indexes[t.id] = len(r.entries)
	r.entries = append(r.entries, cachedTable{table: t.id, name: t.Name, stable: t.Stable, vgroup: vgroup, incarnation: t.incarnation, tombstone: last})
	return &r.entries[len(r.entries)-1]
}

// payloadWriter builds one Payload.
type payloadWriter struct {
	pipeBatchWriter
	ranges []RowRange
	serial uint64   // unique among the writers of a TableCache
	child  struct { // cache for the last child that was added by name only
		schema     *Schema
		definition int
	}
}

// payloadWriterPool pools empty writers for their buffers.
var payloadWriterPool = sync.Pool{New: func() any { return &payloadWriter{} }}

func newPayloadWriter(serial uint64) *payloadWriter {
	p := payloadWriterPool.Get().(*payloadWriter)
	p.serial = serial
	return p
}

// release returns p to the pool. The caller must not use p afterwards.
func (p *payloadWriter) release() {
	p.reset()
	*p = payloadWriter{pipeBatchWriter: p.pipeBatchWriter}
	payloadWriterPool.Put(p)
}
