package query

import (
	"context"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/memory"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file implements SELECT from information_schema, whose tables have no time column.
// The rows come either from a SHOW statement (showKinds) or from the vgroup leaders (systemTables).
// In both cases, the host that received the statement filters, sorts and limits them.
//
// A listing is the state of one such query, and belongs to the statement's goroutine. listing.plan
// compiles the query, listing.add takes each batch of input rows, and listing.finish returns the result.

// showKinds maps information_schema tables to the SHOW statements that produce their rows.
var showKinds = map[string]sql.ShowKind{
	"ins_databases": sql.ShowClusterDatabases, "ins_users": sql.ShowUsers, "ins_user_privileges": sql.ShowGrants,
}

// selectInformationSchema runs a SELECT from information_schema.
func (e *Engine) selectInformationSchema(ctx context.Context, s access.Session, pl *planner, q *sql.Select, text string) (*Result, error) {
	return e.withWork(ctx, s, len(text), func(ctx context.Context, w *memory.Work) (_ *Result, err error) {
		l := &listing{planner: pl, session: s, query: q, found: collection{query: q, memory: memory.Reservation{Share: w.Share}}}
		if c, ok := systemTables[q.From.Table.Name]; ok {
			err = e.listCatalog(ctx, c, route.Request{Time: pl.Time, Text: text, Parsed: q}, l)
		} else {
			err = e.listFromShow(ctx, l)
		}
		if err := causeOr(ctx, err); err != nil {
			return nil, err
		}
		return resultOf(l.finish()), nil
	})
}

// listFromShow adds to l the rows of the SHOW statement that corresponds to its table.
func (e *Engine) listFromShow(ctx context.Context, l *listing) error {
	show := &sql.Show{Kind: showKinds[l.query.From.Table.Name]}
	if show.Kind == 0 {
		return sql.Unsupported(l.query.From.Table.String())
	}
	if err := e.access.Allow(ctx, l.session, l.query, show.Permissions()...); err != nil {
		return err
	}
	r, err := e.show(ctx, l.session, show, "")
	if err != nil {
		return err
	}
	columns := route.Declarations(r.Columns)
	if err := e.withCompileGate(ctx, l.session, func() error { return l.plan(columns) }); err != nil {
		return err
	}
	return l.add(ctx, &route.Part{Columns: r.Columns, Rows: r.Rows}, func([]sql.Value) bool { return true })
}

// listCatalog adds to l the rows of c from every database that the user may see.
func (e *Engine) listCatalog(ctx context.Context, c systemTable, r route.Request, l *listing) error {
	var dbFilter *listRow
	if err := e.withCompileGate(ctx, l.session, func() error {
		err := l.plan(c.columns)
		dbFilter = l.pushdownFilter(l.query, []sql.Column{databaseName}) // skip excluded databases without contacting their leaders
		return err
	}); err != nil {
		return err
	}
	for _, db := range e.databasesOf(l.session) {
		if !db.Ready || !dbFilter.passes(text(db.Name)) {
			continue
		}
		if err := e.readCatalog(ctx, c, db, r, l); err != nil {
			return err
		}
	}
	return nil
}

// listRow is the scope for expressions over an information_schema table. It holds the current row.
type listRow struct {
	columns    []sql.Column
	values     []sql.Value    // the current row, one value for each column
	conditions []expr.Operand // a row passes if all are true
	noCalls    bool           // function calls fail to compile
	at         expr.Cursor    // carries only the cancellation check
}

func (l *listRow) Ref(r *sql.Ref) (expr.Operand, error) {
	i := slices.IndexFunc(l.columns, func(c sql.Column) bool { return c.Name == r.Name })
	if i < 0 {
		return expr.Operand{}, noColumnError(r)
	}
	return expr.Operand{Column: l.columns[i], Eval: func(*expr.Cursor) sql.Value { return l.values[i] }}, nil
}

func (l *listRow) Call(c *sql.Call) (expr.Operand, bool, error) {
	if l.noCalls {
		return expr.Operand{}, false, sql.Unsupported(sql.Brief(c))
	}
	return expr.Operand{}, false, nil
}

// passes sets the current row and reports whether it satisfies all conditions.
func (l *listRow) passes(values ...sql.Value) bool {
	l.values = values
	return expr.AllTrue(l.conditions, &l.at)
}

// pushdownFilter returns a filter with the conjuncts of q's WHERE clause that use only the given
// columns. It omits function calls, which may depend on the session.
func (pl *planner) pushdownFilter(q *sql.Select, columns []sql.Column) *listRow {
	row := &listRow{columns: columns, noCalls: true, at: expr.Cursor{Cancelled: pl.Cancelled}}
	pl.Scope = row
	for _, c := range conjuncts(q.Where, nil) {
		if o, err := pl.Compile(c); err == nil {
			row.conditions = append(row.conditions, o)
		}
	}
	return row
}

// listing is the state of one information_schema query.
type listing struct {
	*planner // provides Compile and its Scope
	session  access.Session
	query    *sql.Select
	row      listRow        // the input row that out is evaluated for
	out      []expr.Operand // select list, then sort keys; nil for COUNT(*)
	found    collection     // the result rows so far
	count    int64          // the matching rows so far, for COUNT(*)
}

// plan compiles the query for input rows with the given columns: WHERE into l.row, and the select
// list and sort keys into l.out. The only supported aggregate is a single COUNT(*).
func (l *listing) plan(columns []sql.Column) error {
	q := l.query
	l.row = listRow{columns: columns, at: expr.Cursor{Cancelled: l.Cancelled}}
	l.Scope = &l.row
	if q.Where != nil {
		o, err := l.Compile(q.Where)
		if err != nil {
			return err
		}
		l.row.conditions = []expr.Operand{o}
	}
	plain := q.Window == nil && q.Having == nil && q.SLimit == nil && len(partitionKeys(q)) == 0
	if plain && len(q.Items) == 1 && q.Items[0].Expr.String() == "count(*)" {
		return nil
	}
	if !plain || isAggregateQuery(q) {
		return sql.Unsupported("grouping in information_schema, or any aggregate other than a single COUNT(*),")
	}
	items := expandStars(q.Items, columns)
	out, order, err := l.compileOutputs(items, q.OrderBy)
	if err != nil {
		return err
	}
	l.out = slices.Clone(out[:len(items)])
	for _, key := range order { // a collection expects every key in a column of its own
		l.out = append(l.out, out[key.column])
	}
	l.found.all = newPartFor(l.out)
	l.found.all.SortKeys = len(order)
	_, err = rowWidth(l.found.all.Columns)
	return err
}

// expandStars returns items with each * replaced by the columns.
func expandStars(items []sql.Item, columns []sql.Column) (all []sql.Item) {
	for _, item := range items {
		if _, star := item.Expr.(*sql.Star); !star {
			all = append(all, item)
			continue
		}
		for _, c := range columns {
			all = append(all, sql.Item{Expr: &sql.Ref{Name: c.Name}, Text: c.Name})
		}
	}
	return all
}

// add collects the visible rows of p that match the query. It adds them one at a time,
// because the select list can make a row much larger.
func (l *listing) add(ctx context.Context, p *route.Part, visible func([]sql.Value) bool) error {
	for _, values := range p.AllRows() {
		if ctx.Err() != nil {
			break
		}
		if !visible(values) || !l.row.passes(values...) {
			continue
		}
		l.count++
		if l.out == nil {
			continue
		}
		one := l.found.all.EmptyClone()
		one.Rows = 1
		for c, o := range l.out {
			one.Columns[c].AppendValue(o.Eval(&l.row.at))
		}
		if err := l.found.add(ctx, one); err != nil {
			return err
		}
	}
	return nil
}

func (l *listing) finish() *route.Part {
	if l.out == nil {
		l.found.all = route.NewPart(column(l.query.Items[0].Name(), sql.TypeBigInt))
		l.found.all.AddRow(integer(l.count))
	}
	return l.found.finish()
}
