package valuealarm

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/ingest"
)

// This file keeps the alerts in a table until they are sent. Each target has its own rows, so one that fails
// neither delays nor repeats the alerts of another.

const (
	maxLines       = 20 // of events in an alert
	maxTrendSeries = 12 // the lines of a chart

	// An alert that is not urgent waits until its alarm has been calm for calmTime, but at most for maxHold.
	calmTime = time.Minute
	maxHold  = 10 * time.Minute

	// outboxTime is how long an alert is retried.
	outboxTime = 7 * 24 * time.Hour
	// maxWaiting is how many alerts of a target are read at once.
	maxWaiting = 500
)

// news collects the state changes of one alarm that one pass or statement must report. outboxRows turns them into at
// most two alerts for each target.
type news struct {
	starts, ends []change // the series that were raised, and those that are no longer raised
	urgent       bool     // the alerts are within the rate limits, and are sent without waiting for calmTime
}

// with adds changes to n and returns n. If n is nil, it allocates a new value.
func (n *news) with(changes []change, urgent bool) *news {
	if n == nil {
		n = &news{}
	}
	n.urgent = n.urgent || urgent
	for _, c := range changes {
		if c.phase == raised {
			n.starts = append(n.starts, c)
		} else {
			n.ends = append(n.ends, c)
		}
	}
	return n
}

// outboxRows returns an alert for the starts and then one for the ends, for each target.
func (s *Service) outboxRows(n *news) (rows []ingest.TableRows) {
	for _, changes := range [][]change{n.starts, n.ends} {
		if len(changes) == 0 {
			continue
		}
		values := s.outboxValues(changes, n.urgent)
		for _, target := range s.Targets() {
			columns := []string{"ts", "sent", "urgent", "alarm", "state", "since", "series", "events", "trend"}
			rows = append(rows, outboxRow(target, columns, values))
		}
	}
	return rows
}

func (s *Service) outboxValues(changes []change, urgent bool) []sql.Value {
	first := changes[0]
	word := "cleared"
	if first.phase == raised {
		word = "raised"
	}

	var lines []string
	for _, c := range changes[:min(len(changes), maxLines)] {
		line := fmt.Sprintf("%s %s %s: %s", s.formatTime(c.since), word, sql.Truncate(c.series, textBytes/2), c.reading)
		lines = append(lines, notify.Sanitize(sql.Truncate(line, textBytes)))
	}
	if len(changes) > maxLines {
		lines = append(lines, fmt.Sprintf("and %d more series: see %s", len(changes)-maxLines, historyTable))
	}

	series, trend := sql.Truncate(first.series, textBytes/2), first.trend
	if len(changes) > 1 {
		series += fmt.Sprintf(" and %d more", len(changes)-1)
	}
	for _, c := range changes[1:min(len(changes), maxTrendSeries)] {
		trend += "&tag.tbname=" + url.QueryEscape(c.child)
	}

	return []sql.Value{
		timestamp(s.uniqueNow()), sql.Bool(false), sql.Bool(urgent), text(first.alarm), text(word), timestamp(first.since),
		text(series), text(strings.Join(lines, "\n")), clipped(trend, trendBytes),
	}
}

func outboxRow(target string, columns []string, values []sql.Value) ingest.TableRows {
	return ingest.TableRows{
		Table:      childName("outbox", target),
		SuperTable: "outbox",
		TagNames:   []string{"target"},
		TagValues:  []sql.Value{text(target)},
		Columns:    columns,
		Values:     values,
	}
}

// uniqueNow returns an increasing time, because a row replaces another with the same timestamp.
func (s *Service) uniqueNow() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastQueued = max(s.lastQueued+1, s.now())
	return s.lastQueued
}

// A waiting alert is a row of the outbox that has not been sent.
type waiting struct {
	notify.ValueAlert
	queued int64
	urgent bool
}

// NextAlert implements notify.Outbox.
func (s *Service) NextAlert(ctx context.Context, target string) (*notify.ValueAlert, error) {
	view, now := s.Host.View(), s.now()
	if _, exists := view.Database(meta.AlarmDatabase); !exists {
		return nil, nil
	}

	var all []waiting
	statement := fmt.Sprintf("SELECT ts, urgent, alarm, state, since, series, events, trend FROM %s "+
		"WHERE target = %s AND ts > %d AND sent = false ORDER BY ts LIMIT %d",
		outboxTable, text(target).SQL(), now-int64(outboxTime), maxWaiting)
	err := s.query(ctx, statement, func(row []sql.Value) {
		all = append(all, waiting{queued: row[0].Int, urgent: row[1].Int != 0, ValueAlert: notify.ValueAlert{
			Alarm:  row[2].Text,
			Raised: phase(row[3].Text) == raised,
			Since:  time.Unix(0, row[4].Int),
			Object: row[5].Text,
			Lines:  strings.Split(row[6].Text, "\n"),
			Trend:  s.ConsoleURL + "/" + row[7].Text,
		}})
	})
	due := nextDue(all, now)
	if err != nil || due == nil {
		return nil, err
	}

	alert := combine(due)
	if a, ok := view.Alarm(alert.Alarm); ok {
		alert.Lines = append(alert.Lines, "", string(a.Text))
	}
	var sent []sql.Value
	for _, w := range due {
		sent = append(sent, timestamp(w.queued), sql.Bool(true))
	}
	alert.Confirm = func(ctx context.Context) error {
		return s.write(ctx, []ingest.TableRows{outboxRow(target, []string{"ts", "sent"}, sent)})
	}
	return &alert, nil
}

// nextDue returns the alerts of one alarm that make up the next message, or nil. all is in time order.
// The newest alert is never combined with others, so that the last message gives the present state.
func nextDue(all []waiting, now int64) []waiting {
	byAlarm := map[string][]waiting{}
	for _, w := range all {
		byAlarm[w.Alarm] = append(byAlarm[w.Alarm], w)
	}

	for _, oldest := range all {
		alerts := byAlarm[oldest.Alarm]
		isUrgent := slices.ContainsFunc(alerts, func(w waiting) bool { return w.urgent })
		isCalm := now-alerts[len(alerts)-1].queued >= int64(calmTime)
		isOverdue := now-oldest.queued >= int64(maxHold) || len(all) == maxWaiting
		if isUrgent || isCalm || isOverdue {
			return alerts[:max(1, len(alerts)-1)]
		}
	}
	return nil
}

// combine makes one alert of several. The last start, if there is one, gives the subject.
func combine(alerts []waiting) notify.ValueAlert {
	combined := alerts[0].ValueAlert
	if len(alerts) == 1 {
		return combined
	}

	var lines []string
	for _, w := range alerts {
		lines = append(lines, w.Lines...)
		if w.Raised || !combined.Raised {
			combined = w.ValueAlert
		}
	}
	heading := fmt.Sprintf("This combines %d alerts. %s has all events; the last are:", len(alerts), historyTable)
	combined.Lines = append([]string{heading}, lines[max(0, len(lines)-2*maxLines):]...)
	return combined
}
