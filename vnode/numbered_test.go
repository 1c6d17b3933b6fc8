package vnode

import (
	"errors"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// A numbered statement is executed once, however late it is repeated. That also holds after its
// record was deleted, and in a replay.
func TestNumbered(t *testing.T) {
	v, l := leader(t, testConfig(t.TempDir()))
	stable := func(name string, number, floor uint64) op.CreateStable {
		tags := []col.Column{{Name: "x", Type: col.TypeInt}}
		return op.CreateStable{Name: name, Columns: tableColumns(sensorColumns...), Tags: tags, Numbered: op.Numbered{Number: number, Floor: floor}}
	}
	try := func(cmd op.Op) error {
		t.Helper()
		_, err := v.Write(t.Context(), op.Statement{Op: cmd})
		return err
	}
	gone := func(when string) {
		t.Helper()
		if v.Stable("st") != nil {
			t.Errorf("%s: the super table is back", when)
		}
	}
	write(t, v, op.CreateTable{Name: "plain", Columns: tableColumns(sensorColumns...)})
	for range 2 {
		if err := try(stable("plain", 1, 1)); !errors.Is(err, fault.ErrTableExists) {
			t.Errorf("a name that is taken: got %v", err)
		}
		if err := try(stable("st", 2, 1)); err != nil || v.Stable("st") == nil {
			t.Errorf("created: got %v", err)
		}
	}
	for range 2 {
		if err := try(op.Trash{Stable: true, Name: "st", Numbered: op.Numbered{Number: 3, Floor: 3}}); err != nil {
			t.Errorf("dropped: got %v", err)
		}
	}
	write(t, v, stable("st", 2, 2))
	gone("created late")
	for n := range uint64(4) { // each floor deletes the records of finished statements
		if _, err := checkpoint(v); err != nil {
			t.Fatal(err)
		}
		write(t, v, ifNotExists(stable("other", 4+n, 4+n)))
	}
	if n := countKeys(t, v, catalog.KeyExecuted); n > 3 {
		t.Errorf("got %d records of numbered statements, want at most 3", n)
	}
	write(t, v, stable("st", 2, 2))
	gone("repeated after its record was deleted")

	want := mustDigest(t, v)
	again := openTest(t, testConfig(t.TempDir()), nil)
	for _, from := range []int{0, 0, 3, len(l.Entries) - 2} { // the later replays start on a state that has all entries
		for i := from; i < len(l.Entries); i++ {
			if _, err := again.Apply([]consensus.Entry{l.Entries[i]}); err != nil {
				t.Fatal(err)
			}
		}
		if got := mustDigest(t, again); got != want || again.Stable("st") != nil || again.Stable("other") == nil {
			t.Errorf("replayed from entry %d: got %+v, want %+v", id.Index(from+1), got, want)
		}
	}
}

func ifNotExists(c op.CreateStable) op.CreateStable {
	c.IfNotExists = true
	return c
}
