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
