package query

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/query/plan"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file runs a query on its coordinator: it looks up the tables, plans the query and computes the
// first page of its result. Until that page is complete, the client has seen nothing, and the query
// can start again.
//
// A query of one table is first planned with the schema in the local replica, which saves a round
// trip. That schema may be out of date, so each leader compares it with its own. If they differ, or
// if planning fails, the query starts again with the schema of the leader. After that, the
// vgroups must agree only on the columns that the query uses.

// selectOf returns the query within a statement, or nil if it has none.
func selectOf(parsed sql.Statement) *sql.Select {
	switch q := parsed.(type) {
	case *sql.Select:
		return q
	case *sql.Explain:
		return q.Query
	case *sql.InsertSelect:
		return q.Query
	case *sql.CreateView:
		return q.Query
	case planOnly:
		return q.Select
	}
	return nil
}

// selection is the state of one statement with a query. The goroutine that reads the result owns it.
// Goroutines that fetch pages only read it.
type selection struct {
	*Engine
	session access.Session
	parsed  sql.Statement
	matches patternMatches
	without *droppedColumn // see Call
	running *runningQuery
	env     expr.Env
	// localSchema allows planning with the schema in the local replica. It is cleared once the leader's
	// schema is used.
	localSchema bool
	// mixedSchemas allows the schemas of the vgroups to differ; see mixedschemas.go.
	mixedSchemas bool
	horizons     *horizons // of the current plan

	inTask   bool            // the statement belongs to a Task, and reads one super table
	sampling *route.Sampling // of Task.Sample
	tagHint  *route.TagHint  // of Task.Select

	findsSamples bool          // the statement is that of Task.FindSamples
	unchecked    sql.Statement // if not nil, the statement before withCastCheck has added a column
}

// runQuery runs an authorized SELECT, EXPLAIN or INSERT ... SELECT for c. It releases the memory for
// parsing once the statement has memory of its own.
func (e *Engine) runQuery(ctx context.Context, parsed sql.Statement, c Call) (*Result, error) {
	session := c.Session
	ctx = e.cpu.Begin(ctx, session.Account())
	waitCtx, cancel := e.WithMaxWait(ctx)
	defer cancel()

	w, err := e.memory.BeginWork(waitCtx, session.Account(), e.firstShare(len(c.text)+c.viewBytes))
	if cancel(); err != nil {
		return nil, err
	}
	c.Release()
	s := &selection{Engine: e, session: session, parsed: parsed, matches: c.matches, without: c.without}
	return s.execute(ctx, c.text, w, w.Share)
}

// execute computes the first page of the statement. w is nil if share is that of a Task.
func (s *selection) execute(ctx context.Context, text string, w *memory.Work, share *memory.Share) (*Result, error) {
	if q, ok := s.parsed.(*sql.InsertSelect); ok {
		if checked, canFail := withCastCheck(q.Query); canFail {
			s.unchecked, q = q, new(*q)
			s.parsed, q.Query = q, checked
		}
	}

	session, tables := s.session, selectOf(s.parsed).Tables()
	s.localSchema = len(tables) == 1
	s.running = s.queries.begin(ctx, session, text, w, share)
	result := &Result{work: w, query: s.running}
	err := s.running.compute(ctx, func(ctx context.Context) error {
		result.memory = alloc.From(ctx, share)
		s.env = expr.Env{
			Time: sql.TimeContext{Now: time.Now(), Zone: session.Zone, Reading: session.Reading},
			User: session.User, Database: session.Database, Cancelled: exec.CancelCheck(ctx), Memory: result.memory,
			InStream: session.Stream, HasOldHosts: !s.cluster.View().Level.Has(level.Eighth),
		}
		if err := s.startWithRetries(ctx, tables, result); err != nil {
			return sql.Locate(outcome.OfRead(err), text)
		}
		if q, ok := s.parsed.(*sql.InsertSelect); ok {
			return s.insertResult(ctx, q, result)
		}
		return nil
	})
	if err != nil || result.IsRowCount() {
		result.Close()
		return &Result{Affected: result.Affected}, err
	}
	result.MarkProgress()
	return result, nil
}

// WithMaxWait bounds one wait for a leader or for memory, and frees the caller's CPU slot for it.
func (e *Engine) WithMaxWait(ctx context.Context) (context.Context, context.CancelFunc) {
	cpu.Release(ctx)
	return context.WithTimeoutCause(ctx, e.config.MaxWait, outcome.ErrWaitTimeout)
}

// alterBackoff is the initial backoff while a query waits for all vgroups to have the same
// schema. It doubles with each retry, for a total of more than a second.
const alterBackoff = 10 * time.Millisecond

// startWithRetries computes the first page. It starts again after a split, and while an ALTER has
// reached only some vgroups.
func (s *selection) startWithRetries(ctx context.Context, tables []sql.TableName, result *Result) error {
	for try := 0; ; {
		view := s.cluster.View()
		root, err := s.plan(ctx, tables)
		err = causeOr(ctx, err)
		_, invalid := errors.AsType[*sql.Error](err)
		if err == nil {
			result.Precision = s.env.Precision
			if err = result.start(ctx, root); err == nil {
				return nil
			}
		}
		cpu.Release(ctx)
		result.memory.Release() // of the abandoned plan
		altered := errors.Is(err, exec.ErrAltered) || outcome.Coded(err).Code == outcome.Coded(fault.ErrSchemaChanged).Code
		switch {
		case s.localSchema && (invalid || altered):
			s.localSchema = false
		case invalid && s.unchecked != nil:
			s.parsed, s.unchecked = s.unchecked, nil
		case altered && try < route.MaxAttempts-1 && loop.Pause(ctx, alterBackoff<<try) == nil:
			try++
		case altered && !s.mixedSchemas:
			s.mixedSchemas = true
		case altered:
			return exec.ErrAltered
		case !s.shouldReroute(ctx, view, err):
			return err
		}
	}
}

func (s *selection) shouldReroute(ctx context.Context, view *meta.View, err error) bool {
	ctx, cancel := s.WithMaxWait(ctx)
	defer cancel()
	return s.router.ShouldReroute(ctx, view, err)
}

// plan looks up the tables, and plans the statement.
func (s *selection) plan(ctx context.Context, names []sql.TableName) (root *exec.Node, err error) {
	ctx, cancel := s.WithMaxWait(ctx)
	defer cancel()

	s.horizons = &horizons{oneScan: len(names) == 1}
	if s.findsSamples {
		return s.planPresence(ctx)
	}

	tables := map[sql.TableName]*plan.Table{}
	for _, name := range names {
		t := tables[name]
		if t == nil {
			var precision col.Precision
			cpu.Release(ctx)
			if t, precision, err = s.lookUp(ctx, name); err != nil {
				return nil, withReadingView(err, selectOf(s.parsed), name)
			}
			if err := s.hideDropped(ctx, name, &t.Schema); err != nil {
				return nil, err
			}
			if len(tables) > 0 && precision != s.env.Precision {
				return nil, sql.Unsupported("a query of databases with different precisions")
			}
			tables[name], s.env.Precision = t, precision
			s.env.Memory.Charge(alloc.Size[col.Column](len(t.Columns) + len(t.Tags)))
		}
	}

	if q, ok := s.parsed.(*sql.InsertSelect); ok && len(names) == 0 { // NOW has the precision of the target
		db, err := s.router.Database(ctx, s.session.DatabaseOf(q.Table))
		if err != nil {
			return nil, err
		}
		s.env.Precision = db.Options.TimeUnit()
	}

	if s.sampling != nil {
		return s.planSampling(tables[names[0]])
	}
	root, err = plan.Build(selectOf(s.parsed), &s.env, tables)
	if err != nil {
		return nil, err
	}
	switch q := s.parsed.(type) {
	case *sql.Explain:
		root = exec.Explain(root, q.Analyze)
	case planOnly:
		root = exec.Values(exec.NewBatch(s.env.Memory, root.Columns))
	}
	return root, nil
}

// lookUp returns a table of the query, and the precision of its timestamps.
func (s *selection) lookUp(ctx context.Context, name sql.TableName) (*plan.Table, col.Precision, error) {
	if _, isPattern := s.matches[name]; isPattern {
		return s.lookUpPattern(ctx, name)
	}

	name.Database = s.session.DatabaseOf(name)
	if name.Database == sql.InformationSchema {
		t, err := s.systemTable(ctx, name)
		return t, col.Millisecond, err
	}
	if name.Database == "performance_schema" {
		return nil, 0, sql.UnsupportedWord("database "+name.Database, name.Name)
	}

	db, err := s.router.Database(ctx, name.Database)
	if err != nil {
		return nil, 0, err
	}
	t, home := &plan.Table{Name: name}, route.ShardOf(name.Name, db.Groups)
	if s.inTask { // during an ALTER, another vgroup may lack a column that Task.Schema has returned
		home = s.nearestGroup(db)
	}
	t.Schema, s.localSchema = s.schemaInReplica(db, home, name.Name)
	if !s.localSchema {
		if t.Schema, err = s.fetchSchema(ctx, db, home, name.Name); err != nil {
			return nil, 0, s.suggestTable(err, db, name.Name)
		}
		s.running.pins.add(db.Groups)
	}

	var missing missingColumns
	if s.mixedSchemas && t.Super {
		if missing, err = s.uniteSchemas(ctx, db, t); err != nil {
			return nil, 0, err
		}
	}
	if len(t.Columns) == 0 {
		return nil, 0, route.ErrBadResponse
	}

	t.Open = func(fragment *sql.Select, groups route.Groups, leaf *exec.Leaf, star bool) []exec.Fetch {
		r := s.pageRequest(fragment)
		r.Groups = groups
		needsAllColumns := star && !s.mixedSchemas
		if s.localSchema || needsAllColumns { // every vgroup must have exactly this schema
			r.Schema = t.Fingerprint()
		}
		return s.open(db, t, r, leaf, missing)
	}
	return t, db.Options.TimeUnit(), nil
}

// schemaInReplica returns the schema of a table in the local replica of g, if the plan may use it.
func (s *selection) schemaInReplica(db meta.Database, g id.Group, table string) (route.Schema, bool) {
	switch s.parsed.(type) {
	case *sql.Explain, planOnly: // these send no request, so no leader would check the schema
		return route.Schema{}, false
	}
	splitting := db.Split.BeforeSwitch() // the vgroups must be pinned before their first pages race with the switch
	if v, ok := s.cluster.Vnode(g); ok && s.localSchema && !splitting {
		if src, err := sourceOf(v, table); err == nil {
			return src.declaration(), true
		}
	}
	return route.Schema{}, false
}

// fetchSchema asks the leader of g for a schema. Meanwhile it charges for the widest response of a
// narrow table, or for the schema on this host if that is wider.
func (s *selection) fetchSchema(ctx context.Context, db meta.Database, g id.Group, table string) (route.Schema, error) {
	response := s.env.Memory.Fork(ctx)
	defer response.Release()
	columns := sql.NarrowColumns
	if v, ok := s.cluster.Vnode(g); ok {
		if local := route.SchemaIn(v, table); local != nil {
			columns = max(columns, len(local.All()))
		}
	}
	response.Charge(alloc.Size[col.Values](columns) + alloc.Size[col.Column](2*columns))
	cpu.Release(ctx)
	return s.router.FetchSchema(ctx, db, g, table)
}

// maxSuggestionTables bounds the names that are searched for one that resembles an unknown table.
const maxSuggestionTables = 2000

// suggestTable adds the nearest name that the user may see to an error about an unknown table. It
// searches the local replicas only.
func (s *selection) suggestTable(err error, db meta.Database, name string) error {
	missing := outcome.Coded(route.NoTableError(name))
	if outcome.Coded(err).Code != missing.Code {
		return err
	}

	var known []string
	u := s.access.UserOf(s.session)
	for _, g := range db.Groups {
		if v, ok := s.cluster.Vnode(g); ok {
			for src := range sourcesFrom(v, "") {
				known = append(known, src.Name)
				if len(known) > maxSuggestionTables {
					break
				}
			}
		}
	}

	known = slices.DeleteFunc(known, func(other string) bool { return other == name || !u.MaySee(db.Name, other, "") })
	hint := sql.SuggestName(name, known)
	if hint == "" && strings.Contains(name, ".") {
		hint = "; a dot within backquotes is part of the name: quote a database and its table separately"
	}
	return &sql.Error{Code: sql.Code(missing.Code), Text: missing.Text + hint}
}

// causeOr returns the cause of ctx if it is done, and otherwise err. After cancellation,
// expressions may have stopped early and produced wrong values.
func causeOr(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}
