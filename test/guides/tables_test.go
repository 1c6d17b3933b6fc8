package guides

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/readme"
)

// runSQL runs statements in the shell of a host, and expects words in their output.
func runSQL(t *testing.T, host *readme.Machine, statements string, words ...string) string {
	t.Helper()
	return host.Run(t, "tnode sql <<'END'\n"+statements+"\nEND", words...)
}

func TestFirstTasks(t *testing.T) {
	t.Parallel()
	const page = "guides/data/tables.md"
	site := installPair(t, readme.NewNetwork(t), "a", "b", "w")
	a, b := site.Hosts[0], site.Hosts[1]
	statements := func(anchor string) string { return strings.Join(docs.Blocks(t, page+"#"+anchor, "sql"), "") }

	bubble.Step(t, "table and account", func(t *testing.T) {
		runSQL(t, a, statements("create-a-first-table"), "│ p1     │ quay │", "│ 12.5 │ true    │")

		blocks := docs.Blocks(t, page+"#create-an-account-for-a-program", "sh")
		password, _, _ := strings.Cut(a.Run(t, blocks[0]), "\n")
		site.CopyCA(site.Arbitrator, "ca.crt")
		site.Arbitrator.Run(t, readme.Typing(password, strings.TrimSpace(blocks[1])), `{"code":0`)
	})

	bubble.Step(t, "retention", func(t *testing.T) {
		const anchor = "set-how-long-rows-are-kept"
		runSQL(t, a, statements(anchor), strings.TrimSpace(docs.Blocks(t, page+"#"+anchor, "text")[0]))
	})

	bubble.Step(t, "wrong reading", func(t *testing.T) {
		const section = "guides/data/alter-tables.md#correct-a-wrong-reading"
		runSQL(t, a, `ALTER DATABASE plant KEEP 36500d;
			CREATE STABLE plant.pumps (ts TIMESTAMP, flow DOUBLE, running BOOL) TAGS (site VARCHAR(20));
			INSERT INTO plant.p1 USING plant.pumps TAGS ('quay') VALUES ('2027-01-04T08:00:00Z', 9999, true);`)

		blocks := docs.Blocks(t, section, "sql")
		runSQL(t, a, blocks[0], "9999")
		runSQL(t, a, blocks[1])
		site.AwaitRows(t, "SELECT COUNT(*) AS n, MAX(flow) AS flow, LAST(running) AS running FROM plant.pumps", "n=1", "flow=12.5", "running=true")
	})

	bubble.Step(t, "time zone", func(t *testing.T) {
		runSQL(t, a, statements("set-the-time-zone"))
		awaitOutput(t, b, "tnode settings", "Europe/Berlin")
		b.Service.Stop()
		b.Service.Start()
		awaitOutput(t, a, "tnode status", "SETTINGS_DIFFER")
		awaitOutput(t, a, "tnode status", "data      sync ")

		a.Service.Stop()
		a.Service.Start()
		for _, host := range site.Hosts {
			awaitOutput(t, host, "tnode sql -s '"+docs.Command(t, page, "SELECT TIMEZONE")+"'", "Europe/Berlin (")
		}
		awaitOutput(t, a, "tnode status", "fully available")
	})
}
