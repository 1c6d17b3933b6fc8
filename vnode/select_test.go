package vnode

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// checkListings compares the ordered lists of tables with the model, and checks the tag index.
func (g *generator) checkListings(v *Vnode) {
	g.t.Helper()
	all := slices.Sorted(maps.Keys(g.tables))
	for i, from := range append([]string{""}, all...) {
		if got, want := namesOfTables(slices.Collect(v.TablesFrom(from))), all[max(0, i-1):]; !slices.Equal(got, want) {
			g.t.Fatalf("tables from %q: got %v, want %v", from, got, want)
		}
	}
	for name, want := range g.stables {
		if got := namesOfTables(slices.Collect(v.SelectChildren(v.Stable(name), catalog.Selection{}))); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
			g.t.Fatalf("children of %s: got %v, want %v", name, got, want)
		}
	}
	checkTagIndex(g.t, v)
}

// BenchmarkLargeCatalog measures 100,000 tables with ten tags like those of TSBS.
func BenchmarkLargeCatalog(b *testing.B) {
	const tables = 100_000
	cfg := testConfig(b.TempDir())
	v, _ := leader(b, cfg)
	write(b, v, stableWithTags(10))
	host := func(i int) col.Value { return col.Value{Type: col.TypeVarchar, Text: fmt.Sprint("host_", i%tables)} }
	for first := 0; first < tables; first += 1000 {
		var cmd op.Insert
		for i := first; i < first+1000; i++ {
			cmd.Tables = append(cmd.Tables, insertUsing(host(i).Text, append(textTags(9, 6), host(i))).Tables...)
		}
		write(b, v, cmd)
	}
	must(b, v.Close())
	b.Run("open", func(b *testing.B) {
		before := liveHeap()
		for b.Loop() {
			must(b, openTest(b, cfg, nil).Close()) // the cleanup function keeps the catalog reachable
		}
		b.ReportMetric(float64(liveHeap()-before)/float64(b.N*tables), "heap-B/table")
	})
	v = openTest(b, cfg, nil)
	b.Run("one by tag", func(b *testing.B) {
		for i := 0; b.Loop(); i++ {
			selectByTag(v, v.Stable("s"), "t9", host(i))
		}
	})
}
