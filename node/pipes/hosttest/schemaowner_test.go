package hosttest

import (
	"fmt"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
)

func TestSchemaOwner(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		const show, take = "SHOW REPLICATION DATABASES", "ALTER DATABASE d SCHEMA OWNER LOCAL"
		a, b := twoSites(t)
		a.Create(t, "d", "VGROUPS 2")
		a.Run(t, "ALTER STABLE d.meters ADD COLUMN berth VARCHAR(40)", "ALTER STABLE d.meters ADD TAG flag INT", "CREATE TABLE d.plain (ts TIMESTAMP, x INT, y INT)")
		a.Write(t, "d", 0, 1)
		startPipe(t, a, b, twoWay)
		b.AwaitRows(t, show, "schema_owner="+a.Peer+".*")

		step(t, "the other side refuses, also with stopped pipes and after a restart", func(t *testing.T) {
			must(t, tool(t, a, b, twoWay).Stop(t.Context(), nil, nil))
			b.Stop()
			b.Boot(t)
			for _, change := range []string{
				"STABLE d.meters DROP COLUMN berth", "STABLE d.meters RENAME COLUMN berth quay", "STABLE d.meters DROP TAG flag",
				"STABLE d.meters RENAME TAG flag banner", "TABLE d.plain DROP COLUMN x", "TABLE d.plain RENAME COLUMN x z",
			} {
				b.CheckRejected(t, "ALTER "+change, a.Peer, take)
			}
			b.Run(t, "ALTER TABLE d.plain ADD COLUMN z INT")
		})
		step(t, "a column that the owner adds again keeps the values of both sides", func(t *testing.T) {
			a.Run(t, "ALTER STABLE d.meters DROP COLUMN berth", "ALTER STABLE d.meters ADD COLUMN berth VARCHAR(8)")
			insert := func(s *site, from int64) {
				statement := []byte("INSERT INTO d.m0 (ts, berth) VALUES")
				for n := range int64(50) {
					statement = fmt.Appendf(statement, " (%d, 'new')", yesterday+from+n)
				}
				s.Run(t, string(statement))
			}
			insert(a, 1)
			must(t, tool(t, a, b, twoWay).Restart(t.Context(), nil, nil))
			b.AwaitRows(t, "DESCRIBE d.meters", "field=berth", "length=8")
			insert(b, 51)
			converge(t, a, b, "d", 101)
			for _, s := range []*site{a, b} {
				s.Show(t, "SELECT COUNT(berth) AS n FROM d.meters").Want(t, 1, "n=100")
			}
		})
		step(t, "ownership is taken while the owner is down", func(t *testing.T) {
			a.Stop()
			b.CheckRejected(t, "ALTER STABLE d.meters RENAME COLUMN berth quay", a.Peer)
			b.Run(t, take, "ALTER STABLE d.meters RENAME COLUMN berth quay")
			a.Boot(t)
			a.AwaitRows(t, show, "schema_owner="+b.Peer+".*")
			a.CheckRejected(t, "ALTER TABLE d.plain DROP COLUMN x", b.Peer, take)
			b.Show(t, show).Want(t, 1, "schema_owner=local")
			a.AwaitRows(t, "SELECT COUNT(quay) AS n FROM d.meters", "n=100")
		})
		step(t, "the refusal ends with the owner's pipe", func(t *testing.T) {
			b.Run(t, "DROP PIPE p")
			a.AwaitRows(t, show, "schema_owner=local")
			a.Run(t, "ALTER TABLE d.plain DROP COLUMN x")
			b.Run(t, "ALTER TABLE d.plain DROP COLUMN y")
		})
	})
}
