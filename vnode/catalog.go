package vnode

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
)

// catalog holds the tables of a vgroup in memory. Only Apply modifies it, so Apply may read it
// without the lock. The tables that it points to are modified only through atomics.
//
// The children of a super table in the trash stay in the maps and are skipped by
// lookups, so that DROP and UNDROP of a super table do not visit them.
type catalog struct {
	mu       sync.RWMutex
	tables   map[string]*Table                // a visible table takes precedence over a hidden child
	byID     map[objectID]*Table              // all tables that are not in the trash themselves
	children map[objectID]map[objectID]*Table // the same, by super table
	plain    int                              // the number of plain tables in byID
	stables  map[string]*Stable               // excludes those in the trash
	trash    map[objectID]*Trashed
	// removals changes whenever a table is hidden or replaced. See TableCache.
	removals atomic.Uint64

	// orphans holds sets of children of purged super tables that still have records.
	// Only Apply uses it, and only the keys.
	orphans []map[objectID]*Table
}

func newCatalog() *catalog {
	return &catalog{
		tables:   make(map[string]*Table),
		byID:     make(map[objectID]*Table),
		stables:  make(map[string]*Stable),
		children: make(map[objectID]map[objectID]*Table),
		trash:    make(map[objectID]*Trashed),
	}
}

// hidden reports whether t is a child of a super table that was dropped.
func (t *Table) hidden() bool { return t.Stable != nil && t.Stable.dropped.Load() }

// visible returns t, or nil if t is nil or hidden.
func visible(t *Table) *Table {
	if t == nil || t.hidden() {
		return nil
	}
	return t
}

func (c *catalog) table(name string) *Table {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return visible(c.tables[name])
}

func (c *catalog) tableOf(of objectID) *Table {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return visible(c.byID[of])
}

// stored returns the table with an id, even if it is hidden or in the trash. It returns nil if there is none.
func (c *catalog) stored(of objectID) *Table {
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

// storedLocked yields all tables, including those that are hidden or in the trash.
func (c *catalog) storedLocked(yield func(*Table) bool) {
	for _, t := range c.byID {
		if !t.orphanLocked() && !yield(t) {
			return
		}
	}
	for _, t := range c.trash {
		if t.Table != nil && !yield(t.Table) {
			return
		}
	}
}

func (c *catalog) stable(name string) *Stable {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.stables[name]
}

// addStable adds a new super table, or restores one from the trash. It returns the children whose
// names are now in use, sorted by id. The caller moves them to the trash.
func (c catalogEditor) addStable(s *Stable) (displaced []*Table) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.trash, s.id)
	c.stables[s.Name] = s
	c.claimLocked(s.Name)
	for _, of := range s.unnamed {
		switch t := c.children[s.id][of]; {
		case t == nil:
		case c.inUseLocked(t.Name):
			displaced = append(displaced, t)
		default:
			c.claimLocked(t.Name)
			c.tables[t.Name] = t
		}
	}
	s.unnamed = nil
	s.dropped.Store(false)
	slices.SortFunc(displaced, byObject)
	return displaced
}

func (c *catalog) inUseLocked(name string) bool {
	return visible(c.tables[name]) != nil || c.stables[name] != nil
}

// NamesInUse returns how many children of a super table in the trash have a name that is in use again.
func (c *catalog) NamesInUse(s *Stable) (n int) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, of := range s.unnamed {
		if t := c.children[s.id][of]; t != nil && c.inUseLocked(t.Name) {
			n++
		}
	}
	return n
}

// claimLocked removes a name from the hidden child that holds it, if any.
func (c *catalog) claimLocked(name string) {
	if t := c.tables[name]; t != nil && t.hidden() {
		delete(c.tables, name)
		t.Stable.unnamed = append(t.Stable.unnamed, t.id)
	}
}

// putTable adds a table, replaces the table with the same id, or restores it from the trash.
func (c catalogEditor) putTable(t *Table) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.trash, t.id)
	c.removeLocked(t.id)
	c.byID[t.id] = t
	if t.hidden() && (c.tables[t.Name] != nil || c.stables[t.Name] != nil) {
		t.Stable.unnamed = append(t.Stable.unnamed, t.id)
	} else {
		c.claimLocked(t.Name)
		c.tables[t.Name] = t
	}
	if t.Stable == nil {
		c.plain++
		return
	}
	if c.children[t.Stable.id] == nil {
		c.children[t.Stable.id] = make(map[objectID]*Table)
	}
	c.children[t.Stable.id][t.id] = t
	t.Stable.children.Add(1)
}

// removeLocked undoes putTable, if the catalog has the table.
func (c *catalog) removeLocked(of objectID) {
	t := c.byID[of]
	if t == nil {
		return
	}
	c.removals.Add(1)
	if delete(c.byID, of); c.tables[t.Name] == t {
		delete(c.tables, t.Name)
	}
	if t.Stable == nil {
		c.plain--
		return
	}
	delete(c.children[t.Stable.id], of)
	t.Stable.children.Add(-1)
}

// childrenOf returns the visible child tables of s, sorted by id.
func (c *catalog) childrenOf(s *Stable) []*Table {
	c.mu.RLock()
	list := slices.DeleteFunc(slices.Collect(maps.Values(c.children[s.id])), (*Table).hidden)
	c.mu.RUnlock()
	slices.SortFunc(list, byObject)
	return list
}

func byObject(a, b *Table) int { return cmp.Compare(a.id, b.id) }

func (c *catalog) all() []*Table {
	c.mu.RLock()
	list := slices.DeleteFunc(slices.Collect(maps.Values(c.tables)), (*Table).hidden)
	c.mu.RUnlock()
	slices.SortFunc(list, byObject)
	return list
}

// Table returns the table with the given name, or nil. It reads this replica's applied state;
// call Read first if the result must be up to date.
func (v *Vnode) Table(name string) *Table { return v.current.Load().catalog.table(name) }

// Stable returns the super table with the given name, or nil.
func (v *Vnode) Stable(name string) *Stable { return v.current.Load().catalog.stable(name) }

// Tables returns all plain and child tables, sorted by name.
func (v *Vnode) Tables() []*Table {
	list := v.current.Load().catalog.all()
	slices.SortFunc(list, func(a, b *Table) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

// Children returns the child tables of s, sorted by name.
func (v *Vnode) Children(s *Stable) []*Table {
	list := v.current.Load().catalog.childrenOf(s)
	slices.SortFunc(list, func(a, b *Table) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

// Stables returns all super tables, sorted by name.
func (c *catalog) Stables() []*Stable {
	c.mu.RLock()
	list := slices.Collect(maps.Values(c.stables))
	c.mu.RUnlock()
	slices.SortFunc(list, func(a, b *Stable) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

// Counts returns the number of tables and of super tables, excluding the trash.
func (c *catalog) Counts() (tables, stables int) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, s := range c.stables {
		tables += s.Children()
	}
	return tables + c.plain, len(c.stables)
}

// catalogEditor is a Catalog with the methods that change it. Only Apply uses one.
type catalogEditor struct{ *catalog }

// lookup is like tableOf, but takes no lock, because no other goroutine changes the catalog.
func (c catalogEditor) lookup(of objectID) *Table { return visible(c.byID[of]) }

// trashedByID returns the trash entry of a table or super table, or nil.
func (c catalogEditor) trashedByID(of objectID) *Trashed { return c.trash[of] }

// noteRemoval advances removalCount, which invalidates the caches of tables.
func (c catalogEditor) noteRemoval() { c.removals.Add(1) }

// removalCount changes whenever a table is hidden or replaced, or a drop record changes.
func (c *catalog) removalCount() uint64 { return c.removals.Load() }

// stableItems lists the super tables, live or in the trash. The caller holds the store's lock.
func (c *catalog) stableItems() (list []item) {
	for of, s := range c.stablesByID() {
		list = append(list, item{stable: s, schema: s.Schema(), under: c.trash[of]})
	}
	return list
}

// hasOrphans reports whether a child of a purged super table still has records. The caller holds the store's lock.
func (c *catalog) hasOrphans() bool {
	return slices.ContainsFunc(c.orphans, func(set map[objectID]*Table) bool { return len(set) > 0 })
}

// storedChildren returns the children of s, even if s is in the trash. The caller holds the store's lock.
func (c *catalog) storedChildren(s *Stable) []*Table {
	return slices.Collect(maps.Values(c.children[s.id]))
}

// NamesInUse returns how many children of a super table in the trash have a name that is in use again.
func (v *Vnode) NamesInUse(s *Stable) (n int) { return v.current.Load().catalog.NamesInUse(s) }

// Stables returns all super tables, sorted by name.
func (v *Vnode) Stables() []*Stable { return v.current.Load().catalog.Stables() }

// Counts returns the number of tables and of super tables, excluding the trash.
func (v *Vnode) Counts() (tables, stables int) { return v.current.Load().catalog.Counts() }
