package query

import (
	"context"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/memory"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file has the two entry points of a SELECT: query on the coordinator, and selectPart on a
// vgroup's leader. Aggregate queries continue in merge.go and aggregate.go respectively, and other
// queries in result.go and rows.go. The rest of the file serves both kinds on the leader, and also
// DELETE: it resolves the names of a table (source, rowScope) and splits the WHERE clause (where).

// planner compiles the clauses of one statement into a plan. It is used by one goroutine.
type planner struct{ expr.Compiler }

// query runs a SELECT.
func (e *Engine) query(ctx context.Context, s access.Session, q *sql.Select, m sql.TimeContext, text string) (*Result, error) {
	k := &planner{expr.Compiler{Time: m, User: s.User, Database: s.Database, Cancelled: cancelCheck(ctx)}}
	if q.From == nil {
		var r *Result
		err := e.withCompileGate(ctx, s, func() (err error) { r, err = k.selectConstants(q); return err })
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
		return e.selectList(ctx, s, k, q, text)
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
			return e.aggregate(ctx, k, q, r, db.Groups)
		}
		return e.rows(ctx, w, q, r, db.Groups)
	}
	return retryOnAlter(ctx, func() (*Result, error) { return e.withWork(ctx, s, len(text), run) })
}

// withCompileGate runs compile, which evaluates the constants of a query that needs no grant. One
// account gets half of the cores for that. compile must not wait for anything, so the gate cannot deadlock.
func (e *Engine) withCompileGate(ctx context.Context, s access.Session, compile func() error) error {
	return withGate(ctx, e.compiling, s, "queries", compile)
}

// withGate calls run while it holds one unit of g. what is as for enter.
func withGate(ctx context.Context, g *memory.Gate, s access.Session, what string, run func() error) error {
	leave, err := access.Enter(ctx, g, s, 1, what)
	if err != nil {
		return err
	}
	defer leave()
	return run()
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
	read := v.Read
	if r.After != nil { // a running query finishes on its original vgroups, even after a split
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
	k := &planner{expr.Compiler{Time: r.Time, Precision: db.Options.TimeUnit(), Database: r.Database, Cancelled: cancelCheck(ctx)}}
	var p *route.Part
	reservation := &memory.Reservation{Share: r.Share}
	defer reservation.Release()
	planned := &memory.Reservation{Share: r.Share}
	defer planned.Release()
	if bytes := planFactor * int64(len(r.Text)); bytes > memory.FirstShare/2 {
		if err := planned.Need(ctx, min(bytes, e.config.Memory/16)); err != nil {
			return nil, err
		}
	}
	if isAggregateQuery(q) {
		plan, err := k.planAggregates(src, q)
		if err != nil {
			return nil, err
		}
		p, err = plan.run(ctx, v, r.Slice, reservation)
		if err != nil {
			return nil, err
		}
	} else {
		plan, err := k.planRows(src, q)
		if err != nil {
			return nil, err
		}
		if p, err = plan.run(ctx, v, r.After, reservation); err != nil {
			return nil, err
		}
	}
	p.Precision = k.Precision
	return p, retainPart(ctx, reservation, p)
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
	return nil, route.NoTableError(src.name)
}

// selectConstants answers a SELECT without FROM: one row.
func (k *planner) selectConstants(q *sql.Select) (*Result, error) {
	k.Scope = &listRow{} // a row without columns
	if q.Where != nil || q.Window != nil || len(q.GroupBy)+len(q.PartitionBy)+len(q.OrderBy) > 0 {
		return nil, &sql.Error{Code: sql.CodeSyntax, Text: "syntax error near \"SELECT\": FROM is missing"}
	}
	out, _, err := k.outputs(q.Items, nil)
	if err != nil {
		return nil, err
	}
	var row []sql.Value
	for _, o := range out {
		row = append(row, o.Eval(&expr.Cursor{}))
	}
	p := tableFor(out)
	p.AddRow(row...)
	limitPart(p, q.Limit)
	return resultOf(p), nil
}

// source is the table that a query reads in one vgroup, or that vgroup's share of a super table.
type source struct {
	name   string
	alias  string
	table  *vnode.Table  // nil for a super table
	stable *vnode.Stable // set for a super table and for a child table
	schema *vnode.Schema
}

// tags returns the tag columns of the source, if any.
func (s *source) tags() []sql.Column { return s.schema.Tags() }

// matchesQualifier reports whether the qualifier t in t.c refers to this source.
func (s *source) matchesQualifier(t string) bool { return t == "" || t == s.name || t == s.alias }

// isTime reports whether r refers to the timestamp column.
func (s *source) isTime(r *sql.Ref) bool {
	return s.matchesQualifier(r.Table) && (r.Name == s.schema.Time.Name || r.Name == "_rowts" || r.Name == "_c0")
}

// rowScope resolves names in expressions over rows, and records the columns to scan.
type rowScope struct {
	src     *source
	columns []string // columns to scan, in batch order
	byName  map[string]int
	live    map[string]sql.Column
	perRow  bool // a resolved name can vary between the rows of a table
}

func newRowScope(src *source) *rowScope {
	s := &rowScope{src: src, byName: map[string]int{}, live: map[string]sql.Column{}}
	for _, c := range src.schema.Live() {
		s.live[c.Name] = c
	}
	return s
}

// batchBytes estimates the memory of one scan of the wanted columns: a decoded block and a batch.
func (s *rowScope) batchBytes() int64 {
	width := 8
	for _, name := range s.columns {
		width += widthOf(s.live[name])
	}
	return 2 * int64(min(width*vnode.BatchRows, pageBytes))
}

func noColumnError(r *sql.Ref) error {
	return &sql.Error{Code: sql.CodeColumnName, Text: "Invalid column name: " + r.Name}
}

func (s *rowScope) Ref(r *sql.Ref) (expr.Operand, error) {
	switch {
	case !s.src.matchesQualifier(r.Table):
		return expr.Operand{}, noColumnError(r)
	case isWindowName(r.Name):
		return expr.Operand{}, noWindowError(r)
	case s.src.isTime(r):
		s.perRow = true
		return expr.Operand{Column: s.src.schema.Time, Eval: func(c *expr.Cursor) sql.Value {
			return timestampValue(c.Rows.Timestamps[c.Row])
		}}, nil
	case r.Name == "tbname":
		return expr.Operand{Column: varchar("tbname", vnode.MaxNameBytes), Eval: func(c *expr.Cursor) sql.Value {
			return text(c.Table.Name)
		}}, nil
	}
	if column, ok := s.live[r.Name]; ok {
		i := s.addColumn(column.Name)
		s.perRow = true
		return expr.Operand{Column: column, Eval: func(c *expr.Cursor) sql.Value {
			return c.Rows.Columns[i].Value(c.Row)
		}}, nil
	}
	for i, tag := range s.src.tags() {
		if tag.Name == r.Name {
			return expr.Operand{Column: tag, Eval: func(c *expr.Cursor) sql.Value { return s.src.schema.Tag(c.Table, i) }}, nil
		}
	}
	return expr.Operand{}, noColumnError(r)
}

// typeOf returns the type of r, or false if the name is unknown. Unlike ref, it does not add
// the column to the scan.
func (s *rowScope) typeOf(r *sql.Ref) (sql.Type, bool) {
	if s.src.isTime(r) {
		return sql.TypeTimestamp, true
	}
	if c, ok := s.live[r.Name]; ok {
		return c.Type, true
	}
	for _, tag := range s.src.tags() {
		if tag.Name == r.Name {
			return tag.Type, true
		}
	}
	return sql.TypeNull, false
}

func (s *rowScope) Call(c *sql.Call) (expr.Operand, bool, error) {
	if c.Name == "tbname" && len(c.Args) == 0 {
		o, err := s.Ref(&sql.Ref{Name: "tbname"})
		return o, true, err
	}
	if isAggregate(c) {
		return expr.Operand{}, false, &sql.Error{Code: sql.CodeAggregateHere, Text: "Illegal use of an aggregate: " + sql.Brief(c) + " is not allowed here"}
	}
	return expr.Operand{}, false, nil
}

// addColumn adds a column to the scan if necessary, and returns its index in the batches.
func (s *rowScope) addColumn(name string) int {
	i, ok := s.byName[name]
	if !ok {
		i = len(s.columns)
		s.columns = append(s.columns, name)
		s.byName[name] = i
	}
	return i
}

// where is a WHERE clause split for pushdown into a time range, per-table conditions and
// per-row conditions.
type where struct {
	span      vnode.Range
	tables    []expr.Operand
	rows      []expr.Operand
	cancelled func() bool
}

// empty reports whether no timestamp can satisfy the condition.
func (w *where) empty() bool { return w.span.From >= w.span.To }

// anyTable reports whether there are no per-table conditions.
func (w *where) anyTable() bool { return len(w.tables) == 0 }

// table reports whether t satisfies the per-table conditions.
func (w *where) table(t *vnode.Table) bool {
	return expr.AllTrue(w.tables, &expr.Cursor{Table: t, Cancelled: w.cancelled})
}

// keep clears keep[i] for each row that fails the per-row conditions.
func (w *where) keep(t *vnode.Table, rows *sql.Rows, keep []bool) {
	c := &expr.Cursor{Table: t, Rows: rows, Cancelled: w.cancelled}
	for c.Row = range keep {
		if c.Row%rowsPerCancelCheck == 0 && c.IsCancelled() {
			clear(keep[c.Row:])
			return
		}
		keep[c.Row] = keep[c.Row] && expr.AllTrue(w.rows, c)
	}
}

// where compiles and splits a WHERE clause. It adds the columns of per-row conditions to s.
func (k *planner) where(s *rowScope, e sql.Expr) (*where, error) {
	w := &where{span: vnode.Range{From: math.MinInt64, To: math.MaxInt64}, cancelled: k.Cancelled}
	for _, c := range conjuncts(e, nil) {
		bounded, err := k.narrowRange(s.src, c, &w.span)
		if err != nil {
			return nil, err
		}
		if bounded {
			continue
		}
		s.perRow = false
		o, err := k.Compile(c)
		if err != nil {
			return nil, err
		}
		if o = o.Coerce(sql.TypeBool); s.perRow {
			w.rows = append(w.rows, o)
		} else {
			w.tables = append(w.tables, o)
		}
	}
	return w, nil
}

// conjuncts appends the operands of the top-level ANDs of e to found.
func conjuncts(e sql.Expr, found []sql.Expr) []sql.Expr {
	if e == nil {
		return found
	}
	if b, ok := e.(*sql.Binary); ok && b.Op == sql.OpAnd {
		return conjuncts(b.Y, conjuncts(b.X, found))
	}
	if b, ok := e.(*sql.Between); ok && !b.Not && refName(b.X) != noName { // split, since it may bound the time range
		return append(found, &sql.Binary{Op: sql.OpGe, X: b.X, Y: b.Low}, &sql.Binary{Op: sql.OpLe, X: b.X, Y: b.High})
	}
	return append(found, e)
}

// mirrored maps a comparison operator to its equivalent with swapped operands.
var mirrored = map[sql.Op]sql.Op{
	sql.OpEq: sql.OpEq, sql.OpLt: sql.OpGt, sql.OpLe: sql.OpGe, sql.OpGt: sql.OpLt, sql.OpGe: sql.OpLe,
}

// narrowRange narrows span if e compares the timestamp with a constant time.
func (k *planner) narrowRange(src *source, e sql.Expr, span *vnode.Range) (bool, error) {
	b, ok := e.(*sql.Binary)
	if !ok || mirrored[b.Op] == 0 {
		return false, nil
	}
	op, limit := b.Op, b.Y
	column, ok := b.X.(*sql.Ref)
	if !ok || !src.isTime(column) {
		op, limit = mirrored[b.Op], b.X
		if column, ok = b.Y.(*sql.Ref); !ok || !src.isTime(column) {
			return false, nil
		}
	}
	ts, err := k.Time.Time(limit, k.Precision)
	if err != nil {
		if _, quoted := limit.(*sql.Literal); quoted {
			return false, err // the literal is not a valid time
		}
		return false, nil // not a constant: compared row by row
	}
	if op == sql.OpGe || op == sql.OpEq {
		span.From = max(span.From, ts)
	}
	if op == sql.OpGt {
		span.From = max(span.From, nextTimestamp(ts))
	}
	if op == sql.OpLt {
		span.To = min(span.To, ts)
	}
	if op == sql.OpLe || op == sql.OpEq {
		span.To = min(span.To, nextTimestamp(ts))
	}
	return true, nil
}

// nextTimestamp returns ts+1, saturating at math.MaxInt64.
func nextTimestamp(ts int64) int64 {
	if ts == math.MaxInt64 {
		return ts
	}
	return ts + 1
}

// rowsPerCancelCheck is the number of rows evaluated between cancellation checks.
const rowsPerCancelCheck = 16
