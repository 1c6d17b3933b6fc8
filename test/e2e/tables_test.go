package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// TestSuperTableWithHostOffline creates, alters and drops super tables while one of the two hosts
// with vgroups is offline. The errors must say that the change continues in the background. The
// mnode master is then killed. Once both hosts are back, the changes must complete without a retry.
func TestSuperTableWithHostOffline(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPair(t)
	query(t, c, "CREATE DATABASE d REPLICA 1 VGROUPS 2")
	query(t, c, "CREATE STABLE d.old (ts TIMESTAMP, n BIGINT) TAGS (x INT)")
	kept := "d." + []string{"t", "w"}[slices.Index(column(t, query(t, c, "SHOW d.VGROUPS"), "v1_dnode"), "1")^meta.Shard("t", 2)] // its first vgroup is on a
	query(t, c, "CREATE STABLE "+kept+" (ts TIMESTAMP, n BIGINT) TAGS (x INT)")
	b.StopWith(syscall.SIGKILL)
	c = dialLongTimeout(t, a)
	for _, statement := range []string{
		"CREATE STABLE d.st (ts TIMESTAMP, n BIGINT) TAGS (x INT)",
		"CREATE STABLE IF NOT EXISTS d.st (ts TIMESTAMP, n BIGINT) TAGS (x INT)",
		"DROP STABLE d.old",
		"ALTER STABLE " + kept + " RENAME TAG x y",
	} {
		_, err := c.Query(context.Background(), statement)
		if err == nil || !strings.Contains(err.Error(), "continues in the background") {
			t.Errorf("%s with a vgroup offline: got %v, want it to continue in the background", statement, err)
		}
	}
	if tables := column(t, query(t, c, "SHOW TRANSACTIONS"), "stable"); !slices.Contains(tables, "st") || !slices.Contains(tables, "old") {
		t.Errorf("SHOW TRANSACTIONS lists %v", tables)
	}
	if a.AwaitLog(`statement="ALTER STABLE`) != 1 {
		t.Error("the accepted ALTER STABLE is not in the log")
	}
	a.StopWith(syscall.SIGKILL)
	b.Start()
	a.Start()
	c = dialLongTimeout(t, a, b)
	await(t, "one super table is in both vgroups, the other in none", func() bool {
		_, created := c.Query(context.Background(), "SELECT COUNT(*) FROM d.st")
		_, dropped := c.Query(context.Background(), "SELECT COUNT(*) FROM d.old")
		_, altered := c.Query(context.Background(), "SELECT y FROM "+kept)
		return created == nil && altered == nil && dropped != nil && strings.Contains(dropped.Error(), "does not exist")
	})
	const tables = 16 // in both vgroups
	for i := range tables {
		query(t, c, fmt.Sprintf("INSERT INTO d.c%d USING d.st TAGS (%d) VALUES (NOW, 1)", i, i))
	}
	if n, _ := query(t, c, "SELECT COUNT(*) FROM d.st").Int(0, 0); n != tables {
		t.Errorf("the super table has %d rows, want %d", n, tables)
	}
	query(t, c, "CREATE STABLE d.old (ts TIMESTAMP, m INT) TAGS (y INT)")
}

// TestCreateDatabaseWithHostOffline checks that databases are created immediately on the available
// hosts, report their reduced redundancy and get their missing replicas automatically.
func TestCreateDatabaseWithHostOffline(t *testing.T) {
	t.Parallel()
	_, a, b, _ := startPair(t)
	b.StopWith(syscall.SIGKILL)
	c := dialLongTimeout(t, a)
	start := time.Now()
	query(t, c, "CREATE DATABASE two REPLICA 2")
	query(t, c, "CREATE DATABASE one REPLICA 1 VGROUPS 4")
	t.Logf("both databases after %v", time.Since(start))
	for i := range 8 {
		query(t, c, fmt.Sprintf("CREATE TABLE one.t%d (ts TIMESTAMP, n INT)", i))
		query(t, c, fmt.Sprintf("INSERT INTO one.t%d VALUES (NOW, 1)", i))
	}
	query(t, c, "CREATE TABLE two.t (ts TIMESTAMP, n INT)")
	query(t, c, "INSERT INTO two.t VALUES (NOW, 1)")
	await(t, "the vgroups are shown as async", func() bool { return columnHasOnly(t, c, "SHOW two.VGROUPS", "mode", "async") })
	b.Start()
	await(t, "the missing replicas are created", func() bool {
		return columnHasOnly(t, c, "SHOW two.VGROUPS", "onlines", "2") && columnHasOnly(t, c, "SHOW two.VGROUPS", "mode", "sync")
	})
	a.StopWith(syscall.SIGKILL)
	if n, _ := query(t, dialLongTimeout(t, b), "SELECT COUNT(*) FROM two.t").Int(0, 0); n != 1 {
		t.Errorf("the other host has %d rows, want 1", n)
	}
}
