package notify

import (
	"context"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
)

// This file sends the alerts of alarms on values. They report events, not states, so they wait in a durable
// Outbox instead of a ledger. The host that sends the cluster's alerts sends these too.

// outboxTimeout bounds a call of the Outbox, which must not hold up the alert about its own unavailability.
const outboxTimeout = 3 * time.Second

// A ValueAlert reports that some series have raised or ended an alarm on values.
type ValueAlert struct {
	Alarm  string
	State  string // raised, cleared, gone, retired or dropped
	Object string // the series
	Since  time.Time
	Lines  []string // the events
	Trend  string   // the URL of their chart

	// Confirm removes the alert from its Outbox. It is idempotent.
	Confirm func(context.Context) error
}

// An Outbox returns the next alert that is due for the named target, or nil.
type Outbox func(ctx context.Context, target string) (*ValueAlert, error)

// ValueTargets returns the names of the targets that get alerts on values.
func (n *Notifier) ValueTargets() (names []string) {
	targets, _ := n.Targets() // Findings reports the error
	for _, t := range targets {
		if t.GetsValueAlerts() {
			names = append(names, t.Name())
		}
	}
	return names
}

// valueQueue is the state of a courier for the alerts of its Outbox.
type valueQueue struct {
	unconfirmed *ValueAlert // delivered, but still in the Outbox
	backoff     time.Duration
	retryAt     time.Time
}

// sendValueAlert sends the next alert of the Outbox, and reports whether there was one.
func (c *courier) sendValueAlert(ctx context.Context) bool {
	q := &c.values
	if c.n.Outbox == nil || !c.target.GetsValueAlerts() || time.Now().Before(q.retryAt) {
		return false
	}

	next, err := c.nextValueAlert(ctx)
	if err != nil {
		c.log.Debug("reading the alerts on values failed", "err", err) // VALUE_ALARM_FAILING reports a lasting failure
	}
	if next == nil {
		q.backoff = 0
		return false
	}

	if c.deliver(ctx, valueMessage(next, c.n.Duty())) {
		*q = valueQueue{unconfirmed: next}
		c.log.Info("alert sent", "alarm", next.Alarm, "state", next.State)
	} else {
		q.backoff = alarm.RetryBackoff.Next(q.backoff)
		q.retryAt = time.Now().Add(q.backoff)
	}
	return true
}

// nextValueAlert first confirms the previous alert. An Outbox that can be read but not written would
// otherwise have that alert sent every second.
func (c *courier) nextValueAlert(ctx context.Context) (*ValueAlert, error) {
	ctx, cancel := context.WithTimeout(ctx, outboxTimeout)
	defer cancel()
	if sent := c.values.unconfirmed; sent != nil {
		if err := sent.Confirm(ctx); err != nil {
			return nil, err
		}
		c.values.unconfirmed = nil
	}
	return c.n.Outbox(ctx, c.target.Name())
}

func valueMessage(a *ValueAlert, from Duty) message {
	var lines []string
	for _, line := range a.Lines {
		lines = append(lines, Sanitize(line))
	}

	m := message{
		State:       a.State,
		Code:        Sanitize(a.Alarm),
		Object:      Sanitize(a.Object),
		Level:       "value",
		Since:       a.Since.UTC().Truncate(time.Second),
		Description: strings.Join(lines, "\n"),
		Trend:       Sanitize(a.Trend),
		From:        from.Self,
		Cluster:     Sanitize(from.ClusterName),
	}
	return m.withSubject(m.Code + " " + m.Object)
}
