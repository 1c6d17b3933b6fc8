package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// checkTnodeFails runs tnode and expects exit code 1 and output that contains words.
func checkTnodeFails(t *testing.T, words string, args ...string) {
	t.Helper()
	if code, out := runTnode(t, args...); code != 1 || !strings.Contains(out, words) {
		t.Errorf("tnode %s: exit code %d, want 1 and %q: %s", strings.Join(args, " "), code, words, out)
	}
}

// corruptFile flips a bit of a file in place, so that all its hard links are affected.
func corruptFile(t *testing.T, name string) {
	t.Helper()
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	b[len(b)/2] ^= 1
	if err := os.WriteFile(name, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

// TestRestoreTargetsAndReports checks that a restore writes only to the requested database, changes
// nothing if it is rejected, and reports accurate counts.
func TestRestoreTargetsAndReports(t *testing.T) {
	t.Parallel()
	h, c := startSingle(t)
	for _, db := range []string{"a", "`A`"} {
		query(t, c, "CREATE DATABASE "+db+" VGROUPS 1")
		query(t, c, "CREATE TABLE "+db+".t (ts TIMESTAMP, n INT)")
		query(t, c, "INSERT INTO "+db+".t VALUES (NOW - 30d, 1) (NOW - 20d, 2) (NOW, 3)")
	}
	dir := filepath.Join(t.TempDir(), "b")
	mustRunTnode(t, "backup", "-h", h.HTTP, "-d", "a", "-d", "A", dir)
	restore := func(options ...string) []string {
		return slices.Concat([]string{"restore", "-h", h.HTTP}, options, []string{dir})
	}
	exists := func(db string) bool { return slices.Contains(column(t, query(t, c, "SHOW DATABASES"), "name"), db) }

	t.Run("capital letters", func(t *testing.T) {
		query(t, c, "DROP DATABASE `A`")
		mustRunTnode(t, restore("-d", "A")...)
		for _, db := range []string{"a", "`A`"} {
			if n, _ := query(t, c, "SELECT COUNT(*) FROM "+db+".t").Int(0, 0); n != 3 {
				t.Errorf("%s has %d rows, want 3", db, n)
			}
		}
	})
	t.Run("another precision", func(t *testing.T) {
		query(t, c, "CREATE DATABASE fine VGROUPS 1 PRECISION 'us'")
		mustRunTnode(t, restore("-d", "a", "--as", "fine", "--merge")...)
		wantCount(t, c, "fine.t WHERE ts > NOW - 25d AND ts < NOW", 2)
	})
	t.Run("rows older than KEEP", func(t *testing.T) {
		query(t, c, "CREATE DATABASE brief VGROUPS 1 KEEP 10")
		out := mustRunTnode(t, restore("-d", "a", "--as", "brief", "--merge")...)
		if !strings.Contains(out, "Restored: 1 row of 1 table.") || !strings.Contains(out, "Skipped 2 rows older than KEEP") {
			t.Errorf("want one of three rows reported as restored: %s", out)
		}
	})
	t.Run("a refusal changes nothing", func(t *testing.T) {
		query(t, c, "DROP DATABASE a")
		checkTnodeFails(t, "database A exists", restore()...)
		checkTnodeFails(t, "select one with --database", restore("--as", "either")...)
		checkTnodeFails(t, "no database typo", restore("-d", "a", "-d", "typo")...)
		if exists("a") || exists("either") {
			t.Error("a database was created")
		}
	})
	t.Run("another database is damaged", func(t *testing.T) {
		corruptFile(t, filepath.Join(dir, "vgroup-2"))
		checkTnodeFails(t, "damaged", "backup", "verify", dir)
		mustRunTnode(t, restore("-d", "A", "--as", "saved")...)
	})
}

// TestRestorePastDamage checks that a restore continues past any damaged or missing file.
func TestRestorePastDamage(t *testing.T) {
	t.Parallel()
	h, c := startWithThreeDays(t)
	for i, tc := range []struct {
		spoil func(dir string)
		lost  string
		rows  int64
	}{
		{func(dir string) { corruptFile(t, dayFile(dir, 1)) }, "1 of 1 row of 2026-01-01", 2},
		{func(dir string) { os.Remove(dayFile(dir, 2)) }, "1 of 1 row of 2026-01-02", 2},
		{func(dir string) { os.Rename(dayFile(dir, 1), dayFile(dir, 2)) }, "belongs to another backup", 1},
		{func(dir string) { corruptFile(t, filepath.Join(dir, "vgroup-2")) }, "tables without rows", 3},
		{func(dir string) { corruptFile(t, filepath.Join(dir, "whole")) }, "list of vgroups", 3},
	} {
		dir, next, as := t.TempDir(), t.TempDir(), fmt.Sprint("e", i)
		mustRunTnode(t, "backup", "-h", h.HTTP, "-d", "d", dir)
		tc.spoil(dir)
		checkTnodeFails(t, tc.lost, "backup", "verify", dir)
		checkTnodeFails(t, tc.lost, "restore", "-h", h.HTTP, "--as", as, dir)
		wantCount(t, c, as+".pumps", tc.rows)

		// An incremental backup does not inherit the damage, and fills the gaps.
		mustRunTnode(t, "backup", "-h", h.HTTP, "-d", "d", "--base", dir, next)
		mustRunTnode(t, "restore", "-h", h.HTTP, "--as", as, "--merge", next)
		checkSameRows(t, tc.lost, dumpRows(t, c, as), dumpRows(t, c, "d"))
	}
}

// TestRestoreAsIsNotReplicated checks that pipes take a restored database only if it has its
// original name and was replicated before.
func TestRestoreAsIsNotReplicated(t *testing.T) {
	t.Parallel()
	h, c := startWithThreeDays(t)
	query(t, c, "CREATE DATABASE private VGROUPS 1 REPLICATE 0")
	dir := t.TempDir()
	mustRunTnode(t, "backup", "-h", h.HTTP, dir)
	query(t, c, "DROP DATABASE d")
	query(t, c, "DROP DATABASE private")
	mustRunTnode(t, "restore", "-h", h.HTTP, dir)
	mustRunTnode(t, "restore", "-h", h.HTTP, "-d", "d", "--as", "e", dir)
	var got []string
	for _, row := range query(t, c, "SHOW REPLICATION DATABASES").Data {
		got = append(got, fmt.Sprintf("%v=%v", row[0], row[3]))
	}
	if want := []string{"d=1", "e=0", "private=0"}; !slices.Equal(got, want) {
		t.Errorf("REPLICATE is %v, want %v", got, want)
	}
}

// TestRestoreTimeRange checks that --from is inclusive and --to exclusive.
func TestRestoreTimeRange(t *testing.T) {
	t.Parallel()
	h, c := startSingle(t)
	query(t, c, "CREATE DATABASE d VGROUPS 1 KEEP 36500 PRECISION 'us'")
	query(t, c, "CREATE STABLE d.s (ts TIMESTAMP, n INT, s VARCHAR(5)) TAGS (k INT)")
	for n, at := range []string{"01T12", "02T06", "02T12", "02T18", "03T06", "03T12"} {
		query(t, c, fmt.Sprintf("INSERT INTO d.t%d USING d.s TAGS (1) VALUES ('2026-01-%s:00:00Z', %d, 'x')", n%2, at, n))
	}
	dir := t.TempDir()
	mustRunTnode(t, "backup", "-h", h.HTTP, dir)
	corruptFile(t, dayFile(dir, 1)) // outside the range, so it is not read
	mustRunTnode(t, "restore", "-h", h.HTTP, "--as", "e", "--from", "2026-01-02T12:00:00Z", "--to", "2026-01-03T12:00:00Z", dir)
	if got := fmt.Sprint(query(t, c, "SELECT n, s FROM e.s ORDER BY ts").Data); got != "[[2 x] [3 x] [4 x]]" {
		t.Errorf("restored %s, want rows 2 to 4", got)
	}
	if code, out := runTnode(t, "restore", "-h", h.HTTP, "--from", "2026-01-03", "--to", "2026-01-02", dir); code != 2 {
		t.Errorf("an empty range: exit code %d: %s", code, out)
	}
}

// TestRestoreUsers checks which backups contain password hashes, and that only missing users are
// restored.
func TestRestoreUsers(t *testing.T) {
	t.Parallel()
	h, c := startWithThreeDays(t)
	for _, q := range []string{
		"CREATE DATABASE gone VGROUPS 1", "CREATE USER reader PASS 'first-Secret-1'", "CREATE USER writer PASS 'first-Secret-2' SYSINFO 0",
		"GRANT READ ON *.* TO reader", "GRANT WRITE ON d.p1 TO writer", "GRANT READ ON gone.* TO writer",
	} {
		query(t, c, q)
	}
	as := func(user, password, command string, args ...string) []string {
		file := filepath.Join(t.TempDir(), "password")
		if err := os.WriteFile(file, []byte(password), 0o600); err != nil {
			t.Fatal(err)
		}
		return slices.Concat([]string{command, "-h", h.HTTP, "-u", user, "--password-file", file}, args)
	}
	all, one, readers := t.TempDir(), t.TempDir(), t.TempDir()
	mustRunTnode(t, "backup", "-h", h.HTTP, all)
	mustRunTnode(t, "backup", "-h", h.HTTP, "-d", "d", one)
	mustRunTnode(t, as("reader", "first-Secret-1", "backup", readers)...)
	checkTnodeFails(t, "has no users", "restore", "-h", h.HTTP, "--users", one)
	checkTnodeFails(t, "has no users", "restore", "-h", h.HTTP, "--users", readers)

	for _, q := range []string{"DROP DATABASE gone", "DROP USER writer", "ALTER USER reader PASS 'second-Secret-1'", "REVOKE READ ON *.* FROM reader"} {
		query(t, c, q)
	}
	checkTnodeFails(t, "0x2644", as("reader", "second-Secret-1", "restore", "--users", all)...)
	if out := mustRunTnode(t, "restore", "-h", h.HTTP, "--users", all); !strings.Contains(out, "reader exists") || !strings.Contains(out, "without 1 of 2 grants") {
		t.Errorf("restore --users printed %s", out)
	}
	mustRunTnode(t, as("writer", "first-Secret-2", "sql", "-s", "INSERT INTO d.p1 VALUES (NOW, 1, 'x')")...)
	checkTnodeFails(t, "denied", as("writer", "first-Secret-2", "sql", "-s", "INSERT INTO d.p2 VALUES (NOW, 1, 'x')")...)
	checkTnodeFails(t, "denied", as("reader", "second-Secret-1", "sql", "-s", "SELECT * FROM d.p1")...)
}

// A failed restore must not advise --merge in place of --overwrite, because --merge would keep the
// live values.
func TestAdviceAfterFailedOverwrite(t *testing.T) {
	t.Parallel()
	a := newHost(t, "", "").Start()
	awaitServing(t, a)
	c := dial(t, a)
	query(t, c, "CREATE DATABASE d VGROUPS 1")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, v INT, w INT)")
	query(t, c, "INSERT INTO d.t VALUES (NOW, 1, 2)")
	dir := filepath.Join(t.TempDir(), "backup")
	mustRunTnode(t, "backup", "-h", a.HTTP, dir)
	query(t, c, "ALTER DATABASE d READONLY 1")
	checkTnodeFails(t, "run it again with --overwrite", "restore", "-h", a.HTTP, "--overwrite", dir)
	checkTnodeFails(t, "run it again with --merge", "restore", "-h", a.HTTP, "--merge", dir)
}
