package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

func TestMain(m *testing.M) {
	os.Exit(programs.Main(m, "../.."))
}

// These are short names for the most used parts of package programs.
type process = programs.Process

var (
	newHost, newArbitrator = programs.NewHost, programs.NewArbitrator
	await, joinHosts       = programs.Await, programs.Join
	dial, query            = programs.Dial, programs.Query
	column, columnHasOnly  = programs.Column, programs.ColumnHasOnly
)

// cluster lets the tests of this package add methods to a programs.Cluster.
type cluster struct{ *programs.Cluster }

// startCluster starts a cluster without databases and waits until it is ready. Up to three hosts
// store the metadata.
func startCluster(t *testing.T, hosts int, extraConfig ...string) *cluster {
	t.Helper()
	return &cluster{programs.NewCluster(t, hosts, append([]string{"numOfMnodes 3"}, extraConfig...)...).Start()}
}

// fastMoveConfig shortens the pause between the moves of a dropped dnode's vgroups.
var fastMoveConfig = []string{"balanceInterval 1", "balance 0"}

// startSingle starts a cluster of one host.
func startSingle(t *testing.T, extraConfig ...string) (*process, *client.Client) {
	t.Helper()
	h := newHost(t, "", "", extraConfig...).Start()
	awaitServing(t, h)
	return h, dial(t, h)
}

// startPair starts an arbitrator and two hosts and waits until all three vote. The lines in
// extraConfig are added to the configuration of both hosts.
func startPair(t *testing.T, extraConfig ...string) (arb, a, b *process, c *client.Client) {
	t.Helper()
	arb = newArbitrator(t).Start()
	a = newHost(t, "", arb.Peer, extraConfig...).Start()
	b = newHost(t, a.Peer, arb.Peer, extraConfig...).Start()
	c = joinHosts(t, a, b)
	await(t, "the second host is connected to the arbitrator", func() bool { return b.CountLog("host=0 ") > 0 })
	return arb, a, b, c
}

// startPairWithTable starts a pair, creates the table d.t on both hosts and waits until they are in
// sync.
func startPairWithTable(t *testing.T, extraConfig ...string) (arb, a, b *process, c *client.Client) {
	t.Helper()
	arb, a, b, c = startPair(t, extraConfig...)
	query(t, c, "CREATE DATABASE d REPLICA 2")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	awaitInSync(t, c)
	return arb, a, b, c
}

// runTnode runs tnode until it exits, and returns its exit code and output.
func runTnode(t *testing.T, args ...string) (code int, out string) {
	t.Helper()
	return programs.Run(t, "", "tnode", args...)
}

// awaitServing waits until a data host answers statements.
func awaitServing(t *testing.T, p *process) {
	t.Helper()
	c := dial(t, p)
	await(t, "the host serves", func() bool { return programs.AcceptsStatements(c, p) })
}

// awaitInSync waits until both hosts are in sync and the arbitrator is idle.
func awaitInSync(t *testing.T, c *client.Client) {
	t.Helper()
	await(t, "both hosts are in sync and the arbitrator is idle", func() bool {
		return columnHasOnly(t, c, "SHOW VGROUPS", "mode", "sync") && columnHasOnly(t, c, "SHOW VGROUPS", "arbitrator", "idle") &&
			columnHasOnly(t, c, "SHOW VGROUPS", "onlines", "2") && columnHasOnly(t, c, "SHOW DNODES", "status", "ready")
	})
}

// awaitIdle waits until no cluster change is in progress. A host that is not the master learns of a
// change from the response to its next report, so SHOW TRANSACTIONS must stay empty for longer than
// that takes.
func awaitIdle(t *testing.T, c *client.Client) {
	t.Helper()
	busy := time.Now()
	await(t, "no change is in progress", func() bool {
		rows, err := c.Query(context.Background(), "SHOW TRANSACTIONS")
		if err != nil || len(rows.Data) > 0 {
			busy = time.Now()
		}
		return time.Since(busy) > 1500*time.Millisecond
	})
}

// dnodeStatus returns the status and the offline reason of a dnode from SHOW DNODES.
func dnodeStatus(t *testing.T, c *client.Client, dnode string) (status, why string) {
	t.Helper()
	rows, err := c.Query(context.Background(), "SHOW DNODES")
	if err != nil {
		return "", ""
	}
	if i := slices.Index(column(t, rows, "id"), dnode); i >= 0 {
		return column(t, rows, "status")[i], column(t, rows, "offline reason")[i]
	}
	return "", ""
}

// checkRejected checks that a statement fails with code and a message that contains words.
func checkRejected(t *testing.T, c *client.Client, statement string, code int, words string) {
	t.Helper()
	_, err := c.Query(context.Background(), statement)
	var refusal *client.Error
	if !errors.As(err, &refusal) || refusal.Code != code || !strings.Contains(err.Error(), words) {
		t.Errorf("%s: got %v, want 0x%04X and %q", statement, err, code, words)
	}
}

// insertRows inserts the rows from..to-1 into d.t, one statement per row.
func insertRows(t *testing.T, c *client.Client, from, to int) {
	t.Helper()
	for n := from; n < to; n++ {
		query(t, c, fmt.Sprintf("INSERT INTO d.t VALUES (%d, %d)", 1_700_000_000_000+n, n))
	}
}

// countRows returns the number of rows in d.t.
func countRows(t *testing.T, c *client.Client) int64 {
	t.Helper()
	n, _ := query(t, c, "SELECT COUNT(*) FROM d.t").Int(0, 0)
	return n
}

// checkSameDigests waits until both hosts have applied the same entries. It then compares the
// digests of their replicas and checks the total number of rows.
func checkSameDigests(t *testing.T, c *client.Client, a, b *process, rows uint64) {
	t.Helper()
	var own [2][]client.Vnode
	await(t, "both hosts have applied the same entries", func() bool {
		for i, h := range []*process{a, b} {
			var err error
			if own[i], err = c.Vnodes(context.Background(), h.HTTP); err != nil {
				return false
			}
		}
		return slices.EqualFunc(own[0], own[1], func(x, y client.Vnode) bool { return x.Group == y.Group && x.Applied == y.Applied })
	})
	var found uint64
	for i, v := range own[0] {
		found += v.Rows
		if v.Digest != own[1][i].Digest {
			t.Errorf("group %d: digests differ at entry %d", v.Group, v.Applied)
		}
	}
	if found != rows {
		t.Errorf("each host holds %d rows, want %d", found, rows)
	}
}

// whileFrozen runs act while the process is stopped by SIGSTOP.
func whileFrozen(t *testing.T, p *process, act func()) {
	t.Helper()
	p.Freeze()
	act()
	p.Thaw()
}

// wipe deletes the data directory of a stopped process.
func wipe(t *testing.T, p *process) {
	t.Helper()
	if err := os.RemoveAll(filepath.Join(p.Dir, "data")); err != nil {
		t.Fatal(err)
	}
}
