package op

import (
	"crypto/sha256"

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

// MaxReferencedColumns limits the columns of the schemas that one stream refers to.
const MaxReferencedColumns = 2 * catalog.MaxColumns

// KnownSchemas holds the schemas that the source of a batch has delivered earlier.
type KnownSchemas interface {
	// Find returns the schema of a super table if it has the digest, and otherwise nil.
	Find(name string, digest SchemaDigest) *catalog.Schema
	// Add replaces the schema of a super table.
	Add(name string, digest SchemaDigest, s *catalog.Schema)
}
