package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// writePumps creates d.pumps, and writes three rows to each of eight child tables.
func writePumps(t *testing.T, c *client.Client) {
	t.Helper()
	programs.Query(t, c, "CREATE STABLE d.pumps (ts TIMESTAMP, n BIGINT) TAGS (site INT)")
	for p := range 8 {
		programs.Query(t, c, fmt.Sprintf("INSERT INTO d.p%d USING d.pumps TAGS (%[1]d) VALUES (1700000000000, 1) (1700000000001, 1) (1700000000002, 1)", p))
	}
}

// TestDeleteAndAlter follows docs/guides/data/alter-tables.md with a host down, across a split, and
// after a restore from a backup.
func TestDeleteAndAlter(t *testing.T) {
	t.Parallel()
	_, a, b, c := testhost.Pair(t)
	programs.Query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 2")
	writePumps(t, c)
	programs.AwaitInSync(t, c)
	dir := filepath.Join(t.TempDir(), "monday")
	mustRunTnode(t, "backup", "-h", a.HTTP, dir)

	a.Stop()
	c = programs.Dial(t, b)
	checkData(t, c, "SELECT COUNT(*) FROM d.pumps", "[[24]]")
	if n, _ := programs.Query(t, c, "DELETE FROM d.pumps WHERE ts > 1700000000000 AND site < 6").Int(0, 0); n != 12 {
		t.Errorf("DELETE reported %d rows, want 12", n)
	}
	for _, s := range []string{
		"ALTER STABLE d.pumps ADD COLUMN rpm INT", "ALTER STABLE d.pumps RENAME COLUMN n m", "ALTER STABLE d.pumps ADD TAG hall INT",
		"ALTER TABLE d.p1 SET TAG hall = 4", "INSERT INTO d.p1 VALUES (1700000000001, 77, 900)", "DROP TABLE d.p7",
	} {
		programs.Query(t, c, s)
	}
	testhost.CheckRejected(t, c, "ALTER STABLE d.pumps ADD TAG rpm INT", 0x263C, "")
	if b.AwaitLog(`user=root from=127.0.0.1 statement="DELETE FROM d.pumps`) != 1 {
		t.Error("the log does not record the user that ran the DELETE")
	}
	programs.AwaitServing(t, a.Start())
	programs.AwaitInSync(t, c)
	programs.CheckSameDigests(t, c, a, b, 10)

	programs.Query(t, c, "ALTER DATABASE d VGROUPS 4")
	programs.Await(t, "the new vgroups serve", func() bool { return programs.ColumnHasOnly(t, c, "SHOW CLUSTER DATABASES", "vgroups", "4") })
	checkData(t, c, "SELECT COUNT(*) FROM d.pumps", "[[10]]")

	restore := []string{"restore", "-h", a.HTTP, "--merge", dir}
	programs.Query(t, programs.Dial(t, a), "ALTER STABLE d.pumps RENAME COLUMN m n")
	mustRunTnode(t, restore...)
	checkData(t, c, "SELECT COUNT(*) FROM d.pumps", "[[24]]")
	checkData(t, c, "SELECT COUNT(*) FROM d.pumps WHERE hall = 4 AND n = 77 AND rpm = 900", "[[1]]")

	later := filepath.Join(t.TempDir(), "tuesday")
	mustRunTnode(t, "backup", "-h", b.HTTP, later)
	programs.Query(t, c, "DELETE FROM d.pumps")
	mustRunTnode(t, "restore", "-h", b.HTTP, "--merge", later)
	checkData(t, c, "SELECT COUNT(*) FROM d.pumps", "[[24]]")
}

// TestBackupAcrossAnAlter checks that a backup can be restored even if its vgroups have different
// schemas for a super table.
func TestBackupAcrossAnAlter(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	programs.Query(t, c, "CREATE DATABASE d VGROUPS 2")
	writePumps(t, c)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: h.HTTP})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/api/v1/backup/3" { // the second vgroup
			for _, s := range []string{"ALTER STABLE d.pumps ADD COLUMN rpm INT", "ALTER STABLE d.pumps ADD TAG hall INT"} {
				if _, err := c.Exec(r.Context(), s); err != nil {
					t.Error(err)
				}
			}
		}
		proxy.ServeHTTP(w, r)
	}))
	defer server.Close()
	dir := filepath.Join(t.TempDir(), "monday")
	mustRunTnode(t, "backup", "-h", server.Listener.Addr().String(), dir)
	mustRunTnode(t, "restore", "-h", h.HTTP, "--as", "again", dir)
	checkData(t, c, "SELECT COUNT(*) FROM again.pumps WHERE rpm IS NULL AND hall IS NULL", "[[24]]")
}
