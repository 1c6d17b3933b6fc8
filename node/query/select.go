package query

import (
	"context"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/memory"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// query runs a SELECT.
func (e *Engine) query(ctx context.Context, s Session, q *sql.Select, m sql.Moment, text string) (*Result, error) {
	k := &compiler{moment: m, session: s, gone: goneOf(ctx)}
	if q.From == nil {
		var r *Result
		err := e.compileInTurn(ctx, s, func() (err error) { r, err = k.constants(q); return err })
		return r, inTime(ctx, err)
	}
	if q.From.Query != nil {
		return nil, unsupported("a query in FROM")
	}
	name := inDatabase(s, q.From.Table)
	if q.Tags && aggregates(q) {
		return nil, unsupported("SELECT TAGS with aggregates")
	}
	if q.From.Table.Database == sql.InformationSchema {
		return e.selectList(ctx, k, q, text)
	}
	if name == sql.InformationSchema || name == "performance_schema" {
		return nil, unsupported("database " + name)
	}
	db, err := e.database(ctx, name)
	if err != nil {
		return nil, err
	}
	run := func(ctx context.Context, w *work) (*Result, error) {
		// The first group is the one that would hold a table of this name. If it is a
		// super table, the other groups are asked too.
		r := &request{group: shardOf(q.From.Table.Name, db.Groups), database: name, moment: m, text: text, parsed: q, share: w.share}
		if aggregates(q) {
			return e.aggregate(ctx, k, q, r, db.Groups)
		}
		return e.rows(ctx, w, q, r, db.Groups)
	}
	return agreed(ctx, func() (*Result, error) { return e.withWork(ctx, s, len(text), run) })
}

// compileInTurn runs compile, which evaluates the constants of a query that needs no grant. One
// account gets half of the cores for that. compile must not wait for anything, so the gate cannot deadlock.
func (e *Engine) compileInTurn(ctx context.Context, s Session, compile func() error) error {
	leave, err := enter(ctx, e.compiling, s, 1, "queries")
	if err != nil {
		return err
	}
	defer leave()
	return compile()
}

// inTime is err, unless ctx has ended: then expressions may have been given up.
func inTime(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// goneOf tells expressions, which know no context, whether it has ended.
func goneOf(ctx context.Context) func() bool { return func() bool { return ctx.Err() != nil } }

// selectPart runs a SELECT on this host's replica, which must lead its group.
func (e *Engine) selectPart(ctx context.Context, v *vnode.Vnode, r *request, q *sql.Select) (*part, error) {
	read := v.Read
	if r.after != nil { // a query that has begun ends with the groups that it began with
		read = v.ReadOn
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
	db, err := e.database(ctx, r.database)
	if err != nil {
		return nil, err
	}
	k := &compiler{moment: r.moment, precision: db.Options.TimeUnit(), session: Session{Database: r.database}, gone: goneOf(ctx)}
	var p *part
	taken := &memory.Account{Share: r.share}
	defer taken.Release()
	planned := &memory.Account{Share: r.share}
	defer planned.Release()
	if bytes := planFactor * int64(len(r.text)); bytes > memory.FirstShare/2 {
		if err := planned.Need(ctx, min(bytes, e.config.Memory/16)); err != nil {
			return nil, err
		}
	}
	if aggregates(q) {
		plan, err := k.planAggregates(src, q)
		if err != nil {
			return nil, err
		}
		p, err = plan.run(ctx, v, r.slice, taken)
		if err != nil {
			return nil, err
		}
	} else {
		plan, err := k.planRows(src, q)
		if err != nil {
			return nil, err
		}
		if p, err = plan.run(ctx, v, r.after, taken); err != nil {
			return nil, err
		}
	}
	p.precision = k.precision
	return p, keep(ctx, taken, p)
}

// sourceOf finds a table or super table in a replica.
func sourceOf(v *vnode.Vnode, from *sql.Source) (*source, error) {
	src := &source{name: from.Table.Name, alias: from.Alias}
	if t := v.Table(src.name); t != nil {
		src.table, src.stable, src.schema = t, t.Stable, t.Schema()
		return src, nil
	}
	if st := v.Stable(src.name); st != nil {
		src.stable, src.schema = st, st.Schema()
		return src, nil
	}
	return nil, noTable(src.name)
}

func noTable(name string) error {
	return &sql.Error{Code: 0x2603, Text: "Table does not exist: " + name}
}

// constants answers a SELECT without FROM: one row.
func (k *compiler) constants(q *sql.Select) (*Result, error) {
	k.scope = &listRow{} // a row without columns
	if q.Where != nil || q.Window != nil || len(q.GroupBy)+len(q.PartitionBy)+len(q.OrderBy) > 0 {
		return nil, &sql.Error{Code: sql.CodeSyntax, Text: "syntax error near \"SELECT\": FROM is missing"}
	}
	out, _, err := k.outputs(q.Items, nil)
	if err != nil {
		return nil, err
	}
	var row []sql.Value
	for _, o := range out {
		row = append(row, o.eval(&cursor{}))
	}
	p := tableFor(out)
	p.add(row...)
	limitPart(p, q.Limit)
	return p.result(), nil
}
