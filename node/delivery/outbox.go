package delivery

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/valuealarm"
)

// This file keeps the alerts in a table until they are sent. Each target has its own rows, so one that fails
// neither delays nor repeats the alerts of another.

const (
	// An alert that is not urgent waits until its alarm has been calm for calmTime, but at most for maxHold.
	calmTime = time.Minute
	maxHold  = 10 * time.Minute

	// An urgent alert about past trips waits likewise, because a backlog may come in parts. The pass after one rests for MinRest.
	pastCalmTime = 3 * valuealarm.MinRest
	maxPastHold  = 30 * time.Second

	// outboxTime is how long an alert is retried.
	outboxTime = 7 * 24 * time.Hour
	// maxWaiting is how many alerts of a target are read at once.
	maxWaiting = 500
	// activeTimeout bounds the search for the active series. It is less than notify.OutboxTimeout.
	activeTimeout = 2 * time.Second
)

// past is the state in the outbox of an alert about trips that were over before they were found.
const past = "past"

// stateOf returns the state of the alert that reports e.
func stateOf(e valuealarm.Event) string {
	if !e.OverAt.IsZero() {
		return past
	}
	return e.State
}

// Rows implements valuealarm.Outbox. It returns one alert for each state and target. The starts come before the ends.
func (s *Service) Rows(events []valuealarm.Event, urgent bool) (rows []ingest.TableRows) {
	for _, state := range []string{past, raised, valuealarm.Cleared, valuealarm.Gone, valuealarm.Retired, valuealarm.Dropped} {
		events := slices.DeleteFunc(slices.Clone(events), func(e valuealarm.Event) bool { return stateOf(e) != state })
		if len(events) == 0 {
			continue
		}

		columns := []string{"ts", "sent", "urgent", "alarm", "state", "since", "series", "events", "trend"}
		values := s.outboxValues(events, urgent)
		if state == past {
			columns, values = append(columns, "trips"), append(values, col.Value{Type: col.TypeBigInt, Int: int64(len(events))})
		}
		for _, target := range s.Recipients(events[0].Alarm) {
			rows = append(rows, valuealarm.OutboxRow(target, columns, values))
		}
	}
	return rows
}

// outboxValues returns the row for events whose alerts have the same state. Those of a series are adjacent.
func (s *Service) outboxValues(events []valuealarm.Event, urgent bool) []col.Value {
	first := events[0]
	lines := s.lines(events, valuealarm.HistoryTable)
	if stateOf(first) == past { // combinePast counts the others
		lines = lines[:min(len(lines), maxLines)]
	}

	bySeries := slices.CompactFunc(slices.Clone(events), func(a, b valuealarm.Event) bool { return a.Child == b.Child })
	series := seriesList(first.Series, len(bySeries))
	if stateOf(first) != past && !slices.ContainsFunc(events, func(e valuealarm.Event) bool { return !e.Late }) {
		series += " (late)"
	}

	return []col.Value{
		timestamp(s.uniqueNow()), col.Bool(false), col.Bool(urgent), text(first.Alarm), text(stateOf(first)),
		timestamp(first.At), text(series), text(strings.Join(lines, "\n")), text(trendOf(bySeries)),
	}
}

// A waiting alert is a row of the outbox that has not been sent. Its Trend lacks the console's address.
type waiting struct {
	notify.ValueAlert
	queuedAt time.Time
	urgent   bool
}

func (w waiting) isPast() bool { return w.State == past }

// nextQueued returns the next message of a target that consists of rows of the outbox, or nil.
func (s *Service) nextQueued(ctx context.Context, target string, except []string) (*notify.ValueAlert, error) {
	ctx, cancel := context.WithTimeout(ctx, notify.OutboxTimeout)
	defer cancel()
	now := s.Now()

	var all []waiting
	unsent := fmt.Sprintf("FROM %s WHERE target = %s AND ts > %d AND sent = false",
		valuealarm.OutboxTable, text(target).SQL(), now.Add(-outboxTime).UnixNano())
	if len(except) > 0 {
		var names []string
		for _, name := range except {
			names = append(names, text(name).SQL())
		}
		unsent += " AND alarm NOT IN (" + strings.Join(names, ", ") + ")"
	}
	statement := fmt.Sprintf("SELECT ts, urgent, alarm, state, since, series, events, trend %s ORDER BY ts LIMIT %d", unsent, maxWaiting)
	err := s.Alarms.Query(ctx, statement, func(row []col.Value) {
		all = append(all, waiting{queuedAt: time.Unix(0, row[0].Int), urgent: row[1].Int != 0, ValueAlert: notify.ValueAlert{
			Alarm:  row[2].Text,
			State:  row[3].Text,
			Since:  time.Unix(0, row[4].Int),
			Object: row[5].Text,
			Lines:  strings.Split(row[6].Text, "\n"),
			Trend:  row[7].Text,
		}})
	})
	due := nextDue(all, now)
	if err != nil || due == nil {
		return nil, err
	}

	alert := due[0].ValueAlert
	switch {
	case due[0].isPast():
		// Only an outbox with such an alert is sure to have the column.
		newest := due[len(due)-1].queuedAt.UnixNano()
		statement := fmt.Sprintf("SELECT SUM(trips) %s AND alarm = %s AND ts <= %d", unsent, text(alert.Alarm).SQL(), newest)
		var trips int64
		if err := s.Alarms.Query(ctx, statement, func(row []col.Value) { trips = row[0].Int }); err != nil {
			return nil, err
		}
		alert = combinePast(due, trips, s.readActive(ctx, alert))
	case len(due) > 1:
		alert = combine(due, s.readActive(ctx, alert))
	}

	var sent []col.Value
	for _, w := range due {
		sent = append(sent, timestamp(w.queuedAt), col.Bool(true))
	}
	alert.Confirm = func(ctx context.Context) error {
		return s.Alarms.Write(ctx, []ingest.TableRows{valuealarm.OutboxRow(target, []string{"ts", "sent"}, sent)})
	}
	return &alert, nil
}

// activeSeries is the present state of an alarm, with which a combined message begins.
type activeSeries struct {
	starts []valuealarm.Event // of the raised series
	lines  []string
}

// readActive returns the present state of the alarm of oldest, the first alert of a message. If the history cannot be read
// in time, the lines say so, because the message must leave all the same.
func (s *Service) readActive(ctx context.Context, oldest notify.ValueAlert) activeSeries {
	ctx, cancel := context.WithTimeout(ctx, activeTimeout)
	defer cancel()
	latest, err := s.Alarms.Latest(ctx, oldest.Alarm)
	if err != nil {
		return activeSeries{lines: []string{"Active now: see SHOW VALUE ALARMS"}}
	}
	starts := slices.DeleteFunc(latest, func(e valuealarm.Event) bool { return e.State != raised })
	if len(starts) == 0 {
		return activeSeries{lines: []string{"Active now: none"}}
	}

	// The series that have been active longest come first, except for those that earlier messages have reported.
	reportedBefore := oldest.Since.Add(-valuealarm.Window)
	if i := slices.IndexFunc(starts, func(e valuealarm.Event) bool { return !e.At.Before(reportedBefore) }); i > 0 {
		starts = slices.Concat(starts[i:], starts[:i])
	}
	return activeSeries{starts, append([]string{"Active now:"}, s.lines(starts, activeList)...)}
}

// nextDue returns the alerts of one alarm that make up the next message, or nil. all is in time order.
// The newest alert is never combined with others, so that the last message gives the present state. Those about past
// trips give no state, and make a message of their own.
func nextDue(all []waiting, now time.Time) []waiting {
	type topic struct {
		alarm  string
		isPast bool
	}
	byTopic := map[topic][]waiting{}
	for _, w := range all {
		key := topic{w.Alarm, w.isPast()}
		byTopic[key] = append(byTopic[key], w)
	}

	for _, oldest := range all {
		alerts := byTopic[topic{oldest.Alarm, oldest.isPast()}]
		calm, hold := calmTime, maxHold
		isUrgent := slices.ContainsFunc(alerts, func(w waiting) bool { return w.urgent })
		if isUrgent && oldest.isPast() {
			calm, hold, isUrgent = pastCalmTime, maxPastHold, false
		}

		isCalm := now.Sub(alerts[len(alerts)-1].queuedAt) >= calm
		isOverdue := now.Sub(oldest.queuedAt) >= hold || len(all) == maxWaiting
		switch {
		case !isUrgent && !isCalm && !isOverdue:
		case oldest.isPast():
			return alerts
		default:
			return alerts[:max(1, len(alerts)-1)]
		}
	}
	return nil
}

// combinePast makes one message of alerts about a number of past trips. It may be the last message about a series that
// is raised again, so its state is raised.
func combinePast(alerts []waiting, trips int64, active activeSeries) notify.ValueAlert {
	var lines []string
	for _, w := range alerts {
		lines = append(lines, w.Lines...)
	}
	lines = lines[:min(len(lines), 2*maxLines)]
	if more := trips - int64(len(lines)); more > 0 {
		lines = append(lines, fmt.Sprintf("and %d more: see %s", more, valuealarm.HistoryTable))
	}

	combined := alerts[0].ValueAlert
	combined.State, combined.Past = raised, true
	combined.Lines = slices.Concat(active.lines, []string{"", "This report clears nothing. These trips are over:"}, lines)

	present := ""
	if len(active.starts) > 0 {
		present = fmt.Sprintf("; %d series active now", len(active.starts))
	}
	if slices.ContainsFunc(alerts, func(w waiting) bool { return w.Object != combined.Object }) {
		combined.Object += " and others"
	}
	if trips == 1 {
		combined.Object += " (late report of 1 past trip" + present + ")"
	} else {
		combined.Object += fmt.Sprintf(" (late report of %d past trips%s)", trips, present)
	}
	return combined
}

// combine makes one alert of several. If one of them is a start, the subject names a series that is still active,
// or else that of the last start.
func combine(alerts []waiting, active activeSeries) notify.ValueAlert {
	var combined notify.ValueAlert
	var lines []string
	for _, w := range alerts {
		lines = append(lines, w.Lines...)
		if w.State == raised || combined.State != raised {
			combined = w.ValueAlert
		}
	}

	if combined.State == raised && len(active.starts) > 0 {
		first := active.starts[0]
		combined.Object = seriesList(first.Series, len(active.starts))
		combined.Since, combined.Trend = first.At, first.Trend
	}
	heading := fmt.Sprintf("This combines %d alerts. %s has all events; the last are:", len(alerts), valuealarm.HistoryTable)
	combined.Lines = slices.Concat(active.lines, []string{"", heading}, lines[max(0, len(lines)-2*maxLines):])
	return combined
}
