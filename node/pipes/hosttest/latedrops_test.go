package hosttest

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// TestUnseenRowsAlarm removes rows that only the sink has, undoes that at the source, and follows the
// alarm's advice at the sink.
func TestUnseenRowsAlarm(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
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

		a.Run(t, "DELETE FROM d.m1", "UNDELETE FROM d.m1") // it reaches only one of the vgroups
		undelete := advice("d", "UNDELETE")
		b.Run(t, "START PIPE p")
		converge(t, a, b, "d", 8)
		b.Run(t, undelete)
		converge(t, a, b, "d", 9)
		b.Await(t, "SHOW ALARMS", "no hidden rows", cleared)
	})
}

// A DELETE that spans two seconds at its source arrives as two deletions.
func TestDeliveredDeleteOfTwoSeconds(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, b := twoSites(t)
		a.Create(t, "d", "VGROUPS 2")
		a.Write(t, "d", 0, 8)
		startPipe(t, a, b, twoWay)
		settle(t, a, b)
		a.Run(t, "DELETE FROM d.m1")
		first := b.AwaitRows(t, "SHOW d.DELETES", "name=meters").Cell("id")
		firstID, _ := strconv.ParseInt(first, 10, 64)
		programs.Await(t, "the next second begins", func() bool { return time.Now().UnixMilli() >= firstID+1000 })
		a.Run(t, "DELETE FROM d.m2") // in the other vgroup
		converge(t, a, b, "d", 6)
		adjacent := len(b.Show(t, "SHOW d.DELETES").Where(fmt.Sprint("id=", firstID+1000))) > 0 // unless the machine has stalled

		_, err := b.Client.Exec(t.Context(), "UNDELETE FROM d.meters ID "+first)
		if advice := fmt.Sprint("run: UNDELETE FROM d.meters ID ", firstID+1000); strings.Contains(fmt.Sprint(err), advice) != adjacent || (err != nil) != adjacent {
			t.Errorf("got %v; the deletions are adjacent: %t", err, adjacent)
		}
		b.Run(t, "UNDELETE FROM d.meters")
		converge(t, a, b, "d", 8)
	})
}
