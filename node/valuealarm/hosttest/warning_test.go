package hosttest

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/backups"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// expectWarnings checks the findings after a pass over all stored rows. Each is its object and its series.
func (s *site) expectWarnings(want ...string) {
	s.T.Helper()
	s.awaitReplay()
	s.awaitReplay() // a pass warns after it has written its uptime

	var got []string
	for i := range s.Hosts {
		for _, f := range s.Services(i).Alarms.Findings() {
			_, series, _ := strings.Cut(f.Description, "this concerns ")
			got = append(got, f.Object+": "+series)
		}
	}
	slices.Sort(got)
	expect.Equal(s.T, strings.Join(got, "\n"), strings.Join(want, "\n"))
}

func TestClockAheadSendsAlert(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		var mu sync.Mutex
		var alerts []string
		hook := bubble.NewServer(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			mu.Lock()
			defer mu.Unlock()
			if body, err := io.ReadAll(r.Body); err == nil && strings.Contains(string(body), "alarm full") {
				alerts = append(alerts, string(body))
			}
		}))
		targets := notify.EncodeTargets([]notify.Target{{URL: hook.URL, Only: notify.ValueAlerts}})
		vtest.Must(t, testhost.DialSocket(t, s.Hosts[0]).SetSetting(t.Context(), conf.AlertTargets, targets))

		s.write(s.ago(-time.Hour, "tanks,tank=north level=99"))
		s.create("full ON plant.tanks WHEN level > 90")
		programs.AwaitSeen(t, "one alert has the series and the remedy", func() (bool, string) {
			mu.Lock()
			defer mu.Unlock()
			all := fmt.Sprint(alerts)
			return len(alerts) == 1 && strings.Contains(all, "tank=north") && strings.Contains(all, "correct the clock"), all
		})

		s.Exec("CREATE USER other PASS 'a long password' SYSINFO 1", "GRANT READ ON alarm_log.* TO other")
		shown := fmt.Sprint(programs.Query(t, s.As("other", "a long password"), "SHOW ALARMS").Data)
		expect.Equal(t, strings.Contains(shown, "rows from the future") && !strings.Contains(shown, "north"), true, shown)

		s.Exec("DELETE FROM plant.tanks WHERE _rowts > NOW + 1m")
		s.expectWarnings()
	})
}

// The rule is ready between the rows of a sender whose clock is a little ahead, but the warning must not come and go.
func TestWarningOutlastsRowsFromFuture(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.write("tanks,tank=north level=10")
		s.create("full ON plant.tanks WHEN level > 90")
		status := func() string { return s.Column("SHOW ALARM RULES", "status")[0] }
		programs.Await(t, "the rule is partial", func() bool {
			s.write(fmt.Sprint("tanks,tank=north level=10 ", time.Now().Add(65*time.Second).UnixMilli()))
			return status() == "partial"
		})
		programs.Await(t, "the rule is ready", func() bool { return status() == "ready" })
		s.expectWarnings("alarm full (rows from the future): 1 series (tank=north)")
	})
}

// overdueTrip returns the lines of a tank that was full for some time, 30 hours ago.
func (s *site) overdueTrip(tank string, length time.Duration) []string {
	series := "tanks,tank=" + tank
	return []string{s.ago(30*time.Hour, series+" level=99"), s.ago(30*time.Hour-length, series+" level=10")}
}

func TestOverdueTripWarns(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 2)
		s.write(s.overdueTrip("stored", time.Hour)...)
		s.write("tanks,tank=single level=10", "tanks,tank=backlog level=10")
		s.create("full ON plant.tanks WHEN level > 90 FOR 5m")
		s.create("flood ON plant.tanks WHEN level > 100")

		config := client.DefaultConfig()
		config.Import = true
		importer := programs.DialWith(t, config, s.Hosts[0])
		for i := range 4 { // some are forwarded to the other host
			_, err := importer.WriteLines(t.Context(), "plant", "ms", []byte(strings.Join(s.overdueTrip(fmt.Sprint("imported", i), time.Hour), "\n")))
			vtest.Must(t, err)
		}
		_, err := importer.Exec(t.Context(), "INSERT INTO plant.t USING plant.tanks (tank) TAGS ('sql') (_ts, level) VALUES (NOW - 30h, 99) (NOW - 29h, 10)")
		vtest.Must(t, err)

		s.Exec("DELETE FROM plant.tanks WHERE tank = 'stored'", "UNDELETE FROM plant.tanks")
		s.write(s.overdueTrip("brief", time.Minute)...)
		s.write(s.ago(30*time.Hour, "tanks,tank=present level=99"))
		s.expectWarnings()
		s.expectActive("tank=present")

		s.write(s.overdueTrip("backlog", time.Hour)...)
		s.write(s.ago(30*time.Hour, "tanks,tank=single level=99"))
		const warning = "alarm full (rows over a day late): 2 series (tank=backlog; tank=single)"
		s.expectWarnings(warning)
		expect.Equal(t, fmt.Sprint(s.Column("SHOW ALARM RULES", "status")), "[ready partial]")

		// A new watcher finds the trips again.
		s.create("empty ON plant.tanks WHEN level < 1")
		s.expectWarnings(warning)
	})
}

// The trip was stored before the alarm, and is written again.
func TestRestoredTripDoesNotWarn(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 2)
		s.write(slices.Concat(s.overdueTrip("north", time.Hour), s.overdueTrip("south", time.Hour))...)
		s.Exec("CREATE TABLE plant.plain (ts TIMESTAMP, level DOUBLE)", "INSERT INTO plant.plain VALUES (NOW - 30d, 99) (NOW - 29d, 10)")
		s.Exec("CREATE ALARM full ON plant.tanks WHEN level > 90", "CREATE ALARM plain ON plant.plain WHEN level > 90")

		dir := t.TempDir()
		progress, err := os.Create(filepath.Join(dir, "progress"))
		vtest.Must(t, err)
		defer progress.Close()
		tool := backups.New(s.Client, progress)
		vtest.Must(t, tool.Save(t.Context(), []string{"plant"}, filepath.Join(dir, "backup")))

		for _, selection := range []backups.Selection{{Merge: true}, {Overwrite: true}} {
			vtest.Must(t, tool.Restore(t.Context(), filepath.Join(dir, "backup"), selection))
			s.expectWarnings()
		}
	})
}

// The time of a row's arrival decides whether it concerns an alarm, whatever its timestamp is.
func TestTripFromBeforeTheAlarmWarns(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		const year = 365 * 24 * time.Hour
		s := startSite(t, 1)
		s.write(slices.Concat(s.overdueTrip("block", time.Hour), s.overdueTrip("rows", time.Hour))...)
		s.write("tanks,tank=reset level=10", "tanks,tank=backlog level=10")
		s.Exec("CREATE ALARM full ON plant.tanks WHEN level > 90")

		// Good rows arrive on both sides of the stored trips.
		s.write(s.ago(7*year, "tanks,tank=block level=10"), s.ago(26*time.Hour, "tanks,tank=block level=10"), "tanks,tank=block level=10")
		s.write(s.ago(7*year, "tanks,tank=rows level=10"))
		s.write(s.ago(26*time.Hour, "tanks,tank=rows level=10"))
		s.expectWarnings()

		s.write(s.overdueTrip("backlog", time.Hour)...)
		s.write(s.ago(7*year, "tanks,tank=reset level=99"), s.ago(7*year, "tanks,tank=new level=99"))
		s.expectWarnings("alarm full (rows over a day late): 3 series (tank=backlog; tank=new; tank=reset)")
		s.expectActive()
	})
}

func TestFieldsInDifferentSeriesWarn(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.write(s.ago(72*time.Hour, "pumps,area=a running=true,flow=5")) // from before the collector added the topic
		s.write("pumps,area=a,topic=running running=true", "pumps,area=a,topic=flow flow=0", "pumps,area=b,topic=flow flow=0")
		s.create("dry ON plant.pumps WHEN running AND flow < 1")
		s.create("either ON plant.pumps WHEN NOT running OR flow > 9")
		s.create("tolerant ON plant.pumps WHEN running AND IFNULL(flow, 5) < 1")
		s.create("unsent ON plant.pumps WHEN running AND flow < 1 AND area = 'b'")
		s.create("negated ON plant.pumps WHEN NOT (NOT running OR flow >= 1)")
		s.create("nand ON plant.pumps WHEN NOT (running AND flow < 1)")
		s.create("outside ON plant.pumps WHEN NOT (flow BETWEEN 1 AND running + 1)")
		const apart = " (fields in different series): 3 series (area=a, topic=flow; area=a, topic=running; area=b, topic=flow)"
		s.expectWarnings("alarm dry"+apart, "alarm negated"+apart)

		// The other series then merely lack a field.
		s.write("pumps,area=a running=true,flow=5")
		s.expectWarnings()
	})
}

// The rows from the future need more memory than a statement may have.
func TestFailedAdviceStopsNoAlert(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1, "statementMemory 64MiB")
		var lines []string
		for tank := range 1000 {
			lines = append(lines, s.ago(-time.Hour, fmt.Sprintf("tanks,tank=%d level=1,pad=60000i", tank)))
		}
		s.write(s.ago(time.Hour, "tanks,tank=north level=1,pad=1i"))
		s.create("full ON plant.tanks WHEN level > 90 OR LENGTH(REPEAT('x', pad)) = 0")
		s.write(lines...)
		programs.AwaitSeen(t, "the advice fails", func() (bool, string) {
			reason := s.Column("SHOW ALARM RULES", "error")[0]
			return strings.Contains(reason, "cannot check for rows from the future"), reason
		})

		s.write("tanks,tank=north level=99")
		s.awaitPass()
		s.expectSubjects("raised: full tank=north")
	})
}
