package vnode

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"iter"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file defines the objects in the catalog: tables, super tables (Stable), their schemas and
// their tag values. Only Apply changes them, and queries read them concurrently. Apply therefore
// replaces a Schema or tagValues and never modifies a published one. A schema keeps its dropped
// columns, so it can decode the blocks of every earlier version.

// objectID identifies a table or super table for the life of the group. It is the position of the
// object's creation in the log. A newer object therefore has a larger id, and a replay assigns
// the same ids again.
//
// Each statement of an entry uses one position. An insert also uses the following positions, one
// for each table that it might have to create.
type objectID uint64

// positionBits is the number of bits of an objectID that hold the position within an entry.
const positionBits = dedup.PositionBits

// Column is one column of a table other than the timestamp.
type Column struct {
	sql.Column
	ID      uint16 // never reused within a table
	Added   uint32 // the first schema version with the column
	Dropped uint32 // the first schema version without it; zero if it is live
}

// in reports whether version has the column.
func (c Column) in(version uint32) bool {
	return c.Added <= version && (c.Dropped == 0 || version < c.Dropped)
}

// Schema describes the columns of a table in all its versions, which are numbered from 1. It is
// immutable: an alteration creates a new Schema.
type Schema struct {
	Version uint32
	Time    sql.Column // the timestamp column
	Columns []Column   // in order of ID, including dropped columns

	changed      objectID     // the statement that created this version
	all          []sql.Column // see All
	layout       uint64       // hash of all and tags; see Hash
	tags         []sql.Column // super tables only
	droppedSlots []int        // the slots of dropped tags, in ascending order; see maxTagSlots
	naming       naming
	// incarnation is set only for a super table. Other tables keep theirs in Table.history.
	incarnation incarnation
	// revision is the Numbered.Number of the last statement that changed, dropped or undropped
	// a super table. It never leaves the cluster.
	revision uint64
}

// SchemaHash identifies a version of a schema. It is a hash of the columns and tags, in
// order, and of the log position of the last change. The position alone is not
// unique: one statement can alter several tables.
//
// A host that lays out rows by a cached or replicated schema sends its hash along,
// and the leader refuses the rows if the table has another. Zero matches any schema.
type SchemaHash uint64

// Hash returns the SchemaHash of the newest version.
func (s *Schema) Hash() SchemaHash { return SchemaHash(s.layout ^ uint64(s.changed)) }

// matches reports whether data that was laid out for the schema with hash h is valid for s.
func (h SchemaHash) matches(s *Schema) bool { return h == 0 || h == s.Hash() }

// All returns the timestamp column followed by the columns of the newest version. The caller must
// not modify the result.
func (s *Schema) All() []sql.Column { return s.all }

// Live returns the columns of the newest version, without the timestamp. The caller must not
// modify the result.
func (s *Schema) Live() []sql.Column { return s.all[1:] }

// of iterates over the columns of a version in block order, without the timestamp.
func (s *Schema) of(version uint32) iter.Seq[Column] {
	return func(yield func(Column) bool) {
		for _, c := range s.Columns {
			if c.in(version) && !yield(c) {
				return
			}
		}
	}
}

// complete computes the cached fields all and layout, and returns s. It must be the last step in
// building a schema.
func (s *Schema) complete() *Schema {
	s.all = make([]sql.Column, 1, 1+len(s.Columns))
	s.all[0] = s.Time
	for c := range s.of(s.Version) {
		s.all = append(s.all, c.Column)
	}
	s.all = slices.Clip(s.all)
	h := fnv.New64a()
	h.Write(appendColumns(appendColumns(nil, s.all), s.tags))
	s.layout = h.Sum64()
	return s
}

// liveColumns is like Live but includes the column IDs.
func (s *Schema) liveColumns() []Column { return slices.Collect(s.of(s.Version)) }

// liveIndex returns the index in s.Columns of the live column with a name, or -1.
func (s *Schema) liveIndex(name string) int {
	return slices.IndexFunc(s.Columns, func(c Column) bool { return c.Name == name && c.in(s.Version) })
}

// newSchema returns version 1 of a table's schema. columns starts with the timestamp.
func newSchema(columns, tags []sql.Column, changed objectID, created hlc.Timestamp) *Schema {
	s := &Schema{Version: 1, Time: columns[0], tags: tags, changed: changed, naming: naming{created: created}}
	for i, c := range columns[1:] {
		s.Columns = append(s.Columns, Column{Column: c, ID: uint16(i + 1), Added: 1})
	}
	return s.complete()
}

// Stable is a super table. It defines the columns and tags of its child tables.
type Stable struct {
	Name    string
	Created time.Time

	id      objectID
	serial  uint64                 // the Numbered.Number of its creation, which identifies it in all vgroups
	schema  atomic.Pointer[Schema] // written by Apply only
	dropped atomic.Bool            // it is in the trash, or purged
	unnamed []objectID             // its hidden children that are missing from catalog.tables; guarded by the catalog's lock
	purged  bool                   // guarded by the catalog's lock
	// children is the number of its child tables in this shard.
	children atomic.Int64
}

// Schema returns the schema of the super table, which all its child tables share.
func (s *Stable) Schema() *Schema { return s.schema.Load() }

// Children returns the number of child tables of s in this shard.
func (s *Stable) Children() int { return int(s.children.Load()) }

// Table is a table that holds rows: a plain table or a child of a super table.
type Table struct {
	Name    string
	Stable  *Stable // nil for a plain table
	Created time.Time

	id     objectID
	series store.Series              // the series that receives new rows; see seriesKey
	schema atomic.Pointer[Schema]    // plain tables only; written by Apply only
	tags   atomic.Pointer[tagValues] // child tables only; written by Apply only
	history
	// written is an upper bound of the HLC timestamps of the table's rows and range tombstones,
	// or zero if unknown. It is not persisted, and is guarded by the store's lock.
	written hlc.Timestamp
}

// neverWritten is Table.written of a table without rows and range tombstones.
const neverWritten hlc.Timestamp = 1

// clone returns a copy of a table for Apply to change. Readers may still use t.
func (t *Table) clone() *Table {
	c := &Table{Name: t.Name, Stable: t.Stable, Created: t.Created, id: t.id, series: t.series, history: t.history}
	c.schema.Store(t.schema.Load())
	c.tags.Store(t.tags.Load())
	return c
}

// under returns the id of the table's super table, or zero for a plain table.
func (t *Table) under() objectID {
	if t.Stable == nil {
		return 0
	}
	return t.Stable.id
}

// Schema returns the current schema of the table.
func (t *Table) Schema() *Schema {
	if t.Stable != nil {
		return t.Stable.Schema()
	}
	return t.schema.Load()
}

// A child table stores its tag values by slot. A new tag gets the next slot. Older tables lack
// that slot, so the tag is NULL for them. The slot of a dropped tag is never reused.

// maxTagSlots limits the tags of a super table over its lifetime, including dropped ones.
const maxTagSlots = 1024

// tagValues holds the tag values of a child table. It is immutable.
type tagValues struct {
	values []sql.Value // by slot
	set    objectID    // the last statement that set a tag
	// versions holds the version of each value, by slot. A zero or missing element means that the
	// value was set when the table was created.
	versions []version
}

// Tags returns the tags of a super table and its children. The caller must not modify the result.
func (s *Schema) Tags() []sql.Column { return s.tags }

func (s *Schema) slots() int { return len(s.tags) + len(s.droppedSlots) }

// slot returns the slot of Tags()[i].
func (s *Schema) slot(i int) int {
	for _, vacant := range s.droppedSlots {
		if vacant <= i {
			i++
		}
	}
	return i
}

// Tag returns a child table's value of Tags()[i]. It is valid even if the super table was altered
// after s.
func (s *Schema) Tag(t *Table, i int) sql.Value {
	if tags, slot := t.tags.Load(), s.slot(i); tags != nil && slot < len(tags.values) {
		return tags.values[slot]
	}
	return sql.Value{}
}

// Tags returns the table's values for all tags of its current schema.
func (t *Table) Tags() []sql.Value {
	s := t.Schema()
	values := make([]sql.Value, len(s.tags))
	for i := range values {
		values[i] = s.Tag(t, i)
	}
	return values
}

// arrangeTags validates the tag values of a USING clause and returns them indexed by slot.
func arrangeTags(s *Schema, u *Using) ([]sql.Value, error) {
	names := u.TagNames
	if names == nil {
		if len(u.Tags) != len(s.tags) {
			return nil, fmt.Errorf("%w: %d tags for %s, which has %d", ErrBadStatement, len(u.Tags), u.Stable, len(s.tags))
		}
	} else if len(names) != len(u.Tags) {
		return nil, fmt.Errorf("%w: %d tag names and %d tags", ErrBadStatement, len(names), len(u.Tags))
	}
	tags, size := make([]sql.Value, s.slots()), 8*len(s.tags)
	for i, value := range u.Tags {
		at := i
		if names != nil {
			if at = indexOf(s.tags, names[i]); at < 0 {
				return nil, fmt.Errorf("%w: %s of %s", ErrNoTag, names[i], u.Stable)
			}
			if slices.Contains(names[:i], names[i]) {
				return nil, fmt.Errorf("tag %s is specified twice: %w", names[i], ErrBadStatement)
			}
		}
		if err := checkTag(s.tags[at], value); err != nil {
			return nil, err
		}
		tags[s.slot(at)], size = value, size+len(value.Text)
	}
	if size > maxTagBytes {
		return nil, fmt.Errorf("tags total %d bytes, the limit is %d: %w", size, maxTagBytes, ErrTooLong)
	}
	return tags, nil
}

// setTags applies SetTags. It skips tags that already have a newer value.
func (a *applier) setTags(op SetTags) outcome {
	t := a.state.catalog.table(op.Table)
	if t == nil || t.Stable == nil {
		return outcome{fault: faultNoTable}
	}
	s, old := t.Schema(), t.tagValues()
	next := &tagValues{values: make([]sql.Value, s.slots()), versions: make([]version, s.slots()), set: a.pos}
	copy(next.values, old.values)
	copy(next.versions, old.versions)
	for i, name := range op.Names {
		at := indexOf(s.tags, name)
		if at < 0 || checkTag(s.tags[at], op.Tags[i]) != nil { // the super table was altered after prepare
			return outcome{fault: faultNoTag}
		}
		if slot := s.slot(at); a.version.newerThan(cmp.Or(next.versions[slot], a.state.creation(t))) {
			next.values[slot], next.versions[slot] = op.Tags[i], a.version
		}
	}
	t = t.clone() // a running query that selected the table by its tags keeps the old values
	t.setTags(next)
	a.putTable(t)
	return outcome{}
}

// setSchema publishes a new schema. Only Apply may call it.
func (s *Stable) setSchema(next *Schema) { s.schema.Store(next) }

// isDropped reports whether the super table is in the trash, or purged.
func (s *Stable) isDropped() bool { return s.dropped.Load() }

// clearRetirements removes the retirements of the schema, and reports whether it had any. Only Apply may call it.
func (s *Stable) clearRetirements() bool { return clearRetirements(&s.schema) }

// setSchema publishes a new schema of a plain table. Only Apply may call it.
func (t *Table) setSchema(next *Schema) { t.schema.Store(next) }

// tagValues returns the tag values of a child table, or nil for a plain table.
func (t *Table) tagValues() *tagValues { return t.tags.Load() }

// setTags sets the tag values of a child table that is not in the catalog yet.
func (t *Table) setTags(next *tagValues) { t.tags.Store(next) }

// clearRetirements is like that of Stable. It has no effect on a child table.
func (t *Table) clearRetirements() bool { return clearRetirements(&t.schema) }
