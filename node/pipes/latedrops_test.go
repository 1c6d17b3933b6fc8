package pipes_test

import (
	"regexp"
	"testing"
)

// TestUnseenRowsAlarm removes rows that only the sink has, undoes that at the source, and follows the
// alarm's advice at the sink.
func TestUnseenRowsAlarm(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	a.Create(t, "d", "VGROUPS 2")
	a.Write(t, "d", 0, 8)
	a.Run(t, "CREATE DATABASE e VGROUPS 1", "CREATE TABLE e.t (ts TIMESTAMP, v INT)", "INSERT INTO e.t VALUES (NOW - 100d, 1)")
	startPipe(t, a, b, twoWay)
	settle(t, a, b)

	const code = "code=DROP_HID_NEWER_ROWS"
	advice := func(db, verb string) string {
		alarm := b.AwaitRows(t, "SHOW ALARMS", code, "object=database "+db)
		return regexp.MustCompile(verb + ` \S+ \S+ ID \d+`).FindString(alarm.Cell("action"))
	}
	// This DELETE must not raise the alarm, because both clusters have the row.
	b.Run(t, "CREATE TABLE d.seen (ts TIMESTAMP, v INT)", "INSERT INTO d.seen VALUES (NOW, 1)")
	settle(t, a, b)
	a.Run(t, "DELETE FROM d.seen")
	b.AwaitRows(t, "SHOW d.DELETES", "name=seen")

	a.Run(t, "ALTER DATABASE e KEEP 50d", "DROP TABLE e.t", "CREATE TABLE e.t (ts TIMESTAMP, v INT)", "UNDROP TABLE e.t")
	settle(t, a, b)
	undrop, purge := advice("e", "UNDROP"), advice("e", "PURGE")
	b.Show(t, "SHOW ALARMS").Want(t, 0, code, "object=database d")
	b.Run(t, "PURGE DELETE FROM d.seen")

	b.StopPipe(t)
	b.Run(t, "INSERT INTO d.m1 VALUES (NOW, 1)", undrop, purge)
	b.Show(t, "SELECT v FROM e.t").Want(t, 1, "v=1")
	cleared := func(l listing) bool { return len(l.Where(code)) == 0 }
	b.Await(t, "SHOW ALARMS", "no hidden rows", cleared)

	a.Run(t, "DELETE FROM d.meters", "UNDELETE FROM d.meters")
	undelete := advice("d", "UNDELETE")
	b.Run(t, "START PIPE p")
	converge(t, a, b, "d", 8)
	b.Run(t, undelete)
	converge(t, a, b, "d", 9)
	b.Await(t, "SHOW ALARMS", "no hidden rows", cleared)
}
