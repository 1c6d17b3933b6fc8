package catalog

import "hash/maphash"

// A lookup by name takes the catalog's lock and several cache misses. A writer therefore looks a table up
// once, and then passes the result along with the name, as a handle. A collector's series keeps its handle
// between requests. An INSERT has only names, but usually in the order of the previous one, so each table
// also records the table that was looked up after it (Table.next).
//
// One rule validates both: a table is current while it is visible and in this catalog's index of names. A
// table leaves the index when it is dropped, or replaced by a clone as for SET TAG. A table of another
// vgroup, or from before a snapshot was installed, is in another index. Its schema is read at each use.
//
// Invariants:
//
//   - t.indexedIn is c.identity if and only if c.tables[t.Name] is t.
//   - t.next is nil while t is in no index. Otherwise a handle could keep an unbounded chain of dropped
//     tables in memory. Finders write it with Catalog.mu read-locked, and Apply without the lock.

// An identity distinguishes a catalog from all others, without keeping it in memory.
type identity struct{ _ byte } // values of size zero may share an address

// indexLocked gives t its name, which must be free or belong to a hidden child.
func (c *Catalog) indexLocked(t *Table) {
	c.freeNameLocked(t.Name)
	c.tables[t.Name] = t
	t.indexedIn.Store(c.identity)
}

// unindexLocked undoes indexLocked, if t has its name.
func (c *Catalog) unindexLocked(t *Table) {
	if c.tables[t.Name] == t {
		t.indexedIn.Store(nil)
		t.next.Store(nil)
		delete(c.tables, t.Name)
	}
}

// IsIndexed reports whether t is in a catalog's index of names. It may run concurrently with Apply.
func (t *Table) IsIndexed() bool { return t.indexedIn.Load() != nil }

// isCurrent reports whether t, which may be nil, is the result of Table for its name.
func (c *Catalog) isCurrent(t *Table) bool {
	return t != nil && t.indexedIn.Load() == c.identity && !t.Hidden()
}

// Refresh returns the same result as TableByID for the ID of t. If t is current, that takes no lock and no lookup.
func (c *Catalog) Refresh(t *Table) *Table {
	if c.isCurrent(t) {
		return t
	}
	return c.TableByID(t.ID)
}

// Unlink keeps the handles of a catalog that is no longer used from holding its other tables in memory.
func (c *Catalog) Unlink() {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, t := range c.tables {
		t.next.Store(nil)
	}
}

// nameSeed is random, so that a client cannot choose names whose hashes collide.
var nameSeed = maphash.MakeSeed()

// HashName returns the hash of a table's name, which is valid only in this process. handle is as for Finder.Table.
// It saves the cache miss of reading the name.
func HashName(name string, handle *Table) uint32 {
	if handle != nil && handle.nameHash != 0 {
		return handle.nameHash
	}
	return uint32(maphash.String(nameSeed, name))
}

// A Finder looks up the tables of one statement. It belongs to one goroutine. Any number of them may run
// concurrently with Apply.
type Finder struct {
	catalog *Catalog
	last    *Table // the previous result that was not nil
}

// Finder returns a new Finder.
func (c *Catalog) Finder() Finder { return Finder{catalog: c} }

// Table returns the same result as Catalog.Table. handle is nil, or an earlier result of any catalog
// for the same name.
func (f *Finder) Table(name string, handle *Table) *Table {
	if !f.catalog.isCurrent(handle) {
		return f.lookUp(name)
	}
	f.last = handle
	return handle
}

// lookUp tries the predicted table, and then the index.
func (f *Finder) lookUp(name string) *Table {
	c := f.catalog
	if t := f.last.successor(); c.isCurrent(t) && t.Name == name {
		f.last = t
		return t
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	t := visible(c.tables[name])
	if t != nil {
		c.linkLocked(f.last, t)
		f.last = t
	}
	return t
}

// successor returns the table that last followed t, or nil. t may be nil.
func (t *Table) successor() *Table {
	if t == nil {
		return nil
	}
	return t.next.Load()
}

func (c *Catalog) linkLocked(previous, next *Table) {
	if c.isCurrent(previous) {
		previous.next.Store(next)
	}
}

// maxCorrections limits the predictions that one LookupAll replaces. If the order changes with every statement, they are
// of no use, and each costs as much as a lookup.
const maxCorrections = 64

// LookupAll sets tables[i] to Lookup(ids[i]). It follows the predictions up to the first wrong one. The
// remaining steps have a loop each, so that the processor overlaps their cache misses.
func (c Editor) LookupAll(tables []*Table, ids []ObjectID) {
	if len(ids) == 0 {
		return
	}
	tables[0] = c.Lookup(ids[0])
	found := 1
	for ; found < len(ids); found++ {
		t := tables[found-1]
		if ids[found] != ids[found-1] {
			t = t.successor()
		}
		if !c.isCurrent(t) || t.ID != ids[found] {
			break
		}
		tables[found] = t
	}

	for i := found; i < len(ids); i++ {
		tables[i] = c.byID[ids[i]]
	}
	for i := found; i < len(ids); i++ {
		tables[i] = visible(tables[i])
	}
	for i := found; i < len(ids); i++ {
		previous := tables[i-1]
		if previous != tables[i] && (i-found < maxCorrections || previous.successor() == nil) {
			c.linkLocked(previous, tables[i])
		}
	}
}
