package e2e

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// TestOutOfFiles stops the master's replica of the metadata for lack of file descriptors. Its host
// must follow the new master and forward to it, and reopen the replica afterwards.
func TestOutOfFiles(t *testing.T) {
	t.Parallel()
	_, starved, other, c := startPairWithTable(t)
	if column(t, query(t, c, "SHOW MNODES"), "role")[0] != "master" {
		starved, other = other, starved
	}
	there, elsewhere := dial(t, starved), dial(t, other)
	await(t, "the WAL has its spare segments", func() bool { // failing to create one ends the process
		segments, _ := filepath.Glob(filepath.Join(starved.Dir, "data", "wal", "*"+wal.SegmentSuffix))
		return len(segments) >= wal.OptionsFor(starved.Dir).Reserve+2
	})
	query(t, there, "SHOW USERS") // connects while that is possible
	var limit unix.Rlimit
	prlimit := func(set, get *unix.Rlimit) {
		if err := unix.Prlimit(starved.Cmd.Process.Pid, unix.RLIMIT_NOFILE, set, get); err != nil {
			t.Fatal(err)
		}
	}
	prlimit(nil, &limit)
	prlimit(&unix.Rlimit{Cur: 3, Max: limit.Max}, nil)
	query(t, elsewhere, "CREATE USER pump PASS 'a-long-Pass-1'")
	starved.AwaitLog("group stopped after a fault")

	query(t, elsewhere, "DROP USER pump")
	await(t, "the host follows the metadata", func() bool { return columnHasOnly(t, there, "SHOW USERS", "name", "root") })
	query(t, there, "CREATE DATABASE e REPLICA 2 VGROUPS 1")

	prlimit(&limit, nil)
	await(t, "the replica is back", func() bool { return columnHasOnly(t, elsewhere, "SHOW MNODES", "role", "master", "slave") })
	awaitInSync(t, c)
}

// TestVnodesReopen makes the directories of a host's vnodes unusable, first while they run and then
// during a start. They must return without a restart.
func TestVnodesReopen(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPairWithTable(t)
	dir := filepath.Join(a.Dir, "data", "vnode")
	must := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	whileUnusable := func(act func()) {
		must(os.Rename(dir, dir+".aside"))
		must(os.WriteFile(dir, nil, 0o600))
		act()
		must(os.Remove(dir))
		must(os.Rename(dir+".aside", dir))
		awaitInSync(t, c)
	}
	insertRows(t, c, 0, 10)
	whileUnusable(func() {
		query(t, c, "DELETE FROM d.t WHERE ts = 1700000000000") // causes a flush
		a.AwaitLog("group stopped after a fault")
		insertRows(t, dial(t, a), 10, 20)
	})
	a.StopWith(syscall.SIGKILL)
	whileUnusable(func() {
		a.Start().AwaitLog("replica failed to start")
		insertRows(t, c, 20, 30)
	})
	checkSameDigests(t, c, a, b, 29)
}
