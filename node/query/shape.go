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

// shape is the columns of a table, the timestamp first, and the tags of its
// super table.
type shape struct {
	id      vnode.Shape
	columns []sql.Column
	tags    []sql.Column
}

// columnsOf finds the columns of the table of an INSERT: in this host's replica
// if there is one, else, or if the replica does not know the table, at the
// master of the group. What a replica or the cache knows may be old.
func (e *Engine) columnsOf(ctx context.Context, db *mnode.Database, r *route, target *sql.Target) (shape, error) {
	if r.replica != nil {
		if s, ok := knownShape(r.replica, target); ok {
			return s, nil
		}
	}
	if _, ok := e.filledReplica(r.group); !ok {
		return e.cachedColumns(ctx, *db, r.group, target)
	}
	return e.askColumns(ctx, *db, r.group, target)
}

// askColumns asks the leader of group g for the columns of a table or, with USING, for
// those of the super table. It refuses a table that belongs elsewhere, so that the
// statement fails before any group has stored rows.
func (e *Engine) askColumns(ctx context.Context, db mnode.Database, g id.Group, target *sql.Target) (shape, error) {
	own, ownErr := e.askShape(ctx, db, g, target.Table.Name)
	if target.Using == nil {
		return own, ownErr
	}
	super, err := e.askShape(ctx, db, g, target.Using.Table.Name)
	if err != nil || ownErr != nil || own.id == super.id {
		return super, err
	}
	// A child has the shape of its super table, unless an ALTER ran between the two requests.
	if again, err := e.askShape(ctx, db, g, target.Table.Name); err == nil && again.id == own.id {
		return shape{}, vnode.OtherStableError(target.Table.Name, target.Using.Table.Name)
	}
	return super, nil
}

func knownShape(v *vnode.Vnode, target *sql.Target) (shape, bool) {
	if t := v.Table(target.Table.Name); t != nil {
		s := shapeFrom(t.Schema())
		return s, target.Using == nil || t.Stable != nil && t.Stable.Name == target.Using.Table.Name
	}
	if target.Using != nil {
		if st := v.Stable(target.Using.Table.Name); st != nil {
			return shapeFrom(st.Schema()), true
		}
	}
	return shape{}, false
}

func shapeFrom(s *vnode.Schema) shape { return shape{id: s.Shape(), columns: s.All(), tags: s.Tags()} }

// askShape asks the master of a group for the columns of a table.
func (e *Engine) askShape(ctx context.Context, db mnode.Database, g id.Group, table string) (shape, error) {
	describe := &sql.Describe{Table: sql.TableName{Database: db.Name, Name: table}}
	r := &request{group: g, database: db.Name, moment: sql.Moment{Zone: e.config.Zone}, text: describe.String(), parsed: describe}
	p, err := e.part(ctx, r)
	if err != nil {
		return shape{}, err
	}
	return shapeOf(p)
}

// shapeOf reads the answer of describePart: empty columns, the tags last.
func shapeOf(p *part) (shape, error) {
	if p.affected > int64(len(p.columns)) {
		return shape{}, errPart
	}
	firstTag := len(p.columns) - int(p.affected)
	return shape{id: p.made, columns: declarations(p.columns[:firstTag]), tags: declarations(p.columns[firstTag:])}, nil
}

// describePart answers with the columns of a table and no rows; affected is how
// many of them, at the end, are tags.
func (e *Engine) describePart(ctx context.Context, v *vnode.Vnode, name string) (*part, error) {
	if err := v.Read(ctx); err != nil {
		return nil, err
	}
	src, err := sourceOf(v, &sql.Source{Table: sql.TableName{Name: name}})
	if err != nil {
		return nil, err
	}
	columns := slices.Concat(src.schema.All(), src.tags())
	return &part{made: src.schema.Shape(), columns: newTable(columns...).columns, affected: int64(len(src.tags()))}, nil
}

// shapeCache keeps the shapes of tables in groups of which this host has no replica: else an
// INSERT would ask their masters once for each of its tables. Like a replica it may be behind:
// rows name their shape, and a master refuses another.
type shapeCache struct {
	mu      sync.Mutex
	shapes  map[shapeKey]shape
	columns int // of all shapes
}

// maxCachedColumns bounds the cache to some 40 MB. When it is full any shape makes room.
const maxCachedColumns = 1 << 19

// shapeKey names a table, or with USING the super table whose shape its tables share.
type shapeKey struct {
	group id.Group
	table string
	using bool
}

func shapeKeyOf(g id.Group, target *sql.Target) shapeKey {
	if target.Using != nil {
		return shapeKey{g, target.Using.Table.Name, true}
	}
	return shapeKey{g, target.Table.Name, false}
}

func (c *shapeCache) get(k shapeKey) (shape, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s, ok := c.shapes[k]
	return s, ok
}

func (c *shapeCache) put(k shapeKey, s shape) {
	k.table = strings.Clone(k.table) // it is a part of the whole statement
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.shapes == nil {
		c.shapes = map[shapeKey]shape{}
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

// replace is put for a key that is there.
func (c *shapeCache) replace(k shapeKey, s shape) {
	if _, ok := c.get(k); ok {
		c.put(k, s)
	}
}

func (c *shapeCache) forget(k shapeKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forgetLocked(k)
}

func (c *shapeCache) forgetLocked(k shapeKey) {
	c.columns -= len(c.shapes[k].columns) + len(c.shapes[k].tags)
	delete(c.shapes, k)
}

// cachedColumns is askColumns, once for a table.
func (e *Engine) cachedColumns(ctx context.Context, db mnode.Database, g id.Group, target *sql.Target) (shape, error) {
	if s, ok := e.shapes.get(shapeKeyOf(g, target)); ok {
		return s, nil
	}
	s, err := e.askColumns(ctx, db, g, target)
	if err == nil {
		e.shapes.put(shapeKeyOf(g, target), s)
	}
	return s, err
}

// filledReplica is this host's replica of a group, unless that may still wait for its first copy.
func (e *Engine) filledReplica(n id.Group) (*vnode.Vnode, bool) {
	v, ok := e.cluster.Vnode(n)
	g, _ := e.cluster.View().Group(n)
	joins := slices.ContainsFunc(g.Members, func(m mnode.Member) bool { return m.Joining && !m.Witness })
	return v, ok && (!joins || e.cluster.UpToDate(n))
}
