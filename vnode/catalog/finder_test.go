package catalog

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/tarbitrator/tarbitrator/vnode/store/kv"
)

// A Finder agrees with Catalog.Table for every handle of a name, from either of two catalogs, and LookupAll
// with Lookup, while tables are created, replaced, dropped and restored.
func TestFinderMatchesTable(t *testing.T) {
	const names = 4
	rng := rand.New(rand.NewPCG(1, 2))
	catalogs := []Editor{{newCatalog(0)}, {newCatalog(0)}}
	stables := []*Stable{{Name: "st", ID: 1}, {Name: "st", ID: 1}}
	for i, s := range stables {
		s.SetSchema(&Schema{})
		catalogs[i].AddStable(s)
	}
	handles := map[string][]*Table{}
	var ids []ObjectID // of all tables so far
	for step := range 3000 {
		which, name := rng.IntN(2), fmt.Sprint("t", rng.IntN(names))
		c, stable := catalogs[which], stables[which]
		switch table, action := c.Table(name), rng.IntN(12); {
		case table == nil && action < 4:
			table = &Table{Name: name, ID: ObjectID(2 + step)}
			table.schema.Store(&Schema{})
			if !stable.IsDropped() {
				table.Stable = stable
			}
			c.PutTable(table)
			handles[name] = append(handles[name], table)
			ids = append(ids, table.ID)
		case action == 0:
			c.AddTrashed(&Trashed{Name: name, Table: table})
		case action == 1:
			c.RemoveTable(table.ID)
		case action == 2:
			clone := table.Clone()
			c.PutTable(clone)
			handles[name] = append(handles[name], clone)
		case action == 4 && !stable.IsDropped():
			c.AddTrashed(&Trashed{Name: stable.Name, Stable: stable})
		case action == 4:
			for _, displaced := range c.AddStable(stable) {
				c.AddTrashed(&Trashed{Name: displaced.Name, Table: displaced})
			}
		}
		if err := c.CheckInvariants(kv.New().Map); err != nil {
			t.Fatalf("step %d: %v", step, err)
		}
		finder := c.Finder()
		for i := range names {
			if rng.IntN(10) == 0 { // mostly in a fixed order
				i = rng.IntN(names)
			}
			name := fmt.Sprint("t", i)
			checkFinder(t, &finder, name, handles[name])
		}
		checkLookupAll(t, c, ids[max(0, len(ids)-2*names):])
		var current []ObjectID
		for _, table := range c.All() {
			current = append(current, table.ID)
		}
		checkLookupAll(t, c, current)
		checkLookupAll(t, c, current) // now predicted
	}
	for _, c := range catalogs {
		c.Unlink()
	}
	for _, list := range handles {
		for _, table := range list {
			if table.successor() != nil {
				t.Fatalf("table %d keeps its successor in memory", table.ID)
			}
		}
	}
}

func checkFinder(t *testing.T, f *Finder, name string, handles []*Table) {
	t.Helper()
	want := f.catalog.Table(name)
	for _, handle := range append([]*Table{nil}, handles...) {
		if got := f.Table(name, handle); got != want {
			t.Fatalf("table %s with handle %p: got %p, want %p", name, handle, got, want)
		}
		if handle != nil && f.catalog.Refresh(handle) != f.catalog.TableByID(handle.ID) {
			t.Fatalf("table %s with handle %p: Refresh differs from TableByID", name, handle)
		}
	}
	if want != nil && f.Table("no such name", want) != want {
		t.Fatalf("table %s: a valid handle did not replace the lookup", name)
	}
}

func checkLookupAll(t *testing.T, c Editor, ids []ObjectID) {
	t.Helper()
	tables := make([]*Table, len(ids))
	c.LookupAll(tables, ids)
	for i, of := range ids {
		want := c.Lookup(of)
		if tables[i] != want {
			t.Fatalf("table %d: got %p, want %p", of, tables[i], want)
		}
		if i > 0 && tables[i-1] != nil && tables[i-1].successor() != want {
			t.Fatalf("table %d was not recorded as a successor", of)
		}
	}
}
