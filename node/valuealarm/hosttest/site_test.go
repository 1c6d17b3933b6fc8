package hosttest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// A site has the database plant, and a webhook that keeps the alerts on values, without the warnings.
type site struct {
	*testhost.Cluster
	began time.Time

	mu     sync.Mutex
	alerts []string
	status func(text string) int // of the webhook's response; nil accepts all alerts
}

func startSite(t *testing.T, hosts int, config ...string) *site {
	s := &site{Cluster: testhost.New(t, hosts, config...).Start(), began: time.Now()}
	s.Exec(fmt.Sprint("CREATE DATABASE plant VGROUPS 2 REPLICA ", hosts))

	hook := bubble.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var alert struct{ Text, Code string }
		if json.NewDecoder(r.Body).Decode(&alert) == nil && alert.Code != string(alarm.ValueAlarmFailing) {
			s.mu.Lock()
			defer s.mu.Unlock()
			if s.status != nil && s.status(alert.Text) != http.StatusOK {
				w.WriteHeader(s.status(alert.Text))
				return
			}
			s.alerts = append(s.alerts, alert.Text)
		}
	}))
	targets := notify.EncodeTargets([]notify.Target{{URL: hook.URL, Only: notify.ValueAlerts}})
	vtest.Must(t, testhost.DialSocket(t, s.Hosts[0]).SetSetting(t.Context(), conf.AlertTargets, targets))
	return s
}

// ago gives a line the timestamp of some time before the test began.
func (s *site) ago(age time.Duration, line string) string {
	return fmt.Sprint(line, " ", s.began.Add(-age).UnixMilli())
}

func (s *site) write(lines ...string) {
	s.T.Helper()
	s.Write("plant", lines...)
}

// create creates an alarm that has existed for two days, and waits for its first pass.
func (s *site) create(definition string) {
	s.T.Helper()
	s.Exec(fmt.Sprintf("CREATE ALARM %s SINCE '%s'", definition, s.began.Add(-48*time.Hour).Format(time.RFC3339)))
	s.awaitPass()
}

// awaitPass waits until all rows that are stored now have been replayed, and the resulting alerts are sent.
func (s *site) awaitPass() {
	s.T.Helper()
	s.awaitReplay()
	s.AwaitCells("SELECT ts FROM alarm_log.outbox WHERE sent = false", "")
}

func (s *site) awaitReplay() {
	s.T.Helper()
	tables := s.Column("SHOW ALARM RULES", "table_name")
	slices.Sort(tables)

	// A table has several uptimes if its watcher was interrupted.
	checked := fmt.Sprintf("SELECT COUNT(*) FROM (SELECT DISTINCT source FROM alarm_log.uptime WHERE checked > %d)", time.Now().UnixNano())
	s.AwaitCells(checked, fmt.Sprint(len(slices.Compact(tables))))
}

// restart stops all hosts, and starts them again. They then have no notes of late rows.
func (s *site) restart() {
	for _, h := range s.Hosts {
		h.Stop()
	}
	for _, h := range s.Hosts {
		h.Start()
	}
	programs.AwaitServing(s.T, s.Hosts[0])
}

// matchingAlerts returns the number of alerts that have all the words, and the text of all alerts.
func (s *site) matchingAlerts(words ...string) (n int, all string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, alert := range s.alerts {
		if !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(alert, w) }) {
			n++
		}
	}
	return n, strings.Join(s.alerts, "---\n")
}

func (s *site) awaitAlert(words ...string) {
	s.T.Helper()
	programs.AwaitSeen(s.T, fmt.Sprint("an alert with ", words), func() (bool, string) {
		n, all := s.matchingAlerts(words...)
		return n > 0, all
	})
}

// expectSubjects checks the subjects of the alerts since its last call, and returns their texts.
func (s *site) expectSubjects(want ...string) string {
	s.T.Helper()
	s.mu.Lock()
	alerts := s.alerts
	s.alerts = nil
	s.mu.Unlock()

	var subjects []string
	for _, alert := range alerts {
		subject, _, _ := strings.Cut(alert, "\n")
		subjects = append(subjects, subject)
	}
	all := strings.Join(alerts, "---\n")
	expect.Equal(s.T, strings.Join(subjects, "; "), strings.Join(want, "; "), all)
	return all
}

// expectHistory checks the events of a series. Each has its age when the test began, or "now" if it is later.
func (s *site) expectHistory(series, want string) {
	s.T.Helper()
	rows := s.Query("SELECT CAST(ts AS BIGINT), state FROM alarm_log.history WHERE series = '" + series + "' ORDER BY ts")
	var events []string
	for i := range rows.Data {
		ns, _ := rows.Int(i, 0)
		age := "now"
		if at := time.Unix(0, ns); at.Before(s.began) {
			age = s.began.Sub(at).Round(time.Second).String()
		}
		events = append(events, rows.Text(i, 1)+" "+age)
	}
	expect.Equal(s.T, strings.Join(events, ", "), want, series)
}

func (s *site) expectActive(want ...string) {
	s.T.Helper()
	active := s.Column("SHOW VALUE ALARMS", "series")
	slices.Sort(active)
	expect.Equal(s.T, fmt.Sprint(active), fmt.Sprint(want))
}
