package e2e

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"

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

	awaitServing, awaitCell   = programs.AwaitServing, programs.AwaitCell
	awaitInSync, awaitIdle    = programs.AwaitInSync, programs.AwaitIdle
	dnodeStatus, isDnodeReady = programs.DnodeStatus, programs.IsDnodeReady
	insertRows, countRows     = programs.InsertRows, programs.CountRows
	checkSameDigests          = programs.CheckSameDigests
	activeAlarms, wipe        = programs.ActiveAlarms, programs.Wipe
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

// checkRejected checks that a statement fails with code and a message that contains words.
func checkRejected(t *testing.T, c *client.Client, statement string, code int, words string) {
	t.Helper()
	_, err := c.Query(context.Background(), statement)
	var refusal *client.Error
	if !errors.As(err, &refusal) || refusal.Code != code || !strings.Contains(err.Error(), words) {
		t.Errorf("%s: got %v, want 0x%04X and %q", statement, err, code, words)
	}
}

// whileFrozen runs act while the process is stopped by SIGSTOP.
func whileFrozen(t testing.TB, p *process, act func()) {
	t.Helper()
	p.Freeze()
	act()
	p.Thaw()
}
