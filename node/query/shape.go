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

// tableSchema is a version of a table's schema: its columns, with the timestamp first, and the tags
// of its super table.
type tableSchema struct {
	id      vnode.SchemaHash
	columns []sql.Column
	tags    []sql.Column
}

// columnsOf returns the schema for the target of an INSERT. It uses the local replica if that
// has the table, or the cache if there is no usable replica, and otherwise queries the leader.
// A schema from the replica or the cache may be stale.
func (e *Engine) columnsOf(ctx context.Context, db *mnode.Database, r *route, target *sql.Target) (tableSchema, error) {
	if r.replica != nil {
		if s, ok := knownShape(r.replica, target); ok {
			return s, nil
		}
	}
	if _, ok := e.usableReplica(r.group); !ok {
		return e.cachedColumns(ctx, *db, r.group, target)
	}
	return e.askColumns(ctx, *db, r.group, target)
}

// fetchTargetSchema fetches from the leader of group g the schema of a table or, with USING,
// that of the super table. It refuses a table that belongs to another super table, so that the
// statement fails before any group has stored rows.
func (e *Engine) askColumns(ctx context.Context, db mnode.Database, g id.Group, target *sql.Target) (tableSchema, error) {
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

func knownShape(v *vnode.Vnode, target *sql.Target) (tableSchema, bool) {
	if t := v.Table(target.Table.Name); t != nil {
		s := shapeFrom(t.Schema())
		return s, target.Using == nil || t.Stable != nil && t.Stable.Name == target.Using.Table.Name
	}
	if target.Using != nil {
		if st := v.Stable(target.Using.Table.Name); st != nil {
			return shapeFrom(st.Schema()), true
		}
	}
	return tableSchema{}, false
}

func shapeFrom(s *vnode.Schema) tableSchema {
	return tableSchema{id: s.Shape(), columns: s.All(), tags: s.Tags()}
}

// fetchSchema fetches a table's schema from the leader of g.
func (e *Engine) fetchSchema(ctx context.Context, db mnode.Database, g id.Group, table string) (tableSchema, error) {
	describe := &sql.Describe{Table: sql.TableName{Database: db.Name, Name: table}}
	r := &request{group: g, database: db.Name, moment: sql.TimeContext{Zone: e.config.Zone}, text: describe.String(), parsed: describe}
	p, err := e.part(ctx, r)
	if err != nil {
		return tableSchema{}, err
	}
	return shapeOf(p)
}

// shapeOf decodes the response of describePart.
func shapeOf(p *part) (tableSchema, error) {
	if p.affected > int64(len(p.columns)) {
		return tableSchema{}, errPart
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
	return &part{schemaID: src.schema.Shape(), columns: newTable(columns...).columns, affected: int64(len(src.tags()))}, nil
}

// schemaCache caches the schemas of tables in vgroups without a local replica. Without it, an
// INSERT would need one request to a leader per table. Stale entries are safe: rows carry their
// schema version, and the leader rejects a mismatch.
type schemaCache struct {
	mu      sync.Mutex
	shapes  map[schemaKey]tableSchema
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

func shapeKeyOf(g id.Group, target *sql.Target) schemaKey {
	if target.Using != nil {
		return schemaKey{g, target.Using.Table.Name, true}
	}
	return schemaKey{g, target.Table.Name, false}
}

func (c *schemaCache) get(k schemaKey) (tableSchema, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s, ok := c.shapes[k]
	return s, ok
}

func (c *schemaCache) put(k schemaKey, s tableSchema) {
	k.table = strings.Clone(k.table) // a substring would keep the whole statement alive
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.shapes == nil {
		c.shapes = map[schemaKey]tableSchema{}
	}
	c.forgetLocked(k)
	c.columns += len(s.columns) + len(s.tags)
	for other := range c.shapes {
		if c.columns <= maxCachedColumns {
			break
		}
		c.forgetLocked(other)
	}
	c.shapes[k] = s
}

// replace updates the entry for k only if it exists.
func (c *schemaCache) replace(k schemaKey, s tableSchema) {
	if _, ok := c.get(k); ok {
		c.put(k, s)
	}
}

func (c *schemaCache) forget(k schemaKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forgetLocked(k)
}

func (c *schemaCache) forgetLocked(k schemaKey) {
	c.columns -= len(c.shapes[k].columns) + len(c.shapes[k].tags)
	delete(c.shapes, k)
}

// cachedColumns is askColumns with caching.
func (e *Engine) cachedColumns(ctx context.Context, db mnode.Database, g id.Group, target *sql.Target) (tableSchema, error) {
	if s, ok := e.shapes.get(shapeKeyOf(g, target)); ok {
		return s, nil
	}
	s, err := e.askColumns(ctx, db, g, target)
	if err == nil {
		e.shapes.put(shapeKeyOf(g, target), s)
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
