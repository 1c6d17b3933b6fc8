package op

import (
	"bytes"
	"crypto/sha256"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// Every batch of a pipe lists the schemas of its rows. One with 20,000 columns takes 700 KB, which may be
// far more than the rows. A stream therefore sends such a schema once, and then only its digest. The
// leader of the sink's vgroup keeps the schema in memory. If it has lost it, it refuses the batch, and
// the stream sends the definitions again. References never reach the sink's log.

// A SchemaDigest is the SHA-256 of an encoded schema.
type SchemaDigest [sha256.Size]byte

// MayBeReferenced reports whether a sink remembers the schema of def.
func (def *SchemaDef) MayBeReferenced() bool {
	return def.Name != "" && def.Schema != nil && def.Schema.HasManyColumns()
}

// DigestOf returns the digest by which a batch refers to a schema.
func DigestOf(s *catalog.Schema) SchemaDigest { return sha256.Sum256(appendSharedSchema(nil, s)) }

const (
	// MaxReferencedColumns limits the columns of the schemas that one stream refers to.
	MaxReferencedColumns = 2 * catalog.MaxColumns
	// maxCachedColumns limits a SchemaCache to about 60 MB. A full cache is emptied.
	maxCachedColumns = 4 * MaxReferencedColumns
)

// SchemaCache holds the last schema that each source has delivered for each super table with many
// columns. The zero value is empty. It is safe for concurrent use.
type SchemaCache struct {
	mu      sync.Mutex
	entries map[schemaKey]cachedSchema
	columns int // the sum of their sizes
}

type schemaKey struct {
	source id.Cluster
	name   string
}

type cachedSchema struct {
	digest SchemaDigest
	schema *catalog.Schema
	size   int // its columns, tags and retirements
}

// KnownSchemas is the part of a SchemaCache for one source.
type KnownSchemas struct {
	Cache  *SchemaCache
	Source id.Cluster
}

// find returns the schema of a super table if it has the digest, and otherwise nil.
func (k *KnownSchemas) find(name string, digest []byte) *catalog.Schema {
	c := k.Cache
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.entries[schemaKey{k.Source, name}]; bytes.Equal(e.digest[:], digest) {
		return e.schema
	}
	return nil
}

// add stores the valid schema of def, which was decoded from encoded.
func (k *KnownSchemas) add(def *SchemaDef, encoded []byte) {
	c, key, s := k.Cache, schemaKey{k.Source, def.Name}, def.Schema
	e := cachedSchema{sha256.Sum256(encoded), s, len(s.Columns) + s.Slots() + len(s.Naming.Retired)}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.columns += e.size - c.entries[key].size; c.entries == nil || c.columns > maxCachedColumns {
		c.entries, c.columns = map[schemaKey]cachedSchema{}, e.size
	}
	c.entries[key] = e
}
