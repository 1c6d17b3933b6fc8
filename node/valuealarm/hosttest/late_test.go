package hosttest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

const tooWarm = "too_warm ON plant.cold WHEN temp > 8 FOR 10s"

// trip returns the rows of a room that was too warm for 20 seconds.
func (s *site) trip(room string, age time.Duration) []string {
	return []string{s.ago(age, "cold,room="+room+" temp=12"), s.ago(age-20*time.Second, "cold,room="+room+" temp=4")}
}

func TestTripInBufferedRows(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.write(s.ago(30*time.Hour, "cold,room=3 temp=4"))
		s.create(tooWarm)

		// The backlog comes in two parts. Its first trip is over a day late.
		s.write(slices.Concat(s.trip("3", 26*time.Hour), s.trip("3", 23*time.Hour))...)
		s.write(slices.Concat(s.trip("3", time.Hour), s.trip("3", 110*time.Second))...)
		s.awaitPass()
		text := s.expectSubjects("raised: too_warm room=3 (late report of 3 past trips)")
		expect.Equal(t, strings.Count(text, "raised room=3: temp=12 (late; over at "), 3, text)
		expect.Equal(t, strings.Contains(text, "cleared"), false, text)
		s.expectHistory("room=3", "raised 22h59m50s, cleared 22h59m40s, raised 59m50s, cleared 59m40s, raised 1m40s, cleared 1m30s")

		// That backlog does not delay a FOR that no row confirms.
		s.write("cold,room=3 temp=13")
		s.AwaitCells("SELECT reading FROM alarm_log.history WHERE ts > NOW - 1m", "temp=13")
		s.awaitPass()
		s.expectSubjects("raised: too_warm room=3")
	})
}

func TestBacklogBehindLiveRows(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.write(s.ago(time.Hour, "cold,room=3 temp=4"), s.ago(time.Hour, "cold,room=4 temp=4"), "cold,room=3 temp=4")
		s.create(tooWarm)

		// One write could reach the two vgroups in either order, with a pass in between.
		s.write(s.ago(5*time.Minute, "cold,room=4 temp=12"))
		s.write(s.trip("3", 400*time.Second)...)
		s.awaitPass()
		s.expectSubjects("raised: too_warm room=4 (late)", "raised: too_warm room=3 (late report of 1 past trip; 1 series active now)")
		s.expectHistory("room=3", "raised 6m30s, cleared 6m20s")

		// Still older rows shift one trip, which is no news, and disprove the other.
		s.write(s.ago(405*time.Second, "cold,room=3 temp=11"), s.ago(295*time.Second, "cold,room=4 temp=4"))
		s.awaitPass()
		s.expectSubjects("cleared: too_warm room=4")
		s.expectHistory("room=3", "raised 6m35s, withdrawn 6m30s, cleared 6m20s")
		s.expectHistory("room=4", "withdrawn 4m50s")
	})
}

// The report of past trips is the last message, so it must not read like the end of the present one.
func TestBacklogEndsInActiveTrip(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.write(s.ago(time.Hour, "cold,room=3 temp=4"))
		s.create(tooWarm)

		s.write(slices.Concat(s.trip("3", 9*time.Minute), s.trip("3", 7*time.Minute), []string{s.ago(5*time.Minute, "cold,room=3 temp=13")})...)
		s.awaitPass()
		text := s.expectSubjects("raised: too_warm room=3 (late)", "raised: too_warm room=3 (late report of 2 past trips; 1 series active now)")
		_, active, _ := strings.Cut(text, "Active now:")
		expect.Equal(t, strings.Contains(active, "raised room=3: temp=13"), true, text)
	})
}

func TestBacklogMeetsFailover(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 2)
		s.write(s.ago(time.Hour, "cold,room=3 temp=4"), "cold,room=3 temp=4")
		s.create(tooWarm)
		s.AwaitHealthy()

		master := s.Hosts[slices.Index(s.Column("SHOW MNODES", "role"), "master")]
		s.write(s.trip("3", 10*time.Minute)...)
		master.Stop()
		s.awaitPass()
		s.expectSubjects("raised: too_warm room=3 (late report of 1 past trip)")
	})
}

func TestBacklogMeetsRestart(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.write(s.ago(time.Hour, "cold,room=3 temp=4"), "cold,room=3 temp=4")
		s.create(tooWarm)

		s.write(s.trip("3", 10*time.Minute)...)
		s.restart()
		s.awaitPass()
		s.expectSubjects("raised: too_warm room=3 (late report of 1 past trip)")
	})
}

// None of these statements changes the past: not in the window, not with a later backlog, and not in the replay of a day.
func TestOnlyArrivingRowsChangeThePast(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.Exec("CREATE STABLE plant.tanks (ts TIMESTAMP, level INT) TAGS (area VARCHAR(9))")
		insert := func(tank, area string, age time.Duration, level int) {
			s.Exec(fmt.Sprintf("INSERT INTO plant.%s USING plant.tanks TAGS ('%s') VALUES (%d, %d)", tank, area, s.began.Add(-age).UnixMilli(), level))
		}
		s.create("full ON plant.tanks WHEN level > 90 AND area = 'north'")

		tanks := map[string]string{"deleted": "north", "joined": "south", "left": "north", "unended": "north"}
		for tank, area := range tanks {
			for age, level := range map[time.Duration]int{time.Hour: 95, 50 * time.Minute: 40, 9 * time.Second: 95, 5 * time.Second: 40} {
				insert(tank, area, age, level)
			}
		}
		s.awaitReplay()
		const events = "SELECT child, ts, state FROM alarm_log.history WHERE ts > NOW - 90m ORDER BY child, ts"
		before := s.Query(events).Data
		expect.Equal(t, len(before), 12)

		remove := func(tank string, age time.Duration) string {
			return fmt.Sprintf("DELETE FROM plant.%s WHERE ts = %d", tank, s.began.Add(-age).UnixMilli())
		}
		s.Exec(remove("deleted", time.Hour), remove("deleted", 9*time.Second), remove("unended", 50*time.Minute),
			"ALTER TABLE plant.joined SET TAG area = 'north'", "ALTER TABLE plant.left SET TAG area = 'south'")
		s.awaitReplay()
		expect.Equal(t, fmt.Sprint(s.Query(events).Data), fmt.Sprint(before), "in the window")

		// Both rows arrive at once. A pass between them would rightly find a trip that lasts until the next good row.
		start, end := s.began.Add(-3*time.Hour).UnixMilli(), s.began.Add(-2*time.Hour).UnixMilli()
		for tank := range tanks {
			s.Exec(fmt.Sprintf("INSERT INTO plant.%s VALUES (%d, 95) (%d, 40)", tank, start, end))
		}
		s.awaitReplay()
		expect.Equal(t, fmt.Sprint(s.Query(events).Data), fmt.Sprint(before), "after a backlog")
		s.CheckCells("SELECT child FROM alarm_log.history WHERE ts < NOW - 90m AND state = 'raised' ORDER BY child", "deleted joined unended")

		insert("left", "south", 0, 40)
		s.restart()
		s.awaitReplay()
		expect.Equal(t, fmt.Sprint(s.Query(events).Data), fmt.Sprint(before), "after a restart")
	})
}

// A restore brings back only the rows of its backup. The later ones were lost, which disproves no event.
func TestRecreationKeepsThePast(t *testing.T) {
	t.Parallel()
	for _, dropped := range []string{"DATABASE plant", "STABLE plant.tanks", "TABLE plant.t"} {
		t.Run(dropped, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				s := startSite(t, 1)
				insert := func(age time.Duration, level int) {
					s.Exec("CREATE DATABASE IF NOT EXISTS plant")
					s.Exec("CREATE STABLE IF NOT EXISTS plant.tanks (ts TIMESTAMP, level INT) TAGS (n INT)")
					s.Exec(fmt.Sprintf("INSERT INTO plant.t USING plant.tanks TAGS (1) VALUES (%d, %d)", s.began.Add(-age).UnixMilli(), level))
				}
				insert(time.Hour, 40)
				s.create("full ON plant.tanks WHEN level > 90")
				insert(9*time.Minute, 95)
				insert(8*time.Minute, 40)
				s.awaitReplay()

				s.Exec("DROP " + dropped)
				if dropped == "TABLE plant.t" { // the watcher then forgets the series
					s.awaitReplay()
				}
				insert(time.Hour, 40)
				s.awaitReplay()
				s.expectHistory("t, n=1", "raised 9m0s, cleared 8m0s")
			})
		})
	}
}

func TestOlderRowsGiveOnlyThePresentState(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.write(append(s.trip("restored", 10*time.Minute), s.ago(time.Hour, "halls,hall=1 temp=4"))...)
		s.create("IF NOT EXISTS " + tooWarm) // as a restore does
		s.Exec("CREATE ALARM new ON plant.halls WHEN temp > 8")

		s.write(s.ago(9*time.Minute, "halls,hall=1 temp=12"), s.ago(8*time.Minute, "halls,hall=1 temp=4"), s.ago(time.Minute, "halls,hall=1 temp=9"))
		s.awaitPass()
		s.restart()
		s.awaitPass()
		s.expectSubjects("raised: new hall=1")
		s.expectHistory("hall=1", "raised now")
		s.expectHistory("room=restored", "")
	})
}

func TestSlowClockKeepsFor(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		send := func(amps int) {
			s.write(fmt.Sprintf("motors,motor=7 amps=%d %d", amps, time.Now().Add(-2*time.Minute).UnixMilli()))
			s.awaitReplay()
		}
		s.write(s.ago(time.Hour, "motors,motor=7 amps=20"))
		s.create("overload ON plant.motors WHEN amps > 50 FOR 1m")
		send(20)
		send(20)

		send(90)
		s.restart() // the table's lateness must stand in
		s.awaitReplay()
		send(20)
		s.expectHistory("motor=7", "")
	})
}

func TestAlarmAtHub(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		hub := startSite(t, 1)
		source := testhost.Start(t)
		source.Exec("CREATE DATABASE plant", "CREATE PIPE up WITH SINK ('sink.merge'='true', 'sink.node-urls'='"+hub.Hosts[0].HTTP+"')")
		source.Write("plant", hub.ago(time.Hour, "cold,room=3 temp=4"))
		hub.AwaitCells("SELECT temp FROM plant.cold", "4")

		hub.Exec("ALTER DATABASE plant READONLY 1", "CREATE USER chief PASS 'a long password'", "GRANT ALL ON plant.* TO chief")
		chief := hub.As("chief", "a long password")
		programs.Query(t, chief, "CREATE ALARM other ON plant.cold WHEN temp > 99")
		hub.create(tooWarm)

		source.Write("plant", hub.trip("3", 30*time.Minute)...)
		hub.AwaitCells("SELECT COUNT(*) FROM plant.cold", "3")
		hub.awaitPass()
		hub.expectSubjects("raised: too_warm room=3 (late report of 1 past trip)")
		programs.Query(t, chief, "CLEAR ALARM other")
		programs.Query(t, chief, "DROP ALARM other")
	})
}

// A watcher that finds a series raised does not know when its FOR began. A replay from within that FOR must find out.
func TestBacklogConfirmsTripAfterReload(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.write(s.ago(40*time.Minute, "cold,room=3 temp=12"), s.ago(20*time.Minute, "cold,room=3 temp=12"))
		s.create("too_warm ON plant.cold WHEN temp > 8 FOR 30m")
		s.expectSubjects("raised: too_warm room=3 (late)")

		// The new watcher must not replay the first rows, as it would within seconds of their arrival.
		forgotten := time.Now().Add(15 * time.Second).UnixNano()
		s.AwaitCells(fmt.Sprint("SELECT MAX(CAST(checked AS BIGINT)) > ", forgotten, " FROM alarm_log.uptime"), "true")
		s.create("too_cold ON plant.cold WHEN temp < 0")
		s.awaitReplay()

		s.write(s.ago(15*time.Minute, "cold,room=3 temp=12"), "cold,room=3 temp=12")
		s.awaitPass()
		s.expectSubjects()
		s.expectHistory("room=3", "raised 10m0s")
	})
}
