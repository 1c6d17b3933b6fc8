package catalog

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// The catalog stays in memory, so a host limits its size. This file has the pure functions that
// estimate that size. The leader uses them to reserve memory before it proposes a statement
// (vnode/quota.go).

// Estimates of heap bytes. TestCatalogBytesMatchHeap compares them with the real heap.
const (
	RecordOverhead  = 80  // a record in the store's tree, without key and value
	tableOverhead   = 696 // a table with its record, its map entries and its entry in the head
	schemaOverhead  = 470
	columnOverhead  = 150
	renameOverhead  = 110 // the naming time of a column or tag that was added or renamed
	retiredOverhead = 180 // a DROP or RENAME of a column or tag, kept for pipes
	tagOverhead     = 18  // one tag value (slot) of a child table, with its entry in the tag index
	TagVersionBytes = 56  // the version of a tag value that a pipe has delivered
	TombstoneBytes  = 90  // a range tombstone, and its copy for pipes
)

// TextBytes is the cost of a string of n bytes. The catalog and the record may each hold a copy, and
// the allocator rounds both up by at most a fifth.
func TextBytes(n int) int64 { return int64(n) * 12 / 5 }

// TableBytes is the cost of a table or super table, without its tag values or schema.
func TableBytes(name string) int64 { return tableOverhead + TextBytes(len(name)) }

// TagBytes is the cost of the tag values of a child table that has the given number of slots.
// There is one slot for each tag, including dropped ones.
func TagBytes(slots int, values []col.Value) int64 {
	bytes := int64(slots) * tagOverhead
	for i := range values {
		bytes += TextBytes(len(values[i].Text))
	}
	return bytes
}

// memoryBytes is TagBytes for encoded tags. It is larger if they have many versions or long numbers.
func (e encodedTags) memoryBytes() int64 {
	const includedBytes = 32 // of the encoding, which tableOverhead covers
	d, _, slots := e.open()
	bytes := TagBytes(slots, nil)
	for range slots {
		bytes += TextBytes(skipValue(&d))
	}
	return max(bytes, TextBytes(len(e)-includedBytes))
}

func columnMemory(name string) int64 { return columnOverhead + TextBytes(len(name)) }

// MemoryBytes estimates the heap bytes of the schema and its record.
func (s *Schema) MemoryBytes() int64 {
	bytes := schemaOverhead + columnMemory(s.Time.Name) + int64(len(s.Naming.later))*renameOverhead
	for i := range s.Columns {
		bytes += columnMemory(s.Columns[i].Name)
	}
	for i := range s.tags {
		bytes += columnMemory(s.tags[i].Name)
	}
	for _, r := range s.Naming.Retired {
		bytes += retiredOverhead + TextBytes(len(r.Name)+len(r.NewName))
	}
	return bytes
}

// DefinitionBytes returns by how much a new plain table or super table grows the catalog of
// one replica. columns starts with the timestamp.
func DefinitionBytes(name string, columns, tags []col.Column) int64 {
	bytes := TableBytes(name) + schemaOverhead
	for _, c := range slices.Concat(columns, tags) {
		bytes += columnMemory(c.Name)
	}
	return bytes
}

// AlterationBytes returns by how much an alteration grows the catalog of one replica. It is
// zero for DROP and MODIFY, which are allowed at the limit.
func AlterationBytes(x sql.Alteration) int64 {
	switch x.Action {
	case sql.AlterAdd:
		return columnMemory(x.Column.Name) + renameOverhead
	case sql.AlterRename:
		return retiredOverhead + renameOverhead + TextBytes(len(x.Column.Name)+2*len(x.NewName))
	}
	return 0
}

// RecordMemory implements store.Config.RecordMemory. Every change of the catalog also changes a
// record, so the sum over all records covers every way in which the catalog can grow.
func RecordMemory(key, value []byte) int64 {
	switch key[0] {
	case KeyApplied, KeyDedup, KeyExecuted, KeySenderState, KeyPipeState, KeyStreamCheckpoint,
		KeySplit, KeyUnstored, KeyExpiryMark, KeyDayVersion:
		return 0 // these have bounds of their own
	case KeyObject:
		if o, err := PeekObject(value); err == nil && o.Schema != nil {
			return TableBytes(o.Name) + o.Schema.MemoryBytes()
		} else if err == nil {
			return TableBytes(o.Name) + o.tags.memoryBytes()
		}
	}
	return RecordOverhead + int64(len(key)+len(value))*6/5
}

// fieldBytes estimates the memory of a decoded column or tag, or of the record of its DROP or RENAME.
const fieldBytes = 128

// DecodedBytes roughly estimates the memory needed to decode s, which may be nil. It serves to limit a
// pipe's batches, whereas MemoryBytes counts toward the limit of the catalog.
func (s *Schema) DecodedBytes() int {
	if s == nil {
		return 0
	}
	return fieldBytes * (len(s.Columns) + s.Slots() + len(s.Naming.Retired))
}
