package requirements

import (
	"regexp"
	"testing"
	"time"
)

// TestLateDropAlarm delivers DROPs after an outage of two minutes, and follows the alarm's advice.
func TestLateDropAlarm(t *testing.T) {
	t.Parallel()
	a, b := twoProcesses(t)
	a.Create(t, "d", "VGROUPS 2")
	a.Write(t, "d", 0, 8)
	a.Create(t, "e", "VGROUPS 2")
	a.Write(t, "e", 0, 8)
	a.pipe(t, 0, "start -i p --both -t "+b.Peer)
	a.StopPipe(t)
	a.Run(t, "DROP TABLE d.m0, d.m1, d.m2", "DROP STABLE e.meters")
	b.Run(t, "INSERT INTO d.m0 VALUES (NOW, 1)") // within the margin
	for _, s := range []*site{a, b} {
		s.Stop()
		s.SetClock(2 * time.Minute)
		s.Boot(t)
	}
	b.Run(t, "INSERT INTO d.m1 VALUES (NOW, 1) e.m5 VALUES (NOW, 1)")
	a.Run(t, "START PIPE p")

	const code = "code=DROP_HID_NEWER_ROWS"
	advice := func(t *testing.T, db, table, verb string) string {
		t.Helper()
		alarm := b.AwaitRows(t, "SHOW ALARMS", code, "object=database "+db, "description=a DROP of "+db+"."+table+" that was run at 20.* kept until 20.*")
		return regexp.MustCompile(verb + ` S?TABLE \S+ ID \d+`).FindString(alarm.Cell("action"))
	}
	step(t, "it is raised, also after a restart", func(t *testing.T) {
		advice(t, "d", "m1", "PURGE")
		settle(t, a, b)
		b.Stop()
		b.Boot(t)
		advice(t, "d", "m1", "PURGE")
		a.Show(t, "SHOW ALARMS").Want(t, 0, code)
	})
	step(t, "UNDROP and PURGE clear it", func(t *testing.T) {
		b.Run(t, advice(t, "d", "m1", "PURGE"), advice(t, "e", "meters", "UNDROP"))
		converge(t, a, b, "e", 9)
		b.Await(t, "SHOW ALARMS", "no late DROP", func(l listing) bool { return len(l.Where(code)) == 0 })
		b.Show(t, "SHOW d.DROPPED TABLES").Want(t, 2, "name=m0|m2")
	})
}
