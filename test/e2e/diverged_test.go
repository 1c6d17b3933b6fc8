package e2e

import (
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// TestDiverged lets each host serve with its own copy of the arbitrator, and then follows
// docs/reference/rare-failures.md#two-masters. The cluster must end in sync, with the rows of both hosts.
func TestDiverged(t *testing.T) {
	t.Parallel()
	arb, kept, stopped := startDivergedPair(t)
	const marked = "stopped serving: stale data directory"
	await(t, "a host detects the divergence", func() bool { return kept.CountLog(marked)+stopped.CountLog(marked) > 0 })
	const raised = `msg="alarm raised" code=DIVERGED`
	dnode, keptDatabase := "2", "only_a"
	if stopped.CountLog(marked) == 0 {
		kept, stopped, dnode, keptDatabase = stopped, kept, "1", "only_b"
	}
	await(t, "both hosts raise the alarm", func() bool { return kept.CountLog(raised) > 0 && stopped.CountLog(raised) > 0 })
	checkListedOffline(t, kept, dnode)
	kept.StopWith(syscall.SIGKILL)
	stopped.StopWith(syscall.SIGKILL)
	before := stopped.CountLog(raised)
	stopped.Start()
	await(t, "the alarm survives a restart", func() bool { return stopped.CountLog(raised) > before })
	stopped.StopWith(syscall.SIGTERM)

	if code, out := runRecover(t, kept, "--arbitrator-is-lost"); code != 0 || !strings.Contains(out, "tnode salvage") {
		t.Fatalf("tnode recover: code %d, %s", code, out)
	}
	file := filepath.Join(t.TempDir(), "rows.backup")
	if code, out := runTnode(t, "salvage", "-c", kept.Conf, file); code != 1 || !strings.Contains(out, "use tnode backup") {
		t.Fatalf("tnode salvage on a host that can serve: code %d, %s", code, out)
	}
	wipe(t, arb)
	arb.Start()
	kept.Start()
	c := dial(t, kept)
	programs.TrustArbitrator(t, c, arb)
	insertRows(t, c, 50, 60)
	await(t, "the alarm survives the recovery", func() bool { return strings.Contains(activeAlarms(t, c), "DIVERGED") })
	mustRunTnode(t, "salvage", "-c", stopped.Conf, file)

	wipe(t, stopped)
	if dnode == "1" {
		stopped.Configure("secondEp " + kept.Peer)
	}
	stopped.Start()
	programs.RestoreDnode(t, kept, dnode)
	await(t, "the host has rejoined", func() bool { return columnHasOnly(t, c, "SHOW DNODES", "status", "ready") })
	awaitIdle(t, c)
	query(t, c, "ALTER DATABASE "+keptDatabase+" REPLICA 2") // so that the hosts can be compared
	awaitInSync(t, c)
	awaitIdle(t, c)
	mustRunTnode(t, "restore", "-h", kept.HTTP, "--merge", "--replica", "2", file)
	awaitInSync(t, c)
	checkSameDigests(t, c, kept, stopped, 62)
	await(t, "the alarm clears", func() bool { return !strings.Contains(activeAlarms(t, c), "DIVERGED") })
}

// checkListedOffline checks that tnode status on h lists the diverged dnode as offline.
func checkListedOffline(t *testing.T, h *process, dnode string) {
	t.Helper()
	_, out := runTnode(t, "status", "-c", h.Conf)
	if !regexp.MustCompile(`dnode ` + dnode + ` .* offline.* diverged`).MatchString(out) {
		t.Errorf("dnode %s is not listed as offline and diverged:\n%s", dnode, out)
	}
}

// startDivergedPair returns hosts that share rows 0 to 9 of d.t. Each has 20 further rows, and a
// database of its own with one row. Those databases have the same vgroup number. The arbitrator is stopped.
func startDivergedPair(t *testing.T) (arb, a, b *process) {
	t.Helper()
	arb, a, b, c := startPair(t)
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	awaitInSync(t, c)
	awaitIdle(t, c)
	arb.StopWith(syscall.SIGKILL)
	revert := saveDataDir(t, arb)
	// After a commit without the arbitrator in both groups, either host can win its vote.
	query(t, c, "CREATE USER u PASS 'a-Long-passw0rd'")
	insertRows(t, c, 0, 10)
	a.StopWith(syscall.SIGKILL)
	b.StopWith(syscall.SIGKILL)

	serveAlone := func(h *process, database string, firstRow int) {
		arb.Start()
		c := dial(t, h.Start())
		insertRows(t, c, firstRow, firstRow+20)
		query(t, c, "CREATE DATABASE "+database+" REPLICA 1 VGROUPS 1")
		query(t, c, "CREATE TABLE "+database+".t (ts TIMESTAMP, n BIGINT)")
		query(t, c, "INSERT INTO "+database+".t VALUES (1700000000000, 1)")
	}
	serveAlone(a, "only_a", 10)
	a.StopWith(syscall.SIGKILL)
	arb.StopWith(syscall.SIGKILL)
	revert()
	serveAlone(b, "only_b", 30)
	arb.StopWith(syscall.SIGKILL)
	a.Start()
	return arb, a, b
}
