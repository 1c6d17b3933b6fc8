package node

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/host"
)

// This file has two subjects: raising alarms (alarmMonitor), and sending alerts about them
// (notifier and alertCommand). A finding is a problem seen in one check. An alarm is a finding that
// has lasted long enough. An alert notifies the operator that an alarm was raised or cleared.
//
// The monitor and the notifier each run in their own goroutine and publish their state through
// atomic pointers, so a slow alertCommand does not delay the checks.

// alarmInterval is the interval between alarm checks.
const alarmInterval = time.Second

// alarmMonitor polls for findings, logs each alarm when it is raised or cleared, and publishes the
// active alarms. The check function supplies the findings; alarm.Board decides how long a finding
// must last to become an alarm.
type alarmMonitor struct {
	check        func() ([]alarm.Finding, consensus.Mode)
	electionTime time.Duration // the longest expected duration of an election
	log          *slog.Logger
	state        atomic.Pointer[alarmState]
}

// alarmState is the immutable result of one alarm check.
type alarmState struct {
	alarms []alarm.Alarm // most urgent first
	// mode is the replication mode of the least safe group, and since is when this process
	// first observed it.
	mode  consensus.Mode
	since time.Time
}

// Alarms returns the active alarms, most urgent first.
func (a *alarmMonitor) Alarms() []alarm.Alarm { return a.current().alarms }

func (a *alarmMonitor) current() alarmState {
	if o := a.state.Load(); o != nil {
		return *o
	}
	return alarmState{}
}

// run checks for alarms every alarmInterval until ctx ends.
func (a *alarmMonitor) run(ctx context.Context) error {
	board := alarm.Board{Election: a.electionTime}
	for range loop.NowAndEvery(ctx, alarmInterval) {
		now := time.Now()
		found, mode := a.check()
		for _, c := range board.Step(now, found) {
			a.logChange(now, c)
		}
		next := &alarmState{alarms: board.Raised(), mode: mode, since: now}
		if prev := a.state.Load(); prev != nil && prev.mode == mode {
			next.since = prev.since
		}
		a.state.Store(next)
	}
	return nil
}

// logChange logs that an alarm was raised or cleared.
func (a *alarmMonitor) logChange(now time.Time, c alarm.Change) {
	if !c.Raised {
		a.log.Info("alarm cleared", "code", c.Code, "object", c.Object, "duration", now.Sub(c.Since).Round(time.Second))
		return
	}
	log := a.log.Info
	switch c.Level {
	case alarm.Critical:
		log = a.log.Error
	case alarm.Warning:
		log = a.log.Warn
	}
	log("alarm raised", "code", c.Code, "object", c.Object, "description", c.Description, "action", c.Action)
}

// collect writes the alarms as metrics.
func (a *alarmMonitor) collect(t *api.Scrape) {
	list := a.Alarms()
	t.Gauge("tnode_alarm", "1 for each active alarm; docs/reference/alarms.md explains the codes.")
	count := map[alarm.Level]int{}
	for _, x := range list {
		count[x.Level]++
		t.Sample(1, "code", string(x.Code), "level", x.Level.String(), "object", x.Object)
	}
	t.Gauge("tnode_alarms", "Active alarms, by level.")
	for _, level := range []alarm.Level{alarm.Critical, alarm.Warning, alarm.Notice} {
		t.Sample(float64(count[level]), "level", level.String())
	}
}

// findings returns the cluster's current problems and replication mode as seen from this host.
// A host that was dropped, or has a stale data directory, reports only that condition.
func (n *Node) findings() ([]alarm.Finding, consensus.Mode) {
	switch r := n.host.Readiness(); r.State {
	case host.Stale:
		return []alarm.Finding{{Code: alarm.StaleDirectory, Object: n.name(), Description: r.What, Action: r.Next}}, consensus.ModeUnknown
	case host.Dropped:
		return []alarm.Finding{{Code: alarm.HostRemoved, Object: n.name(), Description: r.What, Action: "follow the instructions in the alarm text: until then this host does not serve clients"}}, consensus.ModeUnknown
	}
	o := n.host.Overview()
	return append(o.Findings(), backupFindings(o.View.Databases, n.config.BackupMaxAge, time.Now())...), o.Mode()
}

// alertDuty returns which host is responsible for alert notifications. A host with a stale data
// directory does not track the mnode leader.
func (n *Node) alertDuty() host.AlertDuty {
	if n.isStale() {
		return host.AlertDuty{Self: n.host.Dnode()}
	}
	return n.host.AlertDuty()
}

// localFindings returns the problems that only this host can detect. They reach the other hosts
// in its status report.
func (n *Node) localFindings() []alarm.Finding {
	found := slices.Concat(n.disk.findings(n.name()), n.damageFindings(), n.guard.findings(n.name()), n.notifier.findings(n.name()), n.streams.CachedStatus().Findings)
	found = append(found, quotaFindings(n.name(), n.limits, n.catalog.used(), n.vnodeCount())...)
	if late := n.lateDrops.Load(); late != nil {
		found = append(found, *late...)
	}
	if n.certificates != nil {
		found = append(found, n.certificates.Findings(n.name())...)
	}
	if n.groups.DiskHung() > 0 {
		found = append(found, alarm.Finding{
			Code: alarm.DiskHung, Object: n.name(), Description: "its disk is not responding: the WAL in " + n.config.DataDir + " cannot be synced",
			Action: "check dmesg and the underlying storage; if the disk does not recover and the other host is healthy, kill this one: the other continues to serve",
		})
	}
	if n.groups.WitnessTooFar() {
		found = append(found, alarm.Finding{
			Code: alarm.ArbitratorFar, Object: "arbitrator",
			Description: "its responses take more than a second to reach " + n.name() + ": failover to that host is unreliable",
			Action:      "check the network between them and the load on the arbitrator's machine, or run tarbitrator on a closer machine",
		})
	}
	return found
}

// name returns this host's name for use in alarms.
func (n *Node) name() string {
	if d := n.host.Dnode(); d != 0 {
		return dnodeName(d)
	}
	return "this host"
}

// alertLeaderDelay is how long this host must have been the mnode leader before it sends alerts. Until
// then its information about the other hosts is incomplete, and the previous leader may still be
// sending alerts.
const alertLeaderDelay = 5 * time.Second

// notifier sends alert notifications by running the operator's alertCommand. Normally only the
// mnode leader sends them. If there is no leader, each host sends an alert about that.
//
// The leader includes the list of notified alarms in its responses to status reports, so the next
// leader sends only new changes. Delivery is at least once: if a leader dies within statusInterval
// of sending an alert, the alert is repeated, and alarm.Ledger keeps unsent changes pending.
type notifier struct {
	command alertCommand // empty disables notifications
	log     *slog.Logger
	alarms  func() []alarm.Alarm
	duty    func() host.AlertDuty

	notified atomic.Pointer[[]alarm.Notified] // snapshot of ledger, for the other hosts
	failure  atomic.Pointer[string]           // why alerts cannot be sent; nil if they can

	// ---- owned by run ----
	ledger           alarm.Ledger // alerts that the mnode leader sends
	leaderlessLedger alarm.Ledger // alerts that this host sends while there is no leader
	leaderSince      time.Time    // when this host became the mnode leader; zero if it is not
	adoptedAt        time.Time    // AlertDuty.NotifiedAt of the state that ledger last adopted
}

// Notified returns the notified alarms in this host's copy of the mnode leader's ledger.
func (t *notifier) Notified() []alarm.Notified {
	if notified := t.notified.Load(); notified != nil {
		return *notified
	}
	return nil
}

// run sends notifications until ctx ends.
func (t *notifier) run(ctx context.Context) error {
	for range loop.NowAndEvery(ctx, alarmInterval) {
		for t.sendPending(ctx) && ctx.Err() == nil { // sending can be slow, so check again at once
		}
	}
	return nil
}

// sendPending sends the most urgent pending notification of each ledger, and reports whether there
// was one.
func (t *notifier) sendPending(ctx context.Context) bool {
	now, duty, list := time.Now(), t.duty(), t.alarms()
	switch leads := duty.Master != 0 && duty.Master == duty.Self; {
	case leads && t.leaderSince.IsZero():
		t.leaderSince = now
	case !leads:
		t.leaderSince = time.Time{}
	}
	if duty.Notified != nil && duty.NotifiedAt.After(t.adoptedAt) { // even if that leader has died since the last check
		t.ledger.Adopt(duty.Notified)
		t.adoptedAt = duty.NotifiedAt
	}
	busy := false
	if t.command != "" {
		if !t.leaderSince.IsZero() && now.Sub(t.leaderSince) >= alertLeaderDelay {
			busy = t.send(ctx, &t.ledger, slices.DeleteFunc(slices.Clone(list), func(a alarm.Alarm) bool {
				return a.Code == alarm.AlertFails && a.Object == dnodeName(duty.Self) // a successful send would disprove this alarm
			}))
		}
		busy = t.send(ctx, &t.leaderlessLedger, slices.DeleteFunc(slices.Clone(list), func(a alarm.Alarm) bool {
			return duty.Master != 0 || a.Code != alarm.NoMaster && a.Code != alarm.CutOff && a.Code != alarm.StaleDirectory
		})) || busy
		t.check()
	}
	notified := t.ledger.Notified()
	t.notified.Store(&notified)
	return busy
}

// send sends the most urgent pending notification of l, and reports whether there was one.
func (t *notifier) send(ctx context.Context, l *alarm.Ledger, raised []alarm.Alarm) bool {
	next := l.Next(time.Now(), raised)
	if len(next) == 0 {
		return false
	}
	output, err := t.command.run(ctx, next, t.duty().Self)
	switch {
	case ctx.Err() != nil: // shutting down; the next leader sends it
	case err != nil:
		l.Failed(time.Now(), next)
		if t.failure.Load() == nil {
			why := err.Error()
			t.failure.Store(&why)
			t.log.Error("alert not sent: alertCommand failed; retrying", "command", t.command, "code", next[0].Code, "err", err, "output", output)
		}
	default:
		l.Done(next)
		t.log.Info("alert sent", "code", next[0].Code, "object", joinObjects(next), "raised", next[0].Raised)
	}
	return true
}

// check updates t.failure. Every host verifies that the command is executable, so that a
// problem shows before the host has to send an alert.
func (t *notifier) check() {
	if err := unix.Access(string(t.command), unix.X_OK); err != nil {
		why := "cannot be run: " + err.Error()
		if prev := t.failure.Swap(&why); prev == nil {
			t.log.Error("alerts cannot be sent: alertCommand cannot be run", "command", t.command, "err", err)
		}
		return
	}
	if !t.ledger.RetryPending() && !t.leaderlessLedger.RetryPending() && t.failure.Swap(nil) != nil {
		t.log.Info("alertCommand problem cleared; no alerts are pending", "command", t.command)
	}
}

// findings returns an AlertFails finding for the named host if it cannot send alerts.
func (t *notifier) findings(host string) []alarm.Finding {
	why := t.failure.Load()
	if why == nil {
		return nil
	}
	return []alarm.Finding{{
		Code: alarm.AlertFails, Object: host, Description: "this host cannot send alerts: alertCommand " + string(t.command) + " " + *why,
		Action: "check the log of that host, and run the command manually as the user that runs tnode",
	}}
}

// alertCommand is the path of the program that delivers alerts. It runs without a shell or
// arguments. It receives the alert in environment variables, and as readable text on standard
// input. Scripts depend on the variable names, which docs/reference/alarms.md lists.
type alertCommand string

const (
	// alertTimeout is the command's timeout. It allows for a slow mail server.
	alertTimeout = 30 * time.Second
	// maxAlertObjects is the maximum number of objects that one message lists.
	maxAlertObjects = 20
	// maxAlertTextBytes is the maximum length of each text in bytes; the environment's size is limited.
	maxAlertTextBytes = 4 << 10
	// maxAlertOutputBytes is how many bytes of the command's output are logged if it fails.
	maxAlertOutputBytes = 1 << 10
)

// alertMessage is the alert that is passed to the command.
type alertMessage struct {
	State       string    `json:"state"` // raised or cleared
	Code        string    `json:"code"`
	Object      string    `json:"object"`
	Level       string    `json:"level"`
	Since       time.Time `json:"since"`
	Description string    `json:"description"`
	Action      string    `json:"action"`
	From        string    `json:"from"` // the sending host
	Subject     string    `json:"subject"`
}

func newAlertMessage(changes []alarm.Change, from id.Host) alertMessage {
	c := changes[0]
	m := alertMessage{
		State: "cleared", Code: string(c.Code), Object: sanitize(joinObjects(changes)), Level: c.Level.String(), Since: c.Since.UTC().Truncate(time.Second),
		Description: "the alarm has cleared", Action: "nothing", From: dnodeName(from),
	}
	if c.Raised {
		m.State, m.Description, m.Action = "raised", sanitize(c.Description), sanitize(c.Action)
	}
	m.Subject = fmt.Sprintf("%s: %s %s (%s)", m.State, m.Code, m.Object, m.Level)
	return m
}

// sanitize returns s as one printable line of at most maxAlertTextBytes bytes. This prevents mail header
// injection, since some names come from other machines.
func sanitize(s string) string {
	s = printable.Replace(s, ' ')
	return strings.ToValidUTF8(s[:min(len(s), maxAlertTextBytes)], "")
}

// joinObjects returns a comma-separated list of the objects that the changes affect.
func joinObjects(changes []alarm.Change) string {
	var names []string
	for i, c := range changes {
		if i == maxAlertObjects {
			names = append(names, fmt.Sprintf("and %d more", len(changes)-i))
			break
		}
		names = append(names, c.Object)
	}
	return strings.Join(names, ", ")
}

// environment returns this process's environment without the systemd variables, plus the
// ALERT_ variables of m.
func (m alertMessage) environment() []string {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "NOTIFY_SOCKET=") || strings.HasPrefix(v, "WATCHDOG_") || strings.HasPrefix(v, "LISTEN_")
	})
	asJSON, _ := json.Marshal(m) // cannot fail for strings and a time
	return append(env, "ALERT_STATE="+m.State, "ALERT_CODE="+m.Code, "ALERT_OBJECT="+m.Object, "ALERT_LEVEL="+m.Level,
		"ALERT_SINCE="+m.Since.Format(time.RFC3339), "ALERT_DESCRIPTION="+m.Description, "ALERT_ACTION="+m.Action, "ALERT_FROM="+m.From,
		"ALERT_SUBJECT="+m.Subject, "ALERT_JSON="+string(asJSON))
}

// String returns the message as readable text.
func (m alertMessage) String() string {
	return fmt.Sprintf("%s\n\n%s\nAction: %s\n\nSince %s. Sent by %s.\n", m.Subject, m.Description, m.Action, m.Since.Format(time.RFC3339), m.From)
}

// run sends one notification for changes, which must share the same text. It returns the end of
// the command's output. The command and its process group are killed when ctx ends or alertTimeout
// has passed.
func (c alertCommand) run(ctx context.Context, changes []alarm.Change, from id.Host) (output string, err error) {
	return c.exec(ctx, newAlertMessage(changes, from), alertTimeout)
}

// exec runs the command for m with the given timeout.
func (c alertCommand) exec(ctx context.Context, m alertMessage, timeout time.Duration) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var output tailWriter
	cmd := exec.CommandContext(ctx, string(c))
	cmd.Env, cmd.Dir, cmd.Stdin, cmd.Stdout, cmd.Stderr = m.environment(), "/", strings.NewReader(m.String()), &output, &output
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second // a child process may keep the output pipe open
	err := cmd.Run()
	switch {
	case errors.Is(err, exec.ErrWaitDelay): // the command succeeded but left a child running
		err = nil
	case ctx.Err() != nil:
		err = fmt.Errorf("timed out after %v", timeout)
	case err != nil:
		err = fmt.Errorf("failed: %w", err)
	}
	return strings.TrimSpace(string(output)), err
}

// tailWriter is an io.Writer that keeps the last maxAlertOutputBytes bytes.
type tailWriter []byte

func (t *tailWriter) Write(b []byte) (int, error) {
	*t = append(*t, b...)
	if over := len(*t) - maxAlertOutputBytes; over > 0 {
		*t = bytes.Clone((*t)[over:])
	}
	return len(b), nil
}
