package node

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/node/host"
)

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

// alertDuty returns which host is responsible for alert notifications. A host with a stale data
// directory does not track the mnode leader.
func (n *Node) alertDuty() host.AlertDuty {
	if n.isStale() {
		return host.AlertDuty{Self: n.host.Dnode()}
	}
	return n.host.AlertDuty()
}
