package e2e

import (
	"strings"
	"syscall"
	"testing"
)

// TestDroppedHostRejectsStatements checks that a dropped host rejects statements and gives the
// remedy, also after a restart. Its metadata about users and tables is no longer updated.
func TestDroppedHostRejectsStatements(t *testing.T) {
	t.Parallel()
	arb := newArbitrator(t).Start()
	a := newHost(t, "", arb.Peer).Start()
	b := newHost(t, a.Peer, arb.Peer).Start()
	c := dial(t, a)
	query(t, c, "CREATE DNODE '"+b.Peer+"'")
	await(t, "the second host joins", func() bool { return isDnodeReady(t, c, "2") })
	query(t, c, "CREATE DATABASE d REPLICA 1")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	query(t, c, "DROP DNODE 2")
	onB := dial(t, b)
	refuses := func() bool {
		_, err := onB.Query(t.Context(), "SELECT * FROM d.t")
		return err != nil && strings.Contains(err.Error(), "was dropped: to add it as a new dnode, stop it, move the contents of its dataDir aside, start it and run CREATE DNODE '"+b.Peer+"'")
	}
	await(t, "the dropped host rejects statements and gives the remedy", refuses)
	code, out := statusOf(t, b)
	if code != 1 {
		t.Errorf("its status has exit code %d, want 1", code)
	}
	checkContains(t, strings.Join(strings.Fields(out), " "), "was dropped", "move the contents of its dataDir aside")
	b.StopWith(syscall.SIGKILL)
	b.Start()
	await(t, "it rejects statements after a restart", refuses)
}
