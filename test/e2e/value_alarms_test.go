package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/mailserver"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// An alarmSite has the database plant in nanoseconds, and a webhook that keeps the alerts on values.
type alarmSite struct {
	*programs.Cluster
	hookFails atomic.Bool

	mu     sync.Mutex
	alerts []string
}

func startAlarmSite(t *testing.T, hosts int) *alarmSite {
	s := &alarmSite{Cluster: programs.NewCluster(t, hosts).Start()}
	s.query(fmt.Sprint("CREATE DATABASE plant PRECISION 'ns' REPLICA ", hosts))
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var alert struct{ Text string }
		if s.hookFails.Load() || json.NewDecoder(r.Body).Decode(&alert) != nil {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.alerts = append(s.alerts, alert.Text)
	}))
	t.Cleanup(hook.Close)
	s.addTarget("", "--only", "values", hook.URL)
	return s
}

func (s *alarmSite) addTarget(password string, args ...string) {
	s.T.Helper()
	args = slices.Concat([]string{"alerts", "add", "-c", s.Hosts[0].Conf}, args)
	if code, out := programs.Run(s.T, password, "tnode", args...); code != 0 {
		s.T.Fatal(out)
	}
}

func (s *alarmSite) query(statement string) *client.Rows {
	s.T.Helper()
	return programs.Query(s.T, s.Client, statement)
}

// write stores lines of line protocol through a running host.
func (s *alarmSite) write(lines ...string) {
	s.T.Helper()
	host := s.Hosts[slices.IndexFunc(s.Hosts, func(h *programs.Process) bool { return h.Cmd != nil })]
	url := "http://root:taosdata@" + host.HTTP + "/write?db=plant"
	request, err := http.NewRequestWithContext(s.T.Context(), http.MethodPost, url, strings.NewReader(strings.Join(lines, "\n")))
	if err != nil {
		s.T.Fatal(err)
	}
	if status, body := testhost.Do(s.T, request); status != http.StatusNoContent {
		s.T.Fatal(status, body)
	}
}

// aged gives a line the timestamp of some time ago.
func aged(line string, age time.Duration) string {
	return fmt.Sprint(line, " ", time.Now().Add(-age).UnixNano())
}

// sinceYesterday returns the clause with which an alarm counts aged rows.
func sinceYesterday() string {
	return " SINCE '" + time.Now().Add(-24*time.Hour).Format(time.RFC3339) + "'"
}

// matchingAlerts returns the number of alerts that have all the words, and the text of all alerts.
func (s *alarmSite) matchingAlerts(words ...string) (n int, all string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, alert := range s.alerts {
		if !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(alert, w) }) {
			n++
		}
	}
	return n, strings.Join(s.alerts, "---\n")
}

func (s *alarmSite) awaitAlert(words ...string) {
	s.T.Helper()
	programs.AwaitAfter(s.T, time.Minute, fmt.Sprint("an alert with ", words), func() (bool, string) {
		n, all := s.matchingAlerts(words...)
		return n > 0, all
	})
}

func (s *alarmSite) expectAlerts(want int, words ...string) {
	s.T.Helper()
	n, all := s.matchingAlerts(words...)
	expect.Equal(s.T, n, want, words, all)
}

func (s *alarmSite) history(alarm string) string {
	s.T.Helper()
	rows := s.query("SELECT CONCAT(series, ' ', state) AS e FROM alarm_log.history WHERE alarm = '" + alarm + "' ORDER BY series, ts")
	return strings.Join(programs.Column(s.T, rows, "e"), "; ")
}

func (s *alarmSite) killMaster() {
	s.T.Helper()
	s.Hosts[slices.Index(programs.Column(s.T, s.query("SHOW MNODES"), "role"), "master")].StopWith(syscall.SIGKILL)
}

// Tanks send their level only on change. One stays at 97, and another passes 90 briefly. The master then dies.
func TestValueAlarmSurvivesFailover(t *testing.T) {
	t.Parallel()
	s := startAlarmSite(t, 2)
	mail, ca := mailserver.Start(t, "starttls"), filepath.Join(t.TempDir(), "ca")
	if err := os.WriteFile(ca, []byte(mail.CA), 0o600); err != nil {
		t.Fatal(err)
	}
	s.addTarget(mailserver.Password, "--server-ca", ca, "--mail-password-file", "/dev/stdin", "smtp://me@"+mail.Addr+"?to=shift@example.com")

	// FOR began long before the rows that a pass replays, so the next master has to look it up.
	s.write(aged("tanks,tank=north level=40", time.Hour), aged("tanks,tank=south level=40", time.Hour))
	s.write(aged("pumps,pump=1 trip=f", time.Hour))
	s.query("CREATE ALARM tank_full ON plant.tanks WHEN level > 90 FOR 10m UNTIL level < 85")
	s.query("CREATE ALARM tripped ON plant.pumps WHEN trip" + sinceYesterday())
	due := time.Now().Add(25 * time.Second)
	s.write(fmt.Sprint("tanks,tank=north level=97 ", due.Add(-10*time.Minute).UnixNano()), aged("tanks,tank=north level=96", 5*time.Minute))
	s.write(aged("tanks,tank=south level=93", 2*time.Second), "tanks,tank=south level=60")

	// The webhook has not accepted this trip when the master dies.
	s.hookFails.Store(true)
	s.write(aged("pumps,pump=1 trip=t", time.Second), "pumps,pump=1 trip=f")
	await(t, "the mail about the trip", func() bool { return mail.Count("Subject: cleared: tripped") > 0 })
	s.AwaitHealthy()
	s.killMaster()
	s.hookFails.Store(false)
	s.awaitAlert("raised: tripped pump=1", "trip=true")
	s.awaitAlert("cleared: tripped pump=1")

	s.awaitAlert("raised: tank_full tank=north", "level=96", "/#trends?db=plant")
	await(t, "the mail", func() bool { return mail.Count("Subject: raised: tank_full tank=north") > 0 })
	raised := s.query(fmt.Sprint("SELECT ts FROM alarm_log.history WHERE alarm = 'tank_full' AND ts = ", due.UnixNano()))
	expect.Equal(t, len(raised.Data), 1, "events at the end of FOR")

	s.write("tanks,tank=north level=88")
	s.write("tanks,tank=north level=50")
	s.awaitAlert("cleared: tank_full tank=north", "level=50")
	expect.Equal(t, s.history("tank_full"), "tank=north raised; tank=north cleared")
	s.expectAlerts(0, "south")

	await(t, "the mail about the cluster", func() bool { return mail.Count("HOST_OFFLINE") > 0 })
	s.expectAlerts(0, "HOST_OFFLINE")
}

func TestSilenceExcludesOutage(t *testing.T) {
	t.Parallel()
	const limit, outage = 30 * time.Second, 20 * time.Second
	s := startAlarmSite(t, 1)
	last := time.Now()
	s.write(fmt.Sprint("tanks,tank=north level=1 ", last.UnixNano()), aged("tanks,tank=north level=1", -24*time.Hour))
	s.query("CREATE ALARM dead_probe ON plant.tanks WHEN SILENT FOR 30s")
	programs.AwaitCell(t, s.Client, "SHOW ALARM RULES", "status", "partial") // because of the row from the future

	s.Hosts[0].StopWith(syscall.SIGKILL)
	time.Sleep(outage)
	programs.AwaitServing(t, s.Hosts[0].Start())
	s.awaitAlert("raised: dead_probe tank=north")
	early := s.query(fmt.Sprint("SELECT ts FROM alarm_log.history WHERE ts < ", last.Add(limit+outage).UnixNano()))
	expect.Equal(t, len(early.Data), 0, "events that count the outage")

	s.query("CLEAR ALARM dead_probe WHERE tank = 'south'")
	expect.Equal(t, len(s.query("SHOW VALUE ALARMS").Data), 1)
	s.query("CLEAR ALARM dead_probe WHERE tank = 'north'")
	s.awaitAlert("retired: dead_probe tank=north", "CLEAR ALARM by root")
	expect.Equal(t, s.history("dead_probe"), "tank=north raised; tank=north retired")
	expect.Equal(t, len(s.query("SHOW VALUE ALARMS").Data), 0)
}

// TestValueAlarms runs the guide's statements, and then the rules of the reference.
func TestValueAlarms(t *testing.T) {
	t.Parallel()
	s := startAlarmSite(t, 1)
	s.write(`tanks,tank=calm level=40,state="ok"`, aged("tanks,tank=gone level=99", 30*24*time.Hour),
		aged("tanks,tank=north level=94.2", 10*time.Minute), aged("tanks,tank=north level=10", -time.Hour),
		aged("pumps,area=north,pump=1 running=t", time.Hour), aged("pumps,area=north,pump=1 flow=0.5", 40*time.Second),
		aged("pumps,area=south,pump=2 running=t,flow=0", time.Hour))

	guide := strings.Split(strings.TrimSuffix(strings.Join(docs.Blocks(t, "guides/data/alarms.md", "sql"), ""), ";\n"), ";")
	expect.Equal(t, fmt.Sprint(programs.Column(t, s.query(guide[0]), "ignored_series")), "[tank=gone]")
	s.query(guide[1] + sinceYesterday())
	s.query(guide[2])
	s.query(guide[3])
	s.awaitAlert("raised: tank_full tank=north", "level=94.2")
	s.awaitAlert("raised: runs_dry area=north, pump=1", "running=true, flow=0.5")

	t.Run("a row from the future", func(t *testing.T) {
		await(t, "the doctor warns", func() bool {
			_, out := runTnode(t, "doctor", "--json", "-c", s.Hosts[0].Conf)
			return strings.Contains(out, "alarm tank_full is partial: rows are over a minute in the future in 1 series (tank=north)")
		})
	})

	t.Run("accounts", func(t *testing.T) {
		s.query("CREATE USER fitter PASS 'a long password' CREATEDB 1")
		s.query("GRANT READ ON plant.pumps TO fitter")
		config := client.DefaultConfig()
		config.User, config.Password = "fitter", "a long password"
		fitter := programs.DialWith(t, config, s.Hosts...)
		for _, list := range []string{"SHOW VALUE ALARMS", "SHOW ALARM RULES"} {
			expect.Equal(t, fmt.Sprint(programs.Column(t, programs.Query(t, fitter, list), "alarm")), "[runs_dry]", list)
		}
		for _, statement := range []string{
			"CREATE ALARM x ON plant.pumps WHEN flow > 1", "DROP ALARM runs_dry", "CLEAR ALARM runs_dry",
			"SELECT * FROM alarm_log.history", "CREATE DATABASE IF NOT EXISTS alarm_log",
		} {
			if _, err := fitter.Query(t.Context(), statement); err == nil {
				t.Errorf("a reader has run %s", statement)
			}
		}
	})

	t.Run("wrong conditions", func(t *testing.T) {
		for condition, words := range map[string]string{
			"lvl > 90": "lvl is no field", "level > 90 UNTIL lvl < 85": "lvl is no field", "AVG(level) > 90": "avg",
			"tank = 'north'": "reads no field", `"level" > 90`: "double quotes", "level > 'high'": "high", "_ts < NOW": "no field",
			"level > RAND()": "cannot use", "level > 1 UNTIL tank": "no condition", "SILENT": "needs for", "level > 1 FOR 5": "unit",
			"level > 90 UNTIL level > 85": "same side", "level <> NULL": "never true", "level > 90 UNTIL 1 = 0": "reads no field",
			"state > 5": "text field", "-5 < state": "text field", "state IN (1, 2)": "text field", "state BETWEEN 1 AND 2": "text field",
			"level > 1 UNTIL state = 0": "text field", "SILENT AND tank = 'north' FOR 1m": "takes no condition",
		} {
			_, err := s.Client.Query(t.Context(), "CREATE ALARM wrong ON plant.tanks WHEN "+condition)
			if !strings.Contains(strings.ToLower(fmt.Sprint(err)), words) {
				t.Errorf("%s: got %v, want %q", condition, err, words)
			}
		}
	})

	s.query("CREATE ALARM advised ON plant.tanks WHEN state = 'bad'")
	s.query("DROP ALARM advised")

	// The rest of the guide.
	for _, statement := range guide[4:] {
		s.query(statement)
	}
	expect.Equal(t, s.history("tank_full"), "tank=north raised; tank=north dropped")

	// A late row disproves an alarm.
	disproof := aged("pumps,area=north,pump=3 flow=7", 2*time.Second)
	s.write(aged("pumps,area=north,pump=3 running=t,flow=0", 31*time.Second))
	s.awaitAlert("raised: runs_dry area=north, pump=3")
	s.write(disproof)
	s.awaitAlert("cleared: runs_dry area=north, pump=3", "corrects")
	expect.Equal(t, s.history("runs_dry"), "area=north, pump=1 raised; area=north, pump=3 withdrawn")

	s.write("motors,motor=calm trip=f")
	s.query("CREATE ALARM tripped ON plant.motors WHEN trip")

	// Hundreds of series make one alert, or two if a pass has seen a part of the write.
	var flood []string
	for i := range 300 {
		flood = append(flood, aged(fmt.Sprintf("motors,motor=m%d trip=t", i), -2*time.Second))
	}
	s.write(flood...)
	s.awaitAlert("raised: tripped", "more series")
	programs.AwaitCell(t, s.Client, "SELECT COUNT(*) AS n FROM alarm_log.history WHERE series LIKE 'motor=m%'", "n", "300")
	if n, all := s.matchingAlerts("raised: tripped motor=m"); n > 2 {
		t.Errorf("got %d alerts:\n%s", n, all)
	}

	// Only an alarm that cannot be evaluated, or cannot see a trip, concerns the cluster.
	if alarms := programs.ActiveAlarms(t, s.Client); strings.Contains(alarms, "tripped") {
		t.Errorf("the cluster has the alarms %s", alarms)
	}
	s.query("ALTER STABLE plant.pumps RENAME COLUMN flow litres")
	await(t, "the alarm", func() bool { // the row from the future has raised the same code for other objects
		return slices.Contains(programs.Column(t, s.query("SHOW ALARMS"), "object"), "alarm runs_dry")
	})
	expect.Equal(t, fmt.Sprint(programs.Column(t, s.query("SHOW ALARM RULES"), "status")), "[partial partial failing ready]")
	s.write(aged("pumps,area=north,pump=4 running=t,flow=0.25", 31*time.Second))
	s.awaitAlert("raised: runs_dry", "flow=0.25")
	s.expectAlerts(0, "gone")
	s.expectAlerts(0, "south")
}
