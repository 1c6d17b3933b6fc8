package sql

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// Expansion ends within its limits, whatever two views say about each other, and leaves no view unexpanded.
func FuzzExpandViews(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("SELECT * FROM b UNION SELECT * FROM d.b")
	f.Add("SELECT * FROM (SELECT x FROM a)")
	f.Add("SELECT t.ts FROM t JOIN b ON t.ts = b.ts")
	f.Fuzz(func(t *testing.T, text string) {
		views := map[TableName]string{{Database: "d", Name: "a"}: text, {Database: "d", Name: "b"}: "SELECT ts FROM t"}
		parsed, err := Parse("SELECT * FROM d.a")
		if err != nil {
			t.Fatal(err)
		}

		q := parsed.(*Select)
		added, err := q.ExpandViews("d", TableName{}, func(name TableName) (string, error) { return views[name], nil })
		if err != nil {
			return
		}
		if added < len(text) || added > MaxExpandedViewBytes {
			t.Errorf("%q has added %d bytes", text, added)
		}
		for _, table := range q.Tables() {
			if views[table] != "" {
				t.Errorf("%q still reads the view %s", text, table)
			}
		}
	})
}
