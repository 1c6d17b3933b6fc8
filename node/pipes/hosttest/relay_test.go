package hosttest

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/testsite"
)

// TestTriangle lets a and b replicate to each other, and both to c.
func TestTriangle(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, b := twoSites(t)
		c := testsite.Start(t)
		a.Create(t, "plant", "VGROUPS 1")
		testsite.JoinTriangle(t, a, b, c)

		step(t, "the relay delivers while the direct pipe does not", func(t *testing.T) {
			a.Run(t, "STOP PIPE office")
			a.Write(t, "plant", 0, 100)
			b.AwaitCount(t, "plant", 100)
			settle(t, b)
			c.Show(t, "SELECT COUNT(*) AS n FROM plant.meters").Want(t, 1, "n=100")
		})
		step(t, "the second copy is no conflict, and no row returns", func(t *testing.T) {
			a.Run(t, "START PIPE office")
			a.AwaitRows(t, "SHOW REPLICATION METRICS", "pipe=office", "stored_rows=100", "conflict_rows=0")
			converge(t, a, c, "plant", 100)
			b.AwaitRows(t, "SHOW REPLICATION METRICS", "pipe=twin", "sent_rows=0", "filtered_rows="+positive)
		})
		step(t, "without forwarding, only a repair sends the rows of a", func(t *testing.T) {
			b.Run(t, docs.Command(t, "guides/sites/replication.md#add-a-third-cluster", "ALTER PIPE"))
			a.Run(t, "STOP PIPE office")
			a.Write(t, "plant", 100, 200)
			b.AwaitCount(t, "plant", 200)
			settle(t, b)
			c.Show(t, "SELECT COUNT(*) AS n FROM plant.meters").Want(t, 1, "n=100")
			b.Show(t, "SHOW PIPES").Want(t, 1, "name=office", "note=forwarding is off: rows from other clusters are not sent, and not counted in diff")

			b.Run(t, docs.Command(t, "guides/sites/replication.md#add-a-third-cluster", "REPAIR PIPE"))
			converge(t, b, c, "plant", 200)
		})
	})
}
