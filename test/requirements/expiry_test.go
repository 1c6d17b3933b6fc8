package requirements

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"
)

// Copies of tables keep their TTL, and copies of a collector's series still expire.
func TestPipesAndBackupsCarryExpiry(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	awaitTTL := func(s *site, db, table string, days int) {
		t.Helper()
		s.AwaitRows(t, "SELECT * FROM information_schema.ins_tables", "db_name="+db, "table_name="+table, fmt.Sprint("ttl=", days))
	}
	a.Run(t, "CREATE DATABASE d VGROUPS 2", "CREATE STABLE d.s (ts TIMESTAMP, v INT) TAGS (k INT)", "CREATE TABLE d.plain (ts TIMESTAMP, v INT) TTL 3")
	a.WriteLines(t, fmt.Sprint("oven,batch=1 v=1 ", time.Now().Add(-72*time.Hour).UnixMilli()))
	tnode(t, 0, fmt.Sprintf("pipe start -f http://%s -t http://%s --both d", a.HTTP, b.HTTP))
	a.Run(t, "INSERT INTO d.child USING d.s TAGS (1) TTL 4 VALUES (NOW, 1)")
	awaitTTL(b, "d", "plain", 3)
	awaitTTL(b, "d", "child", 4)

	dir := filepath.Join(t.TempDir(), "backup")
	tnode(t, 0, "backup -h "+b.HTTP+" -d d "+dir)
	b.Run(t, "ALTER TABLE d.child TTL 0")
	awaitTTL(a, "d", "child", 0)
	tnode(t, 0, "restore -h "+b.HTTP+" --overwrite "+dir)
	awaitTTL(a, "d", "child", 4)

	// The series has now passed through a pipe and a backup.
	b.Run(t, "CREATE DATABASE e VGROUPS 1 DURATION 1h KEEP 2d")
	tnode(t, 0, "restore -h "+b.HTTP+" -d d --as e --merge "+dir, "3 tables")
	b.Run(t, "ALTER DATABASE e KEEP 3d") // starts a search for expired tables
	b.Await(t, "SHOW e.TABLES", "the series expires", func(l listing) bool { return len(l) == 2 })
	awaitTTL(b, "e", "plain", 3)
	awaitTTL(b, "e", "child", 4)
}
