package query

import (
	"fmt"
	"testing"
)

func createTables(n int) string {
	b := []byte("CREATE TABLE")
	for i := range n {
		b = fmt.Appendf(b, " t%d USING m TAGS (%d)", i, i)
	}
	return string(b)
}

func TestManyTablesShareAnEntry(t *testing.T) {
	l := newTestHost(t, nil)
	l.mustRun(t, "CREATE STABLE m (ts TIMESTAMP, v INT) TAGS (k INT); "+createTables(3000))
	made := 0
	for g, r := range l.groups {
		made += len(r.v.Tables())
		if len(r.entries) != 3 {
			t.Errorf("group %d has %d entries, want one for the super table and two for its tables", g, len(r.entries))
		}
	}
	if made != 3000 {
		t.Errorf("got %d tables, want 3000", made)
	}
}

func TestCreationStopsAtTheFirstFailure(t *testing.T) {
	for _, wrong := range []string{"t0 USING m TAGS (1)", "a USING m TAGS (1)", "IF NOT EXISTS m USING m TAGS (1)", "b USING x TAGS (1)", "b USING m TAGS ('x')"} {
		l := newTestHost(t, nil)
		db := &l.view.Databases[0]
		db.Groups = db.Groups[:1]
		l.mustRun(t, "CREATE STABLE m (ts TIMESTAMP, v INT) TAGS (k INT); "+createTables(1))
		_, err := l.run("CREATE TABLE a USING m TAGS (1) " + wrong + " z USING m TAGS (1)")
		if v := l.groups[db.Groups[0]].v; err == nil || v.Table("a") == nil || v.Table("z") != nil {
			t.Errorf("%s: got %v and %d tables, want an error, with a but without z", wrong, err, len(v.Tables()))
		}
	}
}
