package rollup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/query/plan"
	"github.com/tarbitrator/tarbitrator/node/query/show"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file runs CREATE STREAM, DROP STREAM and SHOW STREAMS, and reports the findings for the alarm.

func (s *Service) runCreate(ctx context.Context, c query.Call, q *sql.CreateStream) (*query.Result, error) {
	c.Release() // it runs several statements
	ctx, cancel := context.WithTimeoutCause(ctx, 2*s.MaxWait, outcome.ErrWaitTimeout)
	defer cancel()
	err := s.Router.RetryOnReroute(ctx, func() error { return s.create(ctx, c.Session, q) })
	if q.IfNotExists && errors.Is(err, &meta.Error{Code: errcode.StreamExists}) {
		err = nil
	}
	return &query.Result{}, err
}

func (s *Service) runDrop(ctx context.Context, c query.Call, q *sql.DropStream) (*query.Result, error) {
	return &query.Result{}, s.drop(ctx, c.Session, q)
}

func (s *Service) runShow(ctx context.Context, c query.Call, _ *sql.Show) (*query.Result, error) {
	return s.Engine.List(ctx, c.Session, "lists of streams", func() (*route.Part, error) { return s.show(ctx, c.Session), nil })
}

// qualify returns the statement to store for q. It does not depend on the session.
func qualify(q sql.CreateStream, session access.Session) *sql.CreateStream {
	selected, from := *q.Query, *q.Query.From
	from.Table.Database = session.DatabaseOf(from.Table)
	selected.From = &from
	q.Query = &selected
	q.Target.Database = session.DatabaseOf(q.Target)
	q.Owner = cmp.Or(q.Owner, session.User)
	q.Zone = cmp.Or(q.Zone, session.Zone.String())
	q.IfNotExists = false
	q.Recompute = false
	return &q
}

// create checks the statement, creates or extends the target, and then stores the rollup.
func (s *Service) create(ctx context.Context, session access.Session, q *sql.CreateStream) error {
	recompute, written := q.Recompute, q.Query
	q = qualify(*q, session)
	r := meta.Rollup{Name: q.Name, Owner: q.Owner, Source: q.Query.From.Table, Target: q.Target, Text: meta.SQL(q.String())}
	view, err := s.Host.Refresh(ctx)
	if err != nil {
		return err
	}
	if !view.Level.Has(level.Second) {
		return invalid("CREATE STREAM requires feature level %d: upgrade all hosts first", level.Second)
	}
	source, err := s.Router.Database(ctx, r.Source.Database)
	if err != nil {
		return err
	}
	if err := command.CheckRollup(view, r); err != nil {
		return err
	}
	if q, err = r.Statement(); err != nil { // the stored text is longer than the client's
		return err
	}
	d, err := compile(q, source.Options.TimeUnit(), s.Zone)
	if err != nil {
		return err
	}
	if err := d.checkFrozenBefore(s.Now()); err != nil {
		return invalid("%v", err)
	}
	session.Zone = d.session.Zone
	t, err := s.openTarget(ctx, d, session)
	if err != nil {
		return err
	}
	tags, err := t.create(ctx, source, written)
	if err != nil {
		return err
	}
	if r, err = t.takeOver(ctx, r, source, tags, recompute); err != nil {
		return err
	}
	if err := t.extend(ctx, tags); err != nil {
		return err
	}
	return s.Host.Exec(ctx, command.CreateRollup{Rollup: r, Account: s.limitedAccount(session)})
}

// create creates the target unless it exists, and returns the tags of the source. written is the query as
// the client has sent it.
func (t *target) create(ctx context.Context, source meta.Database, written *sql.Select) ([]sql.Column, error) {
	schema, err := t.service.fetchSchema(ctx, source, t.source.Name)
	if err != nil {
		return nil, err
	}
	if err := plan.CheckQuotes(written, &plan.Table{Schema: schema}); err != nil {
		return nil, err
	}
	if !schema.Super {
		schema.Tags = nil // those of a child table
	}
	columns, err := t.resultColumns(ctx, schema.Tags)
	if err != nil {
		return nil, err
	}
	existing, err := t.service.fetchSchema(ctx, t.db, t.Target.Name)
	t.isNew = outcome.HasCodeOf(err, fault.ErrNoTable)
	if err != nil && !t.isNew {
		return nil, err
	}
	if !t.isNew && !existing.Super {
		return nil, invalid("the target %s is not a super table: choose another name", t.Target)
	}
	create := &sql.CreateTable{Table: t.Target, IfNotExists: true, Columns: columns, Tags: schema.Tags}
	result, err := t.service.Engine.Run(ctx, t.session, []byte(create.String()))
	if err != nil {
		coded := outcome.Coded(err)
		coded.Text += fmt.Sprintf(" (while creating the target %s, which has the columns of the query and the tags of the source)", t.Target)
		return nil, coded
	}
	result.Close()
	return schema.Tags, nil
}

// limitedAccount returns the session's account, or "" for a super user.
func (s *Service) limitedAccount(session access.Session) string {
	if s.Access.UserOf(session).Super {
		return ""
	}
	return session.User
}

func (s *Service) drop(ctx context.Context, session access.Session, q *sql.DropStream) error {
	ctx, cancel := s.withMaxWait(ctx)
	defer cancel()
	view, err := s.Host.Refresh(ctx)
	if err != nil {
		return err
	}
	r, ok := view.Rollup(q.Name)
	if !ok || !maySee(s.Access.UserOf(session), r) {
		if q.IfExists {
			return nil
		}
		return meta.Errorf(errcode.NoStream, "Stream not exist: %s: see SHOW STREAMS", q.Name)
	}
	if err := s.Access.Allow(ctx, session, q, sql.Permission{Right: sql.RightAccount, User: r.Owner}); err != nil {
		return err
	}
	return s.Host.Exec(ctx, command.DropRollup{ID: r.ID, Account: s.limitedAccount(session)})
}

func maySee(u meta.User, r meta.Rollup) bool {
	readsBoth := u.MayRead(r.Source.Database, r.Source.Name, "") && u.MayRead(r.Target.Database, r.Target.Name, "")
	return u.Super || u.Name == r.Owner || readsBoth
}

// maxErrorBytes bounds the error of a job in a report.
const maxErrorBytes = 512

// progress is the status of a rollup in some vgroups of its source.
type progress struct {
	stats
	Groups  []id.Group
	Pending int64         // the closed windows that are marked, in the vgroup that has the most
	Lag     time.Duration // since the end of the oldest of them
}

func (p *progress) add(o progress) {
	p.Groups = append(p.Groups, o.Groups...)
	p.Pending = max(p.Pending, o.Pending)
	p.Lag = max(p.Lag, o.Lag)
	p.Rows += o.Rows
	p.Err = cmp.Or(p.Err, o.Err)
	if o.LastPass.After(p.LastPass) {
		p.LastPass = o.LastPass
	}
}

// progress returns the job's status. Its vgroup is omitted until the rollup is registered there.
func (j *job) progress() progress {
	p := progress{stats: j.currentStats()}
	state, err := j.state()
	if err != nil || j.definition == nil || state.RollupSource != j.marking {
		return p
	}
	p.Groups = []id.Group{j.vnode.Group()}
	now := j.service.Now()
	if due := j.pending(state, now, j.closedWindows(state, now).To); len(due) > 0 {
		p.Pending = j.count(due)
		p.Lag = now.Sub(j.precision.Time(j.window(due[0].From).To))
	}
	return p
}

const methodProgress rpc.JSON[rpc.None, map[uint64]progress] = "rollup.progress"

// serveProgress serves methodProgress. It returns the status of this host's jobs, by rollup.
func (s *Service) serveProgress(context.Context, id.Group, rpc.None) (map[uint64]progress, error) {
	all := map[uint64]progress{}
	for j := range s.jobs {
		p := all[j.record.ID]
		p.add(j.progress())
		all[j.record.ID] = p
	}
	return all, nil
}

// jobs yields the running jobs.
func (s *Service) jobs(yield func(*job) bool) {
	s.running.Range(func(_, j any) bool { return yield(j.(*job)) })
}

// clusterProgress returns the status of each rollup, from the hosts that respond promptly.
func (s *Service) clusterProgress(ctx context.Context, view *meta.View) map[uint64]progress {
	ctx, cancel := context.WithTimeout(ctx, show.AskTimeout)
	defer cancel()
	hosts := view.CurrentDnodes()
	reports, errs := make([]map[uint64]progress, len(hosts)), make([]error, len(hosts))
	var calls sync.WaitGroup
	for i, d := range hosts {
		if d.UUID == s.Host.Self() {
			reports[i], errs[i] = s.serveProgress(ctx, 0, rpc.None{})
		} else if !d.UUID.IsZero() {
			calls.Go(func() { reports[i], errs[i] = methodProgress.Ask(ctx, s.Host.Ask, d.UUID, 0, rpc.None{}) })
		}
	}
	calls.Wait()
	all := map[uint64]progress{}
	for i, report := range reports {
		if errs[i] != nil {
			s.Log.Debug("asking a host about its streams failed", "dnode", hosts[i].ID, "err", errs[i])
		}
		for rollup, part := range report {
			p := all[rollup]
			p.add(part)
			all[rollup] = p
		}
	}
	return all
}

// show lists the rollups that the account may see.
func (s *Service) show(ctx context.Context, session access.Session) *route.Part {
	varchar := func(name string, length int) sql.Column {
		return sql.Column{Name: name, Type: sql.TypeVarchar, Length: length}
	}
	fixed := func(name string, t sql.Type) sql.Column { return sql.Column{Name: name, Type: t, Length: t.Width()} }
	timestamp := func(t time.Time) sql.Value {
		if t.IsZero() {
			return sql.Value{}
		}
		return sql.Value{Type: sql.TypeTimestamp, Int: sql.Millisecond.Of(t)}
	}
	const tableBytes = sql.MaxDatabaseName + catalog.MaxNameBytes + len("``.``")
	list := route.NewPart(varchar("stream_name", sql.MaxStreamName), varchar("status", 16),
		fixed("lag_seconds", sql.TypeBigInt), fixed("pending_windows", sql.TypeBigInt), fixed("rows_written", sql.TypeBigInt),
		fixed("last_pass", sql.TypeTimestamp), varchar("error", maxErrorBytes),
		varchar("source_table", tableBytes), varchar("target_table", tableBytes),
		fixed("create_time", sql.TypeTimestamp), varchar("sql", sql.MaxStreamBytes))
	view, user := s.Host.View(), s.Access.UserOf(session)
	visible := slices.DeleteFunc(view.Rollups(), func(r meta.Rollup) bool { return !maySee(user, r) })
	if len(visible) == 0 {
		return list
	}
	slices.SortFunc(visible, func(a, b meta.Rollup) int { return cmp.Compare(a.Name, b.Name) })
	all := s.clusterProgress(ctx, view)
	for _, r := range visible {
		p := all[r.ID]
		source, _ := view.Database(r.Source.Database)
		incomplete := slices.ContainsFunc(source.Groups, func(g id.Group) bool { return !slices.Contains(p.Groups, g) })
		lag, pending := integer(int64(p.Lag/time.Second)), integer(p.Pending)
		if incomplete {
			lag, pending = sql.Value{}, sql.Value{}
		}
		status := "ready"
		switch parked := view.Job(r.ID).Parked; {
		case parked != "":
			status, p.Err = "parked", parked
		case p.Err != "":
			status = "failing"
		case incomplete:
			status = "waiting"
		case p.Pending > 0:
			status = "computing"
		}
		list.AddRow(text(r.Name), text(status), lag, pending, integer(p.Rows), timestamp(p.LastPass), text(p.Err),
			text(r.Source.String()), text(r.Target.String()), timestamp(r.Created), text(string(r.Text)))
	}
	return list
}

// maxBehind is how long a rollup may have a backlog without an alarm, unless KEEP is short.
const maxBehind = 6 * time.Hour

// Findings returns the rollups that fail on this host, or do not catch up. It omits their errors, which
// may quote tables that the reader of an alarm must not see.
func (s *Service) Findings() (found []alarm.Finding) {
	view := s.Host.View()
	for j := range s.jobs {
		source, _ := view.Database(j.record.Source.Database)
		limit := min(maxBehind, meta.KeepOf(source.Options.KeepMinutes)/4)
		f := alarm.Finding{Code: alarm.RollupFailing, Object: "stream " + j.record.Name}
		switch stats := j.currentStats(); {
		case slices.ContainsFunc(found, func(o alarm.Finding) bool { return o.Object == f.Object }):
			continue
		case stats.Err != "":
			f.Description = "it cannot update its target; rows that expire from database " + source.Name + " before it resumes are never summarized"
			f.Action = "run SHOW STREAMS, and follow the advice in its column error"
		case !stats.behindSince.IsZero() && time.Since(stats.behindSince) > limit:
			f.Description = fmt.Sprintf("it has not caught up for %s; rows that expire from database %s before it does are never summarized", limit, source.Name)
			f.Action = "watch pending_windows in SHOW STREAMS; if it does not fall, simplify the query or lengthen KEEP"
		default:
			continue
		}
		found = append(found, f)
	}
	slices.SortFunc(found, func(a, b alarm.Finding) int { return cmp.Compare(a.Object, b.Object) })
	return found
}
