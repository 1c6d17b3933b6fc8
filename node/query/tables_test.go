package query

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// A statement on tables of two databases must not use an id that the next statement gets. That
// statement would be treated as a duplicate: acknowledged, but not stored.
func TestTwoDatabaseStatementAllocatesEnoughIDs(t *testing.T) {
	l := newTestHost(t, nil)
	l.view.Databases = []meta.Database{
		{Name: "d", Options: meta.DefaultOptions(), Ready: true, Groups: []id.Group{2}},
		{Name: "e", Options: meta.DefaultOptions(), Ready: true, Groups: []id.Group{3}},
	}
	const columns = " (ts TIMESTAMP, n INT)"
	for _, s := range []string{"CREATE TABLE d.x" + columns, "CREATE TABLE e.y" + columns, "CREATE TABLE e.z" + columns, "DROP TABLE d.x, e.y"} {
		if _, err := l.run(s); err != nil {
			t.Fatalf("%s: %v", s, err)
		}
	}
	if r, err := l.run("INSERT INTO e.z VALUES (NOW, 1)"); err != nil || r.Affected != 1 {
		t.Errorf("got %+v, %v; want one row stored", r, err)
	}
}

// A second drop could remove a super table that another client has just created.
func TestSuperTableIsDroppedOnce(t *testing.T) {
	for _, drop := range []string{"DROP TABLE d.x, IF EXISTS e.x", "DROP TABLE d.x, d.x"} {
		l := newTestHost(t, nil)
		l.view.Databases = []meta.Database{
			{Name: "d", Options: meta.DefaultOptions(), Ready: true, Groups: []id.Group{2}},
			{Name: "e", Options: meta.DefaultOptions(), Ready: true, Groups: []id.Group{3}},
		}
		if _, err := l.run("CREATE STABLE d.x (ts TIMESTAMP, n INT) TAGS (g INT)"); err != nil {
			t.Fatal(err)
		}
		before := l.defined
		if _, err := l.run(drop); err != nil || l.defined != before+1 {
			t.Errorf("%s: got %d drops and %v, want 1", drop, l.defined-before, err)
		}
	}
}
