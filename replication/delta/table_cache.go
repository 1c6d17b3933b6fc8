package delta

import (
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file speeds up log shipping for the common insert with one row for each of many tables. The
// sender of a stream owns the cache, and passes it to each call of Extract. Extract turns log entries
// into a batch, which is divided into payloads, each for one sink vgroup. A payload lists each of
// its tables once, and its blocks refer to them by their index in that list.

// TableCache caches a stream's tables between batches, so that a row needs no catalog lookup and no
// hash of its table name. The zero value is an empty cache. It is not safe for concurrent use.
//
// Invariant: at the start of a batch it holds only tables that are in the catalog, which also
// bounds its size. The cache therefore does not affect the contents of a batch, except that a
// concurrent drop is treated as if it came after the batch, and that a long schema is sent only once.
type TableCache struct {
	validFor tableCacheKey
	entries  []cachedTable            // in order of first use
	indexes  map[catalog.ObjectID]int // index of each table in entries
	next     int                      // the index after the last entry found
	payloads uint64                   // payloads started so far; provides their serial numbers

	sent        map[string]*sentSchema // by the name of the super table; see op.KnownSchemas
	sentColumns int                    // the total of their schemas
}

// sentSchema is the last schema of a super table that the stream has put into a batch in full.
type sentSchema struct {
	schema  *catalog.Schema
	digest  op.SchemaDigest
	vgroups col.Bitmap // of the sink, that it was sent to
}

// referenceTo returns the digest that can stand for def in a payload for a vgroup of the sink. If it
// returns zero, the caller must send def in full.
func (c *TableCache) referenceTo(def *op.SchemaDef, vgroup int) op.SchemaDigest {
	if !def.MayBeReferenced() {
		return op.SchemaDigest{}
	}

	s := c.sent[def.Name]
	if s == nil || s.schema != def.Schema {
		total := c.sentColumns + len(def.Schema.Columns)
		if s != nil {
			total -= len(s.schema.Columns)
		}
		if total > op.MaxReferencedColumns {
			return op.SchemaDigest{}
		}
		s = &sentSchema{schema: def.Schema, digest: op.DigestOf(def.Schema)}
		c.sent[def.Name], c.sentColumns = s, total
	}

	if s.vgroups.Get(vgroup) {
		return s.digest
	}
	s.vgroups.Set(vgroup)
	return op.SchemaDigest{}
}

// tableCacheKey holds everything that cached entries depend on. A change invalidates the cache.
type tableCacheKey struct {
	catalog  *catalog.Catalog
	removals uint64 // changes when a table leaves the catalog
	vgroups  int    // of the sink
}

// cachedTable is an entry of a TableCache. Its last three fields let further rows of the table reuse
// its index in a payload. They apply only while that payload is being built.
type cachedTable struct {
	table       catalog.ObjectID
	name        string
	stable      *catalog.Stable        // nil for a plain table
	vgroup      int                    // index of the sink vgroup that receives it
	incarnation catalog.Incarnation    // distinguishes it from dropped tables of the same name
	tombstone   catalog.TableTombstone // the last drop of that name

	payload uint64          // serial number of the last payload that contained the table
	number  int             // the table's index in that payload
	schema  *catalog.Schema // the schema with which it was added there
}

// begin clears the cache if it is stale. It must be called before a batch reads the catalog.
func (c *TableCache) begin(tables *catalog.Catalog, vgroups int) {
	if key := (tableCacheKey{tables, tables.RemovalCount(), vgroups}); key != c.validFor {
		clear(c.entries)
		*c = TableCache{
			validFor: key,
			entries:  c.entries[:0],
			indexes:  make(map[catalog.ObjectID]int, len(c.entries)),
			sent:     map[string]*sentSchema{},
		}
	}
}

// find returns the entry of a table, or nil. The pointer is valid until the next call of findOrAdd.
func (c *TableCache) find(table catalog.ObjectID) *cachedTable {
	at := c.next // clients usually write their tables in the same order each time
	if at == len(c.entries) || c.entries[at].table != table {
		var known bool
		at, known = c.indexes[table]
		if !known {
			return nil
		}
	}
	c.next = at + 1
	return &c.entries[at]
}

// findOrAdd is like find, but adds the table if it is not cached.
func (c *TableCache) findOrAdd(view *apply.LiveView, t *catalog.Table, vgroup int) *cachedTable {
	if s := c.find(t.ID); s != nil {
		return s
	}
	last := view.TableTombstone(t.Identity())
	c.indexes[t.ID] = len(c.entries)
	c.entries = append(c.entries, cachedTable{
		table:       t.ID,
		name:        t.Name,
		stable:      t.Stable,
		vgroup:      vgroup,
		incarnation: t.Incarnation,
		tombstone:   last,
	})
	return &c.entries[len(c.entries)-1]
}
