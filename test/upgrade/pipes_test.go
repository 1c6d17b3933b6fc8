package upgrade

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/test/support/load"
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

// upgradePipes joins a pair of each version with a pipe in each direction, and upgrades the older one under load.
func upgradePipes(t *testing.T, before, now string) {
	old, other := newCluster(t, before), newCluster(t, now)
	old.must("CREATE PIPE p WITH SINK ('sink.node-urls'='" + other.Hosts[0].HTTP + "')")
	other.must("CREATE PIPE p WITH SINK ('sink.node-urls'='" + old.Hosts[0].HTTP + "')")
	old.must("CREATE STABLE d.`opc.ua` (_ts TIMESTAMP, `Line.Temp` DOUBLE) TAGS (id NCHAR(16))")
	old.must("CREATE DATABASE history REPLICA 2 VGROUPS 1 REPLICATE 0")
	old.must("CREATE STREAM s INTO history.counts AS SELECT _wstart, COUNT(*) n FROM d.`opc.ua` PARTITION BY tbname INTERVAL(1m)")
	other.awaitText("SHOW d.STABLES", "opc.ua")
	l := load.Start(t, old.Client, "d.t")
	clusters, rows := []*cluster{old, other}, 0
	exchange := func() {
		t.Helper()
		for _, c := range clusters {
			for _, h := range c.Hosts {
				rows++ // a field for each series makes the blocks sparse
				c.sendLines(h, "d", fmt.Sprintf("opc.ua,id=%d Line.Temp=1,s%[1]d=1 %d", rows, time.Now().Add(-time.Hour).UnixNano()))
			}
		}
		for _, c := range clusters {
			c.awaitText("SELECT SUM(`Line.Temp`) FROM d.`opc.ua`", fmt.Sprintf("[[%d]]", rows))
		}
		old.awaitText("SELECT SUM(n) FROM history.counts", fmt.Sprintf("[[%d]]", rows))
	}
	exchange()
	for i, c := range clusters { // a new database starts with a resync
		c.must(fmt.Sprintf("CREATE DATABASE e%d REPLICA 2 VGROUPS 1", i))
		c.must(fmt.Sprintf("CREATE STABLE e%d.s (ts TIMESTAMP, v NCHAR(8)) TAGS (k INT)", i))
		c.must(fmt.Sprintf("INSERT INTO e%d.c USING e%[1]d.s TAGS (7) VALUES (NOW, 'new')", i))
		clusters[1-i].awaitText(fmt.Sprintf("SELECT k, v FROM e%d.s", i), "[[7 new]]")
	}
	for _, p := range old.Processes() {
		old.upgrade(p, now)
		exchange()
	}
	old.awaitLevel(level.Newest)
	l.Check()
	const total = "SELECT COUNT(*), SUM(n) FROM d.t"
	other.awaitText(total, fmt.Sprint(old.must(total).Data))
	old.compareDigests()
}
