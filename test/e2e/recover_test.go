package e2e

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// rejectsWrites reports whether an INSERT on a host fails or takes more than three seconds.
func rejectsWrites(t *testing.T, h *process) bool {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	_, err := dial(t, h).Query(ctx, "INSERT INTO d.t VALUES (1600000000000, -1)")
	return err != nil
}

// rowsByOrigin returns the number of rows that each origin has written, in ascending order.
func rowsByOrigin(t *testing.T, h *process) []int {
	t.Helper()
	out, err := exec.Command(programs.Path("tnode"), "backup", "-h", h.HTTP, "-").Output()
	if err != nil {
		t.Fatal(err)
	}
	r, counts := backup.NewReader(bytes.NewReader(out)), map[id.Cluster]int{}
	for {
		f, err := r.Next()
		var tables []backup.Table
		if err == nil && f.Kind.HasTables() {
			tables, err = f.Tables(&block.Decoder{})
		}
		if err != nil {
			t.Fatal(err)
		}
		if f.Kind == backup.KindManifest {
			return slices.Sorted(maps.Values(counts))
		}
		for _, table := range tables {
			for _, origin := range table.Origins {
				counts[origin]++
			}
		}
	}
}

// TestTwoOfThreeLost lets one host continue with the arbitrator while the other is offline, and
// then loses the first host. The survivor must not serve on its own. tnode recover reports how much
// is lost and lets it continue alone (R35). When the lost host reappears, it gets no vote and is
// rejected with an explanation. It then rejoins with an empty directory.
func TestTwoOfThreeLost(t *testing.T) {
	t.Parallel()
	arb, a, b, c := startPair(t)
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	awaitInSync(t, c)
	began := time.Now().Add(-2 * time.Second) // the stated time is rounded down
	insertRows(t, c, 0, 10)
	// Within a second of its first write, a vgroup records the time in an entry. That entry must
	// not be among the lost ones that are counted below.
	awaitIdle(t, c)
	b.StopWith(syscall.SIGKILL)
	left := time.Now()
	statesTime := func(out string) bool {
		_, rest, _ := strings.Cut(strings.Join(strings.Fields(out), " "), "is complete until ")
		text, _, _ := strings.Cut(rest, " UTC")
		at, err := time.Parse(time.DateTime, text)
		return err == nil && at.After(began) && at.Before(left)
	}
	insertRows(t, dial(t, a), 10, 17)
	a.StopWith(syscall.SIGKILL)
	b.Start()
	if !rejectsWrites(t, b) {
		t.Fatal("a host that lacks acknowledged rows accepts writes")
	}

	if code, out := runTnode(t, "recover", "-c", b.Conf, "--yes-i-accept-the-loss"); code != 1 || !strings.Contains(out, "in use by another process") {
		t.Fatalf("recovering a host that runs: code %d, %s", code, out)
	}
	programs.AwaitSeen(t, "NO_MASTER states the loss as a time", func() (bool, string) {
		_, out := statusOf(t, b)
		return statesTime(out), out
	})
	b.StopWith(syscall.SIGTERM) // makes a checkpoint, so that the time comes from the row files
	if code, out := runTnode(t, "recover", "-c", b.Conf); code != 1 || !strings.Contains(out, "not confirmed") || !strings.Contains(out, "7 entries") || !statesTime(out) {
		t.Fatalf("without confirmation: code %d, %s", code, out)
	}
	arb.StopWith(syscall.SIGKILL)
	if code, out := runTnode(t, "recover", "-c", b.Conf, "--yes-i-accept-the-loss"); code != 3 || !strings.Contains(out, "--arbitrator-is-lost") {
		t.Fatalf("without the arbitrator: code %d, %s", code, out)
	}
	arb.Start()
	code, out := runTnode(t, "recover", "-c", b.Conf, "--yes-i-accept-the-loss")
	if code != 0 || !strings.Contains(out, "--replace") {
		t.Fatalf("recover: code %d, %s", code, out)
	}
	t.Log(out)

	b.Start()
	cb := dial(t, b)
	await(t, "the survivor accepts writes", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := cb.Query(ctx, "INSERT INTO d.t VALUES (1700000001000, 1)")
		return err == nil
	})
	if n := countRows(t, cb); n != 11 {
		t.Errorf("the survivor has %d rows, want the 10 that it had and a new one", n)
	}

	a.Start() // the host was only partitioned, not lost
	await(t, "the other host is rejected with an explanation", func() bool {
		return !rejectsWrites(t, b) && rejectsWrites(t, a) && a.CountLog("given up by tnode recover on "+b.Peer) > 0
	})
	a.StopWith(syscall.SIGKILL)
	wipe(t, a)
	a.Configure("secondEp " + b.Peer) // only the operator can tell it which cluster to join
	programs.RestoreDnode(t, b, "1")
	a.Start()
	awaitInSync(t, cb)
	insertRows(t, dial(t, a), 20, 25)
	b.StopWith(syscall.SIGKILL) // the failover proves that the arbitrator votes again
	await(t, "the restored host takes over", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := dial(t, a).Query(ctx, "INSERT INTO d.t VALUES (1700000002000, 1)")
		return err == nil
	})
	if n := countRows(t, dial(t, a)); n != 18 {
		t.Errorf("the restored host has %d rows, want 18: 10 that the survivor had, 2 while it was alone, 6 since", n)
	}
	if got := rowsByOrigin(t, a); !slices.Equal(got, []int{8, 10}) {
		t.Errorf("rows by origin: %v, want 8 of both hosts since the recovery, and 10 before", got)
	}

	a.StopWith(syscall.SIGKILL) // Both hosts are down again. Either may recover, not just the earlier survivor, but not both.
	if code, out := runTnode(t, "recover", "-c", a.Conf, "--yes-i-accept-the-loss"); code != 0 {
		t.Fatalf("the restored host outlives the survivor: code %d, %s", code, out)
	}
	if code, out := runTnode(t, "recover", "-c", b.Conf, "--yes-i-accept-the-loss"); code != 1 || !strings.Contains(out, "allowed dnode 1 to continue alone") {
		t.Errorf("the first survivor: code %d, %s", code, out)
	}
}

// TestRecoverRefuses checks that tnode recover fails if the other host is reachable, if the host
// was never in a cluster, or if there is no configuration.
func TestRecoverRefuses(t *testing.T) {
	t.Parallel()
	_, a, b, _ := startPair(t)
	b.StopWith(syscall.SIGTERM)
	if code, out := runTnode(t, "recover", "-c", b.Conf, "--yes-i-accept-the-loss"); code != 1 || !strings.Contains(out, fmt.Sprintf("is reachable at %s", a.Peer)) {
		t.Errorf("while the other host serves: code %d, %s", code, out)
	}
	fresh := newHost(t, a.Peer, "")
	if code, out := runTnode(t, "recover", "-c", fresh.Conf, "--yes-i-accept-the-loss"); code != 1 || !strings.Contains(out, "never been in a cluster") {
		t.Errorf("on a host that never joined a cluster: code %d, %s", code, out)
	}
	if code, _ := runTnode(t, "recover", "-c", filepath.Join(t.TempDir(), "none")); code != 2 {
		t.Errorf("without a configuration: code %d, want 2", code)
	}
}

// TestDefinitionsAfterRecover checks that the alignment of super tables after a recovery completes
// automatically, and that the statements that waited for it reach every vgroup.
func TestDefinitionsAfterRecover(t *testing.T) {
	t.Parallel()
	_, lost, h, c := startPair(t)
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 3")
	awaitInSync(t, c)
	query(t, c, "CREATE STABLE d.s (ts TIMESTAMP, v INT) TAGS (g INT)")
	h.StopWith(syscall.SIGKILL)
	lost.StopWith(syscall.SIGKILL)
	if code, out := runTnode(t, "recover", "-c", h.Conf, "--yes-i-accept-the-loss"); code != 0 {
		t.Fatalf("recover: code %d, %s", code, out)
	}
	awaitServing(t, h.Start())
	c = dial(t, h)
	query(t, c, "ALTER STABLE d.s ADD COLUMN w INT")
	for i := range 8 {
		query(t, c, fmt.Sprintf("INSERT INTO d.c%d USING d.s TAGS (1) VALUES (NOW, 1, 2)", i))
	}
	if rows := query(t, c, "SELECT * FROM d.s"); len(rows.Data) != 8 {
		t.Errorf("got %d rows, want 8", len(rows.Data))
	}
}
