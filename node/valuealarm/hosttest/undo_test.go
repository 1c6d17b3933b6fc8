package hosttest

import (
	"fmt"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
)

// The rows that come back say that the tank has been full all the time.
func TestUndoDoesNotClear(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		fullFor      time.Duration
		remove, undo string
	}{
		"DELETE":                    {time.Hour, "DELETE FROM plant.t", "UNDELETE FROM plant.t"},
		"DELETE soon after a trip":  {7 * time.Minute, "DELETE FROM plant.t", "UNDELETE FROM plant.t"},
		"DELETE of the trip's rows": {time.Hour, "DELETE FROM plant.t WHERE ts > NOW - 90m", "UNDELETE FROM plant.t"},
		"DROP":                      {time.Hour, "DROP TABLE plant.t", "UNDROP TABLE plant.t"},
		"SET TAG":                   {time.Hour, "ALTER TABLE plant.t SET TAG n = 2", "ALTER TABLE plant.t SET TAG n = 1"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				s := startFullTank(t, c.fullFor)
				s.Exec(c.remove)
				s.awaitPass()
				s.Exec(c.undo, "INSERT INTO plant.t VALUES (NOW, 95)")
				s.awaitReplay()
				s.awaitPass()
				s.restart()
				s.awaitPass()
				s.CheckCells("SELECT state FROM alarm_log.outbox ORDER BY ts", "raised gone raised")
				s.expectActive("t, n=1")
			})
		})
	}
}

// Without the row that has ended its trip, the tank has been full all the time.
func TestDeletedEndRaisesForGood(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startFullTank(t, time.Hour)
		s.Exec("INSERT INTO plant.t VALUES (NOW, 40)")
		s.awaitPass()
		s.Exec("DELETE FROM plant.t WHERE ts > " + fmt.Sprint(s.began.UnixMilli()))
		s.awaitReplay()
		s.awaitReplay()
		s.awaitPass()
		s.expectSubjects("raised: full t, n=1 (late)", "cleared: full t, n=1", "raised: full t, n=1")
	})
}

// startFullTank has a tank that has sent the level 95 every ten seconds for some time. Its alarm has a FOR that is
// longer than the window of a pass.
func startFullTank(t *testing.T, fullFor time.Duration) *site {
	s := startSite(t, 1)
	insert := "INSERT INTO plant.t USING plant.tanks TAGS (1) VALUES (NOW - 2h, 40)"
	for age := fullFor; age > 0; age -= 10 * time.Second {
		insert += fmt.Sprintf(" (%d, 95)", s.began.Add(-age).UnixMilli())
	}
	s.Exec("CREATE STABLE plant.tanks (ts TIMESTAMP, level INT) TAGS (n INT)", insert)
	s.create("full ON plant.tanks WHEN level > 90 AND n = 1 FOR 5m UNTIL level < 85")

	// Otherwise a new watcher would take those rows for late ones, and replay the whole trip.
	forgotten := time.Now().Add(15 * time.Second).UnixNano()
	s.AwaitCells(fmt.Sprint("SELECT MAX(CAST(checked AS BIGINT)) > ", forgotten, " FROM alarm_log.uptime"), "true")
	return s
}

// The level 85 neither raises nor clears the alarm.
func TestUndoWithinDeadband(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		age          time.Duration
		remove, undo string
	}{
		"DELETE":             {time.Second, "DELETE FROM plant.t", "UNDELETE FROM plant.t"},
		"DELETE of the trip": {time.Hour, "DELETE FROM plant.t WHERE ts > NOW - 90m", "UNDELETE FROM plant.t"},
		"DELETE of old rows": {30 * time.Hour, "DELETE FROM plant.t", "UNDELETE FROM plant.t"},
		"DROP":               {time.Hour, "DROP TABLE plant.t", "UNDROP TABLE plant.t"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				s := startSite(t, 1)
				at := s.began.Add(-c.age).UnixMilli()
				s.Exec("CREATE STABLE plant.tanks (ts TIMESTAMP, level INT) TAGS (n INT)",
					fmt.Sprintf("INSERT INTO plant.t USING plant.tanks TAGS (1) VALUES (%d - 1h, 40) (%[1]d, 99)", at))
				s.create("full ON plant.tanks WHEN level > 90 UNTIL level < 80")
				s.Exec(fmt.Sprintf("INSERT INTO plant.t VALUES (%d + 1a, 85)", at))
				s.awaitPass()

				s.Exec(c.remove)
				s.AwaitCells("SELECT LAST(state) FROM alarm_log.history", "gone")
				s.Exec(c.undo)
				s.AwaitCells("SELECT LAST(state) FROM alarm_log.outbox", "raised")
				s.restart()
				s.awaitPass()
				s.expectActive("t, n=1")

				s.Exec("INSERT INTO plant.t VALUES (NOW, 70)")
				s.AwaitCells("SELECT state FROM alarm_log.outbox ORDER BY ts", "raised gone raised cleared")
			})
		})
	}
}
