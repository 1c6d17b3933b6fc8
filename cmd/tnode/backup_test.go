package main

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/load"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// dumpRows returns the rows of every table in database, and those of the super table pumps with
// their tags.
func dumpRows(t *testing.T, c *client.Client, database string) map[string][][]any {
	t.Helper()
	all := map[string][][]any{}
	for _, table := range programs.Column(t, programs.Query(t, c, "SHOW "+database+".TABLES"), "table_name") {
		all[table] = programs.Query(t, c, "SELECT * FROM "+database+".`"+table+"`").Data
	}
	all["pumps with tags"] = programs.Query(t, c, "SELECT tbname, ts, v, s, site, n FROM "+database+".pumps ORDER BY tbname, ts").Data
	return all
}

func checkSameRows(t *testing.T, what string, got, want map[string][][]any) {
	t.Helper()
	for table := range want {
		if !reflect.DeepEqual(got[table], want[table]) {
			t.Errorf("%s: %s has %d rows, want %d: %.300v, want %.300v", what, table, len(got[table]), len(want[table]), got[table], want[table])
		}
	}
	if len(got) != len(want) {
		t.Errorf("%s: %d tables, want %d", what, len(got), len(want))
	}
}

// TestBackup checks that a backup restores the data it was taken from. It covers a backup under
// load through a host that leads no group, and a restore after DROP DATABASE.
func TestBackup(t *testing.T) {
	t.Parallel()
	_, a, b, c := testhost.Pair(t)
	programs.Query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 2 COMMENT 'it''s ours'")
	programs.Query(t, c, "CREATE STABLE d.pumps (ts TIMESTAMP, v DOUBLE, s NCHAR(20)) TAGS (site VARCHAR(20), n INT)")
	for i := range 4 {
		programs.Query(t, c, fmt.Sprintf("INSERT INTO d.p%d USING d.pumps TAGS ('K%d', NULL) VALUES (1700000000000, 1.5, 'Köln') (1700000001000, NULL, NULL)", i, i))
		programs.Query(t, c, fmt.Sprintf("INSERT INTO d.p%d VALUES (1700000000000, 2.25, 'again')", i))
	}
	programs.Query(t, c, "CREATE TABLE d.empty USING d.pumps TAGS ('nobody', 7)")

	tables := []string{"d.t0", "d.t1", "d.t2", "d.t3"}
	for _, table := range tables {
		programs.Query(t, c, "CREATE TABLE "+table+" (ts TIMESTAMP, n BIGINT)")
	}
	l := load.Start(t, c, tables...)
	programs.Await(t, "the load runs", func() bool { return l.MinRows() > 50 })
	before := l.MinRows()
	loadedDir := filepath.Join(t.TempDir(), "under load")
	mustRunTnode(t, "backup", "-h", b.HTTP, loadedDir)
	l.Check()
	idleDir := filepath.Join(t.TempDir(), "still")
	mustRunTnode(t, "backup", "-h", a.HTTP, "-d", "d", idleDir)
	mustRunTnode(t, "backup", "verify", idleDir)
	want := dumpRows(t, c, "d")

	mustRunTnode(t, "restore", "-h", a.HTTP, "--as", "earlier", loadedDir)
	for i := range 4 {
		var n int64
		n, _ = programs.Query(t, c, fmt.Sprintf("SELECT COUNT(*) FROM earlier.t%d", i)).Int(0, 0)
		last, _ := programs.Query(t, c, fmt.Sprintf("SELECT LAST(n) FROM earlier.t%d", i)).Int(0, 0)
		if n < int64(before) || last != n-1 {
			t.Errorf("table %d of a backup under load has %d rows up to number %d, want all and at least %d", i, n, last, before)
		}
	}

	if code, out := runTnode(t, "restore", "-h", a.HTTP, idleDir); code == 0 || !strings.Contains(out, "--merge") {
		t.Errorf("restore over an existing database: exit code %d: %s", code, out)
	}
	programs.Query(t, c, "DROP DATABASE d")
	mustRunTnode(t, "restore", "-h", b.HTTP, idleDir)
	checkSameRows(t, "after a DROP", dumpRows(t, c, "d"), want)
	if text := programs.Query(t, c, "SHOW CREATE DATABASE d").Text(0, 1); !strings.Contains(text, `COMMENT 'it\'s ours'`) {
		t.Errorf("the database has other options: %s", text)
	}

	// --merge keeps what was written after the backup, and --overwrite replaces it.
	programs.Query(t, c, "INSERT INTO d.p0 VALUES (1700000000000, 3, 'newer')")
	programs.Query(t, c, "DROP TABLE d.p1, d.p2")
	mustRunTnode(t, "restore", "-h", b.HTTP, "--merge", "--table", "p1", idleDir)
	if names := programs.Column(t, programs.Query(t, c, "SHOW d.TABLES"), "table_name"); !slices.Contains(names, "p1") || slices.Contains(names, "p2") {
		t.Errorf("with --table p1 there are %v", names)
	}
	mustRunTnode(t, "restore", "-h", b.HTTP, "--merge", idleDir)
	merged := dumpRows(t, c, "d")
	if got := merged["p0"][0]; fmt.Sprint(got[1:]) != "[3 newer]" {
		t.Errorf("--merge did not keep the newer row: %v", got)
	}
	if !reflect.DeepEqual(merged["p1"], want["p1"]) {
		t.Errorf("a dropped table has %v, want %v", merged["p1"], want["p1"])
	}
	mustRunTnode(t, "restore", "-h", b.HTTP, "--overwrite", idleDir)
	checkSameRows(t, "with --overwrite", dumpRows(t, c, "d"), want)
}

// TestBackupResumes checks that an interrupted backup is reported as truncated and can be resumed.
func TestBackupResumes(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	programs.Query(t, c, "CREATE DATABASE d VGROUPS 2")
	programs.Query(t, c, "CREATE STABLE d.pumps (ts TIMESTAMP, v DOUBLE, s NCHAR(20)) TAGS (site VARCHAR(20), n INT)")
	programs.Query(t, c, "INSERT INTO d.p1 USING d.pumps TAGS ('a', 1) VALUES (1700000000000, 1, 'x') (1700100000000, 2, 'y')")
	dir := filepath.Join(t.TempDir(), "b")
	mustRunTnode(t, "backup", "-h", h.HTTP, dir)
	parts, err := filepath.Glob(filepath.Join(dir, "vgroup-*.*"))
	if err != nil || len(parts) != 2 {
		t.Fatalf("%d parts: %v", len(parts), err)
	}
	for _, gone := range []string{parts[1], filepath.Join(dir, "whole")} {
		if err := os.Remove(gone); err != nil {
			t.Fatal(err)
		}
	}
	for _, args := range [][]string{{"backup", "verify", dir}, {"restore", "-h", h.HTTP, "--as", "half", dir}} {
		if code, out := runTnode(t, args...); code != 1 || !strings.Contains(out, "backup is truncated") {
			t.Errorf("%v of a truncated backup: exit code %d: %s", args, code, out)
		}
	}
	if rows := programs.Query(t, c, "SELECT * FROM half.p1").Data; len(rows) != 1 {
		t.Errorf("restored %v from half a backup, want the row of the day that is there", rows)
	}
	programs.Query(t, c, "DROP DATABASE half")
	programs.Query(t, c, "INSERT INTO d.p1 VALUES (1700200000000, 3, 'meanwhile')")
	want := dumpRows(t, c, "d")
	if out := mustRunTnode(t, "backup", "-h", h.HTTP, dir); !strings.Contains(out, "(1 row unchanged") {
		t.Errorf("the backup restarted instead of resuming: %s", out)
	}
	mustRunTnode(t, "restore", "-h", h.HTTP, "--as", "e", dir)
	checkSameRows(t, "from a resumed backup", dumpRows(t, c, "e"), want)
	if code, out := runTnode(t, "backup", "-h", h.HTTP, dir); code != 1 || !strings.Contains(out, "already") {
		t.Errorf("a complete backup was overwritten: exit code %d: %s", code, out)
	}
}

// TestBackupOfBothHosts checks that a backup through one host includes the vgroups that only the
// other host stores.
func TestBackupOfBothHosts(t *testing.T) {
	t.Parallel()
	_, a, b, c := testhost.Pair(t)
	programs.Query(t, c, "CREATE DATABASE d REPLICA 1 VGROUPS 4")
	programs.Query(t, c, "CREATE STABLE d.pumps (ts TIMESTAMP, v DOUBLE, s NCHAR(20)) TAGS (site VARCHAR(20), n INT)")
	for i := range 20 {
		programs.Query(t, c, fmt.Sprintf("INSERT INTO d.p%d USING d.pumps TAGS ('K', %d) VALUES (1700000000000, %d, '')", i, i, i))
	}
	want := dumpRows(t, c, "d")
	dir := t.TempDir()
	for i, h := range []*programs.Process{a, b} {
		if out := mustRunTnode(t, "backup", "-h", h.HTTP, "-d", "d", "--keep", "1", dir); strings.Count(out, " unchanged)") != 4*i {
			t.Errorf("backup %d, want %d vgroups from its base: %s", i, 4*i, out)
		}
		as := fmt.Sprint("e", i)
		mustRunTnode(t, "restore", "-h", h.HTTP, "--as", as, dir)
		checkSameRows(t, as, dumpRows(t, c, as), want)
	}
}

// TestBackupAge checks that every host knows which databases have a recent backup.
func TestBackupAge(t *testing.T) {
	t.Parallel()
	_, a, b, c := testhost.Pair(t, "backupMaxAge 2s")
	programs.Query(t, c, "CREATE DATABASE saved VGROUPS 1")
	programs.Query(t, c, "CREATE DATABASE forgotten VGROUPS 1")
	programs.Await(t, "the alarm is raised", func() bool { return strings.Contains(programs.ActiveAlarms(t, c), "BACKUP_OVERDUE") })
	mustRunTnode(t, "backup", "-h", b.HTTP, "-d", "saved", t.TempDir())
	programs.Await(t, "the other host shows the backup", func() bool {
		_, out := runTnode(t, "status", "-h", a.HTTP)
		return strings.Contains(out, " ago; never backed up: forgotten")
	})
}
