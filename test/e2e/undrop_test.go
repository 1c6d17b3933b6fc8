package e2e

import (
	"fmt"
	"slices"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
)

const createPumps = "CREATE STABLE d.pumps (ts TIMESTAMP, n BIGINT) TAGS (site INT)"

// writePumpRound writes one row to each of eight child tables of d.pumps, as a gateway does.
func writePumpRound(t *testing.T, c *client.Client, round int) {
	t.Helper()
	statement := "INSERT INTO"
	for p := range 8 {
		statement += fmt.Sprintf(" d.p%d USING d.pumps TAGS (%d) VALUES (%d, 1)", p, p, 1_700_000_000_000+round)
	}
	query(t, c, statement)
}

func wantCount(t *testing.T, c *client.Client, table string, want int64) {
	t.Helper()
	if got, _ := query(t, c, "SELECT COUNT(*) FROM "+table).Int(0, 0); got != want {
		t.Errorf("%s has %d rows, want %d", table, got, want)
	}
}

// TestUndrop undoes accidental drops while a gateway keeps writing and hosts are killed.
func TestUndrop(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPairWithTable(t)
	insertRows(t, c, 0, 5)
	query(t, c, createPumps)
	writePumpRound(t, c, 1)

	onB := dial(t, b) // host b forwards to the master
	query(t, onB, "DROP TABLE d.t, d.p1")
	writePumpRound(t, c, 2) // recreates p1
	query(t, onB, "DROP STABLE d.pumps")
	checkRejected(t, c, "SELECT * FROM d.t", 0x2603, "")
	checkRejected(t, onB, "UNDROP TABLE d.p1", 0x0362, "UNDROP the super table first")
	if got := column(t, query(t, onB, "SHOW d.DROPPED TABLES"), "name"); !slices.Equal(got, []string{"p1", "pumps", "t"}) {
		t.Errorf("got dropped tables %q", got)
	}
	if b.AwaitLog(`user=root from=127.0.0.1 statement="DROP STABLE d.pumps"`) != 1 {
		t.Error("the log does not record the DROP and its user")
	}
	query(t, c, createPumps)
	writePumpRound(t, c, 3)

	a.StopWith(syscall.SIGKILL)
	query(t, onB, "UNDROP STABLE d.pumps") // a merge, without the p1 that was dropped earlier
	wantCount(t, onB, "d.pumps", 8+15)
	old, _ := query(t, onB, "SHOW d.DROPPED TABLES").Int(1, 2)
	query(t, onB, "DROP STABLE d.pumps")
	query(t, onB, fmt.Sprint("UNDROP STABLE d.pumps ID ", old))
	wantCount(t, onB, "d.pumps", 15)
	query(t, onB, "UNDROP TABLE d.p1 AS p1_old")
	query(t, onB, "PURGE TABLE d.p1")
	query(t, onB, "PURGE STABLE d.pumps") // the new one
	wantCount(t, onB, "d.pumps", 16)

	query(t, onB, "CREATE TABLE d.t (ts TIMESTAMP, other DOUBLE)")
	query(t, onB, "UNDROP TABLE d.t")
	wantCount(t, onB, "d.t WHERE other IS NULL", 5)
	query(t, onB, "DROP TABLE d.t")
	checkRejected(t, onB, "UNDROP TABLE d.t", 0x0118, "2 dropped objects have that name")
	first, _ := query(t, onB, "SHOW d.DROPPED TABLES").Int(0, 2)
	query(t, onB, fmt.Sprint("UNDROP TABLE d.t ID ", first))
	query(t, onB, "PURGE TABLE d.t") // the other one
	checkRejected(t, onB, "UNDROP TABLE d.t", 0x2603, "SHOW DROPPED TABLES")

	query(t, onB, "DROP DATABASE d")
	b.StopWith(syscall.SIGKILL)
	awaitServing(t, b.Start())
	awaitServing(t, a.Start())
	query(t, c, "CREATE DATABASE d REPLICA 2 KEEP 30")
	checkRejected(t, c, "SELECT * FROM d.t", 0x2603, "")
	checkRejected(t, c, "UNDROP DATABASE d", 0x0381, "UNDROP DATABASE d AS d_old")
	query(t, c, "UNDROP DATABASE d AS d_old")
	wantCount(t, c, "d_old.t", 5)
	wantCount(t, c, "d_old.pumps", 16)
	awaitInSync(t, c)
	checkSameDigests(t, c, a, b, 21)
}
