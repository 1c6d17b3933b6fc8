package e2e

import (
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

func TestRestoreTimeFlags(t *testing.T) {
	t.Parallel()
	h, c := startWithThreeDays(t)
	dir := t.TempDir()
	mustRunTnode(t, "backup", "-h", h.HTTP, dir)
	mustRunTnode(t, "restore", "-h", h.HTTP, "--as", "e", "--from", "2026-01-02T12:00:00Z", "--to", "2026-01-03T12:00:00Z", dir)
	wantCount(t, c, "e.pumps", 1)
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
