package query

import (
	"context"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/memory"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file has the two entry points of a SELECT. runSelect runs on the host that received the
// statement. selectPart runs on the leader of each vgroup, after it has confirmed that it still
// leads, and returns that vgroup's part of the result. They continue in these files:
//
//	                  runSelect   selectPart
//	aggregate query   merge.go    aggregate.go
//	other query       pages.go    rows.go

// planner compiles the clauses of one statement into a plan. It is used by one goroutine.
type planner struct{ expr.Compiler }

// runSelect runs a SELECT. text is the source of q, which is sent to the leaders of the vgroups.
func (e *Engine) runSelect(ctx context.Context, s access.Session, q *sql.Select, m sql.TimeContext, text string) (*Result, error) {
	pl := &planner{expr.Compiler{Time: m, User: s.User, Database: s.Database, Cancelled: cancelCheck(ctx)}}
	if q.From == nil {
		var r *Result
		err := e.withCompileGate(ctx, s, func() (err error) { r, err = pl.selectConstants(q); return err })
		return r, causeOr(ctx, err)
	}
	if q.From.Query != nil {
		return nil, sql.Unsupported("a subquery in FROM")
	}
	name := s.DatabaseOf(q.From.Table)
	if q.Tags && isAggregateQuery(q) {
		return nil, sql.Unsupported("SELECT TAGS with aggregates")
	}
	if q.From.Table.Database == sql.InformationSchema {
		return e.selectInformationSchema(ctx, s, pl, q, text)
	}
	if name == sql.InformationSchema || name == "performance_schema" {
		return nil, sql.Unsupported("database " + name)
	}
	db, err := e.router.Database(ctx, name)
	if err != nil {
		return nil, err
	}
	run := func(ctx context.Context, w *memory.Work) (*Result, error) {
		// The first group is the one that would hold a table of this name. If it is a
		// super table, the other groups are asked too.
		r := &route.Request{Group: route.ShardOf(q.From.Table.Name, db.Groups), Database: name, Time: m, Text: text, Parsed: q, Share: w.Share}
		if isAggregateQuery(q) {
			return e.selectAggregates(ctx, pl, q, r, db.Groups)
		}
		return e.selectRows(ctx, w, q, r, db.Groups)
	}
	return retryOnAlter(ctx, func() (*Result, error) { return e.withWork(ctx, s, len(text), run) })
}

// causeOr returns the cause of ctx if it is done, and otherwise err. After cancellation,
// expressions may have stopped early and produced wrong values.
func causeOr(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// cancelCheck returns a cancellation check for expressions, which have no context.
func cancelCheck(ctx context.Context) func() bool { return func() bool { return ctx.Err() != nil } }

// selectPart runs a SELECT on this host's replica, which must lead its group.
func (e *Engine) selectPart(ctx context.Context, v *vnode.Vnode, r *route.Request, q *sql.Select) (*route.Part, error) {
	// Both forms of read confirm leadership and wait for all acknowledged writes.
	read := v.Read
	if r.After != nil { // not the first page: a query finishes on its original vgroups, even after a split
		read = v.ReadIgnoringSeal
	}
	if err := read(ctx); err != nil {
		return nil, err
	}
	if q.From.Table.Database == sql.InformationSchema {
		return catalogPart(ctx, v, r, q)
	}
	src, err := sourceOf(v, q.From)
	if err != nil {
		return nil, err
	}
	db, err := e.router.Database(ctx, r.Database)
	if err != nil {
		return nil, err
	}
	pl := &planner{expr.Compiler{Time: r.Time, Precision: db.Options.TimeUnit(), Database: r.Database, Cancelled: cancelCheck(ctx)}}
	var p *route.Part
	// r.Share is the statement's memory. reservation covers the execution, and planMemory covers the
	// compiled plan of a long statement.
	reservation := &memory.Reservation{Share: r.Share}
	defer reservation.Release()
	planMemory := &memory.Reservation{Share: r.Share}
	defer planMemory.Release()
	if bytes := planFactor * int64(len(r.Text)); bytes > memory.InitialShareBytes/2 {
		if err := planMemory.GrowTo(ctx, min(bytes, e.config.Memory/16)); err != nil {
			return nil, err
		}
	}
	if isAggregateQuery(q) {
		plan, err := pl.planAggregates(src, q)
		if err != nil {
			return nil, err
		}
		p, err = plan.run(ctx, v, r.Slice, reservation)
		if err != nil {
			return nil, err
		}
	} else {
		plan, err := pl.planRows(src, q)
		if err != nil {
			return nil, err
		}
		if p, err = plan.run(ctx, v, r.After, reservation); err != nil {
			return nil, err
		}
	}
	p.Precision = pl.Precision
	return p, retainPart(ctx, reservation, p)
}

// selectConstants answers a SELECT without FROM: one row.
func (pl *planner) selectConstants(q *sql.Select) (*Result, error) {
	pl.Scope = &listRow{} // a row without columns
	if q.Where != nil || q.Window != nil || len(q.GroupBy)+len(q.PartitionBy)+len(q.OrderBy) > 0 {
		return nil, &sql.Error{Code: sql.CodeSyntax, Text: "syntax error near \"SELECT\": FROM is missing"}
	}
	out, _, err := pl.compileOutputs(q.Items, nil)
	if err != nil {
		return nil, err
	}
	var row []sql.Value
	for _, o := range out {
		row = append(row, o.Eval(&expr.Cursor{}))
	}
	p := newPartFor(out)
	p.AddRow(row...)
	limitPart(p, q.Limit)
	return resultOf(p), nil
}
