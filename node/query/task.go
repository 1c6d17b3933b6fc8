package query

import (
	"context"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/query/plan"
	"github.com/tarbitrator/tarbitrator/node/query/samples"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// A Task is a query in another language, which reads the session's database with SELECT statements.
// SHOW QUERIES, KILL QUERY and the query timeout apply to it. It is not safe for concurrent use.
// Its statements see the writes that were acknowledged before it began, so they share one read barrier
// for each vgroup that this host leads.
//
// Invariant: its statements take all their memory from the task's share. With shares of their own,
// they could wait for memory or for the large-query slot that their task holds.
type Task struct {
	Memory      *alloc.Allocator // for the task's own data
	SuperTables []string         // those that the user may read

	engine  *Engine
	session access.Session
	share   *memory.Share
	running *runningQuery
}

// RunTask calls run with a new Task, which text describes. The user needs READ on the database or
// on one of its super tables. The result has no rows, and holds the task's memory until it is closed.
func (e *Engine) RunTask(ctx context.Context, s access.Session, text string, run func(context.Context, *Task) error) (*Result, error) {
	s.Database = e.DatabaseName(s.Database)
	if err := sql.CheckDatabaseName(s.Database); err != nil {
		return nil, err
	}
	return e.runTask(ctx, s, text, func(ctx context.Context, t *Task) error {
		if err := t.retry(ctx, t.listSuperTables); err != nil {
			return err
		}
		return run(ctx, t)
	}, describeDatabase)
}

var describeDatabase = sql.Permission{Right: sql.RightDescribe}

// RunUnboundTask is like RunTask for a query that names its databases itself, with Task.In.
// It needs no right, and its Task has no SuperTables.
func (e *Engine) RunUnboundTask(
	ctx context.Context, s access.Session, text string, run func(context.Context, *Task) error,
) (*Result, error) {
	return e.runTask(ctx, s, text, run)
}

func (e *Engine) runTask(
	ctx context.Context, s access.Session, text string, run func(context.Context, *Task) error, needs ...sql.Permission,
) (*Result, error) {
	s.Zone = e.config.Zone
	e.config.DateMetadata(ctx)
	ctx = e.cpu.Begin(vnode.WithReadScope(ctx), s.Account())
	waitCtx, cancel := e.WithMaxWait(ctx)
	defer cancel()

	s.Permit = e.access.NewPermit(s, needs...)
	if err := e.access.Allow(waitCtx, s, taskRequest, needs...); err != nil {
		return nil, err
	}
	w, err := e.memory.BeginWork(waitCtx, s.Account(), memory.InitialShareBytes)
	if err != nil {
		return nil, err
	}

	t := &Task{engine: e, session: s, share: w.Share}
	result := &Result{work: w, query: e.queries.begin(ctx, s, text, w, w.Share)}
	t.running = result.query
	err = result.query.compute(ctx, func(ctx context.Context) error {
		t.Memory = alloc.From(ctx, w.Share)
		return causeOr(ctx, run(ctx, t))
	})
	if err != nil {
		result.Close()
		return nil, err
	}
	result.MarkProgress()
	return result, nil
}

// In returns t as a task of the database with exactly this name, and that database's metadata.
// The user needs the same rights as for RunTask, and t ends if the user loses them.
func (t *Task) In(ctx context.Context, database string) (bound *Task, db meta.Database, err error) {
	if err := sql.CheckDatabaseName(database); err != nil {
		return nil, db, err
	}
	bound = &Task{Memory: t.Memory, engine: t.engine, session: t.session, share: t.share, running: t.running}
	bound.session.Database = database
	bound.session.Permit = t.engine.access.NewPermit(bound.session, describeDatabase)
	t.running.watch(bound.session.Permit)
	err = t.retry(ctx, func(ctx context.Context) (err error) {
		if err := t.engine.access.Allow(ctx, bound.session, taskRequest, describeDatabase); err != nil {
			return err
		}
		if db, err = t.engine.router.Database(ctx, database); err != nil {
			return err
		}
		return bound.listSuperTables(ctx)
	})
	return bound, db, err
}

// Databases returns the databases that the user may see.
func (t *Task) Databases() []meta.Database { return t.engine.lister.Databases(t.session) }

// HasDatabase reports whether a database exists, even if the user may not see it.
func (t *Task) HasDatabase(name string) bool {
	_, exists := t.engine.cluster.View().Database(name)
	return exists
}

// taskRequest stands for a task in permission errors.
const taskRequest = access.RequestName("query")

// retry calls lookUp with a time limit, and again after a split.
func (t *Task) retry(ctx context.Context, lookUp func(context.Context) error) error {
	ctx, cancel := t.engine.WithMaxWait(ctx)
	defer cancel()
	return t.engine.router.RetryOnReroute(ctx, func() error { return lookUp(ctx) })
}

func (t *Task) listSuperTables(ctx context.Context) error {
	e, show := t.engine, &sql.Show{Kind: sql.ShowStables}
	visible, err := e.showTables(ctx, t.session, show, show.String(), t.share)
	if err != nil {
		return err
	}
	u := e.access.UserOf(t.session)
	for row := range visible.Rows {
		if name := visible.Columns[0].Value(row).Text; u.MayRead(t.session.Database, name, "") {
			t.SuperTables = append(t.SuperTables, name)
		}
	}
	if len(t.SuperTables) == 0 {
		return e.access.Allow(ctx, t.session, taskRequest, sql.Permission{Right: sql.RightRead})
	}
	return nil
}

// Schema returns the columns and tags of one of t.SuperTables. Every vgroup has them, so it prefers one
// that this host leads. The request's read barrier there then covers the list, the schemas and the rows.
func (t *Task) Schema(ctx context.Context, superTable string) (schema route.Schema, err error) {
	err = t.retry(ctx, func(ctx context.Context) error {
		return access.WithGate(ctx, t.engine.describing, t.session, "table metadata queries", func() error {
			db, err := t.engine.router.Database(ctx, t.session.Database)
			if err == nil {
				schema, err = t.engine.router.FetchSchema(ctx, db, t.engine.nearestGroup(db), superTable)
			}
			return err
		})
	})
	return schema, err
}

// MayMatch returns those of t.SuperTables whose schema may satisfy test. It consults only a replica on
// this host, so it costs no call.
func (t *Task) MayMatch(test func(*catalog.Schema) bool) []string {
	db, _ := t.engine.cluster.View().Database(t.session.Database)
	for _, g := range db.Groups {
		if v, ok := t.engine.cluster.Vnode(g); ok {
			return slices.DeleteFunc(slices.Clone(t.SuperTables), func(name string) bool {
				s := v.Stable(name)
				return s != nil && !test(s.Schema())
			})
		}
	}
	return t.SuperTables
}

// Select runs a query, and calls visit for each page of its result. visit may use t. A SELECT TAGS may
// have a hint, which is otherwise nil.
func (t *Task) Select(ctx context.Context, q *sql.Select, hint *route.TagHint, visit func(page *Result) error) error {
	return t.read(ctx, &selection{parsed: q, tagHint: hint}, visit)
}

// SelectFrom is like Select, but the table of q consists of rows. Their first column is the row time,
// in nanoseconds. They may be in any order.
func (t *Task) SelectFrom(ctx context.Context, q *sql.Select, rows *exec.Batch, visit exec.Emit) error {
	env := &expr.Env{
		Time:      sql.TimeContext{Zone: time.UTC},
		Precision: col.Nanosecond,
		Cancelled: exec.CancelCheck(ctx),
		Memory:    t.Memory.Fork(ctx),
	}
	defer env.Memory.Release()
	input := exec.Values(rows)
	table := &plan.Table{
		Schema:      route.Schema{Columns: input.Columns},
		List:        func([]sql.Expr) *exec.Node { return input },
		ListHasTime: true,
	}
	root, err := plan.Build(q, env, map[sql.TableName]*plan.Table{q.From.Table: table})
	if err == nil {
		err = root.Run(ctx, env.Memory, visit)
	}
	return causeOr(ctx, err)
}

// Sample is like Select, but its result has samples.Columns. q is a fragment (see package plan) that
// selects the input of package samples from one super table, and whose condition is a time range.
// s has at least one table.
func (t *Task) Sample(ctx context.Context, q *sql.Select, s route.Sampling, visit func(page *Result) error) error {
	return t.read(ctx, &selection{parsed: q, sampling: &s}, visit)
}

// sampledTableBytes is the memory for a table of a Sampling in the requests, without its name.
const sampledTableBytes = 256

// read authorizes and runs s, which needs no engine and no session yet.
func (t *Task) read(ctx context.Context, s *selection, visit func(page *Result) error) (err error) {
	defer alloc.Recover(&err)
	s.Engine, s.session = t.engine, t.session
	s.inTask = true

	text := s.parsed.String()
	tree := t.Memory.Fork(ctx)
	defer tree.Release()
	tree.Charge(s.firstShare(len(text)))
	if s.sampling != nil {
		for _, name := range s.sampling.Tables {
			tree.Charge(sampledTableBytes + 2*int64(len(name)))
		}
	}

	needs := s.parsed.Permissions()
	s.session.Permit = s.access.NewPermit(s.session, needs...)
	if err := t.retry(ctx, func(ctx context.Context) error { return s.access.Allow(ctx, s.session, s.parsed, needs...) }); err != nil {
		return err
	}

	result, err := s.execute(ctx, text, nil, t.share)
	if err != nil {
		return err
	}
	defer result.Close()
	result.permit = s.session.Permit

	err = result.Err(ctx)
	for more := true; more && err == nil; {
		if err := cpu.Yield(ctx); err != nil {
			return err
		}
		if err = visit(result); err == nil {
			more, err = result.Next(ctx)
		}
	}
	return err
}

// planSampling returns the operators of Task.Sample.
func (s *selection) planSampling(t *plan.Table) (*exec.Node, error) {
	fragment := *selectOf(s.parsed)
	fragment.From = &sql.Source{Table: t.Name}
	leaf, err := plan.Leaf(&fragment, route.GroupsOfRows, &s.env, t.Schema)
	if err == nil {
		err = samples.Attach(s.env.Memory, leaf, *s.sampling, s.env.Precision)
	}
	if err != nil {
		return nil, err
	}
	return exec.Gather(leaf, t.Open(&fragment, route.GroupsOfRows, leaf, false)), nil
}
