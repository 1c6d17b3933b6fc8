package catalog

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
)

// This file has every change of the in-memory catalog. After loading (object.go), only the goroutine
// that applies the log (Apply, in vnode/apply) makes changes. It holds the store's lock, and also writes
// the matching key-value records to the store. The methods take Catalog.mu to exclude readers.
//
// Invariant: a name belongs to at most one visible table or super table. The children of a super table
// in the trash are hidden, and other tables may take their names.
//
// For example, super table s is dropped, and a new table takes the name of its child t. The child
// leaves the name index (Catalog.tables), and is listed in s.unnamed. UNDROP of s gives each listed
// child its name back if that is free. Otherwise the child is displaced: it goes to the trash itself.

// Editor is a Catalog with the methods that change it. Once the catalog is loaded, only Apply uses one.
type Editor struct{ *Catalog }

// Lookup is like TableByID, but takes no lock, because no other goroutine changes the catalog.
func (c Editor) Lookup(of ObjectID) *Table { return visible(c.byID[of]) }

// TrashedByID returns the trash entry of a table or super table, or nil.
func (c Editor) TrashedByID(of ObjectID) *Trashed { return c.trash[of] }

// InvalidateCaches advances RemovalCount, which invalidates the caches of tables.
func (c Editor) InvalidateCaches() { c.removals.Add(1) }

// AddStable adds a new super table, or restores one from the trash. It returns the children whose
// names are now in use, sorted by id. The caller moves them to the trash.
func (c Editor) AddStable(s *Stable) (displaced []*Table) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.trash, s.ID)
	c.stables[s.Name] = s
	c.freeNameLocked(s.Name)
	for _, of := range s.unnamed {
		switch t := c.byID[of]; {
		case t == nil:
		case c.inUseLocked(t.Name):
			displaced = append(displaced, t)
		default:
			c.indexLocked(t)
		}
	}
	s.unnamed = nil
	s.dropped.Store(false)
	slices.SortFunc(displaced, CompareIDs)
	return displaced
}

// PutTable adds a table, replaces the table with the same id, or restores it from the trash.
func (c Editor) PutTable(t *Table) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.trash, t.ID)
	c.tagHistory.record(c.byID[t.ID], t)
	c.removeLocked(t.ID)
	c.byID[t.ID] = t
	if c.ordered[t.StableID()] == nil {
		c.ordered[t.StableID()] = newTableList()
	}
	c.ordered[t.StableID()].insert(t)
	if t.Hidden() && (c.tables[t.Name] != nil || c.stables[t.Name] != nil) {
		t.Stable.unnamed = append(t.Stable.unnamed, t.ID)
	} else {
		c.indexLocked(t)
	}
	if t.Stable == nil {
		c.plain++
		return
	}
	t.Stable.children.Add(1)
}

// RemoveTable removes a visible table permanently.
func (c Editor) RemoveTable(of ObjectID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.removeLocked(of)
}

// freeNameLocked removes a name from the hidden child that holds it, if any.
func (c *Catalog) freeNameLocked(name string) {
	if t := c.tables[name]; t != nil && t.Hidden() {
		c.unindexLocked(t)
		t.Stable.unnamed = append(t.Stable.unnamed, t.ID)
	}
}

// removeLocked undoes PutTable, if the catalog has the table.
func (c *Catalog) removeLocked(of ObjectID) {
	t := c.byID[of]
	if t == nil {
		return
	}
	c.removals.Add(1)
	delete(c.byID, of)
	c.unindexLocked(t)
	if list := c.ordered[t.StableID()]; list != nil { // an orphan is in no list
		list.remove(t)
	}
	if t.Stable == nil {
		c.plain--
		return
	}
	t.Stable.children.Add(-1)
}

// AddObject adds the table or super table of a record to the catalog and returns it. parent is
// the super table of a child.
func (c Editor) AddObject(of ObjectID, o *Object, parent *Stable) (s *Stable, t *Table) {
	if o.Kind == ObjectStable {
		s = NewStable(of, o)
	} else {
		t = NewTable(of, o, parent)
	}
	switch {
	case o.Trashed != nil:
		o.Trashed.Stable, o.Trashed.Table = s, t
		c.AddTrashed(o.Trashed)
	case s != nil:
		c.AddStable(s)
	default:
		c.PutTable(t)
	}
	return s, t
}

// AddTrashed moves a table or super table into the trash, and releases its name.
func (c Editor) AddTrashed(t *Trashed) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.trash[t.ID()] = t
	c.removals.Add(1)
	if t.Table != nil {
		c.removeLocked(t.Table.ID)
		return
	}
	t.Stable.dropped.Store(true)
	if c.stables[t.Name] == t.Stable {
		delete(c.stables, t.Name)
	}
}

// Purge removes a table or super table from the trash. A super table's children become orphans:
// invisible tables that keep their records until TakeOrphans returns them for deletion.
func (c Editor) Purge(t *Trashed) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if delete(c.trash, t.ID()); t.Stable == nil {
		return
	}
	t.Stable.purged = true
	for _, child := range c.ordered[t.Stable.ID].all() {
		c.orphans = append(c.orphans, child.ID)
	}
	delete(c.ordered, t.Stable.ID)
	for of, child := range c.trash {
		if child.Table != nil && child.Table.Stable == t.Stable {
			delete(c.trash, of)
			c.orphans = append(c.orphans, of)
		}
	}
}

// TakeOrphans removes up to n orphans from the catalog and returns their ids. The order may
// differ among replicas, which is harmless: nothing reads the records of an orphan.
func (c Editor) TakeOrphans(n int) (taken []ObjectID) {
	if len(c.orphans) <= n {
		taken, c.orphans = c.orphans, nil
	} else {
		taken, c.orphans = c.orphans[:n:n], c.orphans[n:]
	}
	for _, of := range taken {
		c.mu.Lock()
		c.removeLocked(of)
		c.mu.Unlock()
	}
	return taken
}

// InitNewestWrite initializes Table.NewestWrite for all tables of a newly loaded catalog.
func (c Editor) InitNewestWrite(newest hlc.Timestamp) {
	for t := range c.AllStored {
		t.NewestWrite = newest
	}
}
