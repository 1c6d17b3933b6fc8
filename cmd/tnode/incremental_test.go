package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// startWithThreeDays starts a host with one vgroup. For N from 1 to 3, the table pN has a row on
// January N, 2026.
func startWithThreeDays(t *testing.T) (*programs.Process, *client.Client) {
	t.Helper()
	h, c := testhost.Single(t)
	programs.Query(t, c, "CREATE DATABASE d VGROUPS 1 KEEP 36500")
	programs.Query(t, c, "CREATE STABLE d.pumps (ts TIMESTAMP, v DOUBLE, s NCHAR(20)) TAGS (site VARCHAR(20), n INT)")
	for n := 1; n <= 3; n++ {
		programs.Query(t, c, fmt.Sprintf("INSERT INTO d.p%d USING d.pumps TAGS ('a', 1) VALUES ('2026-01-0%[1]dT12:00:00Z', 1, 'x')", n))
	}
	return h, c
}

func dayFile(dir string, n int) string {
	return filepath.Join(dir, fmt.Sprint("vgroup-2.2026-01-0", n))
}

// sharedDays returns the days whose files are hard-linked between two backups.
func sharedDays(a, b string) (days []int) {
	for n := 1; n <= 9; n++ {
		one, _ := os.Stat(dayFile(a, n)) // os.SameFile returns false for nil
		other, _ := os.Stat(dayFile(b, n))
		if os.SameFile(one, other) {
			days = append(days, n)
		}
	}
	return days
}

// TestIncrementalBackup checks that a backup shares unchanged days with its base and does not
// modify the base. It must be restorable after all earlier backups are deleted.
func TestIncrementalBackup(t *testing.T) {
	t.Parallel()
	h, c := startWithThreeDays(t)
	series := t.TempDir()
	add := func() string {
		t.Helper()
		mustRunTnode(t, "backup", "-h", h.HTTP, "--keep", "9", series)
		all, _ := filepath.Glob(filepath.Join(series, "*Z")) // the pattern is valid
		return all[len(all)-1]
	}
	dirs, wants := []string{add()}, []map[string][][]any{dumpRows(t, c, "d")}
	next := func(what string, shared ...int) {
		t.Helper()
		base, dir := dirs[len(dirs)-1], add()
		if got := sharedDays(base, dir); !slices.Equal(got, shared) {
			t.Errorf("%s: days %v are shared, want %v", what, got, shared)
		}
		dirs, wants = append(dirs, dir), append(wants, dumpRows(t, c, "d"))
	}
	programs.Query(t, c, "INSERT INTO d.p1 VALUES ('2026-01-01T12:00:00Z', 2, 'again') ('2026-01-04T00:00:00Z', 3, 'new')")
	next("an overwritten row and a new day", 2, 3)
	programs.Query(t, c, "DROP TABLE d.p2, d.p3")
	programs.Query(t, c, "INSERT INTO d.p2 USING d.pumps TAGS ('b', 2) VALUES ('2026-01-02T13:00:00Z', 4, 'anew')")
	next("tables dropped and recreated", 1, 4)
	programs.Query(t, c, "UNDROP TABLE d.p3")
	next("an undropped table", 1, 2, 4)
	mustRunTnode(t, "restore", "-h", h.HTTP, "--merge", dirs[0])
	next("restored rows", 1, 3, 4) // p1 has a newer row, and p3 has the identical row
	for i, dir := range dirs {
		as := fmt.Sprint("e", i)
		mustRunTnode(t, "restore", "-h", h.HTTP, "--as", as, dir)
		checkSameRows(t, as, dumpRows(t, c, as), wants[i])
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
	}
}

// TestBackupSeries checks that a backup with --keep does not inherit corruption. It must delete
// only old backups of its own series, and only after the new one is complete.
func TestBackupSeries(t *testing.T) {
	t.Parallel()
	h, _ := startWithThreeDays(t)
	dir := t.TempDir()
	nightly := []string{"backup", "-h", h.HTTP, "--keep", "2", dir}
	series := func() []string {
		names, _ := filepath.Glob(filepath.Join(dir, "*Z")) // the pattern is valid
		return names
	}
	byHand := filepath.Join(dir, "2020-01-01")
	mustRunTnode(t, "backup", "-h", h.HTTP, byHand)
	mustRunTnode(t, nightly...)
	corruptFile(t, dayFile(series()[0], 2))
	checkTnodeFails(t, "2026-01-02", "backup", "verify", dir)
	if out := mustRunTnode(t, nightly...); !strings.Contains(out, "verify the older") {
		t.Errorf("the corruption was not reported: %s", out)
	}
	checkTnodeFails(t, "typo", "backup", "-h", h.HTTP, "--keep", "1", "-d", "typo", dir)
	two := series()
	if len(two) != 2 || !slices.Equal(sharedDays(two[0], two[1]), []int{1, 3}) {
		t.Fatalf("got %v, want two backups that share the intact days", two)
	}
	mustRunTnode(t, nightly...)
	if now := series(); len(now) != 2 || now[0] != two[1] {
		t.Errorf("after %v there are %v", two, now)
	}
	mustRunTnode(t, "backup", "verify", dir)
	mustRunTnode(t, "backup", "verify", byHand)

	other, err := os.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	if err := syscall.Flock(int(other.Fd()), syscall.LOCK_EX); err != nil {
		t.Fatal(err)
	}
	checkTnodeFails(t, "another tnode backup", nightly...)
}

// TestBackupAsStream writes a backup to standard output and restores it from standard input on
// another cluster.
func TestBackupAsStream(t *testing.T) {
	t.Parallel()
	h, c := startWithThreeDays(t)
	code, stream, out := runPiped(t, "", "backup", "-h", h.HTTP, "-")
	if code != 0 {
		t.Fatalf("exit code %d: %s", code, out)
	}
	other, there := testhost.Single(t)
	code, _, out = runPiped(t, stream[:len(stream)-1], "restore", "-h", other.HTTP, "-")
	if code != 1 || !strings.Contains(out, "backup is truncated") || !strings.Contains(out, "stopped after 3 rows") {
		t.Errorf("truncated stream: exit code %d: %s", code, out)
	}
	if code, _, out := runPiped(t, stream, "restore", "-h", other.HTTP, "--merge", "-"); code != 0 {
		t.Fatalf("exit code %d: %s", code, out)
	}
	checkSameRows(t, "elsewhere", dumpRows(t, there, "d"), dumpRows(t, c, "d"))
}
