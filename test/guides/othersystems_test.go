package guides

import (
	"regexp"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/readme"
	"github.com/tarbitrator/tarbitrator/test/support/testsite"
)

const otherSystemsPage = "guides/sites/from-other-systems.md"

// tableCommands returns a function that yields the commands in the last column of a section's table, from top to bottom.
// It wraps SQL in tnode sql. The test fails if it leaves a command out.
func tableCommands(t *testing.T, anchor string) (next func() string) {
	rows := regexp.MustCompile("(?m)`([^`]+)` \\|$").FindAllStringSubmatch(docs.Read(t, otherSystemsPage+"#"+anchor), -1)
	t.Cleanup(func() {
		if len(rows) > 0 && !t.Failed() {
			t.Errorf("commands were not run: %q", rows)
		}
	})

	return func() string {
		t.Helper()
		if len(rows) == 0 {
			t.Fatalf("no commands are left under #%s", anchor)
		}
		command := rows[0][1]
		rows = rows[1:]

		if strings.HasPrefix(command, "tnode ") {
			return command
		}
		return `tnode sql -s "` + command + `"`
	}
}

func TestFromOtherReplication(t *testing.T) {
	t.Parallel()
	g := twoSingleHosts(t)
	a, b, host := g.a, g.b, g.a.Hosts[0]
	next := tableCommands(t, "taosx-iotdb-and-dolphindb")
	a.Run(t, "CREATE USER app PASS 'a long password'")

	host.Run(t, next(), "pipe twin from b.example.com", "Running")
	converge(t, a, b, 100)
	b.AwaitRows(t, "SHOW USERS", "name=app") // otherwise applications cannot fail over
	host.Run(t, next(), "twin", "plant")
	host.Run(t, next(), "diff", "plant")

	// Rows that are written during a stop must arrive after it.
	host.Run(t, next(), "stopped")
	write(t, a, 100, 110)
	a.Run(t, "CREATE TABLE plant.odd (ts TIMESTAMP, v INT)", "INSERT INTO plant.odd VALUES (NOW, 1)")
	b.Run(t, "CREATE TABLE plant.odd (ts TIMESTAMP, v BOOL)") // so that there is a task to skip
	host.Run(t, next(), "started")
	b.AwaitRows(t, "SELECT COUNT(*) AS n FROM plant.meters", "n=110")

	task := a.AwaitRows(t, testsite.ShowStreams, "note=.*SKIP PIPE.*").Cell("task")
	host.Run(t, strings.Replace(next(), "TASK", task, 1))
	host.Run(t, "tnode sql -s 'SHOW REPLICATION SKIPS'", "SKIPPED")

	host.Run(t, next(), "removed")
	a.Show(t, "SHOW PIPES").Want(t, 0)
	b.Show(t, "SHOW PIPES").Want(t, 0)
}

func TestFromTiDB(t *testing.T) {
	t.Parallel()
	site := installPair(t, readme.NewNetwork(t), "a", "b", "w")
	host := site.Hosts[0]
	next := tableCommands(t, "tidb")

	host.Run(t, next())
	host.Run(t, next())
	host.Run(t, next())
	site.AwaitRows(t, "SHOW REPLICATION MODE", "mode=sync")
	host.Run(t, next(), "plant", "15s")

	host.Run(t, next())
	host.Run(t, "cat rules.json", `"primary_site": "a"`)

	// A switchover refuses to start until the masters have settled in the primary site.
	switchover := next()
	programs.AwaitSeen(t, "the checks of the switchover pass", func() (bool, string) {
		out, err := host.Try(switchover + " --check")
		return err == nil, out
	})
	host.Run(t, switchover)
	host.Run(t, "tnode placement show", `"primary_site": "b"`)
}
