package e2e

import (
	"path/filepath"
	"slices"
	"testing"
)

// TestKeep checks that rows expire without further writes, and that an altered KEEP applies to new
// vgroups and to a restored backup. A longer KEEP reveals the rows that a shorter one has hidden.
func TestKeep(t *testing.T) {
	t.Parallel()
	h, c := startSingle(t)
	rows := func(db string) int64 {
		n, _ := query(t, c, "SELECT COUNT(*) FROM "+db+".t").Int(0, 0)
		return n
	}
	for _, statement := range []string{
		"CREATE DATABASE brief VGROUPS 1 DURATION 1m KEEP 10m",
		"CREATE TABLE brief.t (ts TIMESTAMP, n INT)",
		"INSERT INTO brief.t VALUES (NOW - 592s, 1) (NOW, 2)",
		"CREATE DATABASE d VGROUPS 1",
		"CREATE TABLE d.t (ts TIMESTAMP, n INT)",
		"INSERT INTO d.t VALUES (NOW - 30d, 1) (NOW - 5d, 2) (NOW, 3)",
		"ALTER DATABASE d KEEP 2",
		"ALTER DATABASE d KEEP 7",
		"ALTER DATABASE d VGROUPS 2",
	} {
		query(t, c, statement)
	}
	checkRejected(t, c, "CREATE DATABASE months KEEP 6m", 0x2619, "6 minutes")
	checkRejected(t, c, "ALTER DATABASE d KEEP 6m", 0x0382, "6 minutes")
	await(t, "two vgroups serve", func() bool { return slices.Contains(column(t, query(t, c, "SHOW CLUSTER DATABASES"), "vgroups"), "2") })
	checkRejected(t, c, "INSERT INTO d.t VALUES (NOW - 8d, 2)", 0x060B, "out of range")
	dir := filepath.Join(t.TempDir(), "b")
	mustRunTnode(t, "backup", "-h", h.HTTP, "-d", "d", dir)
	mustRunTnode(t, "restore", "-h", h.HTTP, "-d", "d", "--as", "e", dir)
	if got, want := column(t, query(t, c, "SHOW CLUSTER DATABASES"), "keep"), []string{"10m,10m,10m", "7d,7d,7d", "7d,7d,7d"}; !slices.Equal(got, want) {
		t.Errorf("got KEEP %v, want %v", got, want)
	}
	if d, e := rows("d"), rows("e"); d != 2 || e != 2 {
		t.Errorf("got %d rows, and %d restored rows, want 2", d, e)
	}
	query(t, c, "ALTER DATABASE d KEEP 36500")
	query(t, c, "INSERT INTO d.t VALUES (NOW - 7000d, 4)")
	if got := rows("d"); got != 4 {
		t.Errorf("got %d rows after a longer KEEP, want 4", got)
	}
	await(t, "a row expires", func() bool { return rows("brief") == 1 })
}
