package e2e

import (
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// A DELETE has > instead of <. Writes continue and a host fails before it is undone.
func TestUndeleteAfterFailover(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPair(t)
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 2")
	query(t, c, createPumps)
	for round := range 3 {
		writePumpRound(t, c, round)
	}
	awaitInSync(t, c)
	query(t, c, "DELETE FROM d.pumps WHERE ts > 1600000000000")
	query(t, c, "INSERT INTO d.p1 VALUES (1700000000001, 77)")
	a.StopWith(syscall.SIGKILL)
	c = dialLongTimeout(t, b)
	if n, _ := query(t, c, "UNDELETE FROM d.pumps").Int(0, 0); n != 23 {
		t.Errorf("UNDELETE reported %d rows, want 23", n)
	}
	wantCount(t, c, "d.p1 WHERE n = 77", 1)
	awaitServing(t, a.Start())
	awaitInSync(t, c)
	checkSameDigests(t, c, a, b, 24)
}

func TestDeleteIsPurgedAfterGrace(t *testing.T) {
	t.Parallel()
	cluster := programs.NewCluster(t, 1, "dropGrace 1s")
	cluster.Start()
	awaitServing(t, cluster.Hosts[0])
	c := dial(t, cluster.Hosts[0])
	query(t, c, "CREATE DATABASE d VGROUPS 2")
	query(t, c, createPumps)
	writePumpRound(t, c, 0)
	query(t, c, "DELETE FROM d.pumps")
	cluster.Hosts[0].AwaitLog(`object="DELETE FROM d.pumps ID`)
	checkRejected(t, c, "UNDELETE FROM d.pumps", 0x2603, "")
}
