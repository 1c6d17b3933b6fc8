package catalog

import "sync/atomic"

// A Finder looks up the tables of one statement by name. A collector names its tables in the same
// order in every INSERT, so each table records the table that was looked up after it. If that
// prediction is right, a lookup needs neither the catalog's lock nor its index.
//
// A Finder belongs to one goroutine. Any number of them may run concurrently with Apply.
type Finder struct {
	catalog *Catalog
	last    *Table // the previous result that was not nil
}

// finderHint is the part of a Table that Finders share. They write it with Catalog.mu read-locked.
type finderHint struct {
	// next is the table that was last looked up after this one.
	//
	// Invariant: it is nil once this table has left the catalog. Otherwise an idle table could keep
	// an unbounded chain of dropped tables in memory.
	next atomic.Pointer[Table]
	// foundAt is the RemovalCount at which the table was last found in the index. While the count
	// is unchanged, the table is visible and has its name.
	foundAt atomic.Uint64
}

// Finder returns a new Finder.
func (c *Catalog) Finder() Finder { return Finder{catalog: c} }

// Table returns the same result as Catalog.Table.
func (f *Finder) Table(name string) *Table {
	if f.last != nil {
		if t := f.last.hint.next.Load(); t != nil && t.Name == name && f.isCurrent(t) {
			f.last = t
			return t
		}
	}
	return f.lookUp(name)
}

// isCurrent reports whether no table was hidden or replaced since a Finder last found t in the index.
func (f *Finder) isCurrent(t *Table) bool { return t.hint.foundAt.Load() == f.catalog.RemovalCount() }

// lookUp finds a table in the index, and records it as the successor of the previous one.
func (f *Finder) lookUp(name string) *Table {
	c := f.catalog
	c.mu.RLock()
	defer c.mu.RUnlock()
	t := visible(c.tables[name])
	if t == nil {
		return nil
	}
	if !f.isCurrent(t) {
		t.hint.foundAt.Store(c.RemovalCount())
	}
	if f.last != nil && f.isCurrent(f.last) {
		f.last.hint.next.Store(t)
	}
	f.last = t
	return t
}
