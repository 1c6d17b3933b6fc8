package valuealarm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/calendar"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/query/plan"
	"github.com/tarbitrator/tarbitrator/node/query/show"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file runs the statements about alarms. Any host runs them.

// maxListed bounds the series in the result of a statement, and those that CLEAR ALARM selects.
const maxListed = 10_000

// runCreate stores an alarm, and lists the series that it ignores and a warning, if there are any.
func (s *Service) runCreate(ctx context.Context, c query.Call, q *sql.CreateAlarm) (*query.Result, error) {
	c.Release() // it runs statements
	view, err := s.refresh(ctx)
	if err != nil {
		return nil, err
	}
	old, exists := view.Alarm(q.Name)
	if exists && q.IfNotExists {
		return &query.Result{}, nil
	}

	a, err := s.definition(c.Session, *q)
	if err != nil {
		return nil, err
	}
	if exists {
		a.Created = old.Created
	}
	ended, warnings, err := s.check(ctx, a, q)
	if err != nil {
		return nil, err
	}
	if err := awaitHistory(ctx, s.createHistory); err != nil {
		return nil, fmt.Errorf("the alarm was not created: %w", err)
	}

	a.Stored = s.now().time().UTC()
	a.Restored = q.IfNotExists && q.Since != "" // tnode restore sends both
	if err := s.exec(ctx, c, command.CreateAlarm{Alarm: a, Account: s.limitedAccount(c.Session), OrReplace: q.OrReplace}); err != nil {
		return nil, err
	}

	if len(s.Outbox.Recipients(a.Name)) == 0 {
		warnings = append(warnings, "no target gets the alerts of alarm "+a.Name+" at once: see tnode help data/alarms")
	}
	if len(warnings) > 0 {
		ended = withWarning(ended, strings.Join(warnings, "; "))
	}
	if ended.Rows == 0 {
		return &query.Result{}, nil
	}
	return query.ResultOf(ended), nil
}

// withWarning returns a list with the further column warning, which has a text in the first row. Without rows, the
// result has only that column.
func withWarning(list *route.Part, warning string) *route.Part {
	if list.Rows == 0 {
		list = route.NewPart(varchar("warning", reasonBytes))
		list.AddRow(text(warning))
		return list
	}

	result := route.NewPart(append(route.Declarations(list.Columns), varchar("warning", reasonBytes))...)
	for _, row := range list.AllRows() {
		result.AddRow(append(slices.Clone(row), text(warning))...)
		warning = ""
	}
	return result
}

// definition returns the record for q. It does not depend on the session.
func (s *Service) definition(caller access.Session, q sql.CreateAlarm) (meta.Alarm, error) {
	created := s.now()
	if q.Since != "" {
		since, err := calendar.ParseTime(q.Since, caller.Zone, col.Nanosecond)
		if err != nil {
			return meta.Alarm{}, err
		}
		created = min(instant(since), created)
	}

	q.Table.Database = caller.DatabaseOf(q.Table)
	q.IfNotExists, q.OrReplace, q.Since = false, false, ""
	a := meta.Alarm{Name: q.Name, Table: q.Table, Created: created.time().UTC(), Text: meta.SQL(q.String())}
	if len(a.Text) > sql.MaxAlarmBytes {
		return a, invalid("CREATE ALARM has %d bytes, at most %d: split it into several alarms", len(a.Text), sql.MaxAlarmBytes)
	}
	return a, nil
}

// check returns an error unless a can be evaluated. Otherwise it returns the series that have ended, and a warning if
// series have rows from the future. written is the statement as the client has sent it.
func (s *Service) check(ctx context.Context, a meta.Alarm, written *sql.CreateAlarm) (ended *route.Part, warnings []string, _ error) {
	t, err := s.openTable(ctx, a.Table)
	if err != nil {
		return nil, nil, err
	}
	if err := plan.CheckQuotes(&sql.Select{Where: written.When, Having: written.Until}, &plan.Table{Schema: t.schema}); err != nil {
		return nil, nil, err
	}

	ended = route.NewPart(varchar("ignored_series", TextBytes), timeColumn("last_row"))
	err = s.withReader(ctx, t, func(r *reader) error {
		localTimes := sql.ReadStrictly
		if a.Restored {
			localTimes = sql.ReadAsStored
		}
		u, err := r.compileStatement(a, written, localTimes) // compile would accept a date without quotes
		if err != nil {
			return err
		}
		if err := checkForTypos(written, t.schema); err != nil {
			return err
		}

		all, err := r.seriesBefore(ctx, "", s.now().add(time.Millisecond))
		if err != nil {
			return err
		}
		for _, name := range slices.Sorted(maps.Keys(all)) {
			last := all[name].lastRowAt
			isWatched := u.timed < 0 || all[name].valueTimes[u.timed] != 0
			if isWatched && last != 0 && last <= u.endedBefore() && ended.Rows < maxListed {
				ended.AddRow(clipped(r.label(all[name]), TextBytes), listedTime(last))
			}
		}

		future, err := r.futureValues(ctx, all)
		if err != nil {
			return err
		}
		if ahead := r.tally(map[string]*rule{a.Name: u}, future, (*rule).readsAny)[a.Name]; ahead.count > 0 {
			warnings = append(warnings, r.describeBlindSpots(map[cause]tally{clockAhead: ahead}).Reason)
		}
		return nil
	})
	return ended, warnings, err
}

// runDrop removes an alarm, and ends its periods in the history.
func (s *Service) runDrop(ctx context.Context, c query.Call, q *sql.DropAlarm) (*query.Result, error) {
	c.Release() // it runs statements
	a, err := s.authorize(ctx, c.Session, q, q.Name)
	if q.IfExists && errors.Is(err, errNoAlarm) {
		return &query.Result{}, nil
	}
	if err != nil {
		return nil, err
	}

	if err := s.exec(ctx, c, command.DropAlarm{Name: a.Name, Account: s.limitedAccount(c.Session)}); err != nil {
		return nil, err
	}
	if _, err := s.end(ctx, a, dropped, "DROP ALARM by "+c.Session.User, func(string) bool { return true }); err != nil {
		return nil, fmt.Errorf("the alarm was dropped, but its history lacks the end: %w", err)
	}
	return &query.Result{}, nil
}

// runClear retires the series that match, and returns their number. Without WHERE it retires only the raised series:
// a retired series is not watched until its next row, so a healthy sensor could otherwise die unnoticed.
func (s *Service) runClear(ctx context.Context, c query.Call, q *sql.ClearAlarm) (*query.Result, error) {
	c.Release() // it runs statements
	a, err := s.authorize(ctx, c.Session, q, q.Name)
	if err != nil {
		return nil, err
	}

	reason := "CLEAR ALARM by " + c.Session.User
	if q.Where == nil {
		ended, err := s.end(ctx, a, retired, reason, func(string) bool { return true })
		return &query.Result{Affected: int64(len(ended))}, err
	}

	labels, err := s.labelsOf(ctx, "CLEAR ALARM", a, q.Where)
	if err != nil {
		return nil, err
	}
	if len(labels) > maxListed {
		return nil, invalid("CLEAR ALARM selects %d series, at most %d: narrow its WHERE, or omit it to clear the raised series",
			len(labels), maxListed)
	}
	ended, err := s.end(ctx, a, retired, reason, func(child string) bool { return labels[child] != "" })
	if err != nil {
		return nil, err
	}

	// The other series have not caused an alert, so they need none now.
	result := &query.Result{Affected: int64(len(labels))}
	for _, end := range ended {
		delete(labels, end.child)
	}
	var rows []ingest.TableRows
	retirement := change{
		state:     state{retired, s.now()},
		alarm:     a.Name,
		source:    a.Table.String(),
		createdAt: instantOf(a.Created),
		reading:   reason,
	}
	for child, label := range labels {
		retirement.child, retirement.series = child, label
		rows = append(rows, retirement.row())
	}
	return result, s.Write(ctx, rows)
}

// labelsOf returns the labels of the series that a statement selects with a condition on tags, by child table.
func (s *Service) labelsOf(ctx context.Context, statement string, a meta.Alarm, condition sql.Expr) (map[string]string, error) {
	t, err := s.openTable(ctx, a.Table)
	if err != nil {
		return nil, err
	}
	if field := firstField(condition, t.schema); field != "" { // any old row would match it
		return nil, invalid("%s selects series by their tags, but %s is a field: see SHOW VALUE ALARMS", statement, field)
	}

	labels := map[string]string{}
	return labels, s.withReader(ctx, t, func(r *reader) error {
		all, err := r.seriesBefore(ctx, "("+condition.String()+")", s.now())
		for child, series := range all {
			labels[child] = r.label(series)
		}
		return err
	})
}

// end writes a change to p for the raised series of an alarm that match, and returns the changes.
func (s *Service) end(ctx context.Context, a meta.Alarm, p phase, reason string, matches func(child string) bool) ([]change, error) {
	var ends []change
	now := s.now()
	err := s.eachRaised(ctx, alarmIs(a), func(c change) {
		if c.isOf(a) && matches(c.child) {
			c.state, c.reading = state{p, max(now, c.since+1)}, reason
			ends = append(ends, c)
		}
	})
	if err != nil {
		return nil, err
	}

	n := &news{urgent: true}
	var history []ingest.TableRows
	for _, c := range ends {
		history = append(history, c.row())
		n.reports = append(n.reports, report{change: c})
	}
	return ends, s.Write(ctx, append(s.outboxRows(n), history...))
}

// eachRaised visits the start of each alarm that has not ended. filter is as for lastChanges.
func (s *Service) eachRaised(ctx context.Context, filter string, visit func(change)) error {
	return s.eachLatest(ctx, filter, func(c change) {
		if c.phase == raised {
			visit(c)
		}
	})
}

// eachLatest visits the last change of each alarm and series. filter is as for lastChanges.
func (s *Service) eachLatest(ctx context.Context, filter string, visit func(change)) error {
	if _, exists := s.Host.View().Database(meta.AlarmDatabase); !exists {
		return nil
	}
	return s.lastChanges(ctx, filter, s.now().add(window), visit) // another host's clock may be ahead
}

var errNoAlarm = &sql.Error{Code: errcode.Invalid, Text: "Invalid parameters: no alarm has this name: see SHOW ALARM RULES"}

// authorize returns the named alarm if the caller may run q on it. A statement other than ACK ALARM needs the rights to create it.
func (s *Service) authorize(ctx context.Context, caller access.Session, q sql.Statement, name string) (meta.Alarm, error) {
	view, err := s.refresh(ctx)
	if err != nil {
		return meta.Alarm{}, err
	}
	a, exists := view.Alarm(name)
	if !exists {
		return a, errNoAlarm
	}
	if s.Access.UserOf(caller).Super { // even if the database is gone
		return a, nil
	}
	if _, isAck := q.(*sql.AckAlarm); isAck {
		return a, s.Access.Allow(ctx, caller, q, sql.Permission{Right: sql.RightAck, On: a.Table})
	}
	return a, s.Access.Allow(ctx, caller, q, (&sql.CreateAlarm{Table: a.Table}).Permissions()...)
}

// readable returns the alarms whose tables the caller may read, by name.
func (s *Service) readable(ctx context.Context, caller access.Session) (map[string]meta.Alarm, error) {
	alarms := map[string]meta.Alarm{}
	for _, a := range s.Host.View().Alarms {
		may, err := s.Access.MayRead(ctx, caller, a.Table)
		if err != nil && outcome.Coded(err).Code != errcode.NoDatabase {
			return nil, err
		}
		if may || s.Access.UserOf(caller).Super {
			alarms[a.Name] = a
		}
	}
	return alarms, nil
}

// showRules lists the alarms of the tables that the caller may read.
func (s *Service) showRules(ctx context.Context, c query.Call, _ *sql.Show) (*query.Result, error) {
	list := route.NewPart(varchar("alarm", sql.MaxAlarmName), varchar("status", 16), varchar("error", reasonBytes),
		varchar("sql", sql.MaxAlarmBytes), varchar("db_name", sql.MaxDatabaseName), varchar("table_name", sql.MaxName),
		varchar("limits", 2*sql.MaxAlarmBytes), timeColumn("create_time"),
		countColumn("partial_series"), varchar("limit_terms", maxTermsBytes), countColumn("future_series"),
		countColumn("targets"))
	return s.Engine.List(ctx, c.Session, "lists of alarms", func() (*route.Part, error) {
		alarms, err := s.readable(ctx, c.Session)
		if err != nil || len(alarms) == 0 {
			return list, err
		}
		failures, spots := s.leaderStates(ctx)

		for _, name := range slices.Sorted(maps.Keys(alarms)) {
			a := alarms[name]
			q, err := a.Statement()
			if err != nil {
				return nil, err
			}
			limits, terms := describeLimits(q.When)

			status := "waiting"
			if failure, evaluated := failures[name]; failure != "" {
				status = "failing"
			} else if spots[name].Series > 0 {
				status = "partial"
			} else if evaluated {
				status = "ready"
			}
			list.AddRow(text(name), text(status), text(cmp.Or(failures[name], spots[name].Reason)), text(string(a.Text)),
				text(a.Table.Database), text(a.Table.Name), text(limits), listedTime(instantOf(a.Created)),
				bigint(int64(spots[name].Series)), text(terms), bigint(int64(spots[name].Future)),
				bigint(int64(len(s.Outbox.Recipients(name)))))
		}
		return list, nil
	})
}

// leaderStates returns Service.failures and Service.spots of the host that evaluates, or nil if it does not respond promptly.
func (s *Service) leaderStates(ctx context.Context) (failures map[string]string, spots map[string]blindSpots) {
	ctx, cancel := context.WithTimeout(ctx, show.AskTimeout)
	defer cancel()
	failures, err := methodFailures.Call(ctx, s.Host.Forward, id.Mnode, rpc.None{})
	if err == nil {
		spots, err = methodSpots.Call(ctx, s.Host.Forward, id.Mnode, rpc.None{})
	}
	if err != nil {
		s.Log.Debug("asking the master about alarms on values failed", "err", err) // the list then shows every alarm as waiting
		return nil, nil
	}
	return failures, spots
}

// showActive lists the raised series that the caller may read, the newest first.
func (s *Service) showActive(ctx context.Context, c query.Call, _ *sql.Show) (*query.Result, error) {
	c.Release() // it runs a statement
	list := route.NewPart(varchar("alarm", sql.MaxAlarmName), varchar("series", TextBytes), varchar("reading", TextBytes),
		timeColumn("since"), varchar("db_name", sql.MaxDatabaseName), varchar("table_name", sql.MaxName),
		varchar("child", sql.MaxName), varchar("trend", TrendBytes), timeColumn("ack_time"), varchar("ack", TextBytes))
	return s.Engine.List(ctx, c.Session, "lists of alarms", func() (*route.Part, error) {
		view, user := s.Host.View(), s.Access.UserOf(c.Session)
		readable, err := s.readable(ctx, c.Session)
		if err != nil || len(view.Alarms) == 0 {
			return list, err
		}

		var active []change
		keepNewest := func() {
			slices.SortFunc(active, func(a, b change) int {
				return cmp.Or(cmp.Compare(b.since, a.since), cmp.Compare(a.alarm, b.alarm), cmp.Compare(a.series, b.series))
			})
			active = active[:min(len(active), maxListed)]
		}
		err = s.eachRaised(ctx, "", func(start change) {
			a, exists := view.Alarm(start.alarm)
			isCurrent := exists && start.isOf(a)
			mayRead := readable[a.Name].Name != "" || user.MayRead(a.Table.Database, start.child, "")
			if isCurrent && mayRead {
				active = append(active, start)
			}
			if len(active) == 2*maxListed {
				keepNewest()
			}
		})
		if err != nil {
			return nil, err
		}
		keepNewest()
		acks, err := s.acksOf(ctx, "", active)

		for _, start := range active {
			a, _ := view.Alarm(start.alarm)
			var ackTime, ackText col.Value
			if last, ok := acks[start.key()]; ok {
				ackTime, ackText = listedTime(last.since), text(last.reading)
			}
			list.AddRow(text(a.Name), text(start.series), text(start.reading), listedTime(start.since),
				text(a.Table.Database), text(a.Table.Name), text(start.child), text(start.trend), ackTime, ackText)
		}
		return list, err
	})
}

func (s *Service) refresh(ctx context.Context) (*meta.View, error) {
	ctx, cancel := s.Engine.WithMaxWait(ctx)
	defer cancel()
	return s.Host.Refresh(ctx)
}

// exec changes the metadata on behalf of a statement.
func (s *Service) exec(ctx context.Context, c query.Call, change command.Command) error {
	ctx, cancel := s.Engine.WithMaxWait(rpc.WithWriter(ctx, c.View, c.Session.User, c.Session.TokenID))
	defer cancel()
	return s.Host.Exec(ctx, change)
}

// limitedAccount returns the caller's account, or "" for a super user.
func (s *Service) limitedAccount(caller access.Session) string {
	if s.Access.UserOf(caller).Super {
		return ""
	}
	return caller.User
}

func countColumn(name string) col.Column {
	return col.Column{Name: name, Type: col.TypeBigInt, Length: col.TypeBigInt.Width()}
}

func timeColumn(name string) col.Column {
	return col.Column{Name: name, Type: col.TypeTimestamp, Length: col.TypeTimestamp.Width()}
}

// listedTime returns a value for timeColumn. Lists have times in milliseconds.
func listedTime(t instant) col.Value {
	return col.Value{Type: col.TypeTimestamp, Int: t.in(col.Millisecond)}
}
