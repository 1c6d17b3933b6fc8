package query

import (
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file finds the schema of a table on the coordinator, mainly to parse the rows of an INSERT.
// It comes from the local replica, a cache or the vgroup's leader. The first two may be stale. That
// is safe, because rows carry the hash of their schema and the leader rejects a mismatch; the
// INSERT is then retried (see refreshSchemas).

// tableSchema is a version of a table's schema: its columns, with the timestamp first, and the tags
// of its super table.
type tableSchema struct {
	id      vnode.SchemaHash
	columns []sql.Column
	tags    []sql.Column
}

// targetSchema returns the schema for the target of an INSERT. It uses the local replica if that
// has the table, or the cache if there is no usable replica, and otherwise queries the leader.
// A schema from the replica or the cache may be stale.
func (e *Engine) targetSchema(ctx context.Context, db *mnode.Database, r *route, target *sql.Target) (tableSchema, error) {
	if r.replica != nil {
		if s, ok := localSchema(r.replica, target); ok {
			return s, nil
		}
	}
	if _, ok := e.usableReplica(r.group); !ok {
		return e.cachedTargetSchema(ctx, *db, r.group, target)
	}
	return e.fetchTargetSchema(ctx, *db, r.group, target)
}

// fetchTargetSchema fetches from the leader of group g the schema of a table or, with USING,
// that of the super table. It refuses a table that belongs to another super table, so that the
// statement fails before any group has stored rows.
func (e *Engine) fetchTargetSchema(ctx context.Context, db mnode.Database, g id.Group, target *sql.Target) (tableSchema, error) {
	own, ownErr := e.fetchSchema(ctx, db, g, target.Table.Name)
	if target.Using == nil {
		return own, ownErr
	}
	super, err := e.fetchSchema(ctx, db, g, target.Using.Table.Name)
	if err != nil || ownErr != nil || own.id == super.id {
		return super, err
	}
	// A child has the schema of its super table, unless an ALTER ran between the two requests.
	if again, err := e.fetchSchema(ctx, db, g, target.Table.Name); err == nil && again.id == own.id {
		return tableSchema{}, vnode.OtherStableError(target.Table.Name, target.Using.Table.Name)
	}
	return super, nil
}

func localSchema(v *vnode.Vnode, target *sql.Target) (tableSchema, bool) {
	if t := v.Table(target.Table.Name); t != nil {
		s := newTableSchema(t.Schema())
		return s, target.Using == nil || t.Stable != nil && t.Stable.Name == target.Using.Table.Name
	}
	if target.Using != nil {
		if st := v.Stable(target.Using.Table.Name); st != nil {
			return newTableSchema(st.Schema()), true
		}
	}
	return tableSchema{}, false
}

func newTableSchema(s *vnode.Schema) tableSchema { return tableSchema{s.Hash(), s.All(), s.Tags()} }

// fetchSchema fetches a table's schema from the leader of g.
func (e *Engine) fetchSchema(ctx context.Context, db mnode.Database, g id.Group, table string) (tableSchema, error) {
	describe := &sql.Describe{Table: sql.TableName{Database: db.Name, Name: table}}
	r := &request{group: g, database: db.Name, moment: sql.TimeContext{Zone: e.config.Zone}, text: describe.String(), parsed: describe}
	p, err := e.part(ctx, r)
	if err != nil {
		return tableSchema{}, err
	}
	return schemaOfPart(p)
}

// schemaOfPart decodes the response of describePart.
func schemaOfPart(p *part) (tableSchema, error) {
	if p.affected > int64(len(p.columns)) {
		return tableSchema{}, errBadResponse
	}
	firstTag := len(p.columns) - int(p.affected)
	return tableSchema{id: p.schemaID, columns: declarations(p.columns[:firstTag]), tags: declarations(p.columns[firstTag:])}, nil
}

// describePart returns a table's schema as a part without rows. The last part.affected columns
// are tags.
func (e *Engine) describePart(ctx context.Context, v *vnode.Vnode, name string) (*part, error) {
	if err := v.Read(ctx); err != nil {
		return nil, err
	}
	src, err := sourceOf(v, &sql.Source{Table: sql.TableName{Name: name}})
	if err != nil {
		return nil, err
	}
	columns := slices.Concat(src.schema.All(), src.tags())
	return &part{schemaID: src.schema.Hash(), columns: newTable(columns...).columns, affected: int64(len(src.tags()))}, nil
}

// schemaCache caches the schemas of tables in vgroups without a local replica. Without it, an
// INSERT would need one request to a leader per table. Stale entries are safe: rows carry their
// schema version, and the leader rejects a mismatch.
type schemaCache struct {
	mu      sync.Mutex
	entries map[schemaKey]tableSchema
	columns int // total over all cached schemas
}

// maxCachedColumns bounds the cache to about 40 MB. A full cache evicts random entries.
const maxCachedColumns = 1 << 19

// schemaKey identifies a table or, with USING, the super table whose schema its children share.
type schemaKey struct {
	group id.Group
	table string
	using bool
}

func schemaKeyOf(g id.Group, target *sql.Target) schemaKey {
	if target.Using != nil {
		return schemaKey{g, target.Using.Table.Name, true}
	}
	return schemaKey{g, target.Table.Name, false}
}

func (c *schemaCache) get(k schemaKey) (tableSchema, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s, ok := c.entries[k]
	return s, ok
}

func (c *schemaCache) put(k schemaKey, s tableSchema) {
	k.table = strings.Clone(k.table) // a substring would keep the whole statement alive
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries = map[schemaKey]tableSchema{}
	}
	c.evictLocked(k)
	c.columns += len(s.columns) + len(s.tags)
	for other := range c.entries {
		if c.columns <= maxCachedColumns {
			break
		}
		c.evictLocked(other)
	}
	c.entries[k] = s
}

// replace updates the entry for k only if it exists.
func (c *schemaCache) replace(k schemaKey, s tableSchema) {
	if _, ok := c.get(k); ok {
		c.put(k, s)
	}
}

func (c *schemaCache) evict(k schemaKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.evictLocked(k)
}

func (c *schemaCache) evictLocked(k schemaKey) {
	c.columns -= len(c.entries[k].columns) + len(c.entries[k].tags)
	delete(c.entries, k)
}

// cachedTargetSchema is fetchTargetSchema with caching.
func (e *Engine) cachedTargetSchema(ctx context.Context, db mnode.Database, g id.Group, target *sql.Target) (tableSchema, error) {
	if s, ok := e.schemas.get(schemaKeyOf(g, target)); ok {
		return s, nil
	}
	s, err := e.fetchTargetSchema(ctx, db, g, target)
	if err == nil {
		e.schemas.put(schemaKeyOf(g, target), s)
	}
	return s, err
}

// usableReplica returns this host's replica of a vgroup. It returns false if there is none, or
// if it may still be waiting for its first snapshot.
func (e *Engine) usableReplica(n id.Group) (*vnode.Vnode, bool) {
	v, ok := e.cluster.Vnode(n)
	g, _ := e.cluster.View().Group(n)
	joins := slices.ContainsFunc(g.Members, func(m mnode.Member) bool { return m.Joining && !m.Witness })
	return v, ok && (!joins || e.cluster.UpToDate(n))
}
