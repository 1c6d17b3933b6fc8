package catalog

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
)

// This file has the in-memory index of a vgroup's tables, and its lookups. A table is in one of four
// states. Table and TableByID find only the first, and Stored finds the first three:
//
//	visible       clients can use it
//	in the trash  it was dropped, and UNDROP can restore it
//	hidden        its super table (Stable) is in the trash
//	orphan        its super table was purged, and its own records are not yet deleted
//
// Apply is the goroutine that applies the log (package apply). The suffix Locked means that the caller
// holds Catalog.mu, or is Apply. Apply also holds the store's lock for every change, so either lock
// suffices for reading. The store's lock is acquired first.

// Catalog holds the tables of a vgroup in memory. Only Apply modifies it, so Apply may read it
// without mu. The exception is the tag index, which queries build and which always needs mu.
// The tables that it points to are modified only through atomics.
//
// The children of a super table in the trash stay in the maps and are skipped by
// lookups, so that DROP and UNDROP of a super table do not visit them.
type Catalog struct {
	identity *identity // see finder.go

	mu      sync.RWMutex
	tables  map[string]*Table       // by name; a visible table takes precedence over a hidden child
	byID    map[ObjectID]*Table     // all tables that are not in the trash themselves
	ordered map[ObjectID]*tableList // the same in name order, by super table; plain tables are under zero
	plain   int                     // the number of tables in byID that have no super table
	stables map[string]*Stable      // super tables by name, except those in the trash
	trash   map[ObjectID]*Trashed

	tagHistory tagHistory
	// removals is the value of RemovalCount. A change invalidates each delta.TableCache.
	removals atomic.Uint64

	// orphans lists the children of purged super tables that still have records.
	// Only Apply uses it.
	orphans []ObjectID
}

// newCatalog returns an empty catalog with room for the given number of tables.
func newCatalog(tables int) *Catalog {
	return &Catalog{
		identity: &identity{},
		tables:   make(map[string]*Table, tables),
		byID:     make(map[ObjectID]*Table, tables),
		stables:  make(map[string]*Stable),
		ordered:  make(map[ObjectID]*tableList),
		trash:    make(map[ObjectID]*Trashed),
	}
}

// Hidden reports whether t is a child of a super table that was dropped.
func (t *Table) Hidden() bool { return t.Stable != nil && t.Stable.dropped.Load() }

// visible returns t, or nil if t is nil or hidden.
func visible(t *Table) *Table {
	if t == nil || t.Hidden() {
		return nil
	}
	return t
}

// Table returns the visible table with the given name, or nil.
func (c *Catalog) Table(name string) *Table {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return visible(c.tables[name])
}

// TableByID returns the visible table with the given ID, or nil.
func (c *Catalog) TableByID(of ObjectID) *Table {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return visible(c.byID[of])
}

// Stored returns the table with an id, even if it is hidden or in the trash. It returns nil if there is none.
func (c *Catalog) Stored(of ObjectID) *Table {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if t := c.trash[of]; t != nil {
		return t.Table
	}
	if t := c.byID[of]; t != nil && !t.orphanLocked() {
		return t
	}
	return nil
}

func (t *Table) orphanLocked() bool { return t.Stable != nil && t.Stable.purged }

// AllStored yields all tables, including those that are hidden or in the trash.
// It takes no lock, so the caller must hold the store's lock.
func (c *Catalog) AllStored(yield func(*Table) bool) {
	for _, list := range c.ordered { // has no orphans, and causes fewer cache misses than byID
		for _, s := range list.segments {
			for _, t := range s.tables {
				if !yield(t) {
					return
				}
			}
		}
	}
	for _, t := range c.trash {
		if t.Table != nil && !yield(t.Table) {
			return
		}
	}
}

// Stable returns the visible super table with the given name, or nil.
func (c *Catalog) Stable(name string) *Stable {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.stables[name]
}

func (c *Catalog) inUseLocked(name string) bool {
	return visible(c.tables[name]) != nil || c.stables[name] != nil
}

// NamesInUse returns how many children of a super table in the trash have a name that is in use again.
func (c *Catalog) NamesInUse(s *Stable) (n int) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, of := range s.unnamed { // the children whose names were taken after the DROP
		if t := c.byID[of]; t != nil && c.inUseLocked(t.Name) {
			n++
		}
	}
	return n
}

// ChildrenOf returns the visible child tables of s, sorted by id.
func (c *Catalog) ChildrenOf(s *Stable) []*Table {
	c.mu.RLock()
	list := slices.DeleteFunc(c.ordered[s.ID].all(), (*Table).Hidden)
	c.mu.RUnlock()
	slices.SortFunc(list, CompareIDs)
	return list
}

// CompareIDs orders tables by ID, which is the order of their creation.
func CompareIDs(a, b *Table) int { return cmp.Compare(a.ID, b.ID) }

// All returns the visible plain and child tables, sorted by ID.
func (c *Catalog) All() []*Table {
	c.mu.RLock()
	list := slices.DeleteFunc(slices.Collect(maps.Values(c.tables)), (*Table).Hidden)
	c.mu.RUnlock()
	slices.SortFunc(list, CompareIDs)
	return list
}

// Stables returns the visible super tables, sorted by name.
func (c *Catalog) Stables() []*Stable {
	c.mu.RLock()
	list := slices.Collect(maps.Values(c.stables))
	c.mu.RUnlock()
	slices.SortFunc(list, func(a, b *Stable) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

// Counts returns the number of tables and of super tables, excluding the trash.
func (c *Catalog) Counts() (tables, stables int) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, s := range c.stables {
		tables += s.Children()
	}
	return tables + c.plain, len(c.stables)
}

// PlainTables returns the number of tables without a super table, excluding the trash.
func (c *Catalog) PlainTables() int {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.plain
}

// RemovalCount changes whenever a table is hidden or replaced, or a DropRecord changes.
func (c *Catalog) RemovalCount() uint64 { return c.removals.Load() }

// HasOrphans reports whether a child of a purged super table still has records. The caller holds the store's lock.
func (c *Catalog) HasOrphans() bool { return len(c.orphans) > 0 }

// StoredChildren returns the children of s, even if s is in the trash. The caller holds the store's lock.
func (c *Catalog) StoredChildren(s *Stable) []*Table {
	return c.ordered[s.ID].all()
}

// Named returns the table with the given name or, if stable is set, the children of that super
// table, sorted by id. The schema is nil if there is no such table or super table.
func (c *Catalog) Named(name string, stable bool) ([]*Table, *Schema) {
	if s := c.Stable(name); s != nil && stable {
		return c.ChildrenOf(s), s.Schema()
	}
	if t := c.Table(name); t != nil && !stable {
		return []*Table{t}, t.Schema()
	}
	return nil, nil
}

// Targets returns the table with a name, or the children of the super table with that name in no
// particular order. The schema is nil if neither exists.
func (c *Catalog) Targets(name string) ([]*Table, *Schema) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if t := visible(c.tables[name]); t != nil {
		return []*Table{t}, t.Schema()
	}
	if s := c.stables[name]; s != nil {
		return c.ordered[s.ID].all(), s.Schema()
	}
	return nil, nil
}

// StablesByID returns all super tables, including those in the trash.
func (c *Catalog) StablesByID() map[ObjectID]*Stable {
	c.mu.RLock()
	defer c.mu.RUnlock()
	all := make(map[ObjectID]*Stable, len(c.stables))
	for _, s := range c.stables {
		all[s.ID] = s
	}
	for of, t := range c.trash {
		if t.Stable != nil {
			all[of] = t.Stable
		}
	}
	return all
}
