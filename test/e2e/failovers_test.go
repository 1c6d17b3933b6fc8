package e2e

import (
	"syscall"
	"testing"
)

// TestFailoversAreExplained kills a master and then stops the next one. Both hosts must list each
// change of master with its cause. test/faults checks the same after every fault that needs its own
// network.
func TestFailoversAreExplained(t *testing.T) {
	_, a, b, c := startPairWithTable(t)
	insertRows(t, c, 0, 3)
	if rows := query(t, c, "SHOW FAILOVERS"); len(rows.Data) != 0 {
		t.Errorf("SHOW FAILOVERS lists %d changes of master, want none", len(rows.Data))
	}

	a.StopWith(syscall.SIGKILL)
	cb := dial(t, b)
	insertRows(t, cb, 3, 6)
	awaitFailover(t, b, "killed", 1, 2)
	a.Start()
	awaitInSync(t, c)
	awaitFailover(t, a, "killed", 1, 2) // the host was down during this failover

	b.StopWith(syscall.SIGTERM)
	insertRows(t, dial(t, a), 6, 9)
	awaitFailover(t, a, "stopped", 2, 1)
}

// awaitFailover waits until the first row of SHOW FAILOVERS on a host has the given cause and
// dnodes, covers all three groups and includes the time of the first write.
func awaitFailover(t *testing.T, h *process, cause string, from, to int64) {
	t.Helper()
	c := dial(t, h)
	await(t, "SHOW FAILOVERS lists the cause: "+cause, func() bool {
		rows, err := c.Query(t.Context(), "SHOW FAILOVERS")
		if err != nil || len(rows.Data) == 0 {
			return false
		}
		number := func(name string) int64 {
			n, _ := rows.Int(0, rows.Index(name)) // NULL yields zero, which does not match
			return n
		}
		return rows.Text(0, rows.Index("cause")) == cause && number("from_dnode") == from && number("to_dnode") == to &&
			number("groups") == 3 && number("first_write_ms") > 0 && rows.Text(0, rows.Index("mode")) == "async"
	})
}
