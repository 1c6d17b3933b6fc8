package hosttest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// startSlowSite has an alarm on a table in which one device's clock is an hour slow, and a punctual tank that is high.
func startSlowSite(t *testing.T, hosts int) *site {
	s := startSite(t, hosts)
	s.write("tanks,tank=punctual level=50", s.ago(2*time.Hour, "tanks,tank=slow level=50"))
	s.create("full ON plant.tanks WHEN level > 90 FOR 20s")
	for range 2 {
		s.write(fmt.Sprint("tanks,tank=slow level=50 ", time.Now().Add(-time.Hour).UnixMilli()))
		s.awaitReplay()
	}
	s.write("tanks,tank=punctual level=95")
	s.awaitReplay()
	return s
}

func TestNewAlarmDoesNotDelayAnother(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSlowSite(t, 1)
		s.Exec("CREATE ALARM empty ON plant.tanks WHEN level < 1")
		s.AwaitCells("SELECT series FROM alarm_log.history", "tank=punctual")
	})
}

func TestFailoverDoesNotDelayPunctualSeries(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSlowSite(t, 2)
		s.AwaitHealthy()
		s.awaitReplay()
		s.Hosts[slices.Index(s.Column("SHOW MNODES", "role"), "master")].Stop()
		s.AwaitCells("SELECT series FROM alarm_log.history", "tank=punctual")
	})
}

// A leader that wakes from a freeze can store an uptime of its own, within that of its successor.
func TestFormerLeaderCausesNoOutage(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.write("wells,well=east depth=7")
		s.create("dead ON plant.wells WHEN SILENT FOR 1h")

		table := s.Column("SELECT tbname FROM alarm_log.uptime LIMIT 1", "tbname")[0]
		first := s.Column("SELECT CAST(ts AS BIGINT) AS t FROM alarm_log.uptime ORDER BY ts", "t")[0]
		s.Exec(fmt.Sprintf("INSERT INTO alarm_log.%s (ts, ended, checked) VALUES (NOW - 5h, %s, %[2]s) (NOW - 4h, NOW - 4h, NOW - 4h)", table, first))
		s.restart()
		s.write(s.ago(2*time.Hour, "wells,well=west depth=7"))
		s.AwaitCells("SELECT series FROM alarm_log.history", "well=west")
	})
}

func TestPastTripsDoNotDelayPresentOnes(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.write(s.ago(time.Hour, "cold,room=3 temp=4"))
		s.create("too_warm ON plant.cold WHEN temp > 8")
		for part := range 7 {
			s.write(s.trip("3", time.Duration(30-part)*time.Minute)...)
			s.awaitReplay()
		}

		s.write("cold,room=3 temp=13")
		s.AwaitCells("SELECT urgent FROM alarm_log.outbox WHERE state = 'raised'", "true")
		s.CheckCells("SELECT COUNT(*) FROM alarm_log.outbox WHERE state = 'past' AND urgent", "6")
	})
}

// flap returns the rows of a number of trips of room 3, which begin ten hours ago.
func (s *site) flap(trips int) (lines []string) {
	for i := range trips {
		age := 10*time.Hour - time.Duration(i)*4*time.Second
		lines = append(lines, s.ago(age, "cold,room=3 temp=12"), s.ago(age-2*time.Second, "cold,room=3 temp=4"))
	}
	return lines
}

func TestFlappingBacklogIsReplayedInParts(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.write(s.ago(20*time.Hour, "cold,room=3 temp=4"), s.ago(20*time.Hour, "cold,room=4 temp=4"))
		s.create("too_warm ON plant.cold WHEN temp > 8 FOR 1s")

		s.write(slices.Concat(s.flap(6000), s.trip("4", 19*time.Hour))...)
		s.awaitReplay()
		s.CheckCells("SELECT COUNT(*) FROM alarm_log.history WHERE series = 'room=3' GROUP BY state", "6000 6000")
		s.CheckCells("SELECT COUNT(*) FROM alarm_log.history WHERE series = 'room=4'", "2")
		s.CheckCells("SELECT SUM(trips), MAX(trips) < 3000, COUNT(*) = COUNT(trips) FROM alarm_log.outbox", "6001 true true")
	})
}

func TestFailingReplayHoldsUpNoOther(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1, "statementMemory 64MiB")

		// A pass counts the rooms without humidity after its replays, and needs memory for that.
		rooms := []string{s.ago(21*time.Hour, "cold,room=3 humidity=50"), s.ago(21*time.Hour, "cold,room=4 humidity=50")}
		for room := range 1000 {
			rooms = append(rooms, s.ago(20*time.Hour, fmt.Sprintf("cold,room=%d temp=4", room)))
		}
		s.write(rooms...)
		s.create("too_warm ON plant.cold WHEN temp > 8 AND humidity > 0")

		// The replay of room 3 must hold its history, which is too large.
		s.write(s.flap(1)...)
		s.awaitReplay()
		history := s.Column("SELECT tbname FROM alarm_log.history LIMIT 1", "tbname")[0]
		for part := range 8 {
			var rows strings.Builder
			for i := range 10_000 {
				fmt.Fprintf(&rows, "(%d, 'cleared')", s.began.Add(-9*time.Hour).UnixNano()+int64(part*10_000+i))
			}
			s.Exec(fmt.Sprintf("INSERT INTO alarm_log.%s (ts, state) VALUES %s", history, &rows))
		}

		s.write(slices.Concat(s.trip("3", 11*time.Hour), s.trip("4", 19*time.Hour))...)
		s.AwaitCells("SELECT state FROM alarm_log.history WHERE series = 'room=4'", "raised cleared")
		programs.AwaitSeen(t, "the error names the series, and gives no advice for queries", func() (bool, string) {
			reason := s.Column("SHOW ALARM RULES", "error")[0]
			return strings.Contains(reason, "room=3") && !strings.Contains(reason, "LIMIT"), reason
		})
	})
}
