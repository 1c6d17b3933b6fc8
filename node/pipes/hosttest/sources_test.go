package hosttest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/cli/pipe"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
)

// Two ships have a database and a table of the same name.
func TestSecondSourceIsRefused(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, b := twoSites(t)
		shore, standby := twoSites(t)
		options := pipe.StartOptions{Databases: []string{"d"}, Wait: true}
		start := func(from, to *site, both bool) error { return tool(t, from, to, both).Start(t.Context(), options) }
		for name, ship := range map[string]*site{"a": a, "b": b} {
			ship.Run(t, "CREATE DATABASE d VGROUPS 2", "CREATE STABLE d.pumps (ts TIMESTAMP, v INT) TAGS (ship VARCHAR(8))",
				"INSERT INTO d.p1 USING d.pumps TAGS ('"+name+"') VALUES (NOW - 1h, 1)")
		}
		const count = "SELECT COUNT(*) AS n FROM d.pumps WHERE ship = 'b'"
		must(t, start(b, shore, oneWay))
		refusal := fmt.Sprint(start(a, shore, oneWay))
		for _, want := range []string{"already has another source", "STOP PIPE", "--merge"} {
			if !strings.Contains(refusal, want) {
				t.Fatalf("got %s, want %q", refusal, want)
			}
		}
		a.Run(t, "ALTER TABLE d.p1 SET TAG ship = 'a'", "DROP STABLE d.pumps")
		b.Run(t, "INSERT INTO d.p1 VALUES (NOW, 2)")
		shore.AwaitRows(t, count, "n=2")

		must(t, start(shore, standby, twoWay)) // the shore's second source is its own copy
		must(t, start(b, standby, oneWay))     // the standby has the rows of b through the shore
		standby.AwaitRows(t, count, "n=2")

		a.Run(t, "DROP DATABASE d", "CREATE DATABASE d VGROUPS 1", "CREATE TABLE d.own (ts TIMESTAMP, v INT)", "INSERT INTO d.own VALUES (NOW, 7)")
		options.Merge = true
		must(t, start(a, shore, oneWay))
		shore.AwaitRows(t, "SELECT v FROM d.own", "v=7")
	})
}

func TestDeleteSparesHistoryOfSink(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, b := twoSites(t)
		a.Run(t, "CREATE DATABASE d VGROUPS 2", "CREATE STABLE d.s (ts TIMESTAMP, v INT) TAGS (k INT)",
			"INSERT INTO d.t USING d.s TAGS (1) VALUES (NOW - 100d, 1) (NOW - 25d, 2) (NOW, 4)",
			"CREATE PIPE p WITH SINK ('sink.node-urls'='"+b.HTTP+"')")
		const sum = "SELECT SUM(v) AS total FROM d.s"
		b.AwaitRows(t, sum, "total=7")
		a.Run(t, "ALTER DATABASE d KEEP 30d", "DELETE FROM d.t WHERE ts < NOW - 20d")
		b.AwaitRows(t, sum, "total=5")
		a.Run(t, "STOP PIPE p", "DELETE FROM d.s", "REPAIR PIPE p", "START PIPE p")
		b.AwaitRows(t, sum, "total=1")
	})
}
