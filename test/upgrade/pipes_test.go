package upgrade

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/level"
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

// upgradeSinkLast feeds a sink from a source of each version, while the sink passes through all of them.
// What it cannot store must be reported, and must arrive after its upgrade. All sources keep their pipes.
func upgradeSinkLast(t *testing.T, first, before, now string) {
	sink := newCluster(t, first)
	source := newCluster(t, now)
	sources := []*cluster{newCluster(t, first), newCluster(t, before), source}
	for _, s := range sources {
		s.must("CREATE PIPE p WITH SINK ('sink.node-urls'='" + sink.Hosts[0].HTTP + "')")
	}
	rows := 0
	sendRows := func() {
		t.Helper()
		for _, s := range sources {
			rows++
			s.must(fmt.Sprintf("INSERT INTO d.t VALUES (NOW - %dh, 1)", rows))
		}
		sink.awaitText("SELECT COUNT(*) FROM d.t", fmt.Sprintf("[[%d]]", rows))
	}
	sendRows()
	source.must("CREATE TABLE d.brief (ts TIMESTAMP, n INT) TTL 5")
	source.must("INSERT INTO d.brief VALUES (NOW, 1)")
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

	sink.upgradeTo(before, level.Second)
	source.must("START PIPE p") // a stream that has stopped would wait for a minute
	sink.awaitText("SELECT COUNT(*) FROM d.`tags`", "[[200]]")
	sink.awaitText("SELECT COUNT(*) FROM d.texts", "[[20]]")
	sink.awaitText("SHOW CREATE TABLE d.brief", "TTL 5")
	sendRows()

	source.sendLines(source.Hosts[0], "opc.ua Line.Temp=7", 204)
	source.awaitText("SHOW REPLICATION STREAMS", "too old for table opc.ua")
	sendRows()

	sink.upgradeTo(now, level.Newest)
	sink.awaitText("SELECT `Line.Temp` FROM d.`opc.ua`", "[[7]]")
	sendRows()
	for i, s := range sources { // a new database starts with a resync
		s.must(fmt.Sprintf("CREATE DATABASE e%d VGROUPS 1", i))
		s.must(fmt.Sprintf("CREATE STABLE e%d.s (ts TIMESTAMP, v NCHAR(8)) TAGS (k INT)", i))
		s.must(fmt.Sprintf("INSERT INTO e%d.c USING e%[1]d.s TAGS (7) VALUES (NOW, 'new')", i))
		sink.awaitText(fmt.Sprintf("SELECT k, v FROM e%d.s", i), "[[7 new]]")
	}
}
