package upgrade

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// upgradeAlarms checks that active alarms stay active, and that only a new backlog adds to the history.
func upgradeAlarms(t *testing.T, before, now string) {
	c := newCluster(t, before)
	a, b := c.Hosts[0], c.Hosts[1]
	send := func(tank string, age time.Duration, level int) {
		c.sendLines(a, "plant", fmt.Sprintf("tanks,tank=%s level=%d %d", tank, level, time.Now().Add(-age).UnixNano()))
	}
	awaitHistory := func(want string) {
		t.Helper()
		programs.AwaitAfter(t, time.Minute, "the history is "+want, func() (bool, string) {
			rows := c.must("SELECT CONCAT(alarm, ' ', series, ' ', state) AS e FROM alarm_log.history ORDER BY alarm, series, ts")
			got := strings.Join(programs.Column(t, rows, "e"), "; ")
			return got == want, got
		})
	}
	awaitReplay := func() {
		t.Helper()
		programs.AwaitCell(t, c.Client, fmt.Sprint("SELECT 'done' AS s FROM alarm_log.uptime WHERE checked > ", time.Now().UnixNano()), "s", "done")
	}

	c.must("CREATE DATABASE plant REPLICA 2 PRECISION 'ns'")
	send("full", 5*time.Hour, 95)
	send("missed", 20*time.Minute, 95)
	send("missed", 15*time.Minute, 40)
	since := " SINCE '" + time.Now().Add(-48*time.Hour).Format(time.RFC3339) + "'"
	c.must("CREATE ALARM dead ON plant.tanks WHEN SILENT FOR 3h" + since)
	c.must("CREATE ALARM high ON plant.tanks WHEN level > 90 FOR 1m" + since)
	const (
		pastTrip = "; high tank=missed raised; high tank=missed cleared"
		active   = "dead tank=full raised; high tank=full raised" + pastTrip
	)
	awaitHistory(active)

	c.upgrade(c.Arbitrator, now)
	c.upgrade(b, now)

	// The host of the last release would misread these.
	testhost.CheckRejected(t, programs.Dial(t, b), "ACK ALARM high", errcode.Conflict, "must be upgraded")
	_, out := programs.Run(t, "", "tnode", "alerts", "add", "-c", b.Conf, "--after", "15m", "smtp://127.0.0.1:1?to=boss@example.com")
	expect.Equal(t, strings.Contains(out, "must be upgraded"), true, out)

	c.upgrade(a, now)
	c.awaitLevel(level.Newest)
	awaitReplay()
	awaitHistory(active)

	send("missed", time.Hour, 95)
	send("missed", 50*time.Minute, 40)
	const withBacklog = active + pastTrip
	awaitHistory(withBacklog)

	// Without notes, the day is replayed.
	a.Stop()
	b.Stop()
	a.Start()
	b.Start()
	c.awaitHealthy()
	awaitReplay()
	awaitHistory(withBacklog)

	c.must("ACK ALARM high")
	expect.Equal(t, strings.Join(programs.Column(t, c.must("SHOW VALUE ALARMS"), "ack"), ";"), ";ACK ALARM by root")
}
