package valuealarm

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/internal/printable"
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

	// An urgent alert about past trips waits likewise, because a backlog may come in parts. The pass after one rests for minRest.
	pastCalmTime = 3 * minRest
	maxPastHold  = 30 * time.Second

	// outboxTime is how long an alert is retried.
	outboxTime = 7 * 24 * time.Hour
	// maxWaiting is how many alerts of a target are read at once.
	maxWaiting = 500
	// activeTimeout bounds the search for the active series. It is less than package notify allows for NextAlert.
	activeTimeout = 2 * time.Second
)

// past is the state in the outbox of an alert about trips that were over before they were found.
const past phase = "past"

// news collects what one pass or statement must report of one alarm. outboxRows turns it into one alert for each state
// and target.
type news struct {
	reports []report
	urgent  bool // the alerts are within the rate limits, and are sent without waiting for calmTime
}

// with adds reports to n and returns n. If n is nil, it allocates a new value.
func (n *news) with(reports []report, urgent bool) *news {
	if n == nil {
		n = &news{}
	}
	n.urgent = n.urgent || urgent
	n.reports = append(n.reports, reports...)
	return n
}

// splitPast separates the reports of past trips from the others.
func splitPast(reports []report) (over, current []report) {
	for _, r := range reports {
		if r.alertState() == past {
			over = append(over, r)
		} else {
			current = append(current, r)
		}
	}
	return over, current
}

func (r report) alertState() phase {
	if r.endedAt != 0 {
		return past
	}
	return r.phase
}

// outboxRows returns the alerts for each target. The starts come before the ends.
func (s *Service) outboxRows(n *news) (rows []ingest.TableRows) {
	for _, p := range []phase{past, raised, normal, gone, retired, dropped} {
		reports := slices.DeleteFunc(slices.Clone(n.reports), func(r report) bool { return r.alertState() != p })
		if len(reports) == 0 {
			continue
		}

		columns := []string{"ts", "sent", "urgent", "alarm", "state", "since", "series", "events", "trend"}
		values := s.outboxValues(reports, n.urgent)
		if p == past {
			columns, values = append(columns, "trips"), append(values, bigint(int64(len(reports))))
		}
		for _, target := range s.Targets() {
			rows = append(rows, outboxRow(target, columns, values))
		}
	}
	return rows
}

// outboxValues returns the row for reports that have the same alertState. Those of a series are adjacent.
func (s *Service) outboxValues(reports []report, urgent bool) []col.Value {
	first := reports[0]
	var lines []string
	for _, r := range reports[:min(len(reports), maxLines)] {
		lines = append(lines, s.line(r))
	}
	if len(reports) > maxLines && first.endedAt == 0 { // combinePast counts the others
		lines = append(lines, fmt.Sprintf("and %d more series: see %s", len(reports)-maxLines, historyTable))
	}

	bySeries := slices.CompactFunc(slices.Clone(reports), func(a, b report) bool { return a.child == b.child })
	series, trend := seriesList(first.series, len(bySeries)), first.trend
	if first.endedAt == 0 && !slices.ContainsFunc(reports, func(r report) bool { return !r.late }) {
		series += " (late)"
	}
	for _, r := range bySeries[1:min(len(bySeries), maxTrendSeries)] {
		trend += "&tag.tbname=" + url.QueryEscape(r.child)
	}

	return []col.Value{
		timestamp(s.uniqueNow()), col.Bool(false), col.Bool(urgent), text(first.alarm), text(string(first.alertState())),
		timestamp(first.since), text(series), text(strings.Join(lines, "\n")), clipped(trend, trendBytes),
	}
}

// line describes one event of an alert.
func (s *Service) line(r report) string {
	word, remark := r.alertState(), ""
	if word == past {
		word, remark = raised, " (late; over at "+s.formatTime(r.endedAt)+")"
	} else if r.late {
		remark = " (late)"
	}
	line := fmt.Sprintf("%s %s %s: %s", s.formatTime(r.since), word, printable.Truncate(r.series, textBytes/2), r.reading)
	return notify.Sanitize(printable.Truncate(line, textBytes-len(remark)) + remark)
}

func outboxRow(target string, columns []string, values []col.Value) ingest.TableRows {
	return ingest.TableRows{
		Table:      childName("outbox", target),
		SuperTable: "outbox",
		TagNames:   []string{"target"},
		TagValues:  []col.Value{text(target)},
		Columns:    columns,
		Values:     values,
	}
}

// uniqueNow returns an increasing time, because a row replaces another with the same timestamp.
func (s *Service) uniqueNow() instant {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastQueuedAt = max(s.lastQueuedAt+1, s.now())
	return s.lastQueuedAt
}

// A waiting alert is a row of the outbox that has not been sent. Its Trend lacks the console's address.
type waiting struct {
	notify.ValueAlert
	queuedAt instant
	urgent   bool
}

func (w waiting) isPast() bool { return phase(w.State) == past }

// NextAlert implements notify.Outbox.
func (s *Service) NextAlert(ctx context.Context, target string, except []string) (*notify.ValueAlert, error) {
	view, now := s.Host.View(), s.now()
	if _, exists := view.Database(meta.AlarmDatabase); !exists {
		return nil, nil
	}

	var all []waiting
	unsent := fmt.Sprintf("FROM %s WHERE target = %s AND ts > %d AND sent = false", outboxTable, text(target).SQL(), now.add(-outboxTime))
	if len(except) > 0 {
		var names []string
		for _, name := range except {
			names = append(names, text(name).SQL())
		}
		unsent += " AND alarm NOT IN (" + strings.Join(names, ", ") + ")"
	}
	statement := fmt.Sprintf("SELECT ts, urgent, alarm, state, since, series, events, trend %s ORDER BY ts LIMIT %d", unsent, maxWaiting)
	err := s.query(ctx, statement, func(row []col.Value) {
		all = append(all, waiting{queuedAt: instant(row[0].Int), urgent: row[1].Int != 0, ValueAlert: notify.ValueAlert{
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
		newest := due[len(due)-1].queuedAt
		statement := fmt.Sprintf("SELECT SUM(trips) %s AND alarm = %s AND ts <= %d", unsent, text(alert.Alarm).SQL(), newest)
		var trips int64
		if err := s.query(ctx, statement, func(row []col.Value) { trips = row[0].Int }); err != nil {
			return nil, err
		}
		alert = combinePast(due, trips, s.readActive(ctx, alert))
	case len(due) > 1:
		alert = combine(due, s.readActive(ctx, alert))
	}
	alert.Trend = s.ConsoleURL + "/" + alert.Trend
	if a, ok := view.Alarm(alert.Alarm); ok {
		alert.Lines = append(alert.Lines, "", string(a.Text))
	}
	var sent []col.Value
	for _, w := range due {
		sent = append(sent, timestamp(w.queuedAt), col.Bool(true))
	}
	alert.Confirm = func(ctx context.Context) error {
		return s.write(ctx, []ingest.TableRows{outboxRow(target, []string{"ts", "sent"}, sent)})
	}
	return &alert, nil
}

// activeSeries is the present state of an alarm, with which a combined message begins.
type activeSeries struct {
	starts []change // of the raised series
	lines  []string
}

// readActive returns the present state of the alarm of oldest, the first alert of a message. If the history cannot be read
// in time, the lines say so, because the message must leave all the same.
func (s *Service) readActive(ctx context.Context, oldest notify.ValueAlert) (active activeSeries) {
	ctx, cancel := context.WithTimeout(ctx, activeTimeout)
	defer cancel()
	a, _ := s.Host.View().Alarm(oldest.Alarm)
	err := s.eachRaised(ctx, "alarm = "+text(oldest.Alarm).SQL(), func(c change) {
		if c.isOf(a) {
			active.starts = append(active.starts, c)
		}
	})
	if err != nil {
		return activeSeries{lines: []string{"Active now: see SHOW VALUE ALARMS"}}
	}
	if len(active.starts) == 0 {
		return activeSeries{lines: []string{"Active now: none"}}
	}

	// The series that have been active longest come first, except for those that earlier messages have reported.
	slices.SortFunc(active.starts, func(a, b change) int { return cmp.Or(cmp.Compare(a.since, b.since), cmp.Compare(a.series, b.series)) })
	reportedBefore := instantOf(oldest.Since).add(-window)
	if i := slices.IndexFunc(active.starts, func(c change) bool { return c.since >= reportedBefore }); i > 0 {
		active.starts = slices.Concat(active.starts[i:], active.starts[:i])
	}

	active.lines = []string{"Active now:"}
	for _, c := range active.starts[:min(len(active.starts), maxLines)] {
		active.lines = append(active.lines, s.line(report{change: c}))
	}
	if more := len(active.starts) - maxLines; more > 0 {
		active.lines = append(active.lines, fmt.Sprintf("and %d more series: see SHOW VALUE ALARMS", more))
	}
	return active
}

// nextDue returns the alerts of one alarm that make up the next message, or nil. all is in time order.
// The newest alert is never combined with others, so that the last message gives the present state. Those about past
// trips give no state, and make a message of their own.
func nextDue(all []waiting, now instant) []waiting {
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

		isCalm := now.sub(alerts[len(alerts)-1].queuedAt) >= calm
		isOverdue := now.sub(oldest.queuedAt) >= hold || len(all) == maxWaiting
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
		lines = append(lines, fmt.Sprintf("and %d more: see %s", more, historyTable))
	}

	combined := alerts[0].ValueAlert
	combined.State, combined.Past = string(raised), true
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
		if phase(w.State) == raised || phase(combined.State) != raised {
			combined = w.ValueAlert
		}
	}

	if phase(combined.State) == raised && len(active.starts) > 0 {
		first := active.starts[0]
		combined.Object = seriesList(first.series, len(active.starts))
		combined.Since, combined.Trend = first.since.time(), first.trend
	}
	heading := fmt.Sprintf("This combines %d alerts. %s has all events; the last are:", len(alerts), historyTable)
	combined.Lines = slices.Concat(active.lines, []string{"", heading}, lines[max(0, len(lines)-2*maxLines):])
	return combined
}

// seriesList names the first of n series.
func seriesList(first string, n int) string {
	first = printable.Truncate(first, textBytes/2)
	if n == 1 {
		return first
	}
	return fmt.Sprintf("%s and %d more", first, n-1)
}
