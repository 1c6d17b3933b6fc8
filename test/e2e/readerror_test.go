package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/prereq"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// This file tests disks that fail reads of a WAL for a while, as with a loose cable.

// startWithReadErrors starts p on a disk that fails all reads of the matching files, and waits until p reports that.
// The disk works again after repair.
func startWithReadErrors(t *testing.T, p *process, pattern string) (repair func()) {
	t.Helper()
	strace, err := exec.LookPath("strace")
	if err != nil {
		prereq.Missing(t, "read errors need strace: ", err)
	}
	paths, _ := filepath.Glob(filepath.Join(p.Dir, "data", pattern))

	// With -D, the program remains the child of this process. A signal makes strace detach.
	args := []string{"-D", "-I1", "-fqq", "-o", os.DevNull, "-e", "trace=pread64", "-e", "inject=pread64:error=EIO"}
	for _, path := range paths {
		args = append(args, "-P", path)
	}
	traced := *p
	traced.BinDir, traced.Name = filepath.Split(strace)
	traced.Args = append(append(args, filepath.Join(p.BinDir, p.Name)), p.Args...)

	before := p.CountLog("disk read failed")
	p.Cmd = traced.Start().Cmd
	await(t, "the program reports the read error", func() bool { return p.CountLog("disk read failed") > before })

	return func() {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.Cmd.Process.Pid))
		_, rest, _ := strings.Cut(string(status), "TracerPid:")
		var tracer int
		if _, scanErr := fmt.Sscan(rest, &tracer); scanErr != nil || tracer == 0 {
			t.Fatal("no tracer: ", err, scanErr)
		}
		if err := syscall.Kill(tracer, syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
	}
}

// The master serves alone, and then it and the arbitrator restart with read errors.
func TestPassingReadError(t *testing.T) {
	t.Parallel()
	arb, a, b, _ := startPairWithTable(t)
	b.Stop()
	insertRows(t, dial(t, a), 0, 50)
	a.Stop()
	arb.Stop()

	startWithReadErrors(t, a, "wal/*.wal")
	a.Stop()
	repairHost, repairArbitrator := startWithReadErrors(t, a, "wal/*.wal"), startWithReadErrors(t, arb, "*.wal")
	repairHost()
	repairArbitrator()

	programs.AwaitServing(t, a)
	if got := countRows(t, dial(t, a)); got != 50 {
		t.Errorf("got %d rows, want 50", got)
	}
}

// setLogAside makes a stopped host set its WAL aside, and stops it again. That WAL is then intact, as after
// read errors that outlast the retries. setLogAside returns its directory.
func setLogAside(t *testing.T, p *process) string {
	t.Helper()
	marker := "newest-00000000ffffffff-4096" // it names a file that is missing
	if err := os.WriteFile(filepath.Join(p.Dir, "data", "wal", marker), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	before := p.CountLog("its log is lost")
	p.Start()
	await(t, "the host has lost its log", func() bool { return p.CountLog("its log is lost") > before })
	p.Stop()

	markers, _ := filepath.Glob(filepath.Join(p.Dir, "data", "replaced", "*-wal", marker))
	if len(markers) != 1 {
		t.Fatalf("got the markers %q, want one", markers)
	}
	if err := os.Remove(markers[0]); err != nil {
		t.Fatal(err)
	}
	return filepath.Dir(markers[0])
}

// Both hosts set their WALs aside, and the master does so twice. Some rows are only in its WAL.
func TestRecoverUsesSetAsideLog(t *testing.T) {
	t.Parallel()
	_, a, b, _ := startPairWithTable(t)
	b.Stop()
	insertRows(t, dial(t, a), 0, 50)
	a.StopWith(syscall.SIGKILL)
	dir := setLogAside(t, a)
	setLogAside(t, a)
	setLogAside(t, b)
	b.Start()
	awaitAlarmText(t, a.Start(), "NO_MASTER", "tnode recover")
	a.Stop()
	b.Stop()

	// Without a confirmation, each host shows what it would lose.
	if code, out := runTnode(t, "recover", "-c", b.Conf); code == 0 || !strings.Contains(out, "copy is complete until") {
		t.Fatalf("on the standby: code %d, %s", code, out)
	}

	// A recovery that is not confirmed leaves the replicas lost.
	if code, out := runTnode(t, "recover", "-c", a.Conf); code == 0 || !strings.Contains(out, dir) {
		t.Fatalf("without a confirmation: code %d, %s", code, out)
	}
	awaitAlarmText(t, a.Start(), "FAULTY", "its log is lost")
	a.Stop()

	if code, out := runRecover(t, a); code != 0 || !strings.Contains(out, "no acknowledged row is missing") {
		t.Fatalf("code %d, %s", code, out)
	}
	for rows := 50; rows < 52; rows++ {
		programs.AwaitServing(t, a.Start())
		if got := countRows(t, dial(t, a)); got != int64(rows) {
			t.Errorf("got %d rows, want %d", got, rows)
		}
		insertRows(t, dial(t, a), rows, rows+1)
		a.StopWith(syscall.SIGKILL)
	}
}

// The master serves alone, and then sets its WAL aside. The other host returns, but lacks rows.
func TestAdviceKeepsRowsOfLoneMaster(t *testing.T) {
	t.Parallel()
	_, a, b, _ := startPairWithTable(t)
	b.Stop()
	insertRows(t, dial(t, a), 0, 50)
	// With all of the metadata, b could lead the mnode and replace replicas. The rows would then need tnode salvage.
	query(t, dial(t, a), "CREATE STABLE d.later (ts TIMESTAMP, n INT) TAGS (k INT)")
	a.StopWith(syscall.SIGKILL)
	setLogAside(t, a)
	a.Start()
	b.Start()
	for _, h := range []*process{a, b} {
		awaitAlarmText(t, h, "NO_MASTER", "The files of dnode 1 may have the only copy of the newest rows")
	}

	a.Stop()
	b.Stop()
	const complete = "no acknowledged row is missing"
	if _, out := runTnode(t, "recover", "-c", b.Conf); strings.Contains(out, complete) {
		t.Fatalf("on the standby: %s", out)
	}
	if _, out := runTnode(t, "recover", "-c", a.Conf); !strings.Contains(out, complete) {
		t.Fatalf("on the master: %s", out)
	}

	// A recovered host does not wait for the other one, even after a boot.
	reboot(t, a)
	if code, out := runRecover(t, a); code != 0 {
		t.Fatalf("code %d, %s", code, out)
	}
	programs.AwaitServing(t, a.Start())
	if got := countRows(t, dial(t, a)); got != 50 {
		t.Errorf("got %d rows, want 50", got)
	}
}

// The WAL that was set aside is a copy from before an earlier start (R42).
func TestRecoverRefusesStaleSetAsideLog(t *testing.T) {
	t.Parallel()
	_, a, b, _ := startPairWithTable(t)
	a.Stop()
	older := t.TempDir()
	if err := os.CopyFS(older, os.DirFS(filepath.Join(a.Dir, "data", "wal"))); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		programs.AwaitServing(t, a.Start())
		a.Stop()
	}
	b.Stop()

	dir := setLogAside(t, a)
	if err := errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(older))); err != nil {
		t.Fatal(err)
	}
	for range 2 { // an attempt must not advance that WAL
		if code, out := runRecover(t, a); code == 0 || !strings.Contains(out, "is stale") {
			t.Fatalf("code %d, %s", code, out)
		}
	}
}

// The replicas that the WAL describes have been replaced since it was set aside.
func TestRecoverIgnoresSetAsideLogOfReplacedReplicas(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPairWithTable(t)
	b.Stop()
	replaced := setLogAside(t, b)
	b.Start()
	b.AwaitLog("replacing stopped replica")
	awaitInSync(t, c)
	insertRows(t, c, 0, 50)
	awaitInSync(t, c)
	b.Stop()
	a.Stop()

	if err := os.RemoveAll(setLogAside(t, b)); err != nil {
		t.Fatal(err)
	}
	if code, out := runRecover(t, b); code == 0 || strings.Contains(out, replaced) {
		t.Fatalf("code %d, %s", code, out)
	}
}
