package notify

import (
	"context"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
)

// This file sends the alerts of alarms on values. They report events, not states, so they wait in a durable
// Outbox instead of a ledger. The host that sends the cluster's alerts sends these too.

// OutboxTimeout bounds an access to the stored alerts, which must not hold up the alert about their unavailability.
const OutboxTimeout = 3 * time.Second

// A ValueAlert reports that some series have raised or ended an alarm on values, or reminds of them. It may instead be a report.
type ValueAlert struct {
	Alarm  string // for a report, its view
	State  string // raised, cleared, gone, retired, dropped, reminder, acknowledged, ended or report
	Object string // the series
	Since  time.Time
	Lines  []string // the events
	Trend  string   // the URL of their chart
	Past   bool     // the trips are over, so the alert neither raises nor clears anything

	Acknowledge string // the URL of the page that acknowledges the series; empty unless they are raised
	File        *File  // the attachment of a report, or nil

	// Confirm removes the alert from its Outbox. It is idempotent.
	Confirm func(context.Context) error
}

// A File is a CSV file in UTF-8.
type File struct {
	Name    string
	Content []byte
}

// ReportState is the State of a report.
const ReportState = "report"

// An Outbox returns the next alert that is due for the named target, or nil. It skips the alarms in except.
// It returns the alerts of one alarm in order, each until that is confirmed. It limits its own duration.
type Outbox func(ctx context.Context, target string, except []string) (*ValueAlert, error)

// valueQueue is the state of a courier for the alerts of its Outbox. Each alarm has its own backoff, so a failed alert
// holds up only the later ones of its alarm.
type valueQueue struct {
	unconfirmed *ValueAlert      // delivered or dropped, but still in the Outbox
	failed      map[string]retry // by the name of the alarm
	pausedUntil time.Time        // keeps a backlog of many alarms from flooding a receiver that fails
}

type retry struct {
	backoff time.Duration
	due     time.Time
}

// retryAt moves the retries of all failed alerts to t.
func (q *valueQueue) retryAt(t time.Time) {
	q.pausedUntil = time.Time{}
	for name, r := range q.failed {
		q.failed[name] = retry{r.backoff, t}
	}
}

// sendValueAlert sends the next alert of the Outbox, and reports whether there was one.
func (c *courier) sendValueAlert(ctx context.Context) bool {
	q := &c.values
	if c.n.Outbox == nil || !c.target.usesOutbox() || time.Now().Before(q.pausedUntil) || c.hold.isActive() {
		return false
	}

	next, err := c.nextValueAlert(ctx)
	if err != nil {
		c.log.Debug("reading the alerts on values failed", "err", err) // VALUE_ALARM_FAILING reports a lasting failure
	}
	if next == nil {
		return false
	}

	last, isRetry := q.failed[next.Alarm]
	err = c.sendAlert(ctx, valueMessage(next, c.n.Duty()), isRetry)
	if err == nil {
		q.unconfirmed = next
		delete(q.failed, next.Alarm)
		return true
	}
	if errors.Is(err, errHeld) {
		return true
	}

	backoff := alarm.RetryBackoff.Next(last.backoff)
	q.failed[next.Alarm] = retry{backoff, time.Now().Add(backoff)}
	if !isRejection(err) {
		q.pausedUntil = time.Now().Add(alarm.RetryBackoff.Min)
	}
	return true
}

// nextValueAlert first confirms the previous alert. An Outbox that can be read but not written would
// otherwise have that alert sent every second.
func (c *courier) nextValueAlert(ctx context.Context) (*ValueAlert, error) {
	if sent := c.values.unconfirmed; sent != nil {
		ctx, cancel := context.WithTimeout(ctx, OutboxTimeout)
		defer cancel()
		if err := sent.Confirm(ctx); err != nil {
			return nil, err
		}
		c.values.unconfirmed = nil
	}

	// An alarm that has not failed goes first, so that it waits for no retry.
	q := &c.values
	next, err := c.n.Outbox(ctx, c.target.Name(), slices.Collect(maps.Keys(q.failed)))
	if next != nil || err != nil {
		return next, err
	}

	notDue := maps.Clone(q.failed)
	maps.DeleteFunc(notDue, func(_ string, r retry) bool { return !time.Now().Before(r.due) })
	if len(notDue) == len(q.failed) {
		return nil, nil
	}
	next, err = c.n.Outbox(ctx, c.target.Name(), slices.Collect(maps.Keys(notDue)))
	if next == nil && err == nil {
		q.failed = notDue // another host has sent the others
	}
	return next, err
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
		Level:       valueLevel,
		Since:       a.Since.UTC().Truncate(time.Second),
		Description: strings.Join(lines, "\n"),
		Trend:       Sanitize(a.Trend),
		From:        from.Self,
		Cluster:     Sanitize(from.ClusterName),
		Past:        a.Past,
		Acknowledge: a.Acknowledge,
		file:        a.File,
	}
	if m.State == ReportState {
		m.Level = ReportState
	}
	return m.withSubject(m.Code + " " + m.Object)
}

var (
	plainName    = regexp.MustCompile(`^[a-z0-9_]+$`)
	clusterLevel = regexp.MustCompile(`(?i)\((critical|warning)\)`)
)

// markValueSubject keeps the subject of the named alarm from passing for an alarm of the cluster, with people or mail
// rules. Any account may choose names and tags.
func markValueSubject(subject, name string) string {
	subject = clusterLevel.ReplaceAllString(subject, "[$1]")
	isCode := alarm.Code(strings.ToUpper(name)).Level() != 0
	if isCode || !plainName.MatchString(name) {
		return "alarm on values " + subject
	}
	return subject
}
