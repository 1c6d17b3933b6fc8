package hosttest

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
)

// A script may stop replication and clear one cluster in its next statement. That must not clear
// the other cluster.
func TestStoppedPipeShipsNothing(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, b := twoSites(t)
		stops := map[string]string{"stopped": "STOP PIPE stopped", "removed": "DROP PIPE removed", "kept": "ALTER DATABASE kept REPLICATE 0"}
		for _, db := range []string{"stopped", "removed", "kept", "running"} {
			a.Create(t, db, "VGROUPS 1")
			a.Run(t, "CREATE PIPE "+db+" WITH SOURCE ('source.databases'='"+db+"') WITH SINK ('sink.node-urls'='"+b.HTTP+"')")
			a.Write(t, db, 0, 8)
			b.AwaitCount(t, db, 8)
		}
		settle(t, a)
		rows := 8
		for db, stop := range stops {
			a.Run(t, stop, "DELETE FROM "+db+".meters")
			for range 3 { // allows time for three batches
				a.Write(t, "running", rows, rows+1)
				rows++
				b.AwaitCount(t, "running", rows)
			}
			b.Show(t, "SELECT COUNT(*) AS n FROM "+db+".meters").Want(t, 1, "n=8")
		}
	})
}
