package catalog

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file lists the invariants that hold between two log entries. Those that compare several states,
// such as the independence of a merge from its order, are checked by the tests of their files and by test/sim/pipes.

// CheckInvariants returns an error for the first invariant that c or its records violate. Only tests and
// simulators call it. The caller holds the store's lock.
func (c *Catalog) CheckInvariants(records store.Records) error {
	return cmp.Or(c.checkNames(), c.checkHandles(), c.checkLists(), c.checkIDs(), c.checkHolds(records))
}

// checkNames checks that a name belongs to at most one visible table or super table, which lookups find.
func (c *Catalog) checkNames() error {
	for _, t := range c.byID {
		if !t.Hidden() && (c.tables[t.Name] != t || c.stables[t.Name] != nil) {
			return fmt.Errorf("table %d is visible, but does not own its name %s", t.ID, t.Name)
		}
	}

	for name, t := range c.tables {
		if t.Name != name || c.byID[t.ID] != t {
			return fmt.Errorf("name %s leads to table %d, which is dropped, replaced or named otherwise", name, t.ID)
		}
	}
	return nil
}

// checkHandles checks that exactly the tables in the index of names are valid handles, and that no other has a successor.
func (c *Catalog) checkHandles() error {
	for t := range c.AllStored {
		indexed := c.tables[t.Name] == t
		switch {
		case indexed != (t.indexedIn.Load() == c.identity):
			return fmt.Errorf("table %d: indexedIn contradicts the index of names", t.ID)
		case !indexed && t.successor() != nil:
			return fmt.Errorf("table %d is in no index, but has a successor", t.ID)
		}
	}
	return nil
}

// checkLists checks that each table, except orphans and the trash, is in the list of its super table.
func (c *Catalog) checkLists() error {
	listed := 0
	for parent, list := range c.ordered {
		if err := list.check(); err != nil {
			return fmt.Errorf("list of super table %d: %w", parent, err)
		}
		for _, t := range list.all() {
			if c.byID[t.ID] != t || t.StableID() != parent {
				return fmt.Errorf("table %d does not belong in the list of super table %d", t.ID, parent)
			}
			listed++
		}
	}

	want := 0
	for _, t := range c.byID {
		if !t.orphanLocked() {
			want++
		}
	}
	if listed != want {
		return fmt.Errorf("%d of %d tables are listed", listed, want)
	}
	return nil
}

// check checks that the segments cover all keys, and that the tables are sorted within and across them.
func (l *tableList) check() error {
	if len(l.segments) == 0 || l.segments[0].start != (sortKey{}) {
		return errors.New("no segment starts at the zero key")
	}

	var previous sortKey
	for i, s := range l.segments {
		if i > 0 && !previous.less(s.start) {
			return fmt.Errorf("segment %d overlaps its predecessor", i)
		}
		for _, t := range s.tables {
			if t.sortKey().less(s.start) || !previous.less(t.sortKey()) {
				return fmt.Errorf("table %s is out of order", t.Name)
			}
			previous = t.sortKey()
		}
	}
	return nil
}

// checkIDs checks that no object ID is in use twice, and that dropped columns keep their IDs.
func (c *Catalog) checkIDs() error {
	for of := range c.trash {
		if c.byID[of] != nil {
			return fmt.Errorf("table %d is both live and in the trash", of)
		}
	}

	for _, it := range c.Items() {
		if it.Table != nil && it.Stable != nil {
			continue // a child has the schema of its super table
		}
		for i := range it.Schema.Columns {
			if got := it.Schema.Columns[i].ID; int(got) != i+1 {
				return fmt.Errorf("column %d of table %d has ID %d", i+1, it.ID(), got)
			}
		}
	}
	return nil
}

// checkHolds checks that every Hold has a Deletion. Otherwise its rows would stay on disk.
func (c *Catalog) checkHolds(records store.Records) error {
	// The records do not show whether the pass of a split is complete, so vgroups with a split are not checked.
	if !HasRecords(records, KeyHolds) || HasRecords(records, KeySplit) {
		return nil
	}

	for t := range c.AllStored {
		for _, series := range AppendSeries(nil, records, t.ID) {
			for _, hold := range HoldsOf(records, series).Held {
				if _, ok := FindDeletion(records, hold.Deletion(t)); !ok {
					return fmt.Errorf("hold %d of table %s has no deletion", hold.ID, t.Name)
				}
			}
		}
	}
	return nil
}
