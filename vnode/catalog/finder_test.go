package catalog

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

// A Finder agrees with Catalog.Table, and LookupAll with Lookup, while tables are created, replaced,
// dropped and restored. They leave no link in a table that has left the catalog.
func TestFinderMatchesTable(t *testing.T) {
	const names = 6
	rng := rand.New(rand.NewPCG(1, 2))
	c := Editor{newCatalog(0)}
	stable := &Stable{Name: "st", ID: 1}
	stable.SetSchema(&Schema{})
	c.AddStable(stable)
	var removed []*Table
	var ids []ObjectID // of all tables so far
	drop := func(table *Table) {
		c.AddTrashed(&Trashed{Name: table.Name, Table: table})
		removed = append(removed, table)
	}
	finder := c.Finder()
	for step := range 5000 {
		name := fmt.Sprint("t", rng.IntN(names))
		switch table, action := c.Table(name), rng.IntN(40); {
		case table == nil && action < 8:
			table = &Table{Name: name, ID: ObjectID(2 + step)}
			if !stable.IsDropped() {
				table.Stable = stable
			}
			c.PutTable(table)
			ids = append(ids, table.ID)
		case action == 0:
			drop(table)
		case action == 1:
			c.PutTable(table.Clone())
			removed = append(removed, table)
		case action == 8 && !stable.IsDropped():
			c.AddTrashed(&Trashed{Name: stable.Name, Stable: stable})
		case action == 8:
			for _, displaced := range c.AddStable(stable) {
				drop(displaced)
			}
		}
		if rng.IntN(10) > 0 { // mostly in a fixed order
			name = fmt.Sprint("t", step%names)
		}
		if got, want := finder.Table(name), c.Table(name); got != want {
			t.Fatalf("step %d, table %s: got %p, want %p", step, name, got, want)
		}
		if step%7 == 0 {
			checkLookupAll(t, c, ids[max(0, len(ids)-2*names):])
		}
	}
	for _, table := range removed {
		if table.hint.next.Load() != nil {
			t.Fatalf("removed table %d keeps its successor in memory", table.ID)
		}
	}
}

func checkLookupAll(t *testing.T, c Editor, ids []ObjectID) {
	t.Helper()
	tables := make([]*Table, len(ids))
	c.LookupAll(tables, ids)
	for i, of := range ids {
		if want := c.Lookup(of); tables[i] != want {
			t.Fatalf("table %d: got %p, want %p", of, tables[i], want)
		}
	}
}
