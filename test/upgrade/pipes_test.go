package upgrade

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/test/support/load"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testsite"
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

// newTriangle starts three single hosts of one version, joined as in testsite.JoinTriangle. The pipe from a to c is
// stopped. b and c keep rows for 30 days, and a for keep.
func newTriangle(t *testing.T, version, keep string) (a, b, c *testsite.Site) {
	start := func() *testsite.Site {
		host := programs.NewCluster(t, 1).Hosts[0]
		host.BinDir = version
		return testsite.Of(t, host.Start()).Ready(t)
	}
	a, b, c = start(), start(), start()
	a.Create(t, "d", "VGROUPS 1 KEEP "+keep)
	b.Run(t, "CREATE DATABASE d VGROUPS 1 KEEP 30d")
	c.Run(t, "CREATE DATABASE d VGROUPS 1 KEEP 30d")
	testsite.JoinTriangle(t, a, b, c)
	a.Run(t, "STOP PIPE office")
	return a, b, c
}

func upgradeSite(t *testing.T, s *testsite.Site, version string) {
	s.Stop()
	s.BinDir = version
	s.Boot(t)
}

// upgradeOmittedRows upgrades a relay or its sink, after the relay has left out the rows of a. Only releases up to
// 0.5.0 do that, so this test and upgradeMarkedRows end with the upgrade from 0.5.0.
func upgradeOmittedRows(t *testing.T, before, now string, relayFirst bool) {
	a, b, c := newTriangle(t, before, "30d")
	a.Write(t, "d", 0, 100)
	b.AwaitCount(t, "d", 100)
	b.Write(t, "d", 100, 101) // moves the position of c past the omitted rows
	c.AwaitCount(t, "d", 1)

	order, rows := []*testsite.Site{c, a, b}, 101
	if relayFirst {
		order = []*testsite.Site{b, c, a}
	}
	for _, s := range order {
		upgradeSite(t, s, now)
		a.Write(t, "d", rows, rows+10)
		rows += 10
		testsite.Converge(t, a, c, "d", rows)
		testsite.Settle(t, b)
	}
	if n := b.CountLog("a third cluster"); n != 1 { // both releases give that in the reason
		t.Errorf("the relay has resynced %d times for the omitted rows, want 1", n)
	}
}

// upgradeMarkedRows upgrades a relay whose log has unsent rows. Release 0.5.0 has marked them, as their origin has a shorter KEEP.
func upgradeMarkedRows(t *testing.T, before, now string) {
	a, b, c := newTriangle(t, before, "10d")
	b.Run(t, "STOP PIPE office")
	a.Write(t, "d", 0, 100)
	b.AwaitCount(t, "d", 100)

	upgradeSite(t, b, now)
	b.Run(t, "START PIPE office")
	testsite.Converge(t, a, c, "d", 100)
	b.AwaitRows(t, "SHOW REPLICATION METRICS", "pipe=office", "stored_rows=100", "resynced_rows=0")
}
