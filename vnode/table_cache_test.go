package vnode

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// The reference batch uses no shared TableCache, and sets Skips to disable the fast path.
func TestTableCacheDoesNotChangeBatches(t *testing.T) {
	a, b := newSites(t)
	a.run(createPumps, CreateTable{Name: "d", Columns: createPumps.Columns})
	a.must(exchange(a, b))
	random := rand.New(rand.NewPCG(1, 1))
	var cache TableCache
	for round := range 200 {
		after := id.Index(len(a.log.entries))
		for range 3 {
			in := insertInto("d", 1, 1, 1)
			for _, n := range random.Perm(6)[:4] {
				rows := pump([]float64{1, 1, 1, 2, 2, 2}[:3+3*(random.IntN(5)/4)]...).Tables[0]
				rows.Table = fmt.Sprint("p", n)
				in.Tables = append(in.Tables, rows)
			}
			switch a.run(in); random.IntN(25) {
			case 0:
				a.run(Trash{Name: in.Tables[1].Table})
			case 1:
				a.run(Trash{Name: "st", Stable: true, Grace: Grace{1, 2}}, createPumps)
			case 2:
				a.run(renamePumps("v", "w"), renamePumps("w", "v"))
			case 3:
				a.run(SetTags{in.Tables[1].Table, []string{"x"}, ints(5)})
			}
		}
		to := a.sink(b)
		to.Applied, to.Describe = []id.Index{after + id.Index(random.IntN(2)), after, after}[:1+round/10%3], random.IntN(8) == 0
		to.VgroupOf = func(name string) int { return int(name[len(name)-1]) % len(to.Applied) }
		uncached := to
		to.Cache, uncached.Skips = &cache, func(string, id.Index) bool { return false }
		got, err := Extract(a, after, a.log.entries[after:], to)
		a.must(err)
		if want, err := Extract(a, after, a.log.entries[after:], uncached); err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("round %d: got %v, want %v, %v", round, got, want, err)
		}
	}
}

// FuzzSingleRow checks that the fast paths interpret a block as the general path does.
func FuzzSingleRow(f *testing.F) {
	columns := []sql.Column{{Name: "n", Type: sql.TypeInt}, {Name: "v", Type: sql.TypeDouble}, {Name: "s", Type: sql.TypeVarchar, Length: 2}}
	for _, text := range []string{"\x02ab", "\x03abc", "\x01ab", "\x02a", ""} {
		f.Add(append([]byte{plainRow, 1, 9, 7, 1, 5}, text...))
	}
	f.Fuzz(func(t *testing.T, block []byte) {
		head := blockHeader{hasRowVersions: true, timesBytes: 1} // left over from an earlier block
		want, wrong := parseBlockHeader(block)
		if err := head.parse(block); (err == nil) != (wrong == nil) || !reflect.DeepEqual(head, want) {
			t.Fatalf("got %+v, %v, want %+v, %v", head, err, want, wrong)
		}
		if wrong != nil || block[0] != plainRow {
			return
		}
		var rows sql.Rows
		for _, c := range columns {
			rows.Columns = append(rows.Columns, sql.Values{Column: c})
		}
		err := decodeOneRow(&rows, nil, &head, columns, project([]int{0, 1, 2}, 3))
		for i := 0; i < len(columns) && err == nil; i++ {
			_, err = columns[i].CheckValues(&rows.Columns[i], 0, 1)
		}
		if got := validPlainRow(head.body, columns); got != (err == nil) {
			t.Errorf("fits: got %v of %+v, %v", got, rows, err)
		}
	})
}
