package hosttest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func TestOnlyGoodValuesClear(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		const days = 5 * 24 * time.Hour
		s.write(s.ago(days, "pumps,area=a,pump=dry running=true"), "pumps,area=a,pump=dry flow=0",
			s.ago(days, "pumps,area=a,pump=good running=true"), "pumps,area=a,pump=good flow=30",
			s.ago(days, "pumps,area=a,pump=standing running=true,flow=0"), "pumps,area=b,pump=other flow=0", "pumps,area=a,pump=meter kw=1")
		s.Exec("CREATE ALARM runs_dry ON plant.pumps WHEN running AND flow < 1 AND area = 'a'")
		s.awaitPass()
		s.expectSubjects("raised: runs_dry area=a, pump=dry and 1 more")
		expect.Equal(t, s.Column("SHOW ALARM RULES", "status")[0], "ready")

		s.Exec("ALTER DATABASE plant KEEP 4d")
		s.AwaitCells("SELECT running FROM plant.pumps WHERE running", "")
		s.awaitPass()
		s.restart()
		s.awaitPass()
		s.expectSubjects("gone: runs_dry area=a, pump=standing")
		s.expectActive("area=a, pump=dry")
		expect.Equal(t, s.Column("SHOW ALARM RULES", "status")[0], "partial")
		expect.Equal(t, s.Column("SHOW ALARM RULES", "partial_series")[0], "2")
		reason := s.Column("SHOW ALARM RULES", "error")[0]
		expect.Equal(t, strings.Contains(reason, "no value in 2 series (area=a, pump=dry; area=a, pump=good)"), true, reason)
		findPartial := strings.Replace(docs.Blocks(t, "reference/value-alarms.md", "sql")[0], "'north'", "'a'", 1)
		expect.Equal(t, fmt.Sprint(s.Column(findPartial, "pump")), "[dry good]")

		s.Exec("DROP ALARM runs_dry")
		s.AwaitCells("SELECT ts FROM alarm_log.outbox WHERE sent = false", "")
		s.expectSubjects("dropped: runs_dry area=a, pump=dry")
		s.expectHistory("area=a, pump=dry", "raised now, dropped now")
		s.expectHistory("area=a, pump=standing", "raised now, gone now")
	})
}

// An OR with a missing side holds or is unknown, but never fails.
func TestAlarmClearsWithoutOtherInputs(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ condition, want string }{
		"a field":       {"t1 > 8 OR t2 > 8", "raised 50m0s, cleared 40m0s, raised 20m0s, cleared now"},
		"a tag":         {"t1 > hi OR t1 < lo", "raised 50m0s, cleared 40m0s, raised 20m0s, cleared now"},
		"a deadband":    {"t1 > 8 OR t2 > 8 UNTIL t1 < 6 AND t2 < 6", "raised 50m0s, cleared 30m0s, raised 20m0s, cleared now"},
		"UNTIL is kept": {"t1 > 8 UNTIL t2 < 6", "raised 50m0s"},
		"no result":     {"SQRT(t1 - 8) > 0", "raised 50m0s"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				s := startSite(t, 1)
				s.Exec("CREATE STABLE plant.rooms (ts TIMESTAMP, t1 INT, t2 INT) TAGS (hi INT, lo INT)",
					"CREATE TABLE plant.r USING plant.rooms (hi) TAGS (8)")
				s.create("warm ON plant.rooms WHEN " + c.condition)

				insert := "INSERT INTO plant.r (ts, t1) VALUES"
				for i, t1 := range []int{9, 7, 5, 9} {
					insert += fmt.Sprintf(" (%d, %d)", s.began.Add(-time.Duration(50-10*i)*time.Minute).UnixMilli(), t1)
				}
				s.Exec(insert)
				s.awaitPass()
				s.Exec("INSERT INTO plant.r (ts, t1) VALUES (NOW, 5)")
				s.awaitPass()
				s.restart()
				s.awaitReplay()
				s.expectHistory("r, hi=8", c.want)
			})
		})
	}
}

// The other probe does not say that the one whose value has expired is good again.
func TestExpiredSideOfOrClearsNothing(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.write(s.ago(5*24*time.Hour, "rooms,room=1 t2=9"), "rooms,room=1 t1=5")
		s.create("warm ON plant.rooms WHEN t1 > 8 OR t2 > 8")

		s.Exec("ALTER DATABASE plant KEEP 4d")
		s.AwaitCells("SELECT t2 FROM plant.rooms WHERE t2 > 8", "")
		s.write("rooms,room=1 t1=4")
		s.awaitPass()
		s.expectActive("room=1")
	})
}

func TestDroppedSeriesIsGone(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.Exec("CREATE STABLE plant.tanks (ts TIMESTAMP, level INT) TAGS (n INT)", "INSERT INTO plant.t USING plant.tanks TAGS (1) VALUES (NOW, 95)",
			"CREATE ALARM full ON plant.tanks WHEN level > 90")
		s.awaitPass()
		s.Exec("DROP TABLE plant.t")
		s.awaitPass()
		s.Exec("UNDROP TABLE plant.t")
		s.awaitPass()
		s.expectSubjects("raised: full t, n=1", "gone: full t, n=1", "raised: full t, n=1")
		s.expectHistory("t, n=1", "raised now, gone now, raised now")
	})
}

func TestDroppedTableIsGone(t *testing.T) {
	t.Parallel()
	for _, dropped := range []string{"DATABASE plant", "STABLE plant.tanks"} {
		t.Run(dropped, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				s := startSite(t, 1)
				s.write("tanks,tank=1 level=95")
				s.create("full ON plant.tanks WHEN level > 90")

				s.Exec("DROP " + dropped)
				s.AwaitCells("SELECT state FROM alarm_log.outbox WHERE sent ORDER BY ts", "raised gone")
				s.expectActive()

				s.Exec("CREATE DATABASE IF NOT EXISTS plant")
				s.write("tanks,tank=1 level=96")
				s.AwaitCells("SELECT state FROM alarm_log.history ORDER BY ts", "raised gone raised")
			})
		})
	}
}

// The value from before a trip does not say that the tank is good again. A higher limit in a tag does.
func TestDeletedTripIsGone(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.Exec("CREATE STABLE plant.tanks (ts TIMESTAMP, level INT) TAGS (top INT)",
			"INSERT INTO plant.deleted USING plant.tanks TAGS (90) VALUES (NOW - 1h, 40) (NOW - 5m, 95)",
			"INSERT INTO plant.retagged USING plant.tanks TAGS (90) VALUES (NOW - 5m, 95)")
		s.create("full ON plant.tanks WHEN level > top")

		s.Exec("DELETE FROM plant.deleted WHERE ts > NOW - 30m", "ALTER TABLE plant.retagged SET TAG top = 99")
		s.awaitReplay()
		s.restart()
		s.awaitReplay()
		s.CheckCells("SELECT state FROM alarm_log.history WHERE child = 'deleted' ORDER BY ts", "raised gone")
		s.CheckCells("SELECT state FROM alarm_log.history WHERE child = 'retagged' ORDER BY ts", "raised cleared")
	})
}

func TestReplaceKeepsWhatIsActive(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.write("tanks,tank=94 level=94", "tanks,tank=91 level=91", s.ago(10*time.Minute, "wells,well=east depth=7"))
		s.Exec("CREATE OR REPLACE ALARM full ON plant.tanks WHEN level > 90")
		s.create("no_signal ON plant.wells WHEN SILENT FOR 20s")
		s.expectActive("tank=91", "tank=94", "well=east")
		s.alerts = nil

		s.Exec("CREATE OR REPLACE ALARM full ON plant.tanks WHEN level > 92", "CREATE OR REPLACE ALARM no_signal ON plant.wells WHEN SILENT FOR 1h")
		s.awaitPass()
		s.restart()
		s.awaitPass()
		s.expectSubjects("cleared: full tank=91")
		s.expectActive("tank=94", "well=east")
		s.expectHistory("tank=91", "raised now, cleared now")

		testhost.CheckRejected(t, s.Client, "CREATE OR REPLACE ALARM full ON plant.wells WHEN depth > 1", errcode.Invalid, "another table")
		testhost.CheckRejected(t, s.Client, "CREATE ALARM full ON plant.tanks WHEN level > 1", errcode.Invalid, "OR REPLACE")
	})
}

func TestSilentField(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.write(s.ago(time.Hour, "silos,silo=broken level=55,temp=18"), s.ago(2*time.Minute, "silos,silo=broken temp=18"),
			s.ago(2*time.Minute, "silos,silo=good level=55"), s.ago(time.Hour, "silos,silo=without temp=18"), "silos,silo=broken temp=19")
		s.create("dead ON plant.silos WHEN level SILENT FOR 5m")
		text := s.expectSubjects("raised: dead silo=broken (late)")
		expect.Equal(t, strings.Contains(text, "last level at "+s.began.Add(-time.Hour).Format("2006-01-02 15:04:05")), true, text)

		s.write("silos,silo=broken temp=20")
		s.awaitPass()
		s.expectSubjects()
		s.write("silos,silo=broken level=54")
		s.awaitPass()
		s.expectSubjects("cleared: dead silo=broken")
	})
}

func TestFieldIsSilentBeforeTheAlarm(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.write(s.ago(7*time.Minute, "silos,silo=broken level=55"), s.ago(72*time.Hour, "silos,silo=old level=55"),
			s.ago(time.Hour, "silos,silo=ended level=55"), s.ago(time.Hour, "silos,silo=without temp=18"),
			"silos,silo=broken temp=18", "silos,silo=old temp=18")
		ignored := s.Column("CREATE ALARM dead ON plant.silos WHEN level SILENT FOR 1s", "ignored_series")
		expect.Equal(t, fmt.Sprint(ignored), "[silo=ended]")
		s.awaitReplay()
		s.expectActive("silo=broken", "silo=old")

		// Rows without the field revive a series that had ended, but not one that was retired.
		s.Exec("CLEAR ALARM dead WHERE silo = 'broken'")
		s.write("silos,silo=broken temp=19", "silos,silo=ended temp=19", "silos,silo=without temp=19")
		s.awaitAlert("silo=ended")
		s.awaitReplay()
		s.expectActive("silo=ended", "silo=old")
		s.restart()
		s.awaitReplay()
		s.expectHistory("silo=broken", "raised now, retired now")
		s.expectHistory("silo=old", "raised now")
		s.expectHistory("silo=ended", "raised now")

		s.write("silos,silo=broken level=54")
		s.AwaitCells("SELECT state FROM alarm_log.history WHERE series = 'silo=broken' ORDER BY ts", "raised retired raised")
	})
}

// Two boilers were off when the alarm was created. Both come back with their level first, and one never sends its pressure.
func TestSilenceOfIgnoredSeriesCountsFromItsReturn(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.write(s.ago(time.Hour, "boilers,boiler=good pressure=8,level=55"), s.ago(time.Hour, "boilers,boiler=broken pressure=8,level=55"))
		s.Exec("CREATE ALARM dead ON plant.boilers WHEN pressure SILENT FOR 3m")
		s.awaitPass()

		returned := time.Now().Truncate(time.Millisecond)
		s.write(fmt.Sprint("boilers,boiler=good level=1 ", returned.UnixMilli()), fmt.Sprint("boilers,boiler=broken level=1 ", returned.UnixMilli()))
		s.awaitPass()

		// The return leaves the window, and then a new watcher has to find it in the rows.
		for _, interrupt := range []func(){func() {}, s.restart} {
			s.write("boilers,boiler=good level=2", "boilers,boiler=broken level=2")
			time.Sleep(40 * time.Second)
			s.awaitPass()
			time.Sleep(40 * time.Second)
			interrupt()
			s.awaitPass()
			s.CheckCells("SELECT state FROM alarm_log.history", "")
		}

		s.write("boilers,boiler=good pressure=8")
		time.Sleep(20 * time.Second)
		s.awaitAlert("raised: dead boiler=broken", "no pressure since the series returned at "+returned.Format("2006-01-02 15:04:05"))
		s.expectSubjects("raised: dead boiler=broken")
		s.write("boilers,boiler=broken level=3")
		s.awaitPass()
		s.CheckCells(fmt.Sprint("SELECT state FROM alarm_log.history WHERE ts >= ", returned.Add(3*time.Minute).UnixNano()), "raised")
	})
}

func TestCreateChecksAndWarns(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		c.Exec("CREATE DATABASE plant", "CREATE STABLE plant.silos (ts TIMESTAMP, level DOUBLE, note VARCHAR(9)) TAGS (silo INT)")
		const create = "CREATE ALARM a ON plant.silos WHEN "
		for condition, words := range map[string]string{
			"level IS NULL FOR 5s": "level SILENT FOR", "ISNULL(level)": "level SILENT FOR", "level > 1 UNTIL note IS NULL": "note SILENT FOR",
			"level = NULL": "SILENT FOR", "silo SILENT FOR 5m": "is a tag",
		} {
			testhost.CheckRejected(t, c.Client, create+condition, errcode.Invalid, words)
		}

		c.Exec("CREATE ALARM restored ON plant.silos WHEN level IS NULL SINCE '2026-01-01'")
		warning := c.Column(create+"level > 1 AND silo IS NULL AND note IS NOT NULL", "warning")
		expect.Equal(t, strings.Contains(fmt.Sprint(warning), "no target"), true, warning)
	})
}

// A device sends its local time as UTC, so its trips would count an hour late.
func TestClockAheadMakesRulePartial(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.Exec("ALTER CLUSTER SET maxFutureTime '0'")
		s.write("tanks,area=a,tank=north level=50", "tanks,area=a,tank=planned level=50", s.ago(-20*time.Second, "tanks,area=a,tank=fast level=50"),
			s.ago(-time.Hour, "tanks,area=a,tank=planned target=70"), s.ago(-time.Hour, "tanks,area=b,tank=other level=50"))
		const full = "full ON plant.tanks WHEN level > 90 AND area = 'a'"
		s.create(full)
		expectStatus := func(want string) {
			t.Helper()
			rules := s.Query("SHOW ALARM RULES")
			var got []string
			for _, column := range []string{"status", "partial_series", "future_series"} {
				got = append(got, rules.Text(0, rules.Index(column)))
			}
			expect.Equal(t, strings.Join(got, " "), want)
		}
		expectStatus("ready 0 0")

		// One series has only rows from the future, and one of those is beyond the range of Unix nanoseconds.
		s.write(s.ago(-time.Hour, "tanks,area=a,tank=north level=99"), "tanks,area=a,tank=new level=99 30000000000000")
		s.awaitReplay()
		s.awaitReplay() // a pass reports its status after its uptime
		expectStatus("partial 2 2")
		const reason = "rows are over a minute in the future in 2 series (area=a, tank=new; area=a, tank=north)"
		expect.Equal(t, strings.HasPrefix(s.Column("SHOW ALARM RULES", "error")[0], reason), true, s.Column("SHOW ALARM RULES", "error"))
		warning := s.Column("CREATE OR REPLACE ALARM "+full, "warning")[0]
		expect.Equal(t, strings.HasPrefix(warning, reason), true, warning)

		blocks := docs.Blocks(t, "reference/value-alarms.md", "sql")
		expect.Equal(t, fmt.Sprint(s.Column(blocks[1], "tank")), "[new north other planned]")
		s.Exec(blocks[2], strings.Replace(blocks[2], "'north'", "'new'", 1))
		s.awaitReplay()
		s.awaitReplay()
		expectStatus("ready 0 0")
		s.expectSubjects()
	})
}

// A sensor is removed and retired at once. Another one dies after a CLEAR ALARM that has not named it.
func TestRetireBeforeAlarmIsRaised(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.write("tanks,tank=removed level=1", "tanks,tank=dying level=1")
		s.Exec("CREATE ALARM dead_probe ON plant.tanks WHEN SILENT FOR 15s",
			"CLEAR ALARM dead_probe WHERE tank = 'removed' OR tank = 'unknown'", "CLEAR ALARM dead_probe")

		s.awaitAlert("tank=dying")
		s.awaitPass()
		s.expectSubjects("raised: dead_probe tank=dying")
		s.expectActive("tank=dying")
		s.expectHistory("tank=removed", "retired now")

		s.write("tanks,tank=removed level=1")
		s.awaitAlert("raised: dead_probe tank=removed")
	})
}

func TestRecreatedAlarmStartsAfresh(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.write(s.ago(time.Hour, "tanks,tank=north level=92"))
		s.Exec("CREATE ALARM full ON plant.tanks WHEN level > 90 UNTIL level < 85")
		s.awaitAlert("raised: full tank=north")

		s.Exec("DROP ALARM full", "CREATE ALARM full ON plant.tanks WHEN level > 95 UNTIL level < 85")
		s.write("tanks,tank=south level=97")
		s.awaitAlert("raised: full", "tank=south")
		s.expectActive("tank=south")

		if _, err := s.Client.Query(t.Context(), "CLEAR ALARM full WHERE level > 50"); err == nil {
			t.Error("CLEAR ALARM accepts a field")
		}
		s.Exec("CLEAR ALARM full", "DROP ALARM full", "CREATE ALARM full ON plant.tanks WHEN level > 96")
		s.awaitAlert("raised: full tank=south", " 96")
	})
}
