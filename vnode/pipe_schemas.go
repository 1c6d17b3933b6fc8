package vnode

import (
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// maxCachedColumns limits a schemaCache to about 60 MB. A full cache is emptied.
const maxCachedColumns = 4 * op.MaxReferencedColumns

// schemaCache holds the last schema that each source has delivered for each super table with many
// columns; see op.KnownSchemas. The zero value is empty. It is safe for concurrent use.
type schemaCache struct {
	mu      sync.Mutex
	entries map[schemaKey]cachedSchema
	columns int // the sum of their sizes
}

type schemaKey struct {
	source id.Cluster
	name   string
}

type cachedSchema struct {
	digest op.SchemaDigest
	schema *catalog.Schema
	size   int // its columns, tags and retirements
}

// sourceSchemas is the part of a schemaCache for one source. It implements op.KnownSchemas.
type sourceSchemas struct {
	cache  *schemaCache
	source id.Cluster
}

func (k sourceSchemas) Find(name string, digest op.SchemaDigest) *catalog.Schema {
	c := k.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.entries[schemaKey{k.source, name}]; e.digest == digest {
		return e.schema
	}
	return nil
}

func (k sourceSchemas) Add(name string, digest op.SchemaDigest, s *catalog.Schema) {
	c, key := k.cache, schemaKey{k.source, name}
	e := cachedSchema{digest, s, len(s.Columns) + s.Slots() + len(s.Naming.Retired)}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.columns += e.size - c.entries[key].size
	if c.entries == nil || c.columns > maxCachedColumns {
		c.entries, c.columns = map[schemaKey]cachedSchema{}, e.size
	}
	c.entries[key] = e
}
