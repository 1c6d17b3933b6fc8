package query

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/query/plan"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file runs the statements about views, and finds the views that a query reads. The mnode stores a
// view's query, and the planner sees it as a subquery.
//
// Invariant: views are expanded once, before the statement is authorized. So the statement needs READ on
// every table within them, and a view lends no rights.
//
// A table hides a view of the same name. A collector may create that table at any time, and its rows
// must not be refused.

// expandViews puts the queries of the views that a statement reads into it. It returns the permissions
// for the views themselves, and the bytes of SQL that it has added.
func (e *Engine) expandViews(ctx context.Context, s access.Session, parsed sql.Statement) (needs []sql.Permission, bytes int, err error) {
	q := selectOf(parsed)
	if q == nil {
		return nil, 0, nil
	}
	database, within := s.Database, sql.TableName{}
	if create, ok := parsed.(*sql.CreateView); ok {
		within = qualified(s, create.View)
		database = within.Database
	}

	bytes, err = q.ExpandViews(database, within, func(name sql.TableName) (string, error) {
		view, exists := e.viewNamed(s, name)
		// Without the right, the name is later refused like that of a table. An error from here would reveal
		// that the view exists, and an error of the expansion could reveal its query.
		need := sql.Permission{Right: sql.RightRead, On: name}
		if !exists || !e.access.WouldAllow(ctx, s, parsed, need) {
			return "", nil
		}
		if hidden, err := e.HasTable(ctx, name); hidden || err != nil {
			return "", err
		}
		needs = append(needs, need)
		return string(view.Query), nil
	})
	return needs, bytes, err
}

// readsView reports whether the query of a statement names a view.
func (e *Engine) readsView(s access.Session, parsed sql.Statement) bool {
	q := selectOf(parsed)
	if create, ok := parsed.(*sql.CreateView); ok {
		s.Database = s.DatabaseOf(create.View)
	}
	return q != nil && slices.ContainsFunc(q.Tables(), func(name sql.TableName) bool {
		_, exists := e.viewNamed(s, name)
		return exists
	})
}

// viewNamed returns the view that a name may mean in a session. A table may hide it.
func (e *Engine) viewNamed(s access.Session, name sql.TableName) (view meta.SQLView, exists bool) {
	if s.NoViews {
		return view, false
	}
	return e.cluster.View().SQLView(qualified(s, name))
}

func qualified(s access.Session, name sql.TableName) sql.TableName {
	return sql.TableName{Database: s.DatabaseOf(name), Name: name.Name}
}

// HasTable reports whether a table or super table has this qualified name.
func (e *Engine) HasTable(ctx context.Context, name sql.TableName) (bool, error) {
	err := e.router.RetryOnReroute(ctx, func() error {
		db, err := e.router.Database(ctx, name.Database)
		if err == nil { // unlike LookupSuperTable, this also serves a stale read
			_, err = e.router.FetchSchema(ctx, db, route.ShardOf(name.Name, db.Groups), name.Name)
		}
		return err
	})
	if outcome.HasCodeOf(err, route.NoTableError("")) {
		return false, nil
	}
	return err == nil, err
}

// isView reports whether a name is that of a view, and of no table.
func (e *Engine) isView(ctx context.Context, s access.Session, name sql.TableName) (bool, error) {
	if _, exists := e.viewNamed(s, name); !exists {
		return false, nil
	}
	hidden, err := e.HasTable(ctx, qualified(s, name))
	return !hidden && err == nil, err
}

// planOnly is a query that is planned but not run. Its result has the columns and no rows.
type planOnly struct{ *sql.Select }

// columnsOf plans an authorized query, and returns its columns.
func (e *Engine) columnsOf(ctx context.Context, c Call, q *sql.Select) ([]col.Column, error) {
	result, err := e.runQuery(ctx, planOnly{q}, c)
	if err != nil {
		return nil, err
	}
	defer result.Close()
	return route.Declarations(result.Columns), nil
}

// createView runs CREATE VIEW.
func (e *Engine) createView(ctx context.Context, c Call, q *sql.CreateView) error {
	name := qualified(c.Session, q.View)
	switch taken, err := e.HasTable(ctx, name); {
	case err != nil:
		return err
	case taken:
		return meta.Errorf(errcode.TableExists, "Table already exists: %s: choose another name for the view", name)
	}

	if _, err := e.columnsOf(ctx, c, q.Query); err != nil {
		return err
	}
	view := meta.SQLView{Name: name.Name, Owner: q.Owner, Query: meta.SQL(q.PortableText(name.Database))}
	return e.ExecEverywhere(ctx, command.CreateView{Database: name.Database, View: view, OrReplace: q.OrReplace, Account: c.Session.User})
}

// dropView runs DROP VIEW.
func (e *Engine) dropView(ctx context.Context, s access.Session, q *sql.DropView) error {
	name := qualified(s, q.View)
	hidden, err := e.HasTable(ctx, name)
	if err != nil {
		return err
	}
	err = e.ExecEverywhere(ctx, command.DropView{View: name, Account: s.User, KeepGrants: hidden})
	if q.IfExists && errors.Is(err, &meta.Error{Code: errcode.NoTable}) {
		return nil
	}
	return err
}

// viewSchema returns the columns of a view. They follow from its tables, so it needs the rights of a reader.
func (e *Engine) viewSchema(ctx context.Context, c Call, name sql.TableName) (route.Schema, error) {
	q := selectAllOf(name)
	needs, err := e.resolveNames(ctx, &c, q)
	if err == nil {
		err = e.access.Allow(ctx, c.Session, c.parsed, needs...)
	}
	if err != nil {
		return route.Schema{}, err
	}
	columns, err := e.columnsOf(ctx, c, q)
	return route.Schema{Columns: columns}, err
}

func selectAllOf(table sql.TableName) *sql.Select {
	return &sql.Select{Items: []sql.Item{{Expr: &sql.Star{}, Text: "*"}}, From: &sql.Source{Table: table}}
}

// showViews lists the views of a database that the user may see.
func (e *Engine) showViews(ctx context.Context, s access.Session, q *sql.Show) (*Result, error) {
	t, name := route.NewPart(viewName), cmp.Or(q.Database, s.Database)
	if name == sql.InformationSchema {
		return ResultOf(t), nil
	}
	db, err := e.router.Database(ctx, name)
	if err != nil {
		return nil, err
	}

	u := e.access.UserOf(s)
	for _, view := range db.Views {
		if u.MaySee(db.Name, view.Name, "") && (q.Like == "" || expr.Like(view.Name, q.Like, exec.CancelCheck(ctx))) {
			t.AddRow(text(view.Name))
		}
	}
	return ResultOf(t), context.Cause(ctx)
}

// showCreateView returns the statement of a view. It omits the owner, so that any account can run it.
func (e *Engine) showCreateView(ctx context.Context, s access.Session, q *sql.Show) (*Result, error) {
	db, err := e.router.Database(ctx, s.DatabaseOf(q.Table))
	if err != nil {
		return nil, err
	}
	i, exists := db.SearchViews(q.Table.Name)
	if !exists {
		return nil, meta.Errorf(errcode.NoTable, "View does not exist: %s", qualified(s, q.Table))
	}

	create := db.Views[i].Statement(db.Name)
	create.Owner = ""
	statement := create.String()
	t := route.NewPart(varchar("View", sql.MaxName), varchar("Create View", len(statement)))
	t.AddRow(text(q.Table.Name), text(statement))
	return ResultOf(t), nil
}

// viewTable returns information_schema.ins_views. It has the query only of a view that the user may read.
func (s *selection) viewTable() *plan.Table {
	columns, u := systemTables["ins_views"].columns, s.access.UserOf(s.session)
	p := route.NewPart(columns...)
	for _, db := range s.lister.Databases(s.session) {
		for _, view := range db.Views {
			var query col.Value
			if u.MayRead(db.Name, view.Name, "") {
				query = text(string(view.Query))
			}
			if u.MaySee(db.Name, view.Name, "") {
				p.AddRow(text(view.Name), text(db.Name), timeOrNull(view.Created), query, text(view.Owner))
			}
		}
	}
	s.env.Memory.Charge(int64(p.Bytes()))

	rows := func([]sql.Expr) *exec.Node { return exec.Values(&exec.Batch{Columns: p.Columns, Rows: p.Rows}) }
	return &plan.Table{Schema: route.Schema{Columns: columns}, List: rows}
}

// withReadingView adds a view of q that reads table to err, if there is one.
func withReadingView(err error, q *sql.Select, table sql.TableName) error {
	var innermost sql.TableName
	q.Selects(func(q *sql.Select) {
		for _, from := range q.From.Leaves() {
			if from.IsView() && slices.Contains(from.Query.Tables(), table) {
				innermost = from.Table
			}
		}
	})
	isMissing := outcome.HasCodeOf(err, route.NoTableError(""), &meta.Error{Code: errcode.NoDatabase})
	if innermost.Name == "" || !isMissing {
		return err
	}
	coded := outcome.Coded(err)
	return sql.InView(&sql.Error{Code: sql.Code(coded.Code), Text: coded.Text}, innermost)
}

// withViewHint explains an error about a missing table, if the statement has used a view as a table.
func (e *Engine) withViewHint(err error, s access.Session, parsed sql.Statement) error {
	if !outcome.HasCodeOf(err, route.NoTableError("")) {
		return err
	}
	var names []sql.TableName
	switch q := parsed.(type) {
	case *sql.Select, *sql.Explain, *sql.Describe, *sql.CreateView:
	case *sql.InsertSelect:
		names = append(names, q.Table)
	case sql.Change:
		names = append(names, q.Target())
	case *sql.DropTable:
		for _, t := range q.Tables {
			names = append(names, t.Table)
		}
	default:
		for _, n := range parsed.Permissions() {
			names = append(names, n.On)
		}
	}

	for _, name := range names {
		name = qualified(s, name)
		if _, isView := e.cluster.View().SQLView(name); isView && e.access.UserOf(s).MaySee(name.Database, name.Name, "") {
			return &sql.Error{Code: errcode.NoTable, Text: fmt.Sprintf(
				"%s; %s is a view, which only SELECT can read: see SHOW CREATE VIEW %[2]s",
				outcome.Coded(err).Text, name)}
		}
	}
	return err
}
