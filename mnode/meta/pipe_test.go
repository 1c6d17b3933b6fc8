package meta

import (
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func FuzzDatabaseList(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(false, "hall,east", "plant")
	f.Add(false, "*", "*x")
	f.Add(true, "log", ",")
	f.Fuzz(func(t *testing.T, all bool, a, b string) {
		want := Pipe{All: all, Databases: []string{a, b}}
		got := ParseDatabaseList(want.DatabaseList())
		if CheckDatabaseName(a) != nil || CheckDatabaseName(b) != nil {
			return
		}
		if got.All != all || !slices.Equal(got.Databases, want.Databases) {
			t.Errorf("%q was read as %v, %q", want.DatabaseList(), got.All, got.Databases)
		}
	})
}
