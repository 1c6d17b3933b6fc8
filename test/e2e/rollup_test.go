package e2e

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// Package node/rollup has the tests of streams that need neither a crash nor another clock.

const perSecond = " AS SELECT _wstart, SUM(v) AS total FROM d.m PARTITION BY tbname INTERVAL(1s)"

func startWithSource(t *testing.T) (*programs.Process, *client.Client) {
	h, c := startSingle(t)
	query(t, c, "CREATE DATABASE d VGROUPS 1")
	query(t, c, "CREATE STABLE d.m (ts TIMESTAMP, v INT) TAGS (site INT)")
	query(t, c, "INSERT INTO d.a USING d.m TAGS (1) VALUES (NOW - 1h, 1)")
	return h, c
}

func awaitTotal(t *testing.T, c *client.Client, target string, want int) {
	t.Helper()
	await(t, "the results in "+target, func() bool {
		return columnHasOnly(t, c, "SELECT SUM(total) AS n FROM "+target, "n", fmt.Sprint(want))
	})
}

// A stream whose owner loses a right raises an alarm and keeps its marks. A crash parks it.
func TestFailingStream(t *testing.T) {
	t.Parallel()
	h, c := startWithSource(t)
	query(t, c, "CREATE USER joe PASS 'something'")
	query(t, c, "GRANT ALL ON d.* TO joe")
	query(t, c, "CREATE USER ann PASS 'something'")
	query(t, c, "GRANT ALL ON d.* TO ann")
	query(t, c, "CREATE STREAM s OWNER joe INTO d.r"+perSecond)
	for _, statement := range []string{"DROP STREAM s", "CREATE STREAM x OWNER joe INTO d.x" + perSecond} {
		checkRejected(t, dialAs(t, h, "ann", "something"), statement, client.CodeDenied, "Permission denied: user ann")
	}
	awaitTotal(t, c, "d.r", 1)
	query(t, c, "REVOKE READ ON d.* FROM joe")
	query(t, c, "INSERT INTO d.a VALUES (NOW - 2h, 2)")
	await(t, "the alarm", func() bool { return strings.Contains(activeAlarms(t, c), "ROLLUP_FAILING") })
	if reason := column(t, query(t, c, "SHOW STREAMS"), "error")[0]; !strings.Contains(reason, "no READ") {
		t.Errorf("SHOW STREAMS has the error %q", reason)
	}
	query(t, c, "GRANT READ ON d.* TO joe")
	h.StopWith(syscall.SIGABRT)
	awaitServing(t, h.Start())
	await(t, "the stream is parked", func() bool { return columnHasOnly(t, c, "SHOW STREAMS", "status", "parked") })
	query(t, c, "RESUME TRANSACTION "+column(t, query(t, c, "SHOW TRANSACTIONS"), "id")[0])
	awaitTotal(t, c, "d.r", 3)
}

// A late row changes the mean of the open window, which has no further row to mark it.
func TestStreamInterpolatesIntoOpenWindow(t *testing.T) {
	t.Parallel()
	h, c := startWithSource(t)
	query(t, c, "CREATE DATABASE h VGROUPS 1")
	query(t, c, "INSERT INTO d.a VALUES (NOW, 1)")
	query(t, c, "CREATE STREAM s TRIGGER MAX_DELAY 1h"+strings.Replace(openWindowQuery(), "SUM(v)", "COUNT(*) n, CAST(TWA(v) > 1 AS INT)", 1))
	awaitCell(t, c, "SELECT SUM(n) n FROM h.r", "n", "2")
	query(t, c, "INSERT INTO d.a VALUES (NOW - 45m, 1000)")
	awaitCell(t, c, "SELECT SUM(n) n FROM h.r", "n", "3")
	awaitCell(t, c, "SHOW STREAMS", "status", "ready")
	bootWithClock(t, h, 3*time.Hour)
	awaitTotal(t, dial(t, h), "h.r", 2)
}

// openWindowQuery returns the rest of a CREATE STREAM whose open window began half an hour ago.
func openWindowQuery() string {
	offset := (time.Now().Unix()/60 + 90) % 120
	return " INTO h.r" + strings.Replace(perSecond, "1s", fmt.Sprintf("2h, %dm", offset), 1)
}

// awaitCells waits until a query succeeds with the given values, which are separated by spaces.
func awaitCells(t *testing.T, c *client.Client, statement, want string) {
	t.Helper()
	programs.AwaitSeen(t, statement+" returns "+want, func() (bool, string) {
		rows, err := c.Query(t.Context(), statement)
		if err != nil {
			return false, err.Error()
		}
		got := strings.NewReplacer("[", "", "]", "").Replace(fmt.Sprint(rows.Data))
		return got == want, got
	})
}
