package query

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/query/show"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file dispatches SHOW, and lists databases, users, variables and tables. Statements about the
// cluster's state are in node/query/show, and those about one table in showtable.go. SHOW changes
// nothing. Lists of databases, users and tables omit the rows that the account may not see.

// show runs SHOW. Cluster information mostly comes from this host's own state, without
// waiting for a leader. Table information comes from the vgroup leaders.
func (e *Engine) show(ctx context.Context, s access.Session, q *sql.Show, text string) (*Result, error) {
	switch q.Kind {
	case sql.ShowDatabases:
		return e.showDatabases(s), nil
	case sql.ShowTables, sql.ShowStables:
		return e.withWork(ctx, s, len(text), func(ctx context.Context, w *memory.Work) (*Result, error) {
			return e.showTables(ctx, s, q, text, w.Share)
		})
	case sql.ShowViews:
		return e.showViews(ctx, s, q)
	case sql.ShowCreateView:
		return e.showCreateView(ctx, s, q)
	case sql.ShowTopics:
		return ResultOf(route.NewPart(topicName)), nil
	case sql.ShowFunctions:
		return ResultOf(route.NewPart(functionName)), nil
	case sql.ShowQueries:
		return e.showQueries(ctx, s)
	case sql.ShowUsers:
		return e.showUsers(s), nil
	case sql.ShowGrants:
		return e.showGrants(s), nil
	case sql.ShowVariables:
		return ResultOf(e.localVariables()), nil
	case sql.ShowDnodeVariables:
		return e.showDnodeVariables(ctx, id.Host(q.Dnode))
	case sql.ShowClusterVariables:
		return e.showClusterVariables(), nil
	case sql.ShowCreateTable, sql.ShowCreateStable, sql.ShowTags:
		return e.showTable(ctx, s, q)
	case sql.ShowCreateDatabase:
		return e.showCreateDatabase(ctx, q)
	}

	p, err := e.lister.Show(ctx, s, q)
	if err != nil {
		return nil, err
	}
	return ResultOf(p), nil
}

// showDatabases returns only names, because Grafana joins all columns of a row into one name.
func (e *Engine) showDatabases(s access.Session) *Result {
	t := route.NewPart(varchar("name", 64))
	for _, db := range e.lister.Databases(s) {
		t.AddRow(text(db.Name))
	}
	return ResultOf(t)
}

func (e *Engine) showCreateDatabase(ctx context.Context, q *sql.Show) (*Result, error) {
	db, err := e.router.Database(ctx, q.Database)
	if err != nil {
		return nil, err
	}
	t := route.NewPart(varchar("Database", 64), varchar("Create Database", 4096))
	t.AddRow(text(db.Name), text(createDatabaseText(db)))
	return ResultOf(t), nil
}

func (e *Engine) showUsers(s access.Session) *Result {
	t := route.NewPart(varchar("name", 24), column("super", col.TypeTinyInt), column("enable", col.TypeTinyInt),
		column("sysinfo", col.TypeTinyInt), column("createdb", col.TypeTinyInt), column("create_time", col.TypeTimestamp),
		column("importusers", col.TypeTinyInt))
	for _, u := range e.visibleUsers(s) {
		t.AddRow(text(u.Name), zeroOrOne(u.Super), zeroOrOne(u.Enabled), zeroOrOne(u.Sysinfo), zeroOrOne(u.CreateDB),
			timeOrNull(u.Created), zeroOrOne(u.ImportUsers))
	}
	return ResultOf(t)
}

var variableColumns = []col.Column{varchar("name", 64), varchar("value", 256), varchar("scope", 8), varchar("info", 256)}

func (e *Engine) showClusterVariables() *Result {
	t := route.NewPart(append(slices.Clone(variableColumns), varchar("source", 256))...)
	for _, v := range e.config.ClusterVariables() {
		t.AddRow(text(v.Name), text(v.Value), text(v.Scope), text(v.Info), text(v.Source))
	}
	return ResultOf(t)
}

func (e *Engine) localVariables() *route.Part {
	t := route.NewPart(variableColumns...)
	for _, v := range e.config.Variables() {
		t.AddRow(text(v.Name), text(v.Value), text(v.Scope), text(v.Info))
	}
	return t
}

// methodVariables is the RPC method that returns a host's rows of SHOW VARIABLES. The request is null.
const methodVariables rpc.JSON[any, rpc.Raw] = "query.variables"

func (e *Engine) handleVariables(context.Context, id.Group, []byte) (*route.Part, error) {
	return e.localVariables(), nil
}

// showDnodeVariables lists the settings of one dnode or, if only is zero, of all that answer.
func (e *Engine) showDnodeVariables(ctx context.Context, only id.Host) (*Result, error) {
	ctx, cancel := context.WithTimeout(ctx, show.AskTimeout)
	defer cancel()

	hosts := slices.DeleteFunc(slices.Clone(e.cluster.View().Dnodes), func(d meta.Dnode) bool {
		notAskedFor := only != 0 && d.ID != only
		return d.Dropped || d.UUID.IsZero() || notAskedFor
	})

	parts, errs := make([]*route.Part, len(hosts)), make([]error, len(hosts))
	route.FanOut(len(hosts), func(i int) {
		if hosts[i].UUID == e.cluster.Self() {
			parts[i] = e.localVariables()
		} else {
			parts[i], errs[i] = route.AskHost(ctx, e.cluster.Ask, hosts[i].UUID, methodVariables, nil)
		}
	})

	t := route.NewPart(append([]col.Column{column("dnode_id", col.TypeInt)}, variableColumns...)...)
	for i, p := range parts {
		if errs[i] != nil {
			e.log.Debug("listing the settings of another host failed", "dnode", hosts[i].ID, "err", errs[i])
			continue
		}
		for _, row := range p.AllRows() {
			t.AddRow(append([]col.Value{integer(int64(hosts[i].ID))}, row...)...)
		}
	}

	if only != 0 && t.Rows == 0 {
		return nil, &sql.Error{Code: errcode.Invalid, Text: fmt.Sprintf("dnode %d does not exist or did not answer: see SHOW DNODES", only)}
	}
	return ResultOf(t), nil
}

// showTables lists the tables or super tables of a database that the user may see.
func (e *Engine) showTables(ctx context.Context, s access.Session, q *sql.Show, statement string, share *memory.Share) (*Result, error) {
	name := cmp.Or(q.Database, s.Database)
	if name == sql.InformationSchema {
		return showSystemTables(ctx, q)
	}

	db, err := e.router.Database(ctx, name)
	if err != nil {
		return nil, err
	}

	r := &route.Request{Database: name, Text: statement, Parsed: q, Time: sql.TimeContext{Zone: s.Zone}, Share: share, Account: s.Account()}
	groups := db.Groups
	if q.Kind == sql.ShowStables {
		groups = []id.Group{e.nearestGroup(db)} // every group has all of them
	}
	responses, err := e.FetchParts(ctx, r, groups)
	if err != nil {
		return nil, err
	}
	if len(responses[0].Columns) != 2 {
		return nil, route.ErrBadResponse
	}

	u, all := e.access.UserOf(s), route.NewPart(responses[0].Columns[0].Column)
	for _, p := range responses {
		if len(p.Columns) != 2 {
			return nil, route.ErrBadResponse
		}
		if err := share.Take(ctx, int64(2*p.Bytes())); err != nil { // the list, and its sorted copy
			return nil, err
		}
		for i := range p.Rows {
			if table := p.Columns[0].Value(i); u.MaySee(name, table.Text, p.Columns[1].Value(i).Text) {
				all.AddRow(table)
			}
		}
	}

	err = SortByName(ctx, all)
	return ResultOf(all), err
}

// nearestGroup returns a vgroup of db that this host leads, or else the first one.
func (e *Engine) nearestGroup(db meta.Database) id.Group {
	for _, g := range db.Groups {
		if v, ok := e.cluster.Vnode(g); ok && v.CheckLeader() == nil {
			return g
		}
	}
	return db.Groups[0]
}

// showPart is the vgroup side of SHOW. For SHOW TABLES and SHOW STABLES it returns each name
// with that of its super table.
func (e *Engine) showPart(ctx context.Context, v *vnode.Vnode, q *sql.Show, share *memory.Share) (_ *route.Part, err error) {
	defer alloc.Recover(&err)
	if err := v.Read(ctx); err != nil {
		return nil, err
	}
	if q.Table.Name != "" {
		return showTablePart(v, q)
	}

	title := "table_name"
	if q.Kind == sql.ShowStables {
		title = "stable_name"
	}
	columns := []col.Column{varchar(title, catalog.MaxNameBytes), varchar("of", catalog.MaxNameBytes)}
	t := &route.Part{Columns: exec.NewBatch(alloc.From(ctx, share), columns).Columns}
	add := func(name, stable string) {
		if cpu.Yield(ctx) != nil {
			return
		}
		if q.Like == "" || expr.Like(name, q.Like, exec.CancelCheck(ctx)) {
			t.AddRow(text(name), text(stable))
		}
	}

	if q.Kind == sql.ShowStables {
		for _, st := range v.Stables() {
			add(st.Name, "")
		}
	} else {
		for table := range v.TablesFrom("") {
			isChild := table.Stable != nil
			excluded := isChild && q.Normal || !isChild && q.Child
			if !excluded {
				add(table.Name, route.SuperTableName(table))
			}
		}
	}
	return t, context.Cause(ctx)
}
