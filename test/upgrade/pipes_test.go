package upgrade

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// awaitText waits until the result of a statement contains want.
func (c *cluster) awaitText(statement, want string) {
	c.T.Helper()
	programs.AwaitSeen(c.T, statement+" has "+want, func() (bool, string) {
		rows, err := c.Client.Query(c.T.Context(), statement)
		if err != nil {
			return false, err.Error()
		}
		got := fmt.Sprint(rows.Data)
		return strings.Contains(got, want), got
	})
}

// upgradeSinkLast feeds an old sink from an old and a new source. What the sink cannot store must be
// reported, and must arrive after its upgrade. Both sources keep their pipes.
func upgradeSinkLast(t *testing.T, before, now string) {
	sink := newCluster(t, before)
	oldSource := newCluster(t, before)
	source := newCluster(t, now)
	createPipe := "CREATE PIPE p WITH SINK ('sink.node-urls'='" + sink.Hosts[0].HTTP + "')"
	oldSource.must(createPipe)
	oldSource.must("INSERT INTO d.t VALUES (NOW - 1h, 1)")
	source.must(createPipe)
	source.must("CREATE TABLE d.brief (ts TIMESTAMP, n INT) TTL 5")
	source.must("INSERT INTO d.brief VALUES (NOW, 1)")
	sink.awaitText("SELECT COUNT(*) FROM d.t", "[[1]]")
	sink.awaitText("SELECT COUNT(*) FROM d.brief", "[[1]]")

	var lines strings.Builder
	for i := range 200 {
		fmt.Fprintf(&lines, "tags,t%d=1 v=1\n", i)
	}
	for i := range 20 {
		fmt.Fprintf(&lines, "texts,n=%d f%[1]d=%q\n", i, strings.Repeat("x", 60_000))
	}
	source.sendLines(source.Hosts[0], lines.String(), 204)
	source.awaitText("SHOW REPLICATION STREAMS", "upgrade all hosts of the sink")

	for _, p := range sink.Processes() {
		restartWith(p, now)
		sink.awaitHealthy()
	}
	source.must("START PIPE p") // a stream that has stopped would wait for a minute
	oldSource.must("INSERT INTO d.t VALUES (NOW, 2)")
	sink.awaitText("SELECT COUNT(*) FROM d.`tags`", "[[200]]")
	sink.awaitText("SELECT COUNT(*) FROM d.texts", "[[20]]")
	sink.awaitText("SHOW CREATE TABLE d.brief", "TTL 5")
	sink.awaitText("SELECT COUNT(*) FROM d.t", "[[2]]")
}
