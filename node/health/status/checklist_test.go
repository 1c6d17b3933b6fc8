package status

import (
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

func TestChecklist(t *testing.T) {
	at := time.Unix(1_800_000_000, 0)
	raise := func(code alarm.Code) func(*Setup) {
		return func(s *Setup) { s.Alarms = []alarm.Alarm{{Finding: alarm.Finding{Code: code}}} }
	}
	for _, c := range []struct {
		name   string
		change func(*Setup)
		open   string
	}{
		{"complete", func(*Setup) {}, ""},
		{"new", func(s *Setup) { *s = Setup{View: &meta.View{}} }, "hosts encryption alerts backup collector drill"},
		{"host only announced", func(s *Setup) { s.View.Dnodes[1].UUID = id.UUID{} }, "hosts"},
		{"one copy", func(s *Setup) { s.View.Databases[0].Options.Replica = 1 }, "collector"},
		{"only a heartbeat", func(s *Setup) { s.Targets[0].Heartbeat = true }, "alerts"},
		{"untested alerts", func(s *Setup) { delete(s.View.Settings, conf.AlertsTested) }, "alerts"},
		{"failing alerts", raise(alarm.AlertFails), "alerts"},
		{"arbitrator without a target", func(s *Setup) { s.Arbitrator = peer.AlertingNoTarget }, "alerts"},
		{"arbitrator with a target", func(s *Setup) { s.Arbitrator = peer.AlertingWorks }, ""},
		{"TLS on only this host", raise(alarm.CertificatesDiffer), "encryption"},
		{"scheduled, but never taken", func(s *Setup) { s.View.Databases[0].BackedUp = time.Time{} }, "backup"},
		{"no recovery key", func(s *Setup) { delete(s.View.Settings, conf.RecoveryKey) }, "backup"},
		{"overdue backup", raise(alarm.BackupOverdue), "backup"},
		{"one manual backup", func(s *Setup) { delete(s.View.Settings, conf.BackupSchedule) }, "backup"},
		{"own schedule", func(s *Setup) {
			delete(s.View.Settings, conf.BackupSchedule)
			s.Config.BackupMaxAge, s.View.Settings["backupMaxAge"] = time.Hour, meta.Setting{Value: "1h"}
		}, ""},
	} {
		s := Setup{Config: conf.Config{TLSCAKey: "ca.key"}, Targets: []notify.Target{{URL: "https://a"}}, View: &meta.View{
			Dnodes:      []meta.Dnode{{ID: 1, UUID: id.UUID{1}}, {ID: 2, UUID: id.UUID{2}}},
			Databases:   []meta.Database{{BackedUp: at, MaxSilence: time.Hour}, {}},
			Settings:    map[string]meta.Setting{conf.AlertsTested: {Value: at.Format(time.RFC3339)}, conf.BackupSchedule: {Value: "{}"}, conf.RecoveryKey: {Value: "age1"}},
			DrillPassed: at,
		}}
		c.change(&s)
		var open []string
		for _, step := range s.Checklist() {
			if step.Command != "" {
				open = append(open, step.Name)
			} else if step.Event != "" && !step.Last.Equal(at) {
				t.Errorf("%s: %s at %v", c.name, step.Event, step.Last)
			}
		}
		if got := strings.Join(open, " "); got != c.open {
			t.Errorf("%s: open steps %q, want %q", c.name, got, c.open)
		}
	}
}
