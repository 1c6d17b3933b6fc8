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

// objectID names a table or super table for the life of the group: its place in
// the log. So of two objects the newer one has the larger id, and a replay gives
// everything the same id as the first time.
//
// Every statement of an entry takes one place, and behind it one for each table
// that an insert names and might have to create.
type objectID uint64

// positionBits is how much of an objectID counts the places of one entry.
const positionBits = dedup.PlaceBits

// Column is one column of a table other than the timestamp.
type Column struct {
	sql.Column
	ID      uint16 // never used again in the same table
	Added   uint32 // the schema version that has it first
	Dropped uint32 // the first schema version without it; zero: still there
}

// in reports whether version has the column.
func (c Column) in(version uint32) bool {
	return c.Added <= version && (c.Dropped == 0 || version < c.Dropped)
}

// Schema is the columns of a table through all its versions, which count from
// 1. It is never changed: altering makes a new one.
type Schema struct {
	Version uint32
	Time    sql.Column // the timestamp column
	Columns []Column   // in order of ID, dropped ones among them

	changed objectID     // the statement that made this version
	all     []sql.Column // see All
	layout  uint64       // hash of all and tags; see Shape
	tags    []sql.Column // of a super table
	vacant  []int        // the slots of tags that were dropped, rising: see schema.go
	naming  naming
	// incarnation is that of a super table. Other tables have theirs in their history.
	incarnation incarnation
	// revision is the Numbered.Number of the last statement that changed, dropped or undropped
	// a super table. It never leaves the cluster.
	revision uint64
}

// Shape identifies a version of a schema. It is a hash of the columns and tags, in
// order, and of the log position of the last change. The position alone is not
// unique: one statement can alter several tables.
//
// A host that lays out rows by a cached or replicated schema sends its Shape along,
// and the leader refuses the rows if the table has another. Zero matches any schema.
type Shape uint64

// Shape returns the shape of the newest version.
func (s *Schema) Shape() Shape { return Shape(s.layout ^ uint64(s.changed)) }

// fits reports whether what was laid out by a shape means the same by a schema.
func (h Shape) fits(s *Schema) bool { return h == 0 || h == s.Shape() }

// All is the timestamp and then the columns of the newest version. It must not
// be changed.
func (s *Schema) All() []sql.Column { return s.all }

// Live is the columns of the newest version, the timestamp not among them. It
// must not be changed.
func (s *Schema) Live() []sql.Column { return s.all[1:] }

// of is the columns of a version in the order in which its blocks have them,
// the timestamp not among them.
func (s *Schema) of(version uint32) iter.Seq[Column] {
	return func(yield func(Column) bool) {
		for _, c := range s.Columns {
			if c.in(version) && !yield(c) {
				return
			}
		}
	}
}

// complete notes what every statement asks for. It comes last in making a
// schema.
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

// liveColumns is Live with what the columns are called inside.
func (s *Schema) liveColumns() []Column { return slices.Collect(s.of(s.Version)) }

// liveIndex returns the index in s.Columns of the live column with a name, or -1.
func (s *Schema) liveIndex(name string) int {
	return slices.IndexFunc(s.Columns, func(c Column) bool { return c.Name == name && c.in(s.Version) })
}

// newSchema returns version 1 of a table's schema. columns starts with the timestamp.
func newSchema(columns, tags []sql.Column, made objectID, born hlc.Stamp) *Schema {
	s := &Schema{Version: 1, Time: columns[0], tags: tags, changed: made, naming: naming{born: born}}
	for i, c := range columns[1:] {
		s.Columns = append(s.Columns, Column{Column: c, ID: uint16(i + 1), Added: 1})
	}
	return s.complete()
}

// Stable is a super table: columns and tags that its child tables share.
type Stable struct {
	Name    string
	Created time.Time

	id      objectID
	serial  uint64                 // the Numbered.Number of its creation, which identifies it in all vgroups
	schema  atomic.Pointer[Schema] // written by Apply only
	dropped atomic.Bool            // it is in the trash, or purged
	unnamed []objectID             // its hidden children that are missing from catalog.tables; guarded by the catalog's lock
	purged  bool                   // guarded by the catalog's lock
	// children is how many child tables of it this shard holds.
	children atomic.Int64
}

// Schema is the columns of the super table and of all its child tables.
func (s *Stable) Schema() *Schema { return s.schema.Load() }

// Children is how many of its child tables live in this shard.
func (s *Stable) Children() int { return int(s.children.Load()) }

// Table is a table that holds rows: a plain one, or a child of a super table.
type Table struct {
	Name    string
	Stable  *Stable // nil: a plain table
	Created time.Time

	id     objectID
	series store.Series              // where new rows go: see erasure.go
	schema atomic.Pointer[Schema]    // plain tables only; written by Apply only
	tags   atomic.Pointer[tagValues] // child tables only; written by Apply only
	history
	// written is a stamp that no row or erasure of it is above; zero: not known. It is in memory only,
	// and guarded by the store's lock.
	written hlc.Stamp
}

// neverWritten is Table.written of a table without rows and range tombstones.
const neverWritten hlc.Stamp = 1

// clone returns a copy of a table for Apply to change. Readers may still use t.
func (t *Table) clone() *Table {
	c := &Table{Name: t.Name, Stable: t.Stable, Created: t.Created, id: t.id, series: t.series, history: t.history}
	c.schema.Store(t.schema.Load())
	c.tags.Store(t.tags.Load())
	return c
}

// under is the id of the table's super table, zero if it has none.
func (t *Table) under() objectID {
	if t.Stable == nil {
		return 0
	}
	return t.Stable.id
}

// Schema is the columns of the table.
func (t *Table) Schema() *Schema {
	if t.Stable != nil {
		return t.Stable.Schema()
	}
	return t.schema.Load()
}

// A child table keeps the values of its tags by slot. A tag that is added gets the next slot,
// which older tables lack: there it is NULL. The slot of a dropped tag stays vacant.

// maxTagSlots bounds how many tags a super table has in all its life.
const maxTagSlots = 1024

// tagValues is the tags of a child table. It is never changed.
type tagValues struct {
	values []sql.Value // by slot
	set    objectID    // the statement that set any last
	// versions says by slot when each was set. Zero or missing: as the table was created.
	versions []version
}

// Tags is the tags of a super table and its children. It must not be changed.
func (s *Schema) Tags() []sql.Column { return s.tags }

func (s *Schema) slots() int { return len(s.tags) + len(s.vacant) }

// slot is that of Tags()[i].
func (s *Schema) slot(i int) int {
	for _, vacant := range s.vacant {
		if vacant <= i {
			i++
		}
	}
	return i
}

// Tag is a child table's value of Tags()[i], also if its super table was altered since.
func (s *Schema) Tag(t *Table, i int) sql.Value {
	if tags, slot := t.tags.Load(), s.slot(i); tags != nil && slot < len(tags.values) {
		return tags.values[slot]
	}
	return sql.Value{}
}

// Tags is the table's values of all tags that its schema has now.
func (t *Table) Tags() []sql.Value {
	s := t.Schema()
	values := make([]sql.Value, len(s.tags))
	for i := range values {
		values[i] = s.Tag(t, i)
	}
	return values
}

// arrangeTags puts values of tags into their slots.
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
				return nil, fmt.Errorf("tag %s stands twice: %w", names[i], ErrBadStatement)
			}
		}
		if err := checkTag(s.tags[at], value); err != nil {
			return nil, err
		}
		tags[s.slot(at)], size = value, size+len(value.Text)
	}
	if size > maxTagBytes {
		return nil, fmt.Errorf("tags of %d bytes, at most %d: %w", size, maxTagBytes, ErrTooLong)
	}
	return tags, nil
}

// setTags sets those of the tags that have no newer value.
func (a *applier) setTags(op SetTags) outcome {
	t := a.state.catalog.table(op.Table)
	if t == nil || t.Stable == nil {
		return outcome{fault: faultNoTable}
	}
	s, old := t.Schema(), t.tags.Load()
	next := &tagValues{values: make([]sql.Value, s.slots()), versions: make([]version, s.slots()), set: a.pos}
	copy(next.values, old.values)
	copy(next.versions, old.versions)
	for i, name := range op.Names {
		at := indexOf(s.tags, name)
		if at < 0 || checkTag(s.tags[at], op.Tags[i]) != nil { // altered since it was prepared
			return outcome{fault: faultNoTag}
		}
		if slot := s.slot(at); a.me.above(cmp.Or(next.versions[slot], a.state.creation(t))) {
			next.values[slot], next.versions[slot] = op.Tags[i], a.me
		}
	}
	t = t.clone() // a query that has picked it by its tags goes on with those
	t.tags.Store(next)
	a.putTable(t)
	return outcome{}
}
