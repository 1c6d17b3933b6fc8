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
// Apply writes it without the lock.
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
	if t := f.predicted(); t != nil && t.Name == name && f.isCurrent(t) {
		f.last = t
		return t
	}
	return f.lookUp(name)
}

// predicted returns the table that last followed the previous result, or nil.
func (f *Finder) predicted() *Table {
	if f.last == nil {
		return nil
	}
	return f.last.hint.next.Load()
}

// isCurrent reports whether no table was hidden or replaced since a Finder last found t in the index.
func (f *Finder) isCurrent(t *Table) bool { return t.hint.foundAt.Load() == f.catalog.RemovalCount() }

// lookUp finds a table in the index, and records it as the successor of the previous one.
func (f *Finder) lookUp(name string) *Table {
	c := f.catalog
	c.mu.RLock()
	defer c.mu.RUnlock()
	t := visible(c.tables[name])
	if t != nil {
		f.recordLocked(t)
	}
	return t
}

// recordLocked records a visible table as the successor of the previous result.
func (f *Finder) recordLocked(t *Table) {
	if !f.isCurrent(t) {
		t.hint.foundAt.Store(f.catalog.RemovalCount())
	}
	if f.last != nil && f.isCurrent(f.last) {
		f.last.hint.next.Store(t)
	}
	f.last = t
}

// LookupAll sets tables[i] to Lookup(ids[i]). It makes the same predictions as a Finder. It records the
// wrong ones in a second loop, because an atomic store keeps the processor from overlapping cache misses.
func (c Editor) LookupAll(tables []*Table, ids []ObjectID) {
	f, mispredicted := c.Finder(), false
	for i, of := range ids {
		t := f.predicted()
		if t == nil || t.ID != of || !f.isCurrent(t) {
			t, mispredicted = c.Lookup(of), i > 0
		}
		tables[i], f.last = t, t
	}
	if !mispredicted {
		return
	}
	f.last = nil
	for _, t := range tables {
		if t != nil {
			f.recordLocked(t)
		}
	}
}
