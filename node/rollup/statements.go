package rollup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/query/show"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file runs DROP STREAM, SHOW STREAMS and SHOW SUMMARIES, and reports the findings for the alarm.

func (s *Service) runDrop(ctx context.Context, c query.Call, q *sql.DropStream) (*query.Result, error) {
	return &query.Result{}, s.drop(ctx, c.Session, q)
}

func (s *Service) runShow(ctx context.Context, c query.Call, _ *sql.Show) (*query.Result, error) {
	return s.Engine.List(ctx, c.Session, "lists of streams", func() (*route.Part, error) { return s.show(ctx, c.Session), nil })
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
	Omitted int           // the plain tables in a source db.*
}

func (p *progress) add(o progress) {
	p.Groups = append(p.Groups, o.Groups...)
	p.Pending = max(p.Pending, o.Pending)
	p.Lag = max(p.Lag, o.Lag)
	p.Rows += o.Rows
	p.Kept += o.Kept
	p.Omitted += o.Omitted
	p.Err = cmp.Or(p.Err, o.Err)
	p.Skipped = cmp.Or(p.Skipped, o.Skipped)
	if o.LastPass.After(p.LastPass) {
		p.LastPass = o.LastPass
	}
}

// progress returns the job's status. Its vgroup is omitted until the rollup is registered there.
func (j *job) progress() progress {
	p := progress{stats: j.currentStats()}
	d, now := j.stream, j.service.Now()
	if d == nil {
		return p
	}

	for _, name := range j.sources() {
		if slices.Contains(p.skipped, name) {
			continue
		}
		state, err := j.state(name)
		if err != nil || state.ID == 0 || state.History != j.history {
			return p
		}
		if due := j.pending(state, now, j.closedBefore(now)); len(due) > 0 {
			p.add(progress{Pending: d.count(due), Lag: now.Sub(d.precision.Time(d.window(due[0].From).To))})
		}
	}

	if d.wildcard {
		p.Omitted = j.vnode.PlainTables()
	}
	p.Groups = []id.Group{j.vnode.Group()}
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

func varchar(name string, length int) col.Column {
	return col.Column{Name: name, Type: col.TypeVarchar, Length: length}
}

func fixed(name string, t col.Type) col.Column {
	return col.Column{Name: name, Type: t, Length: t.Width()}
}

// show lists the rollups that the account may see.
func (s *Service) show(ctx context.Context, session access.Session) *route.Part {
	timestamp := func(t time.Time) col.Value {
		if t.IsZero() {
			return col.Value{}
		}
		return col.Value{Type: col.TypeTimestamp, Int: col.Millisecond.Of(t)}
	}
	const tableBytes = sql.MaxDatabaseName + catalog.MaxNameBytes + len("``.``")
	list := route.NewPart(varchar("stream_name", sql.MaxStreamName), varchar("status", 16),
		fixed("lag_seconds", col.TypeBigInt), fixed("pending_windows", col.TypeBigInt), fixed("rows_written", col.TypeBigInt),
		fixed("last_pass", col.TypeTimestamp), varchar("error", maxErrorBytes),
		varchar("source_table", tableBytes), varchar("target_table", tableBytes),
		fixed("create_time", col.TypeTimestamp), varchar("sql", sql.MaxStreamBytes), fixed("kept_results", col.TypeBigInt),
		varchar("source_db", sql.MaxDatabaseName), varchar("target_db", sql.MaxDatabaseName))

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
			lag, pending = col.Value{}, col.Value{}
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
		case p.Omitted > 0 || p.Skipped != "":
			status = "partial"
		}

		p.Err = cmp.Or(p.Err, p.Skipped)
		if p.Err != "" && r.Source.IsWildcard() && !user.MayRead(r.Source.Database, "", "") { // it would name a table
			p.Err = "the owner may no longer read " + r.Source.String()
		}
		if p.Err == "" && p.Omitted > 0 {
			p.Err = fmt.Sprintf("%d tables are not summarized, because they have no super table: "+
				"copy the rows of each with tnode export and tnode import --create, and then drop it", p.Omitted)
		}

		list.AddRow(text(r.Name), text(status), lag, pending, integer(p.Rows), timestamp(p.LastPass), text(p.Err),
			text(r.Source.String()), text(r.Target.String()), timestamp(r.Created), text(r.SQL()), integer(p.Kept),
			text(r.Source.Database), text(r.Target.Database))
	}
	return list
}

// runShowSummaries lists the columns that hold a plain function of one field, for all rows of a super table.
// One row of NULLs stands for all targets that the account may not read, so that a chart can name the missing grant.
func (s *Service) runShowSummaries(ctx context.Context, c query.Call, q *sql.Show) (*query.Result, error) {
	c.Release() // it runs statements
	name := sql.TableName{Database: c.Session.DatabaseOf(q.Table), Name: q.Table.Name}
	list := route.NewPart(varchar("field", sql.MaxName), varchar("function", sql.MaxName),
		varchar("target_database", sql.MaxDatabaseName), varchar("target_table", sql.MaxName), varchar("target_column", sql.MaxName),
		fixed("window_seconds", col.TypeBigInt), varchar("table_prefix", sql.MaxName), varchar("table_suffix", sql.MaxName),
		varchar("stream_name", sql.MaxStreamName))

	return s.Engine.List(ctx, c.Session, "lists of summaries", func() (*route.Part, error) {
		db, err := s.Router.Database(ctx, name.Database)
		if err != nil {
			return nil, err
		}
		schema, err := s.fetchSchema(ctx, db, name.Name)
		if err != nil || !schema.Super {
			return list, err
		}

		hasHidden := false
		for _, r := range db.Rollups {
			switch {
			case !r.Source.Overlaps(name) || list.Rows >= maxSummaries:
			case !s.Access.UserOf(c.Session).MayRead(r.Target.Database, cmp.Or(r.Target.Name, name.Name), ""):
				hasHidden = true
			default:
				if err := s.listSummaries(ctx, list, c.Session, r, db, name.Name, schema); err != nil {
					return nil, err
				}
			}
		}
		if hasHidden {
			list.AddRow()
		}
		return list, nil
	})
}

// maxSummaries is the number of rows after which SHOW SUMMARIES omits further rollups.
const maxSummaries = sql.MaxColumns

func (s *Service) listSummaries(
	ctx context.Context, list *route.Part, session access.Session,
	r meta.Rollup, db meta.Database, stable string, schema route.Schema,
) error {
	d, err := s.compileRecord(r, db.Options.TimeUnit())
	if err != nil || d.Query.Where != nil {
		return err
	}
	d = d.forStable(stable)

	var names []string
	for _, item := range d.Query.Items {
		names = append(names, cmp.Or(item.Alias, item.Text))
	}
	l, err := newLayout(d, schema.Columns, schema.Tags, names)
	if err != nil {
		return err
	}

	columns := l.named
	for _, f := range l.fields {
		columns = append(columns, f.columns...)
	}

	seconds := integer(int64(d.width(s.Now()) / time.Second))
	for i, c := range columns {
		f, isCall := c.expr.(*sql.Call)
		isOfOneValue := isCall && (len(f.Args) == 1 || sql.HeldCall(f) != nil)
		if !isOfOneValue || len(c.reads) != 1 {
			continue
		}

		operand := f.Args[0]
		if cast, isCast := operand.(*sql.Call); isCast && i >= len(l.named) { // of a boolean
			operand = cast.Args[0]
		}
		if argument, isPlain := operand.(*sql.Ref); isPlain {
			list.AddRow(text(argument.Name), text(f.Name), text(d.Target.Database), text(d.Target.Name), text(c.name),
				seconds, text(d.affixes().Prefix), text(d.affixes().Suffix), text(d.Name))
		}
	}
	return nil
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
			f.Description = "it cannot summarize some rows of database " + source.Name +
				"; once they have expired, no summary of them remains"
			f.Action = "run SHOW STREAMS, and follow the advice in its column error"
		case !stats.behindSince.IsZero() && time.Since(stats.behindSince) > limit:
			f.Description = fmt.Sprintf("it has not caught up for %s; "+
				"rows that expire from database %s before it does are never summarized", limit, source.Name)
			f.Action = "watch pending_windows in SHOW STREAMS; if it does not fall, simplify the query or lengthen KEEP"
		default:
			continue
		}
		found = append(found, f)
	}

	slices.SortFunc(found, func(a, b alarm.Finding) int { return cmp.Compare(a.Object, b.Object) })
	return found
}
