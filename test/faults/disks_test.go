package faults

import (
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/powercut"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// nearlyFull is less free space than a host needs for its WAL and its stores.
const nearlyFull = 48 << 20

// TestDiskFull checks that leadership moves away from a host whose disk is full, and that the pair
// keeps serving. Without the other host, it refuses rows with the reason and still serves reads.
// It recovers when space is freed.
func TestDiskFull(t *testing.T) {
	cl := newCluster(t, rig.Options{Disks: true})
	cl.write(rig.A)
	master, other := cl.roles()
	cl.must(cl.FillDisk(master, nearlyFull))
	cl.await("the other host leads", func() bool {
		leader, ok := cl.leader(other)
		return ok && leader == other
	})
	cl.write(master, other)
	cl.must(cl.UnfillDisk(master))
	cl.checkIntact()

	master, other = cl.roles()
	cl.kill(other)
	cl.write(master)
	cl.must(cl.FillDisk(master, nearlyFull))
	cl.writeUntilRefused(master, `"code":2327,`, "the disk of the master is full")
	if response := cl.rawResponse(master, "SELECT COUNT(*) FROM d.t0"); !strings.HasPrefix(response, `{"code":0,`) {
		t.Errorf("a read from a full disk: %s", response)
	}
	cl.must(cl.UnfillDisk(master))
	cl.write(master)
	cl.start(other)
	cl.checkIntact()
}

// TestStatusOfFullDisks fills both disks, so that no rows are accepted although all hosts are up
// and every group has a master. The status must report that, and name the machine.
func TestStatusOfFullDisks(t *testing.T) {
	cl := newCluster(t, rig.Options{Disks: true})
	cl.must(cl.FillDisk(rig.A, nearlyFull), cl.FillDisk(rig.B, nearlyFull))
	next := fmt.Sprintf("INSERT INTO %s VALUES (%d, %d)", table(0), 1_700_000_000_000+cl.rows, cl.rows) // the row that write inserts next
	cl.awaitRefusal(rig.A, next, "the disk of the master is full")
	status := func() *client.Status {
		s, err := cl.clientFor(rig.A).Status(t.Context(), cl.EndPoint(rig.A))
		cl.must(err)
		return s
	}
	cl.await("the status names the database that refuses rows, and the reason", func() bool {
		s := status()
		return s.Service == "degraded" && slices.ContainsFunc(s.Machines, func(m client.Machine) bool {
			return slices.Contains(m.Refuses, "database d") && strings.Contains(m.Reason, "disk full")
		})
	})
	cl.must(cl.UnfillDisk(rig.A), cl.UnfillDisk(rig.B))
	cl.await("service is restored", func() bool { return status().Service == "full" })
	cl.write(rig.A, rig.B)
	cl.checkIntact()
}

// TestDiskFullAtOnce takes all free space of a disk at once. The host may exit, but the other one
// serves and nothing is lost.
func TestDiskFullAtOnce(t *testing.T) {
	cl := newCluster(t, rig.Options{Disks: true})
	cl.write(rig.A)
	master, other := cl.roles()
	cl.must(cl.FillDisk(master, 0))
	cl.write(master, other)
	time.Sleep(time.Second)
	cl.write(other, master)
	cl.must(cl.UnfillDisk(master))
	if !cl.Running(master) {
		t.Logf("%s has stopped", master)
		cl.start(master)
	}
	cl.write(master, other)
	cl.checkIntact()
}

// TestArbitratorDiskFull checks that a disk filled by other programs does not affect an arbitrator,
// either while it runs or at a restart: it stores tens of bytes per replica and overwrites them in
// place. It stays healthy and reports the full disk. A new arbitrator does not start on a full disk.
func TestArbitratorDiskFull(t *testing.T) {
	cl := newCluster(t, rig.Options{Disks: true})
	master, other := cl.roles()
	before := cl.terms(master)
	cl.must(cl.FillDisk(rig.Arbitrator, 0))
	cl.write(master)
	holdFault()
	cl.write(other)
	if !cl.all(cl.clientFor(master), "SHOW VGROUPS", "mode", "sync") || cl.terms(master) != before {
		t.Error("the pair lost sync or held an election")
	}
	cl.await("the arbitrator's status reports a full disk", func() bool {
		page, err := cl.Get(rig.Arbitrator, "http://127.0.0.1:6043/status")
		return err == nil && strings.Contains(page, `"disk": "full"`)
	})
	if page, err := cl.Get(rig.Arbitrator, "http://127.0.0.1:6043/healthz"); err != nil || page != "ok\n" {
		t.Errorf("healthz of an arbitrator that votes: %s, %v", page, err)
	}
	cl.kill(rig.Arbitrator)
	cl.start(rig.Arbitrator)
	cl.kill(other)
	cl.write(master)
	cl.kill(master)
	cl.start(master)
	cl.write(master)
	cl.start(other)
	cl.checkIntact()

	cl.kill(rig.Arbitrator)
	cl.must(cl.UnfillDisk(rig.Arbitrator), cl.Wipe(rig.Arbitrator), cl.FillDisk(rig.Arbitrator, 0))
	cl.start(rig.Arbitrator)
	code, err := cl.WaitExit(rig.Arbitrator, waitTimeout)
	cl.must(err)
	if code != 1 || !cl.Logged(rig.Arbitrator, "no space left") {
		t.Errorf("an arbitrator without space for its WAL exited with code %d, want 1 and the reason", code)
	}
	cl.write(master, other)
	cl.must(cl.UnfillDisk(rig.Arbitrator))
	cl.start(rig.Arbitrator)
	cl.trustArbitrator()
	cl.checkIntact() // the arbitrator becomes idle only after it is enrolled again
}

// TestDiskHangs hangs the disk of each machine in turn for a while.
func TestDiskHangs(t *testing.T) {
	cl := newCluster(t, rig.Options{Disks: true})
	for _, name := range rig.AllMachines {
		master, other := cl.roles()
		cl.must(cl.HangDisk(name))
		cl.write(master, other)
		time.Sleep(time.Second)
		cl.write(other, master)
		cl.must(cl.UnhangDisk(name))
		cl.checkIntact()
		if t.Failed() {
			t.Fatalf("after the disk of %s hung", name)
		}
	}
}

// TestLogsOnHungDisk puts the log directory on the disk that hangs. The master cannot log the hang
// but must keep working: it asks the other host to take over, follows it, and answers requests.
// It writes the pending log records when the disk recovers.
func TestLogsOnHungDisk(t *testing.T) {
	cl := newCluster(t, rig.Options{Disks: true, LogsOnDisk: true})
	master, other := cl.roles()
	cl.must(cl.HangDisk(master))
	cl.write(other, master)
	cl.await("the host with the hung disk reports the other as leader", func() bool {
		leader, ok := cl.leader(master)
		return ok && leader == other
	})
	cl.await("SHOW FAILOVERS reports the cause", func() bool {
		return slices.Contains(cl.column(cl.clientFor(other), "SHOW FAILOVERS", "cause"), "disk hung")
	})
	cl.must(cl.UnhangDisk(master))
	cl.checkIntact()
	for _, line := range []string{"disk not responding", "disk responding again"} {
		cl.await("the host's log contains: "+line, func() bool {
			log, err := os.ReadFile(filepath.Join(cl.LogDir(master), "tnode.log"))
			return err == nil && strings.Contains(string(log), line)
		})
	}
}

// TestFailedSync makes each disk in turn return errors. The process must exit and log the reason,
// the others keep serving, and it recovers with a working disk.
func TestFailedSync(t *testing.T) {
	cl := newCluster(t, rig.Options{Disks: true})
	for _, name := range rig.AllMachines {
		cl.must(cl.BreakDisk(name, powercut.Default))
		cl.write(rig.A, rig.B)
		if name == rig.Arbitrator {
			cl.kill(rig.B) // only now does the arbitrator have to sync
			cl.writeUntilRefused(rig.A)
		}
		code, err := cl.WaitExit(name, waitTimeout)
		cl.must(err)
		if code != 1 || !cl.Logged(name, "input/output error") {
			t.Errorf("%s ended with exit code %d, want 1, and the reason in its log", name, code)
		}
		cl.must(cl.RemountDisk(name))
		cl.start(name)
		if name == rig.Arbitrator {
			cl.write(rig.A)
			cl.start(rig.B)
		}
		cl.checkIntact()
	}
}

// writeUntilRefused writes rows until one is refused, and checks that the response contains all
// reasons. The row may be stored unless the error guarantees otherwise. The next write repeats it.
func (cl *cluster) writeUntilRefused(name string, reasons ...string) {
	cl.t.Helper()
	response := ""
	cl.await("host "+name+" refuses a row", func() bool {
		for i := range tables {
			response = cl.rawResponse(name, fmt.Sprintf("INSERT INTO %s VALUES (%d, %d)", table(i), 1_700_000_000_000+cl.rows, cl.rows))
			if !strings.HasPrefix(response, `{"code":0,`) {
				return true
			}
		}
		cl.rows++
		return false
	})
	for _, w := range reasons {
		if !strings.Contains(response, w) {
			cl.t.Errorf("host %s refuses a row with %s, want %q", name, response, w)
		}
	}
}

// TestTrashPurgedOnLowSpace checks that low disk space purges a dropped database early, before any
// rows are refused.
func TestTrashPurgedOnLowSpace(t *testing.T) {
	cl := newCluster(t, rig.Options{Disks: true, DiskMB: 512, Memory: true})
	cl.write(rig.A)
	master, other := cl.roles()
	old := cl.bulk("old")
	cl.await("rows are added", func() bool { return old.add(master) && old.bytes() >= 64<<20 })
	cl.must(cl.SQL(t.Context(), master, "DROP DATABASE old"))
	kept := func() bool { return !strings.Contains(cl.rawResponse(master, "SHOW DROPPED DATABASES"), `"rows":0`) }
	cl.await("the database is kept", kept)
	cl.await("the database is purged", func() bool {
		// The host truncates its WAL first, and that alone could end the shortage.
		cl.must(cl.FillDisk(other, 140<<20)) // includes 36 MiB that the file system reserves
		return !kept()
	})
	cl.await("the log gives the reason", func() bool { return cl.Logged(other, "low disk space") })
	cl.write(master, other)
	cl.must(cl.UnfillDisk(other))
	cl.checkIntact()
}

// TestRowFilesHang hangs the storage of the master's row files, while its WAL still syncs.
func TestRowFilesHang(t *testing.T) {
	cl := newCluster(t, rig.Options{})
	shell := func(script string, args ...string) {
		if out, err := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
	}
	rowDir := func(name string) string { return filepath.Join(cl.DataDir(name), "vnode") }
	for _, name := range []string{rig.A, rig.B} {
		_, err := cl.Terminate(name)
		cl.must(err)
		shell(`truncate -s 4G "$2"; mkfs.ext4 -q -d "$1" "$2"; mount -o loop "$2" "$1"`, rowDir(name), filepath.Join(t.TempDir(), "rows"))
		t.Cleanup(func() { shell(`fsfreeze -u "$1" || true; umount -l "$1"`, rowDir(name)) })
		cl.must(cl.Start(name))
		cl.awaitHealthy()
	}

	master, other := cl.roles()
	cl.query(cl.both(), "CREATE DATABASE wide REPLICA 2 VGROUPS 1")
	cl.query(cl.both(), "CREATE TABLE wide.t (ts TIMESTAMP, v VARCHAR(16000))")
	shell(`fsfreeze -f "$1"`, rowDir(master))

	// Apply stalls once the rows in memory must be flushed.
	rows := 0
	cl.awaitWithin(3*time.Minute, "the other host takes over", func() bool {
		var values strings.Builder
		for range 60 {
			rows++
			fmt.Fprintf(&values, "(%d, '%s')", 1_700_000_000_000+rows, strings.Repeat(rand.Text(), 600))
		}
		cl.rawResponse(other, "INSERT INTO wide.t VALUES "+values.String())
		leader, ok := cl.leader(other)
		return ok && leader == other
	})
	cl.write(other)
	cl.await("the alarm names the disk", func() bool {
		return slices.Contains(cl.column(cl.clientFor(other), "SHOW ALARMS", "code"), "DISK_HUNG")
	})

	shell(`fsfreeze -u "$1"`, rowDir(master))
	cl.query(cl.both(), "DROP DATABASE wide")
	cl.checkIntact()
}
