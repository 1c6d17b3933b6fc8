package status

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// Setup holds the inputs of the checklist for production.
type Setup struct {
	View       *meta.View
	Config     conf.Config // the settings in force on this host
	Targets    []notify.Target
	Arbitrator peer.Alerting
	Alarms     []alarm.Alarm
}

// Checklist returns the steps from an installed host to production, in their order. tnode doctor and
// the console print it. Its texts name no database, so every account may see them.
func (s Setup) Checklist() []client.SetupStep {
	return []client.SetupStep{s.hosts(), s.tls(), s.alerts(), s.backup(), s.collector(), s.drill()}
}

func (s Setup) hosts() client.SetupStep {
	joined := 0
	for _, d := range s.View.CurrentDnodes() {
		if !d.Learner && !d.UUID.IsZero() {
			joined++
		}
	}
	if joined < 2 {
		return client.SetupStep{Name: "hosts", Text: "there is no second data host", Command: "tnode invite"}
	}
	return client.SetupStep{Name: "hosts", Text: "a second data host has joined"}
}

func (s Setup) tls() client.SetupStep {
	if s.isRaised(alarm.CertificatesDiffer) { // on a host without TLS, tnode init would create a second CA
		return client.SetupStep{
			Name:    "encryption",
			Text:    "clients cannot verify every host: see CERTIFICATES_DIFFER",
			Command: "tnode status",
		}
	}
	if !s.Config.UsesTLS() {
		return client.SetupStep{Name: "encryption", Text: "clients send their passwords unencrypted", Command: "tnode init --tls"}
	}
	if s.Config.PlainClients != "" && s.Config.TLSClientCA == "" {
		return client.SetupStep{Name: "encryption", Text: "clients use TLS, except those in plainClients"}
	}
	return client.SetupStep{Name: "encryption", Text: "clients use TLS"}
}

func (s Setup) alerts() client.SetupStep {
	const test = "tnode alerts test"
	tested, _ := time.Parse(time.RFC3339, s.View.Setting(conf.AlertsTested)) // zero if it is unset
	step := client.SetupStep{Name: "alerts", Event: "last test", Last: tested}
	isHeartbeat := func(t notify.Target) bool { return t.Heartbeat }
	switch {
	case !slices.ContainsFunc(s.Targets, notify.Target.GetsAlerts):
		step.Text, step.Command = "no alerts are sent", "tnode alerts add 'smtp://USER@HOST?to=ADDRESS'"
		if slices.ContainsFunc(s.Targets, func(t notify.Target) bool { return t.Rule.Selects() }) {
			step.Text = "no target gets the alarms about the cluster; one with --alarms, --after or --report does not"
			step.Warning = true
		}
	case s.isRaised(alarm.AlertFails):
		step.Text, step.Command = "a machine cannot send alerts", test
	case s.Arbitrator == peer.AlertingNoTarget:
		step.Text = "the arbitrator cannot report the loss of all hosts; run this on its machine, and on that of a spare"
		step.Command = "tarbitrator alerts add 'smtp://USER@HOST?to=ADDRESS'"
	case tested.IsZero():
		step.Text, step.Command = "alerts are untested", test
	case slices.ContainsFunc(s.Targets, isHeartbeat):
		step.Text = "alerts and a heartbeat are sent"
	case s.Arbitrator == peer.AlertingWorks:
		step.Text = "the hosts and the arbitrator send alerts"
	default:
		step.Text = "alerts are sent while a host runs (for a total outage, see tarbitrator alerts)"
	}
	return step
}

func (s Setup) backup() client.SetupStep {
	const schedule = "tnode backup schedule DIR"
	step := client.SetupStep{Name: "backup", Event: "last backup"}
	for _, db := range s.View.Databases {
		if db.BackedUp.After(step.Last) {
			step.Last = db.BackedUp
		}
	}
	scheduled := s.View.Setting(conf.BackupSchedule) != ""
	monitored := s.View.Setting("backupMaxAge") != "" && s.Config.BackupMaxAge > 0
	switch {
	case s.isRaised(alarm.BackupOverdue):
		step.Text, step.Command = "a backup is overdue", schedule
	case scheduled && step.Last.IsZero():
		step.Text, step.Command = "backups are scheduled, but no database has one yet", schedule
	case scheduled && s.View.Setting(conf.RecoveryKey) == "":
		step.Text, step.Command = "there is no recovery key, so backups lack the settings and the CA", schedule
	case scheduled:
		step.Text = "backups are scheduled"
	case monitored && !step.Last.IsZero(): // the site has its own schedule
		step.Text = "backups are monitored by backupMaxAge"
	default:
		step.Text, step.Command = "no backups are scheduled", schedule
	}
	return step
}

func (s Setup) collector() client.SetupStep {
	// Such a database is left over if the collector was added before the second host.
	hasOneCopy := func(db meta.Database) bool { return db.MaxSilence > 0 && db.Options.Replica == 1 }
	if slices.ContainsFunc(s.View.Databases, hasOneCopy) {
		return client.SetupStep{
			Name: "collector", Text: "a collector's database is stored on only one host",
			Command: "tnode sql -s 'ALTER DATABASE NAME REPLICA 2'",
		}
	}
	if slices.ContainsFunc(s.View.Databases, func(db meta.Database) bool { return db.MaxSilence > 0 }) {
		return client.SetupStep{Name: "collector", Text: "a collector that stops raises an alarm"}
	}
	return client.SetupStep{
		Name: "collector", Text: "a collector that stops raises no alarm (MAX_SILENCE)",
		Command: "tnode collector add NAME --database DATABASE --for telegraf",
	}
}

func (s Setup) drill() client.SetupStep {
	step := client.SetupStep{Name: "drill", Text: "a change of master was tested", Event: "last drill", Last: s.View.DrillPassed}
	if step.Last.IsZero() {
		step.Text, step.Command = "a change of master is untested", "tnode drill"
	}
	return step
}

func (s Setup) isRaised(code alarm.Code) bool {
	return slices.ContainsFunc(s.Alarms, func(a alarm.Alarm) bool { return a.Code == code })
}
