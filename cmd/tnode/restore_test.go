package main

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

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
	checkData(t, c, "SELECT COUNT(*) FROM e.pumps", "[[1]]")
	if code, out := runTnode(t, "restore", "-h", h.HTTP, "--from", "2026-01-03", "--to", "2026-01-02", dir); code != 2 {
		t.Errorf("an empty range: exit code %d: %s", code, out)
	}
}

// No machine that runs the tests is expected to be in this zone.
func TestRangeWithoutOffsetNeedsOneZone(t *testing.T) {
	t.Parallel()
	h := testhost.Start(t, "timezone Pacific/Marquesas").Hosts[0]
	mustRunTnode(t, "sql", "-h", h.HTTP, "-s", "CREATE DATABASE d VGROUPS 1; CREATE TABLE d.t (ts TIMESTAMP, n INT)")
	for _, args := range [][]string{
		{"restore", "-h", h.HTTP, "--overwrite", "--from", "2027-01-04 08:00", t.TempDir()},
		csvArgs("export", h.HTTP, "d.t", "--to", "2027-01-04 08:00", filepath.Join(t.TempDir(), "t.csv")),
	} {
		if code, out := runTnode(t, args...); code != 2 || !strings.Contains(out, "write 2027-01-04T08:00:00-09:30 for the cluster's time") {
			t.Errorf("%s: exit code %d: %s", args[0], code, out)
		}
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
		programs.Query(t, c, q)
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
		programs.Query(t, c, q)
	}
	checkTnodeFails(t, "0x2644", as("reader", "second-Secret-1", "restore", "--users", all)...)
	if out := mustRunTnode(t, "restore", "-h", h.HTTP, "--users", all); !strings.Contains(out, "reader exists") || !strings.Contains(out, "without 1 of 2 grants") {
		t.Errorf("restore --users printed %s", out)
	}
	mustRunTnode(t, as("writer", "first-Secret-2", "sql", "-s", "INSERT INTO d.p1 VALUES (NOW, 1, 'x')")...)
	checkTnodeFails(t, "denied", as("writer", "first-Secret-2", "sql", "-s", "INSERT INTO d.p2 VALUES (NOW, 1, 'x')")...)
	checkTnodeFails(t, "denied", as("reader", "second-Secret-1", "sql", "-s", "SELECT * FROM d.p1")...)
}

func TestRecoveryKeyProtectsPasswordHashes(t *testing.T) {
	t.Parallel()
	h, c := startWithThreeDays(t)
	password := meta.GeneratePassword()
	programs.Query(t, c, "CREATE USER anna PASS '"+password+"'")
	key, file := newRecoveryKey(t, h), filepath.Join(t.TempDir(), "all")
	mustRunTnode(t, "backup", "-h", h.HTTP, file)
	manifest := contentOf(t, filepath.Join(file, "whole"))
	hasHash := bytes.Contains(manifest, []byte("argon2")) || bytes.Contains(manifest, []byte("fast_hash"))
	if hasHash || !bytes.Contains(manifest, []byte("anna")) {
		t.Errorf("the manifest lacks the user, or has a hash: %s", manifest)
	}
	programs.Query(t, c, "DROP USER anna")
	checkTnodeFails(t, "add --recovery-key", "restore", "-h", h.HTTP, "--users", file)
	checkTnodeFails(t, "does not fit", "restore", "-h", h.HTTP, "--users", "--recovery-key", newRecoveryKey(t, nil), file)
	mustRunTnode(t, "restore", "-h", h.HTTP, "--users", "--recovery-key", key, file)
	if anna := savedState(t, h, key).Records.Users[0]; !anna.MatchesFastHash(password) {
		t.Errorf("the restored account lacks its fast hash: %+v", anna)
	}
	config := client.DefaultConfig()
	config.User, config.Password = "anna", password
	programs.Query(t, programs.DialWith(t, config, h), "SHOW DATABASES")
	editManifest(t, file, func(m *backup.Manifest) { m.Users[0].Grants = []backup.Grant{{Read: true}} })
	checkTnodeFails(t, "the backup was altered", "restore", "-h", h.HTTP, "--users", "--recovery-key", key, file)
	editManifest(t, file, func(m *backup.Manifest) { m.Rebuild = nil })
	checkTnodeFails(t, "or was altered", "restore", "-h", h.HTTP, "--users", "--recovery-key", key, file)
}

// An unsealed backup may be a sealed one, to which a writer of the share has added an account.
func TestUnsealedUsersNeedConsent(t *testing.T) {
	t.Parallel()
	h, c := startWithThreeDays(t)
	programs.Query(t, c, "CREATE USER anna PASS 'first-Secret-1'")
	share := t.TempDir()
	restore := []string{"restore", "-h", h.HTTP, "--users"}
	mustRunTnode(t, "backup", "-h", h.HTTP, "--keep", "9", share)
	unsealed, _ := filepath.Glob(filepath.Join(share, "0*"))
	expectExit(t, 0, "not authenticated", append(restore, share))

	newRecoveryKey(t, h)
	checkTnodeFails(t, "add --without-key", append(restore, share)...)

	// A new cluster has no key, but the series shows that the old one had.
	mustRunTnode(t, "backup", "-h", h.HTTP, "--keep", "9", share)
	fresh, onFresh := testhost.Single(t)
	restore = []string{"restore", "-h", fresh.HTTP, "--users"}
	checkTnodeFails(t, "add --without-key", append(restore, unsealed[0])...)
	checkTnodeFails(t, "omit --without-key", append(restore, "--without-key", share)...)
	expectExit(t, 0, "not authenticated", append(restore, "--without-key", unsealed[0]))
	programs.Query(t, onFresh, "DROP USER anna")
}

func TestDatabaseOptionsSurviveShowCreateAndRestore(t *testing.T) {
	t.Parallel()
	_, a, _, c := testhost.Pair(t)
	show := func(name string) string { return programs.Query(t, c, "SHOW CREATE DATABASE "+name).Text(0, 1) }
	programs.Query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1 STRICT 'off'")
	altered := []string{"DEGRADE NEVER", "READONLY 1", "REPLICATE 0", "KEEP 20d", "WAL_RETENTION_SIZE 7"}
	for _, option := range altered {
		programs.Query(t, c, "ALTER DATABASE d "+option)
	}
	programs.Query(t, c, strings.Replace(show("d"), "`d`", "shown", 1))
	for _, option := range append(altered, "STRICT 'off'") {
		if got := show("shown"); !strings.Contains(got, option) {
			t.Errorf("%s lacks %s", got, option)
		}
	}

	dir := t.TempDir()
	mustRunTnode(t, "backup", "-h", a.HTTP, "-d", "d", dir)
	mustRunTnode(t, "restore", "-h", a.HTTP, "--as", "e", dir)
	if got := show("e"); !strings.Contains(got, "DEGRADE NEVER") {
		t.Errorf("the restore has lost DEGRADE: %s", got)
	}
	if out := mustRunTnode(t, "restore", "-h", a.HTTP, "--as", "f", "--replica", "1", dir); !strings.Contains(out, "ALTER DATABASE f DEGRADE NEVER") {
		t.Errorf("a restore with one replica does not report the loss of DEGRADE:\n%s", out)
	}
	programs.Query(t, c, "ALTER DATABASE e DEGRADE DEFAULT") // as after an interrupted restore
	if out := mustRunTnode(t, "restore", "-h", a.HTTP, "--as", "e", "--merge", dir); !strings.Contains(out, "ALTER DATABASE e DEGRADE NEVER") {
		t.Errorf("a resumed restore does not report the loss of DEGRADE:\n%s", out)
	}
	testhost.CheckRejected(t, c, "CREATE DATABASE g REPLICA 1 DEGRADE 15s", 0x03B7, "REPLICA 2")
}

// Rows of a backup must not land in a table that another super table's readers can see.
func TestRestoreRefusesAnotherSuperTable(t *testing.T) {
	t.Parallel()
	h, root := testhost.Single(t)
	run := func(statements ...string) {
		for _, s := range statements {
			programs.Query(t, root, s)
		}
	}
	run("CREATE DATABASE d VGROUPS 1", "CREATE TABLE d.plain (ts TIMESTAMP, v INT)", "INSERT INTO d.plain VALUES (NOW, 1)",
		"CREATE STABLE d.secret (ts TIMESTAMP, v INT) TAGS (k INT)", "INSERT INTO d.child USING d.secret TAGS (1) VALUES (NOW, 1)")
	saved := filepath.Join(t.TempDir(), "backup")
	mustRunTnode(t, "backup", "-h", h.HTTP, saved)
	run("DROP TABLE d.plain, d.child", "CREATE STABLE d.guest (ts TIMESTAMP, v INT) TAGS (k INT)",
		"CREATE TABLE d.plain USING d.guest TAGS (1) d.child USING d.guest TAGS (2)")
	for _, table := range []string{"plain", "child"} {
		checkTnodeFails(t, "has that name", "restore", "-h", h.HTTP, "--merge", "--table", table, saved)
	}
	if rows := programs.Query(t, root, "SELECT * FROM d.guest").Data; len(rows) > 0 {
		t.Errorf("d.guest has %v", rows)
	}
}
