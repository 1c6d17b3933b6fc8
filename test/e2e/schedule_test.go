package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func TestBackupSchedule(t *testing.T) {
	t.Parallel()
	arb := newArbitrator(t).Start()
	a := newHost(t, "", arb.Peer).Start()
	awaitServing(t, a)
	dir := filepath.Join(t.TempDir(), "nas")
	backup := func(wantCode int, want string, args ...string) {
		t.Helper()
		if code, out := runTnode(t, append([]string{"backup"}, args...)...); code != wantCode || !strings.Contains(out, want) {
			t.Fatalf("%v: exit code %d, want %d and %q in:\n%s", args, code, wantCode, want, out)
		}
	}
	has := func(pattern string) func() bool {
		return func() bool {
			found, _ := filepath.Glob(filepath.Join(dir, pattern, "whole"))
			return len(found) > 0
		}
	}
	backup(1, "is not mounted", "schedule", dir, "-c", a.Conf)
	backup(0, "No backups are scheduled", "schedule", "-c", a.Conf)
	if _, err := os.Stat(dir); err == nil {
		t.Error("the refused directory was created")
	}
	backup(0, "no database yet", "schedule", dir, "--local-disk", "--keep", "90", "--at", "04:00", "-c", a.Conf)
	backup(0, "at 04:00, and keeps 90", "schedule", dir, "-c", a.Conf)
	backup(0, "If you do not have that key, repeat this command with --new-key", "schedule", dir, "-c", a.Conf)
	backup(1, "is not mounted", "schedule", dir+"2", "-c", a.Conf)
	if age, err := testhost.DialSocket(t, a).Setting(t.Context(), "backupMaxAge"); age != "26h" {
		t.Errorf("backupMaxAge is %q, %v", age, err)
	}

	b := newHost(t, a.Peer, arb.Peer).Start()
	c := joinHosts(t, a, b)
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
	await(t, "the first database is saved", has("*-dnode-1/0*"))
	await(t, "the new host inherits the schedule", has("*-dnode-2/0*"))
	await(t, "the newest backup is complete", func() bool {
		code, _ := runTnode(t, "backup", "verify", dir)
		return code == 0
	})

	awaitInSync(t, c)
	a.StopWith(syscall.SIGKILL)
	await(t, "the survivor takes a backup", func() bool {
		code, out := runTnode(t, "backup", "schedule", dir, "--local-disk", "--keep", "1", "-c", b.Conf)
		return code == 0 && strings.Contains(out, "was verified")
	})
	if has("*-dnode-2/000001-*")() || !has("*-dnode-1/0*")() {
		t.Error("a host must prune its own series, and no other")
	}
	backup(0, "--keep 1 --local-disk", "schedule", "--off", "-c", b.Conf)
	backup(0, "No backups are scheduled", "schedule", "-c", b.Conf)

	// The default of --keep must not prune the series of an earlier schedule.
	kept, _ := filepath.Glob(filepath.Join(dir, "*-dnode-2/0*"))
	for n := range 14 {
		name := fmt.Sprintf("%06d-2026-01-01T000000Z", 100+n)
		if err := os.CopyFS(filepath.Join(filepath.Dir(kept[0]), name), os.DirFS(kept[0])); err != nil {
			t.Fatal(err)
		}
	}
	backup(1, "only 14 would remain", "schedule", dir, "--local-disk", "-c", b.Conf)
}
