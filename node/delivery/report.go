package delivery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/calendar"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/csvformat"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file mails a view each day. The setting conf.ReportsSent has the due time of the last report of each target, so a
// site without alarms needs no database for it.

const (
	// maxReportBytes keeps a mail, which encodes three bytes as four, below the usual limit of 10 MB.
	maxReportBytes = 5 << 20
	reportTimeout  = 5 * time.Minute
	// reportHeadStart is the argument of dueBy.
	reportHeadStart = 2 * reportTimeout
	// lateReport is the delay after which a report says that it is late.
	lateReport = 5 * time.Minute

	// A query that fails for a passing reason, as right after a start, is repeated reportRetries times before its error is sent.
	reportRetries    = 3
	reportRetryPause = 30 * time.Second
)

var (
	errTooLarge     = fmt.Errorf("the file would exceed %d MiB: let the view select fewer rows", maxReportBytes>>20)
	errTooSlow      = fmt.Errorf("the query took over %.0f minutes: let the view read fewer rows", reportTimeout.Minutes())
	errViewsChanged = fmt.Errorf("%w: a view was changed while the report began", outcome.ErrNotRun)

	unsafeInFileName = regexp.MustCompile(`[^\w.-]`)
)

// lastDue returns the last time up to now at which the clocks of its zone have reached the time of day at. A time that
// the clocks skip is reached when they change, and one that they repeat only the first time.
func lastDue(at string, now time.Time) time.Time {
	minutes, _ := calendar.ParseClock(at) // see notify.Target.Check
	year, month, day := now.Date()
	for day++; ; day-- { // the clocks may have been set back across midnight
		due := calendar.FirstInstant(time.Date(year, month, day, 0, minutes, 0, 0, time.UTC), now.Location())
		if !due.After(now) {
			return due
		}
	}
}

// sentReports returns the due time of the last report of each target, in Unix seconds.
func sentReports(view *meta.View) map[string]int64 {
	sent := map[string]int64{}
	_ = json.Unmarshal([]byte(view.Setting(conf.ReportsSent)), &sent) // without the setting, no report has been sent
	return sent
}

// isPending reports whether t still needs the report that was due at a time.
func (s *Service) isPending(view *meta.View, t notify.Target, due time.Time) bool {
	sent := sentReports(view)[t.Name()]
	isFromWrongClock := sent > s.Now().Add(24*time.Hour).Unix() // it would stop all reports until that time
	return due.Unix() >= t.Rule.Report.AddedAt && (due.Unix() > sent || isFromWrongClock)
}

// nextReport returns the last report that was due for t, unless it has been sent.
func (s *Service) nextReport(ctx context.Context, t notify.Target, a *agenda, except []string) (*notify.ValueAlert, error) {
	r, view := t.Rule.Report, s.Host.View()
	due := lastDue(r.At, s.dueBy(reportHeadStart).In(s.Zone))
	mustWait := slices.Contains(except, r.Name()) || time.Now().Before(a.pausedUntil) || view.IsRebuilding(false)
	if mustWait || !s.isPending(view, t, due) {
		return nil, nil
	}

	// A host that has just returned may not know yet that another has sent it.
	refreshCtx, cancel := context.WithTimeout(ctx, notify.OutboxTimeout)
	defer cancel()
	view, err := s.Host.Refresh(refreshCtx)
	if err != nil || !s.isPending(view, t, due) {
		return nil, err
	}

	content, rows, err := s.runReport(ctx, view, r)
	isPassing := err != nil && outcome.Of(err) != outcome.Refused
	if ctx.Err() != nil || isPassing && a.failures < reportRetries {
		a.failures, a.pausedUntil = a.failures+1, time.Now().Add(reportRetryPause)
		return nil, err
	}

	day := due.Format(time.DateOnly)
	alert := &notify.ValueAlert{Alarm: r.Name(), State: notify.ReportState, Object: day, Since: due}
	if err != nil {
		s.Log.Warn("report failed; sending its error", "view", r.Name(), "err", err)
		_, cause := outcome.Describe(outcome.OfRead(err))
		alert.Object += " (failed)"
		alert.Lines = []string{"The report has failed, so this mail has no file.", cause}
	} else {
		alert.File = &notify.File{Name: unsafeInFileName.ReplaceAllString(r.Name(), "_") + "-" + day + ".csv", Content: content}
		alert.Lines = []string{fmt.Sprintf("The file has the view %s as of %s. Rows: %d.", r.Name(), s.Alarms.FormatTime(s.Now()), rows)}
	}
	if s.Now().Sub(due) > lateReport {
		alert.Object += " (late)"
		alert.Lines = append(alert.Lines, "It was due at "+s.Alarms.FormatTime(due)+".")
	}

	alert.Confirm = func(ctx context.Context) error {
		a.failures = 0
		return s.markSent(ctx, t.Name(), due)
	}
	return alert, nil
}

// runReport returns the file of a report, and the number of its rows (D4).
func (s *Service) runReport(ctx context.Context, view *meta.View, r notify.Report) (content []byte, rows int, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, reportTimeout, errTooSlow)
	defer cancel()
	defer func() {
		if err != nil && errors.Is(context.Cause(ctx), errTooSlow) {
			err = errTooSlow
		}
	}()

	format, zone, err := r.Format(s.Zone)
	if err != nil {
		return nil, 0, err
	}
	name := sql.TableName{Database: r.Database, Name: r.View}
	account, views, err := accountOf(view, name)
	if err != nil {
		return nil, 0, err
	}

	result, err := s.Engine.Run(ctx, access.Session{User: account, Address: "report", Zone: zone}, []byte(selectAll(name)))
	if err != nil {
		return nil, 0, err
	}
	defer result.Close()
	if again, _, _ := accountOf(s.Host.View(), name); again != account { // the engine may have read other views
		return nil, 0, errViewsChanged
	}
	if err := s.checkNotHidden(ctx, views); err != nil {
		return nil, 0, err
	}

	file, cells := csvformat.Writer{Format: format}, 0
	err = s.WriteCSV(ctx, &file, result, zone, func() error {
		cells++
		if len(file.Bytes) >= maxReportBytes { // a line feed follows
			return errTooLarge
		}
		return nil
	})
	return file.Bytes, cells / max(len(result.Columns), 1), err
}

// checkNotHidden returns an error if a query would read a table in place of one of views. Any collector may create such a table.
func (s *Service) checkNotHidden(ctx context.Context, views []sql.TableName) error {
	for _, name := range views {
		if isHidden, err := s.Engine.HasTable(ctx, name); err != nil {
			return err
		} else if isHidden {
			return fmt.Errorf("the table %s hides the view with the same name: give the view another name, and add the report again", name)
		}
	}
	return nil
}

func selectAll(view sql.TableName) string { return "SELECT * FROM " + view.String() }

// accountOf returns the account with whose rights a view is mailed. The owner of that view, or of one that it reads, can
// replace its query at any time. With more rights, the report would mail what that owner may not read.
// It also returns all those views.
func accountOf(view *meta.View, name sql.TableName) (account string, views []sql.TableName, _ error) {
	top, exists := view.SQLView(name)
	if !exists {
		return "", nil, fmt.Errorf("the view %s does not exist: create it, or remove this target; see tnode alerts list", name)
	}

	ordinary := map[string]bool{}
	q := &sql.Select{From: &sql.Source{Table: name}}
	_, err := q.ExpandViews(name.Database, sql.TableName{}, func(source sql.TableName) (string, error) {
		v, isView := view.SQLView(source)
		if !isView {
			return "", nil
		}
		owner, exists := view.User(v.Owner)
		if !exists {
			return "", fmt.Errorf("%s, the owner of the view %s, was dropped: name another with CREATE OR REPLACE VIEW ... OWNER",
				v.Owner, source)
		}
		views = append(views, source)
		if !owner.Super {
			ordinary[v.Owner] = true
		}
		return string(v.Query), nil
	})

	owners := slices.Sorted(maps.Keys(ordinary))
	if len(owners) > 1 {
		return "", nil, fmt.Errorf("the view %s depends on views of the accounts %s and %s, but a report has the rights of one owner: "+
			"change one with CREATE OR REPLACE VIEW ... OWNER", name, owners[0], owners[1])
	}
	return append(owners, top.Owner)[0], views, err
}

// markSent stores that a target has got the report that was due at a time. It removes the entries of former targets.
func (s *Service) markSent(ctx context.Context, target string, due time.Time) error {
	view, err := s.Host.Refresh(ctx)
	if err != nil {
		return err
	}

	sent, targets := sentReports(view), s.Targets()
	sent[target] = due.Unix()
	maps.DeleteFunc(sent, func(name string, _ int64) bool { return !slices.ContainsFunc(targets, named(name)) })
	value, _ := json.Marshal(sent) // cannot fail for strings and numbers
	return s.Host.Exec(ctx, command.SetSetting{Name: conf.ReportsSent, Value: string(value), Previous: new(view.Setting(conf.ReportsSent))})
}
