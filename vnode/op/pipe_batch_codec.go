package op

import (
	"crypto/sha256"
	"encoding/binary"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file encodes the elements of a PipeBatch (pipe_batch.go), and decodes a whole batch. It keeps no
// state. The bytes come from another cluster, so DecodePipeBatch does not trust them: if it succeeds,
// every index is in range and every table with rows has a schema.
//
// A definition here is a SchemaDef: the schema of a super table, which its children in the batch share,
// or that of one plain table. It is not a statement that the mnode numbers.

// Append appends the table, the range and the checksum.
func (c RangeChecksum) Append(dst []byte) []byte {
	return c.RowSum.Append(binary.AppendVarint(binary.AppendVarint(binary.AppendUvarint(dst, c.Table), c.From), c.To))
}

// DecodeRangeChecksum reads the output of RangeChecksum.Append.
func DecodeRangeChecksum(d *unpack.Reader) RangeChecksum {
	return RangeChecksum{d.Uvarint(), block.Range{From: d.Varint(), To: d.Varint()}, block.RowSum{Rows: d.Uvarint(), Sum: d.BigUint64()}}
}

// The forms of an encoded SchemaDef.
const (
	schemaMissing = iota
	schemaInFull
	schemaByReference
)

// Append appends the definition in the form that a batch and MergeStable carry.
func (def *SchemaDef) Append(dst []byte) []byte {
	dst = def.TableTombstone.Append(unpack.AppendPrefixed(dst, def.Name))
	switch {
	case def.Schema == nil:
		return append(dst, schemaMissing)
	case def.Reference != SchemaDigest{}:
		return append(append(dst, schemaByReference), def.Reference[:]...)
	}
	return appendSharedSchema(append(dst, schemaInFull), def.Schema)
}

func appendSharedSchema(dst []byte, s *catalog.Schema) []byte {
	schema := *s
	schema.Changed = 0 // all vgroups must encode a super table identically
	return catalog.AppendSchema(dst, &schema)
}

// decodeSchemaDef reads the output of SchemaDef.Append. If known is nil, it rejects a reference.
func decodeSchemaDef(d *unpack.Reader, known KnownSchemas) *SchemaDef {
	def := &SchemaDef{Name: d.PrefixedText(), TableTombstone: catalog.DecodeTableTombstone(d)}
	form, encoded := d.Byte(), d.Rest()
	if form == schemaByReference && known != nil {
		var digest SchemaDigest
		copy(digest[:], d.Next(len(digest)))
		def.Schema = known.Find(def.Name, digest)
		if def.Schema == nil {
			d.Fail(fault.ErrUndescribed)
		}
		return def
	}
	if form != schemaMissing {
		def.Schema = catalog.DecodeSchema(d)
	}
	if d.Err() == nil && (form > schemaInFull || !def.valid()) {
		d.Invalid("invalid table definition")
	}
	if d.Err() == nil && known != nil && def.MayBeReferenced() {
		known.Add(def.Name, sha256.Sum256(encoded[:len(encoded)-len(d.Rest())]), def.Schema)
	}
	return def
}

// valid checks the name and the schema, if they are present.
func (def *SchemaDef) valid() bool {
	isSuperTable := def.Name != ""
	if isSuperTable && catalog.CheckName(def.Name) != nil {
		return false
	}
	if def.Schema == nil {
		return true
	}
	hasTags := len(def.Schema.Tags()) > 0
	return def.Schema.Valid() && hasTags == isSuperTable
}

// The forms of an encoded TableState.
const (
	formNamed = iota
	formDescribed
	formWithTTL
)

// append encodes the table without its definition. A child that only receives rows is not Described,
// and omits its creation version, tags and range tombstones.
func (t *TableState) append(dst []byte) []byte {
	dst = unpack.AppendPrefixed(dst, t.Name)
	dst = t.Incarnation.Append(dst)
	dst = t.TableTombstone.Append(dst)
	switch {
	case !t.Described:
		return append(dst, formNamed)
	case t.TTL.IsZero():
		dst = append(dst, formDescribed)
	default:
		dst = t.TTL.Append(append(dst, formWithTTL))
	}
	dst = block.AppendVersion(dst, t.Created)
	for _, tag := range t.Tags {
		dst = block.AppendVersion(catalog.AppendValue(dst, tag.Value), tag.Version)
	}
	return unpack.AppendPrefixed(dst, t.Tombstones.Append(nil))
}

// decodeTableState reads the output of TableState.append. def determines the number of tags.
func decodeTableState(d *unpack.Reader, def *SchemaDef) TableState {
	t := TableState{
		Name:           catalog.DecodeName(d),
		Def:            def,
		Incarnation:    catalog.DecodeIncarnation(d),
		TableTombstone: catalog.DecodeTableTombstone(d),
	}
	switch d.Byte() {
	case formNamed:
		return t
	case formWithTTL:
		t.TTL.Decode(d)
	}
	t.Described = true
	d.Fail(catalog.CheckName(t.Name))
	t.Created = block.DecodeVersion(d)
	if def.Schema != nil {
		for _, c := range def.Schema.Tags() {
			t.Tags = append(t.Tags, TagState{catalog.DecodeValue(d), block.DecodeVersion(d)})
			d.Fail(catalog.CheckTag(c, t.Tags[len(t.Tags)-1].Value))
		}
	}
	var err error
	t.Tombstones, err = catalog.ParseRangeTombstones(d.Prefixed())
	d.Fail(err)
	return t
}

// DecodePipeBatch decodes a batch from the rest of the input. It validates everything except the contents
// of the blocks.
//
// A batch is a version byte, three counted lists (definitions, tables and checksums), and then blocks
// up to the end. A table refers to its definition by index, as checksums and blocks do to their table.
func DecodePipeBatch(d *unpack.Reader) *PipeBatch { return DecodeDeliveredBatch(d, nil) }

// DecodeDeliveredBatch is like DecodePipeBatch, and also resolves references to the schemas of earlier
// batches. It fails with fault.ErrUndescribed if known lacks one. It adds the new schemas to known.
func DecodeDeliveredBatch(d *unpack.Reader, known KnownSchemas) *PipeBatch {
	p := &PipeBatch{}
	if v := d.Byte(); d.Err() == nil {
		d.Fail(unpack.CheckVersion("batch", v, pipeBatchVersion))
	}

	checkBelow := func(n uint64, limit int) int {
		if n >= uint64(limit) {
			d.Invalid("count or index out of range in a batch")
			return 0
		}
		return int(n)
	}
	checkHasSchema := func(table uint64) {
		n := checkBelow(table, len(p.Tables))
		if d.Err() == nil && p.Tables[n].Def.Schema == nil {
			d.Invalid("rows of a table without a schema")
		}
	}
	addDecodedBytes := func(bytes int) {
		p.DecodedBytes += bytes
		d.Fail(CheckDecoded(p.DecodedBytes))
	}

	for n := checkBelow(d.Uvarint(), 2*maxPipeBatchItems); n > 0 && d.Err() == nil; n-- {
		p.Schemas = append(p.Schemas, decodeSchemaDef(d, known))
		addDecodedBytes(p.Schemas[len(p.Schemas)-1].Schema.DecodedBytes())
	}

	for n := checkBelow(d.Uvarint(), 2*maxPipeBatchItems); n > 0 && d.Err() == nil; n-- {
		if def := checkBelow(d.Uvarint(), len(p.Schemas)); d.Err() == nil {
			p.Tables = append(slices.Grow(p.Tables, min(n, len(d.Rest()))), decodeTableState(d, p.Schemas[def]))
			addDecodedBytes(p.Tables[len(p.Tables)-1].DecodedBytes())
		}
	}

	for n := checkBelow(d.Uvarint(), 2*maxPipeBatchItems); n > 0 && d.Err() == nil; n-- {
		c := DecodeRangeChecksum(d)
		checkHasSchema(c.Table)
		p.Checksums = append(p.Checksums, c)
	}

	p.Blocks, p.Oldest = d.Rest(), math.MaxUint64
	for b := (PipedBlock{}); DecodePipedBytes(d, &b); {
		checkHasSchema(uint64(b.Table))
		if d.Err() == nil {
			p.newestRow, p.Oldest = max(p.newestRow, b.Newest.HLCTime), min(p.Oldest, b.Earliest())
		}
	}
	return p
}
