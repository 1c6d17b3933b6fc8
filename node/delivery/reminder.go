package delivery

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/valuealarm"
)

// This file reminds a target of the trips that are not acknowledged. One message covers all series of an alarm.
// The last of these rows in the outbox says where a target stands with an alarm:
//
//	none or closed ── a trip is overdue ──▶ reminding ── accepted ──▶ reminder
//	      ▲                                   │    ▲                    │  │
//	      │                                   │    └─ Repeat has passed ┘  │
//	      └────── no trip is overdue, and ────┴────────────────────────────┘
//	              the closing message is accepted
//
// Only a target with After gets a closing message, because it gets no other end.

// The states of those rows.
const (
	reminding = "reminding" // the reminder may have arrived, so it needs a closing message
	reminder  = "reminder"
	closed    = "closed"
)

// ended is the state of a closing message whose series have had different fates.
const ended = "ended"

const (
	// After a search for reminders, a target rests searchRestFactor times as long as it took, but at least for searchPause.
	searchPause      = notify.MinReminderDelay
	searchRestFactor = 10
	// searchTimeout bounds a search, which holds up the other alerts of its target.
	searchTimeout = 20 * time.Second

	// gatherTime delays an escalation, so that the series of one fault share the message.
	gatherTime = 3 * time.Second
	// reminderHeadStart is the argument of dueBy.
	reminderHeadStart = time.Minute
	// recordTime is how long a reminder is remembered.
	recordTime = 2 * notify.MaxReminderDelay
)

// A record is the last row in the outbox about the reminders of one target and alarm. It is zero if there is none.
type record struct {
	at    time.Time
	state string

	series, trend string   // as in the message
	children      []string // the child tables that the message has named
}

// isOpen reports whether the target may have had a reminder since its last closing message.
func (r record) isOpen() bool { return r.state == reminding || r.state == reminder }

// nextReminder returns the next reminder or closing message of a target, or nil.
func (s *Service) nextReminder(ctx context.Context, t notify.Target, a *agenda, except []string) (*notify.ValueAlert, error) {
	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()

	if began := time.Now(); began.After(a.pausedUntil) {
		due, err := s.findReminders(ctx, t, func(string) bool { return true })
		a.dueAlarms = slices.Sorted(maps.Keys(due))
		a.pausedUntil = time.Now().Add(max(searchPause, searchRestFactor*time.Since(began)))
		if err != nil {
			return nil, err
		}
	}

	// Sending the earlier messages has taken time, so each alarm is read again (D3).
	for {
		i := slices.IndexFunc(a.dueAlarms, func(name string) bool { return !slices.Contains(except, name) })
		if i < 0 {
			return nil, nil
		}
		name := a.dueAlarms[i]
		due, err := s.findReminders(ctx, t, func(other string) bool { return other == name })
		if due[name] != nil {
			return s.announce(ctx, t, *due[name]), nil
		}

		a.dueAlarms = slices.Delete(a.dueAlarms, i, i+1)
		if err != nil {
			return nil, err
		}
	}
}

// A dueMessage is a reminder or a closing message, and what its confirmation records.
type dueMessage struct {
	notify.ValueAlert
	children []string
}

// findReminders returns the messages that are due for a target, by alarm. It considers only the selected alarms.
func (s *Service) findReminders(ctx context.Context, t notify.Target, selects func(alarm string) bool) (map[string]*dueMessage, error) {
	now := s.dueBy(reminderHeadStart)
	records, err := s.readRecords(ctx, t.Name())
	if err != nil {
		return nil, err
	}

	// An alarm that was dropped may still need its closing message.
	names := slices.Collect(maps.Keys(records))
	for _, a := range s.Host.View().Alarms {
		if _, isListed := records[a.Name]; !isListed && t.Rule.Covers(a.Name) {
			names = append(names, a.Name)
		}
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !selects(name) || s.Alarms.AwaitsFirstPass(name) })
	if len(names) == 0 {
		return nil, nil
	}

	latest, err := s.Alarms.Latest(ctx, names...)
	if err != nil {
		return nil, err
	}
	byAlarm := map[string][]valuealarm.Event{}
	for _, e := range latest {
		byAlarm[e.Alarm] = append(byAlarm[e.Alarm], e)
	}

	due := map[string]*dueMessage{}
	for _, name := range names {
		last := records[name]
		overdue := slices.DeleteFunc(slices.Clone(byAlarm[name]), func(e valuealarm.Event) bool {
			return e.State != raised || e.Ack != nil || s.Now().Sub(e.At) < t.Rule.After
		})

		if len(overdue) == 0 {
			if t.Rule.After != 0 && last.isOpen() && now.After(last.at) {
				due[name] = s.closingMessage(name, last, byAlarm[name])
			}
			continue
		}
		at, err := s.reminderTime(ctx, t, last, overdue, now)
		if err != nil {
			return nil, err
		}
		if !at.After(now) {
			due[name] = s.reminderMessage(overdue)
		}
	}
	return due, nil
}

// reminderTime returns when a target must be reminded of some trips, which are in time order. A result after now may be too early.
func (s *Service) reminderTime(
	ctx context.Context, t notify.Target, last record, trips []valuealarm.Event, now time.Time,
) (time.Time, error) {
	if last.state == reminding {
		return last.at, nil
	}
	if t.Rule.After != 0 {
		return escalationTime(t.Rule, last, trips), nil
	}

	oldest := trips[0]
	at := later(oldest.At, last.at).Add(t.Rule.Repeat)
	if at.After(now) {
		return at, nil
	}

	// The alert of a trip from late rows is much younger than the trip.
	statement := fmt.Sprintf("SELECT ts FROM %s WHERE target = %s AND alarm = %s AND state = '%s' AND ts >= %d ORDER BY ts LIMIT 1",
		valuealarm.OutboxTable, text(t.Name()).SQL(), text(oldest.Alarm).SQL(), raised, oldest.At.UnixNano())
	err := s.Alarms.Query(ctx, statement, func(row []col.Value) { at = later(at, time.Unix(0, row[0].Int).Add(t.Rule.Repeat)) })
	return at, err
}

// escalationTime returns when a rule with After reminds of some overdue trips, which are in time order. A trip that has become
// overdue since the last reminder need not wait for a long Repeat, but a fault that spreads causes only one message in each After.
func escalationTime(rule notify.Rule, last record, trips []valuealarm.Event) time.Time {
	if !last.isOpen() {
		return trips[0].At.Add(rule.After + gatherTime)
	}

	pause := cmp.Or(rule.Repeat, rule.After)
	isUnnamed := func(e valuealarm.Event) bool { return !slices.Contains(last.children, e.Child) }
	hasLateTrip := len(last.children) < maxLines && slices.ContainsFunc(trips, isUnnamed)
	if newest := trips[len(trips)-1]; hasLateTrip || newest.At.Add(rule.After).After(last.at) {
		pause = min(pause, rule.After)
	}
	return last.at.Add(pause)
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// reminderMessage describes some trips, which are in time order.
func (s *Service) reminderMessage(trips []valuealarm.Event) *dueMessage {
	first := trips[0]
	heading := "Still raised after " + printable.Duration(s.Now().Sub(first.At)) +
		", and not acknowledged. The values are those at the start:"
	m := &dueMessage{ValueAlert: notify.ValueAlert{
		Alarm:  first.Alarm,
		State:  reminder,
		Object: seriesList(first.Series, len(trips)),
		Since:  first.At,
		Lines:  append([]string{heading}, s.lines(trips, activeList)...),
		Trend:  trendOf(trips),
	}}
	for _, e := range trips[:min(len(trips), maxLines)] {
		m.children = append(m.children, e.Child)
	}
	return m
}

// closingMessage says what has become of the series that the last reminder has named. latest has the last event of each series.
func (s *Service) closingMessage(alarm string, last record, latest []valuealarm.Event) *dueMessage {
	var fates []valuealarm.Event
	stillRaised, acknowledged := 0, 0
	for _, e := range latest {
		if e.State == raised {
			stillRaised++
		}
		if e.Ack != nil {
			acknowledged++
		}
		if slices.Contains(last.children, e.Child) {
			fates = append(fates, *cmp.Or(e.Ack, &e))
		}
	}

	// The subject must not claim for a series what holds only for another.
	alert := notify.ValueAlert{Alarm: alarm, State: ended, Object: last.series, Since: s.Now(), Trend: last.trend}
	differs := func(e valuealarm.Event) bool { return e.State != fates[0].State }
	isUniform := len(fates) == len(last.children) && len(fates) > 0 && !slices.ContainsFunc(fates, differs)
	if isUniform && len(fates) == maxLines { // the reminder may have counted further series
		allAcknowledged := fates[0].State == valuealarm.Acknowledged && strings.HasSuffix(last.series, seriesList("", acknowledged))
		isUniform = allAcknowledged || stillRaised == 0
	}
	if isUniform && fates[0].State != raised {
		alert.State, alert.Since = fates[0].State, fates[0].At
	}

	summary := fmt.Sprintf("The reminders have ended. Series that are still raised: %d.", stillRaised)
	if a, exists := s.Host.View().Alarm(alarm); !exists || a.Created.After(last.at) {
		alert.State, summary = valuealarm.Dropped, "The reminders have ended, because the alarm was dropped."
	}
	alert.Lines = append(s.lines(fates, activeList), summary)
	return &dueMessage{ValueAlert: alert}
}

// announce returns m with its confirmation. It first notes a reminder as on its way.
func (s *Service) announce(ctx context.Context, t notify.Target, m dueMessage) *notify.ValueAlert {
	at := s.uniqueNow()
	children, _ := json.Marshal(m.children) // cannot fail for strings
	write := func(ctx context.Context, state string) error {
		columns := []string{"ts", "sent", "alarm", "state", "series", "events", "trend"}
		values := []col.Value{
			timestamp(at), col.Bool(true), text(m.Alarm), text(state), text(m.Object), text(string(children)), text(m.Trend),
		}
		return s.Alarms.Write(ctx, []ingest.TableRows{valuealarm.OutboxRow(t.Name(), columns, values)})
	}

	alert, confirmed := m.ValueAlert, closed
	if m.State == reminder {
		confirmed = reminder

		// The reminder leaves even if the outbox cannot be written, as on a full disk. Only its closing message is then at risk.
		ctx, cancel := context.WithTimeout(ctx, notify.OutboxTimeout)
		defer cancel()
		if err := write(ctx, reminding); err != nil {
			s.Log.Debug("noting a reminder failed", "alarm", m.Alarm, "err", err)
		}
	}
	alert.Confirm = func(ctx context.Context) error { return write(ctx, confirmed) }
	return &alert
}

// readRecords returns the records of a target by alarm. It ignores those from a clock that was ahead, which would delay reminders.
func (s *Service) readRecords(ctx context.Context, target string) (map[string]record, error) {
	now := s.Now()
	statement := fmt.Sprintf("SELECT alarm, LAST(ts), LAST(state), LAST(series), LAST(trend), LAST(events) FROM %s "+
		"WHERE target = %s AND ts BETWEEN %d AND %d AND state IN ('%s', '%s', '%s') GROUP BY alarm",
		valuealarm.OutboxTable, text(target).SQL(), now.Add(-recordTime).UnixNano(), now.Add(valuealarm.Window).UnixNano(),
		reminding, reminder, closed)

	records := map[string]record{}
	return records, s.Alarms.Query(ctx, statement, func(row []col.Value) {
		r := record{at: time.Unix(0, row[1].Int), state: row[2].Text, series: row[3].Text, trend: row[4].Text}
		_ = json.Unmarshal([]byte(row[5].Text), &r.children) // without them, a closing message only lacks its lines
		records[row[0].Text] = r
	})
}
