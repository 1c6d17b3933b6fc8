package requirements

import "testing"

// A script may stop replication and clear one cluster in its next statement. That must not clear
// the other cluster.
func TestStoppedPipeShipsNothing(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	stops := map[string]string{"stopped": "STOP PIPE stopped", "removed": "DROP PIPE removed", "kept": "ALTER DATABASE kept REPLICATE 0"}
	for _, db := range []string{"stopped", "removed", "kept", "running"} {
		a.create(t, db, "VGROUPS 1")
		a.run(t, "CREATE PIPE "+db+" WITH SOURCE ('source.databases'='"+db+"') WITH SINK ('sink.node-urls'='"+b.HTTP+"')")
		a.write(t, db, 0, 8)
		b.awaitCount(t, db, 8)
	}
	settle(t, a)
	rows := 8
	for db, stop := range stops {
		a.run(t, stop, "DELETE FROM "+db+".meters")
		for range 3 { // allows time for three batches
			a.write(t, "running", rows, rows+1)
			rows++
			b.awaitCount(t, "running", rows)
		}
		b.show(t, "SELECT COUNT(*) AS n FROM "+db+".meters").want(t, 1, "n=8")
	}
}
