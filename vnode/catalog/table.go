package catalog

import (
	"strings"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file defines tables and super tables (Stable). Only Apply changes them, and queries read them
// concurrently. Apply therefore either replaces a schema atomically, or puts a changed clone of the
// table into the catalog. Other callers must treat all fields as read-only.
//
// A series is an ID under which the store keeps rows. A table starts with one, and gets another when
// replication restores rows that were deleted only in this cluster (series.go).

// ObjectID identifies a table or super table for the life of the group. It is the position of the
// object's creation in the log. A newer object therefore has a larger id, and a replay assigns
// the same ids again.
//
// Each statement of an entry uses one position. An insert also uses the following positions, one
// for each table that it might have to create.
type ObjectID uint64

// PositionBits is the number of bits of an ObjectID that hold the position within an entry.
const PositionBits = dedup.PositionBits

// Stable is a super table. It defines the columns and tags of its child tables.
type Stable struct {
	Name    string
	Created time.Time

	ID      ObjectID
	Serial  uint64                 // the number that the mnode gave its CREATE; unlike ID, equal in all vgroups
	schema  atomic.Pointer[Schema] // written by Apply only
	dropped atomic.Bool            // it is in the trash, or purged
	unnamed []ObjectID             // children whose names were taken after its DROP; guarded by the catalog's lock
	purged  bool                   // it was removed from the trash permanently; guarded by the catalog's lock
	// children is the number of its child tables in this vgroup.
	children atomic.Int64
	// disturbed is the log position of the last disturbance (disturbance.go). It is not persisted.
	disturbed atomic.Uint64
}

// Schema returns the schema of the super table, which all its child tables share.
func (s *Stable) Schema() *Schema { return s.schema.Load() }

// Children returns the number of child tables of s in this vgroup.
func (s *Stable) Children() int { return int(s.children.Load()) }

// SetSchema publishes a new schema. Only Apply may call it.
func (s *Stable) SetSchema(next *Schema) { s.schema.Store(next) }

// IsDropped reports whether the super table is in the trash, or purged.
func (s *Stable) IsDropped() bool { return s.dropped.Load() }

// ClearRetirements discards the history of dropped and renamed columns that the schema keeps for pipes,
// and reports whether there was any. Only Apply may call it.
func (s *Stable) ClearRetirements() bool { return clearRetirements(&s.schema) }

// Table is a table that holds rows: a plain table or a child of a super table.
type Table struct {
	Name    string
	Created time.Time
	TTL     TTL
	schema  atomic.Pointer[Schema] // plain tables only; written by Apply only
	tags    encodedTags            // child tables only; constant once the table is in the catalog
	History                        // where it was created and when it got its name, for pipes and splits

	// Every write uses the remaining fields. They are adjacent to save a cache miss.

	indexedIn atomic.Pointer[identity] // see finder.go
	next      atomic.Pointer[Table]    // see finder.go
	Stable    *Stable                  // nil for a plain table
	ID        ObjectID
	Series    store.Series // the key of its new rows in the store; normally equal to ID (series.go)
	// NewestWrite is an upper bound of the HLC timestamps of the table's rows and range tombstones,
	// or zero if unknown. It is not persisted, and is guarded by the store's lock.
	NewestWrite hlc.Timestamp
	// LastChange is the last entry that changed the table or its rows, or zero if none has since the
	// store was opened. It is not persisted, and is guarded by the store's lock.
	LastChange id.Index
	// HeadSlot saves the store a lookup of Series. It is guarded by the store's lock.
	HeadSlot store.Slot
	nameHash uint32 // see HashName; zero if it is not known
	// Claim is not persisted or cloned, and Apply does not use it. The lock of the vnode's turns guards it.
	Claim Claim
}

// A Claim is what a leader knows about the timestamps of a table.
type Claim struct {
	Newest int64   // no write that this leader has accepted has a later row
	Term   id.Term // in this term, no stored row is later either
}

// neverWritten is Table.NewestWrite of a table without rows and range tombstones.
const neverWritten hlc.Timestamp = 1

// Clone returns a copy of a table for Apply to change. Readers may still use t.
func (t *Table) Clone() *Table {
	c := &Table{
		Name:    t.Name,
		Stable:  t.Stable,
		Created: t.Created,
		TTL:     t.TTL,
		ID:      t.ID,
		Series:  t.Series,
		tags:    t.tags,
		History: t.History,

		nameHash: t.nameHash,
	}
	c.schema.Store(t.schema.Load())
	return c
}

// StableID returns the id of the table's super table, or zero for a plain table.
func (t *Table) StableID() ObjectID {
	if t.Stable == nil {
		return 0
	}
	return t.Stable.ID
}

// IsChildOf reports whether t belongs to a super table with the given name.
func (t *Table) IsChildOf(stable string) bool { return t.Stable != nil && t.Stable.Name == stable }

// HasSeriesName reports whether t is a child table with a name such as collectors generate: "t_" and
// 32 hexadecimal digits.
func (t *Table) HasSeriesName() bool {
	digits, ok := strings.CutPrefix(t.Name, "t_")
	return t.Stable != nil && ok && len(digits) == 32 && strings.Trim(digits, "0123456789abcdef") == ""
}

// Schema returns the current schema of the table.
func (t *Table) Schema() *Schema {
	if t.Stable != nil {
		return t.Stable.Schema()
	}
	return t.schema.Load()
}

// Tags returns the table's values for all tags of its current schema.
func (t *Table) Tags() []col.Value { return t.TagsIn(t.Schema()) }

// TagsIn is like Tags, for a schema that the table has or had.
func (t *Table) TagsIn(s *Schema) []col.Value {
	bySlot := t.TagValues().Values
	values := make([]col.Value, len(s.tags))
	for i := range values {
		if slot := s.Slot(i); slot < len(bySlot) {
			values[i] = bySlot[slot]
		}
	}
	return values
}

// SetSchema publishes a new schema of a plain table. Only Apply may call it.
func (t *Table) SetSchema(next *Schema) { t.schema.Store(next) }

// TagValues decodes the tag values of a child table.
func (t *Table) TagValues() TagValues { return t.tags.all() }

// SetTags sets the tag values of a child table that is not in the catalog yet.
func (t *Table) SetTags(next *TagValues) { t.tags = next.encode() }

// ShareRecord makes a table that is not in the catalog yet read its tags from record, which frees its
// own copy. record must equal AppendTable(nil, t), and must never change.
func (t *Table) ShareRecord(record []byte) {
	t.tags = encodedTags(borrowString(record[len(record)-len(t.tags):]))
}

// ClearRetirements is Stable.ClearRetirements for a plain table. It has no effect on a child table.
func (t *Table) ClearRetirements() bool { return clearRetirements(&t.schema) }

// clearRetirements implements ClearRetirements, by replacing the schema with a copy.
func clearRetirements(of *atomic.Pointer[Schema]) bool {
	s := of.Load()
	if s == nil || len(s.Naming.Retired) == 0 {
		return false
	}
	next := *s
	next.Naming.Retired = nil
	of.Store(&next)
	return true
}

// History holds the facts about a table's past that pipes and splits need.
type History struct {
	Origin      id.Cluster // the cluster that created the table; zero means this one
	Incarnation            // distinguishes it from dropped tables of the same name
	// SeriesSince is when the table last started a new series, or zero. When it changes, a
	// split ships the table again, because rows that a DELETE had hidden may be back (series.go).
	SeriesSince hlc.Timestamp
}

// TableWithSchema is a table with the schema that it had when its rows were read.
type TableWithSchema struct {
	*Table
	ReadSchema *Schema
}

// WithCurrentSchema pairs t with the schema that it has now.
func WithCurrentSchema(t *Table) TableWithSchema { return TableWithSchema{t, t.Schema()} }

// Frozen returns a copy of the table whose schema is fixed at t.ReadSchema, for use by a reader.
func (t TableWithSchema) Frozen() *Table {
	frozen := t.Clone()
	frozen.Stable = nil
	frozen.schema.Store(t.ReadSchema)
	return frozen
}
