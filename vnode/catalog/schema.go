package catalog

import (
	"hash/fnv"
	"iter"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file defines the Schema of a table: its columns and tags. Queries read schemas concurrently with
// Apply, so a published Schema is never modified. A schema keeps its dropped columns, so it can decode
// the blocks of every earlier version.
//
// For example, CREATE (ts, a, b), ADD c and DROP a give versions 1, 2 and 3. Column a has Added 1 and
// Dropped 3, so a block of version 2 holds (a, b, c). The live columns are b and c.
//
// The file also has the slots of tags, and two hashes. Hash detects an ALTER
// that was applied after a statement's rows were encoded and before the statement itself.
// DefinitionSum compares copies of a table, whatever their column order.

// Column is one column of a table other than the timestamp.
type Column struct {
	col.Column
	ID      uint16 // never reused within a table
	Added   uint32 // the first schema version with the column
	Dropped uint32 // the first schema version without it; zero if it is live

	// If MODIFY COLUMN has made it DOUBLE, the schema versions before Converted have FormerType.
	// Otherwise both are zero.
	Converted  uint32
	FormerType col.Type
}

// at returns the declaration of the column in a schema version.
func (c Column) at(version uint32) col.Column {
	if version < c.Converted {
		return withType(c.Column, c.FormerType)
	}
	return c.Column
}

// withType returns c with a type of fixed width.
func withType(c col.Column, t col.Type) col.Column {
	return col.Column{Name: c.Name, Type: t, Length: t.Width()}
}

// in reports whether version has the column.
func (c Column) in(version uint32) bool {
	return c.Added <= version && (c.Dropped == 0 || version < c.Dropped)
}

// Schema describes the columns of a table in all its versions, which are numbered from 1. It is
// immutable: an alteration creates a new Schema.
type Schema struct {
	Version uint32     // the newest version; adding, dropping or converting a column increases it
	Time    col.Column // the timestamp column
	Columns []Column   // in order of ID, including dropped columns

	Changed      ObjectID     // log position of the statement that last changed the schema
	all          []col.Column // cache of Time followed by the live Columns
	ids          []uint16     // of the live Columns
	textBytes    int          // the declared size of the texts among them
	wide         bool         // see IsWide
	lazy         *lazyFields  // nil unless HasManyColumns
	layout       uint64       // hash of all and tags; see Hash
	tags         []col.Column // super tables only
	droppedSlots []int        // the indexes in TagValues.Values of dropped tags, ascending
	Naming       Naming       // when the columns and tags got their names, for merging between clusters
	// Incarnation distinguishes a super table from dropped ones of the same name. Other tables keep
	// theirs in Table.History.
	Incarnation Incarnation
	// Revision is the number that the mnode gave the last statement that changed, dropped or undropped
	// a super table. It never leaves the cluster.
	Revision uint64
}

// SchemaHash identifies a version of a schema. It is a hash of the columns and tags, in
// order, and of the log position of the last change. The position alone is not
// unique: one statement can alter several tables.
//
// A host that lays out rows by a cached or replicated schema sends its hash along,
// and the leader refuses the rows if the table has another. Zero matches any schema.
type SchemaHash uint64

// Hash returns the SchemaHash of the newest version.
func (s *Schema) Hash() SchemaHash { return SchemaHash(s.layout ^ uint64(s.Changed)) }

// ColumnsHash returns a hash of the columns and tags, in order.
func (s *Schema) ColumnsHash() uint64 { return s.layout }

// Matches reports whether data that was laid out for the schema with hash h is valid for s.
func (h SchemaHash) Matches(s *Schema) bool { return h == 0 || h == s.Hash() }

// All returns the timestamp column followed by the columns of the newest version. The caller must
// not modify the result.
func (s *Schema) All() []col.Column { return s.all }

// Live returns the columns of the newest version, without the timestamp. The caller must not
// modify the result.
func (s *Schema) Live() []col.Column { return s.all[1:] }

// VersionColumns iterates over the columns of a version in block order, without the timestamp.
// They have the types of that version.
func (s *Schema) VersionColumns(version uint32) iter.Seq[Column] {
	return func(yield func(Column) bool) {
		for _, c := range s.Columns {
			c.Column = c.at(version)
			if c.in(version) && !yield(c) {
				return
			}
		}
	}
}

// complete computes the cached fields, and returns s. It must be the last step in
// building a schema.
func (s *Schema) complete() *Schema {
	s.all = make([]col.Column, 1, 1+len(s.Columns))
	s.all[0] = s.Time
	s.ids, s.lazy, s.textBytes = make([]uint16, 0, len(s.Columns)), nil, 0
	for c := range s.VersionColumns(s.Version) {
		s.all, s.ids = append(s.all, c.Column), append(s.ids, c.ID)
		if c.Type.Storage() == col.StoreBytes {
			s.textBytes += c.MaxBytes()
		}
	}
	if s.HasManyColumns() {
		s.lazy = &lazyFields{}
	}
	s.wide = len(s.Columns) >= sql.NarrowColumns || sql.IsWide(s.all, s.tags)
	s.all = slices.Clip(s.all)
	h := fnv.New64a()
	h.Write(AppendColumns(AppendColumns(nil, s.all), s.tags))
	s.layout = h.Sum64()
	return s
}

// LiveColumns is like Live but includes the column IDs.
func (s *Schema) LiveColumns() []Column { return slices.Collect(s.VersionColumns(s.Version)) }

// LiveIDs returns the ID of each of Live. The caller must not modify the result.
func (s *Schema) LiveIDs() []uint16 { return s.ids }

// BlockTarget returns the description of s for a block.Encoder.
func (s *Schema) BlockTarget() block.Target {
	return block.Target{SchemaVersion: s.Version, IDs: s.ids}
}

// ManyColumns is the width up to which it is cheap to visit all columns for each child table.
const ManyColumns = 64

// HasManyColumns reports whether work for one child table must not depend on the number of columns.
func (s *Schema) HasManyColumns() bool { return len(s.ids) > ManyColumns }

// lazyFields caches what would take time for each use of a schema with many columns. It is filled on
// first use, because most decoded schemas never need it.
type lazyFields struct {
	once       sync.Once
	indexes    map[string]uint16 // in Live, by name
	planHashes map[bool]uint64   // by the argument of PlanHash

	match atomic.Pointer[schemaMatch] // only for the schema of another cluster
}

func (s *Schema) lazyFields() *lazyFields {
	l := s.lazy
	l.once.Do(func() {
		l.indexes = make(map[string]uint16, len(s.ids))
		for i, c := range s.Live() {
			l.indexes[c.Name] = uint16(i)
		}
		l.planHashes = map[bool]uint64{false: PlanHash(false, s.all, s.tags), true: PlanHash(true, s.all, s.tags)}
	})
	return l
}

// PlanHash returns a nonzero hash of everything that the plan of a query depends on. Unlike a
// SchemaHash, it is equal in all vgroups. columns starts with the timestamp.
func PlanHash(isSuperTable bool, columns, tags []col.Column) uint64 {
	return xxhash.Sum64(AppendColumns(AppendColumns(unpack.AppendBool(nil, isSuperTable), columns), tags)) | 1
}

// PlanHash returns the PlanHash of the newest version.
func (s *Schema) PlanHash(isSuperTable bool) uint64 {
	if s.lazy == nil {
		return PlanHash(isSuperTable, s.all, s.tags)
	}
	return s.lazyFields().planHashes[isSuperTable]
}

// IndexInLive returns the index in Live of the column with a name, or -1. It takes constant time.
func (s *Schema) IndexInLive(name string) int {
	if s.lazy == nil {
		return IndexOf(s.Live(), name)
	}
	if i, ok := s.lazyFields().indexes[name]; ok {
		return int(i)
	}
	return -1
}

// LiveIndex returns the index in s.Columns of the live column with a name, or -1.
func (s *Schema) LiveIndex(name string) int {
	if i := s.IndexInLive(name); i >= 0 {
		return int(s.ids[i]) - 1
	}
	return -1
}

// NewSchema returns version 1 of a table's schema. columns starts with the timestamp.
func NewSchema(columns, tags []col.Column, changed ObjectID, created hlc.Timestamp) *Schema {
	s := &Schema{Version: 1, Time: columns[0], tags: tags, Changed: changed, Naming: Naming{created: created}}
	for i, c := range columns[1:] {
		s.Columns = append(s.Columns, Column{Column: c, ID: uint16(i + 1), Added: 1})
	}
	return s.complete()
}

// A child table stores its tag values by slot. A new tag gets the next slot. Older tables lack
// that slot, so the tag is NULL for them. The slot of a dropped tag is never reused.

// MaxTagSlots limits the tags of a super table over its lifetime, including dropped ones.
const MaxTagSlots = 1024

// Tags returns the tags of a super table and its children. The caller must not modify the result.
func (s *Schema) Tags() []col.Column { return s.tags }

// Slots returns the number of tag slots, including those of dropped tags.
func (s *Schema) Slots() int { return len(s.tags) + len(s.droppedSlots) }

// HasDroppedTags reports whether a tag was ever dropped.
func (s *Schema) HasDroppedTags() bool { return len(s.droppedSlots) > 0 }

// Slot returns the slot of Tags()[i].
func (s *Schema) Slot(i int) int {
	for _, vacant := range s.droppedSlots {
		if vacant <= i {
			i++
		}
	}
	return i
}

// Tag returns a child table's value of Tags()[i]. It is valid even if the super table was altered
// after s. It does not allocate, and takes time proportional to the tag's slot.
func (s *Schema) Tag(t *Table, i int) col.Value {
	return t.tags.value(s.Slot(i))
}

// ColumnsAt returns the columns of the blocks of a schema version. The result must not be changed.
func (s *Schema) ColumnsAt(version uint32) (columns []col.Column, err error) {
	switch {
	case version == s.Version:
		return s.Live(), nil
	case version > s.Version:
		return nil, unpack.Corruptf("unknown schema version %d", version)
	}
	for c := range s.VersionColumns(version) {
		columns = append(columns, c.Column)
	}
	return columns, nil
}

// ColumnAt implements block.Schema.
func (s *Schema) ColumnAt(version uint32, id uint16) (_ col.Column, ok bool) {
	if id == 0 || int(id) > len(s.Columns) || version > s.Version {
		return col.Column{}, false
	}
	c := &s.Columns[id-1]
	return c.at(version), c.in(version)
}

// Latest returns s.Version and s.Live(). It implements block.Schema.
func (s *Schema) Latest() (version uint32, columns []col.Column) { return s.Version, s.Live() }

// DefinitionSum returns a checksum of the identity, columns and tags of a table, which does not depend
// on their order. It includes the tag values of t, unless that is nil.
func (s *Schema) DefinitionSum(ident Identity, t *Table) (sum uint64) {
	for i, c := range s.tags {
		text := append(AppendColumn(ident.Key(), c), byte(RoleTag))
		if t != nil {
			text = AppendValue(text, s.Tag(t, i))
		}
		sum += xxhash.Sum64(text)
	}
	if t != nil && len(s.all) > sql.NarrowColumns {
		return sum // that of the super table covers the columns
	}
	text := ident.Key()
	for i, c := range s.all {
		role := RoleColumn
		if i == 0 {
			role = RoleTime
		}
		field := append(AppendColumn(text, c), byte(role))
		sum += xxhash.Sum64(field)
		text = field[:len(text)] // keeps the buffer
	}
	return sum
}
