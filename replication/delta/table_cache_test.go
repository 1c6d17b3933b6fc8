package delta_test

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// The reference batch uses no shared delta.TableCache, and sets Skips to disable the fast path.
func TestTableCacheDoesNotChangeBatches(t *testing.T) {
	a, b := replica.NewSites(t, vnode.Config{})
	a.Exec(vtest.CreatePumps, op.CreateTable{Name: "d", Columns: vtest.CreatePumps.Columns})
	a.Must(vtest.Exchange(a, b))
	random := rand.New(rand.NewPCG(1, 1))
	var cache delta.TableCache
	for round := range 200 {
		after := id.Index(len(a.Log.Entries))
		for range 3 {
			in := vtest.InsertInto("d", 1, 1, 1)
			for _, n := range random.Perm(6)[:4] {
				rows := vtest.Pump([]float64{1, 1, 1, 2, 2, 2}[:3+3*(random.IntN(5)/4)]...).Tables[0]
				rows.Table = fmt.Sprint("p", n)
				in.Tables = append(in.Tables, rows)
			}
			switch a.Exec(in); random.IntN(25) {
			case 0:
				a.Exec(op.Trash{Name: in.Tables[1].Table})
			case 1:
				a.Exec(op.Trash{Name: "st", Stable: true, Grace: catalog.Grace{Dropped: 1, Until: 2}}, vtest.CreatePumps)
			case 2:
				a.Exec(vtest.RenamePumps("v", "w"), vtest.RenamePumps("w", "v"))
			case 3:
				a.Exec(op.SetTags{Table: in.Tables[1].Table, Names: []string{"x"}, Tags: vtest.Ints(5)})
			}
		}
		to := a.Sink(b)
		to.Applied, to.Describe = []id.Index{after + id.Index(random.IntN(2)), after, after}[:1+round/10%3], random.IntN(8) == 0
		to.VgroupOf = func(name string) int { return int(name[len(name)-1]) % len(to.Applied) }
		uncached := to
		to.Cache, uncached.Skips = &cache, func(string, id.Index) bool { return false }
		got, err := delta.Extract(a, after, a.Log.Entries[after:], to)
		a.Must(err)
		if want, err := delta.Extract(a, after, a.Log.Entries[after:], uncached); err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("round %d: got %v, want %v, %v", round, got, want, err)
		}
	}
}
