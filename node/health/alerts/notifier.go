package alerts

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

// This file decides when this host sends an alert, which notifies the operator that an alarm was
// raised or cleared. A ledger (alarm.Ledger) records the alerts that have been sent. The Notifier's
// goroutine owns the ledgers, so a slow alertCommand does not delay the alarm checks.

// alertLeaderDelay is how long this host must have been the mnode leader before it sends alerts. Until
// then its information about the other hosts is incomplete, and the previous leader may still be
// sending alerts.
const alertLeaderDelay = 5 * time.Second

// Notifier sends alert notifications by running the operator's alertCommand. Normally only the
// mnode leader sends them. If there is no leader, each host sends an alert about that.
//
// The leader includes the list of notified alarms in its responses to status reports, so the next
// leader sends only new changes. Delivery is at least once: if a leader dies within statusInterval
// of sending an alert, the alert is repeated, and alarm.Ledger keeps unsent changes pending.
type Notifier struct {
	command alertCommand // empty disables notifications
	log     *slog.Logger
	alarms  func() []alarm.Alarm    // returns the active alarms
	duty    func() status.AlertDuty // returns the mnode leader, and its last known list of sent alerts

	notified atomic.Pointer[[]alarm.Notified] // snapshot of ledger, for the other hosts
	failure  atomic.Pointer[string]           // why alerts cannot be sent; nil if they can

	// ---- owned by Run ----
	ledger           alarm.Ledger // alerts that the mnode leader sends
	leaderlessLedger alarm.Ledger // alerts that this host sends while there is no leader
	leaderSince      time.Time    // when this host became the mnode leader; zero if it is not
	adoptedAt        time.Time    // time of the last list of another leader that was copied into ledger
}

// NewNotifier returns a Notifier that runs command for the alarms of m, or sends nothing if command is
// empty. duty returns the mnode leader, and its last known list of sent alerts.
func NewNotifier(command string, m *Monitor, duty func() status.AlertDuty, log *slog.Logger) *Notifier {
	n := &Notifier{command: alertCommand(command), log: log, alarms: m.Alarms, duty: duty}
	n.ledger.MaxElectionTime = m.ElectionTime
	n.leaderlessLedger.MaxElectionTime = m.ElectionTime
	return n
}

// Notified returns the notified alarms in this host's copy of the mnode leader's ledger.
func (n *Notifier) Notified() []alarm.Notified {
	if notified := n.notified.Load(); notified != nil {
		return *notified
	}
	return nil
}

// Run sends notifications until ctx ends.
func (n *Notifier) Run(ctx context.Context) error {
	for range loop.NowAndEvery(ctx, CheckInterval) {
		for n.sendPending(ctx) && ctx.Err() == nil { // sending can be slow, so check again at once
		}
	}
	return nil
}

// sendPending sends the most urgent pending notification of each ledger, and reports whether there
// was one. It blocks while the command runs. The steps are:
//
//  1. Note since when this host has led the mnode.
//  2. Adopt another leader's list of sent alerts, so as not to repeat them after a failover.
//  3. If this host has led for alertLeaderDelay, send the next alert of ledger.
//  4. Send the next alert of leaderlessLedger. While there is a leader, that ledger is given no
//     alarms, so it only announces that its earlier ones have cleared.
//  5. Publish ledger for the other hosts.
func (n *Notifier) sendPending(ctx context.Context) bool {
	now := time.Now()
	duty := n.duty()
	active := n.alarms()
	switch leads := duty.Master != 0 && duty.Master == duty.Self; {
	case leads && n.leaderSince.IsZero():
		n.leaderSince = now
	case !leads:
		n.leaderSince = time.Time{}
	}
	if duty.Notified != nil && duty.NotifiedAt.After(n.adoptedAt) { // even if that leader has died since the last check
		n.ledger.Adopt(duty.Notified)
		n.adoptedAt = duty.NotifiedAt
	}
	attempted := false
	if n.command != "" {
		if !n.leaderSince.IsZero() && now.Sub(n.leaderSince) >= alertLeaderDelay {
			raised := slices.DeleteFunc(slices.Clone(active), func(a alarm.Alarm) bool {
				return a.Code == alarm.AlertFails && a.Object == status.DnodeName(duty.Self) // a successful send would disprove this alarm
			})
			attempted = n.send(ctx, &n.ledger, raised)
		}
		// Without a leader, each host sends only the alarms that explain why it has none.
		leaderless := slices.DeleteFunc(slices.Clone(active), func(a alarm.Alarm) bool {
			return duty.Master != 0 || !alarm.ExplainsNoMaster.In(a.Finding)
		})
		attempted = n.send(ctx, &n.leaderlessLedger, leaderless) || attempted
		n.updateFailure()
	}
	notified := n.ledger.Notified()
	n.notified.Store(&notified)
	return attempted
}

// send sends the most urgent pending notification of l, and reports whether there was one.
func (n *Notifier) send(ctx context.Context, l *alarm.Ledger, raised []alarm.Alarm) bool {
	next := l.Next(time.Now(), raised)
	if len(next) == 0 {
		return false
	}
	output, err := n.command.run(ctx, next, n.duty())
	switch {
	case ctx.Err() != nil: // shutting down; the next leader sends it
	case err != nil:
		l.Failed(time.Now(), next)
		if n.failure.Load() == nil {
			why := err.Error()
			n.failure.Store(&why)
			n.log.Error("alert not sent: alertCommand failed; retrying", "command", n.command, "code", next[0].Code, "err", err, "output", output)
		}
	default:
		l.Done(next)
		n.log.Info("alert sent", "code", next[0].Code, "object", joinObjects(next), "raised", next[0].Raised)
	}
	return true
}

// updateFailure updates n.failure. Every host verifies that the command is executable, so that a
// problem shows before the host has to send an alert.
func (n *Notifier) updateFailure() {
	if err := unix.Access(string(n.command), unix.X_OK); err != nil {
		why := "cannot be run: " + err.Error()
		if prev := n.failure.Swap(&why); prev == nil {
			n.log.Error("alerts cannot be sent: alertCommand cannot be run", "command", n.command, "err", err)
		}
		return
	}
	if n.ledger.RetryPending() || n.leaderlessLedger.RetryPending() {
		return // the failure lasts until the retry
	}
	prev := n.failure.Swap(nil)
	if prev != nil {
		n.log.Info("alertCommand problem cleared; no alerts are pending", "command", n.command)
	}
}

// Findings returns an AlertFails finding for the named host if it cannot send alerts.
func (n *Notifier) Findings(host string) []alarm.Finding {
	why := n.failure.Load()
	if why == nil {
		return nil
	}
	return []alarm.Finding{{
		Code: alarm.AlertFails, Object: host, Description: "this host cannot send alerts: alertCommand " + string(n.command) + " " + *why,
		Action: "check the log of that host, and run the command manually as the user that runs tnode",
	}}
}
