package plan

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file writes fragments, and compiles them into leaves. A fragment has one of two forms:
//
//	SELECT [DISTINCT] [TAGS] expressions FROM t [WHERE c] [ORDER BY positions] [LIMIT n]
//	SELECT aggregates [, columns] FROM t [WHERE c] [PARTITION BY keys] [INTERVAL(...) [ORDER BY _wstart [DESC] LIMIT n]]
//
// Its names are resolved and unqualified. It differs from a client's query in three ways. Aggregates
// yield partial states. DISTINCT and LIMIT only allow a page to omit rows. If ORDER BY has keys that
// are constant within a table and then the timestamp, LIMIT counts for each value of those keys.

func fragmentOf(t *Table, items, where []sql.Expr) *sql.Select {
	f := &sql.Select{From: &sql.Source{Table: t.Name}, Where: and(unqualified(where))}
	for _, e := range unqualified(items) {
		f.Items = append(f.Items, sql.Item{Expr: e})
	}
	return f
}

// scanOrder reports whether a scan can return the columns in this order, without a sort.
func (s *source) scanOrder(columns []sql.Expr, order []exec.SortKey) bool {
	last := len(order) - 1
	return last >= 0 && s.isTime(columns[order[last].Column]) && !slices.ContainsFunc(order[:last], func(k exec.SortKey) bool {
		return k.Desc || k.NullsLargest || !s.perTable(columns[k.Column])
	})
}

// readTable answers a request from a stored table.
func (p *planner) readTable(s *source, r request) (*exec.Node, error) {
	columns := r.columns.exprs
	if s.table.isSingle() && len(r.order) > 0 && r.partition == 0 && s.isTime(columns[r.order[0].Column]) {
		r.order = r.order[:1] // the timestamps of a table are unique
	}
	f := fragmentOf(s.table, columns, r.where)
	f.Tags, f.Distinct = r.tags, r.distinct
	inOrder := len(r.order) == 0 || s.scanOrder(columns, r.order) && r.partition < len(r.order)
	if inOrder || r.limit > 0 && r.partition == 0 {
		for _, k := range r.order {
			f.OrderBy = append(f.OrderBy, orderOf(k))
		}
		if r.limit > 0 {
			f.Limit = &sql.Limit{Count: uint64(r.limit)}
		}
	}
	rows, err := p.gather(s, f, route.GroupsOfRows)
	if err != nil || inOrder {
		return rows, err
	}
	return r.sort(rows), nil
}

// orderOf is the inverse of sortKey, with the position of the column as the expression.
func orderOf(k exec.SortKey) sql.Order {
	o := sql.Order{Expr: integer(int64(k.Column + 1)), Desc: k.Desc}
	if k.NullsLargest && k.Desc {
		o.Nulls = sql.NullsFirst
	} else if k.NullsLargest {
		o.Nulls = sql.NullsLast
	}
	return o
}

func sortKey(column int, o sql.Order) exec.SortKey {
	return exec.SortKey{Column: column, Desc: o.Desc, NullsLargest: o.Nulls != sql.NullsDefault && (o.Nulls == sql.NullsFirst) == o.Desc}
}

// gather returns the operator that runs a fragment on the leaders of a table. byTable is as in exec.Gather.
func (p *planner) gather(s *source, f *sql.Select, groups route.Groups, byTable ...exec.SortKey) (*exec.Node, error) {
	p.foldDays(f)
	leaf, err := Leaf(f, groups, p.env, s.table.Schema)
	if err != nil {
		return nil, err
	}
	var pages, rowsRead atomic.Int64
	sources := s.table.Open(f, groups, leaf, p.star)
	for i, fetch := range sources {
		sources[i] = func(ctx context.Context, m *alloc.Allocator, after *route.Position, bytes int) (*route.Page, error) {
			page, err := fetch(ctx, m, after, bytes)
			if err == nil {
				pages.Add(1)
				rowsRead.Add(page.RowsRead)
			}
			return page, err
		}
	}
	n := exec.Gather(leaf, sources, byTable...)
	n.Detail = func() string {
		text := fmt.Sprintf("[requests=%d tables=%s", len(sources), accessPath(s.table, leaf))
		if pages.Load() > 0 {
			text += fmt.Sprintf(" pages=%d rows_read=%d", pages.Load(), rowsRead.Load())
		}
		return text + "] " + f.String()
	}
	return n, nil
}

// accessPath says for EXPLAIN how a leaf finds its tables.
func accessPath(t *Table, leaf *exec.Leaf) string {
	switch {
	case !t.Super || leaf.Names != nil:
		return "by_name"
	case len(leaf.TagMatches) > 0:
		return "tag_index"
	}
	return "all"
}

// leafBuilder compiles a fragment.
type leafBuilder struct {
	*exec.Leaf
	env                  *expr.Env
	src                  *source
	tableScope, rowScope expr.Scope
}

func newLeafBuilder(env *expr.Env, src *source) *leafBuilder {
	b := &leafBuilder{Leaf: &exec.Leaf{}, env: env, src: src}
	b.tableScope, b.rowScope = b.scopeOver(&b.TableFields), b.scopeOver(&b.Fields)
	return b
}

// scopeOver returns a scope that appends each field to list when it is first used.
func (b *leafBuilder) scopeOver(list *[]exec.Field) expr.Scope {
	indexes := map[*field]int{}
	return func(e sql.Expr) (int, col.Column, error) {
		f := b.src.fieldOf(e)
		if f == nil {
			return -1, col.Column{}, nil
		}
		if _, ok := indexes[f]; !ok {
			used := f.Field
			if used.Kind == exec.FieldColumn {
				used.Index, b.Stored = len(b.Stored), append(b.Stored, f.Name)
			}
			alloc.Put(b.env.Memory, indexes, f, len(*list))
			*list = alloc.Append(b.env.Memory, *list, used)
		}
		(*list)[indexes[f]].FilterOnly = false
		return indexes[f], f.Column, nil
	}
}

// Leaf compiles a fragment for a table with the given schema.
func Leaf(f *sql.Select, groups route.Groups, env *expr.Env, schema route.Schema) (*exec.Leaf, error) {
	env = new(*env)
	env.InFragment = true
	b := newLeafBuilder(env, tableSource(env.Memory, &Table{Schema: schema}, f, nil, ""))
	conditions := conjuncts(nil, f.Where)
	err := b.compileWhere(conditions)
	if err != nil {
		return nil, err
	}

	items := make([]sql.Expr, len(f.Items))
	for i, item := range f.Items {
		items[i] = item.Expr
	}
	b.Limit = rowsNeeded(f.Limit)
	if kindOf(items[0]) == expr.KindAggregate {
		err = b.compileAggregates(f, groups, items)
	} else {
		err = b.compileRows(f, items)
	}
	b.Range = intersect(b.Range, listedRange(env, b.src, conditions)) // only now, because AUTO uses b.Range
	return b.Leaf, cmp.Or(err, checkWidth(b.Columns))
}

// compileWhere divides conditions into a time range, a filter of tables and a filter of rows.
func (b *leafBuilder) compileWhere(conditions []sql.Expr) (err error) {
	if b.Range, conditions, err = splitTimeRange(b.env, b.src, conditions); err != nil {
		return err
	}

	var onDatabases, onTables, onRows []sql.Expr
	for _, c := range conditions {
		if b.src.perDatabase(c) {
			onDatabases = append(onDatabases, c)
		}
		if b.src.perTable(c) {
			onTables = append(onTables, c)
			narrowTables(b.env, b.Leaf, b.src, c)
		} else {
			onRows = append(onRows, c)
		}
	}

	if onTables != nil {
		b.TableFilter, err = b.env.CompileCondition(and(onTables), b.tableScope)
	}
	if onDatabases != nil && err == nil {
		b.DatabaseFilter, err = b.env.CompileCondition(and(onDatabases), b.src.scope)
	}
	if onRows != nil && err == nil {
		b.Filter, err = b.env.CompileCondition(and(onRows), b.rowScope)
	}

	b.FilterFields = len(b.Fields)
	for i := range b.Fields { // until an output uses them
		b.Fields[i].FilterOnly = true
	}
	return err
}

// compileRows compiles a fragment without aggregates.
func (b *leafBuilder) compileRows(f *sql.Select, items []sql.Expr) (err error) {
	b.Distinct, b.TagsOnly = f.Distinct, f.Tags
	if f.Tags {
		if !b.src.perTable(items...) || b.Filter != nil || b.Range != allTime {
			return invalid("SELECT TAGS takes tags and tbname only: to select columns, omit TAGS")
		}
		b.TableKeys, err = compileAll(b.env, items, b.tableScope)
		b.Columns = exec.ColumnsOf(b.TableKeys)
	} else {
		b.Outputs, err = compileAll(b.env, items, b.rowScope)
		b.Columns = exec.ColumnsOf(b.Outputs)
	}
	if err != nil || len(f.OrderBy) == 0 {
		return err
	}

	order, keys := make([]exec.SortKey, len(f.OrderBy)), make([]sql.Expr, len(f.OrderBy))
	for i, o := range f.OrderBy {
		position, _ := constant(b.env, o.Expr)
		if position.Int < 1 || position.Int > int64(len(items)) {
			return invalid("a fragment is ordered by %s", sql.Brief(o.Expr))
		}
		order[i], keys[i] = sortKey(int(position.Int-1), o), items[position.Int-1]
	}

	switch {
	case b.src.scanOrder(items, order):
		b.Order, b.Descending = order, order[len(order)-1].Desc
		first := slices.IndexFunc(keys, func(k sql.Expr) bool { return !b.src.isDatabaseName(k) }) // a leaf reads one database
		b.MergesTables = b.src.table.Super && !b.src.isTableName(keys[first])
		b.TableKeys, err = compileAll(b.env, keys[:len(keys)-1], b.tableScope)
		if b.MergesTables && b.Distinct { // a merge keeps duplicates, which must not count
			b.Limit = 0
		}
	case b.Limit > 0 && !b.Distinct && b.Limit <= route.MaxPageBytes/exec.RowWidth(b.Columns):
		b.TopBy = order
	default: // the first rows might not fit into a page, so the coordinator gets all rows
		b.Limit = 0
	}
	return err
}

// compileAggregates compiles a fragment with aggregates.
func (b *leafBuilder) compileAggregates(f *sql.Select, groups route.Groups, items []sql.Expr) error {
	bound, err := bindAggregates(b.env, b.src, items)
	if err != nil {
		return err
	}
	if !mergeable(bound) || f.Window != nil && f.Window.Kind != sql.WindowInterval {
		return invalid("a fragment has aggregates that cannot be merged")
	}

	tableKeys, rowKeys := f.PartitionBy, []sql.Expr(nil)
	if !b.src.perTable(tableKeys...) {
		tableKeys, rowKeys = nil, f.PartitionBy
	}
	inputs := listOf(b.env.Memory)
	a := aggregationOver(inputs, rowKeys, b.src.time, bound)
	if b.TableKeys, err = compileAll(b.env, tableKeys, b.tableScope); err != nil {
		return err
	}
	if b.Outputs, err = compileAll(b.env, inputs.exprs, b.rowScope); err != nil {
		return err
	}
	for _, e := range inputs.exprs {
		index, _, _ := b.rowScope(e) // this scope never fails
		b.OutputFields = append(b.OutputFields, index)
	}

	b.Aggregation, b.Columns = a, exec.ColumnsOf(b.TableKeys)
	for _, i := range append(slices.Clone(a.Keys), a.Time) {
		b.Columns = append(b.Columns, b.Outputs[i].Column)
	}
	for _, c := range bound {
		b.Columns = append(b.Columns, c.State...)
	}

	if f.Window == nil {
		b.Limit = 0
		b.EmptyGroups = groups == route.GroupsOfTables && len(tableKeys) > 0
		b.readFromOneEnd(items)
		return nil
	}

	b.Descending = len(f.OrderBy) > 0 && f.OrderBy[0].Desc
	a.Grid, err = exec.NewGrid(f.Window, b.env, b.Range.From)
	return err
}

// readFromOneEnd lets the scan stop early if all aggregates need only the first rows of each table,
// or all need only the last rows.
func (b *leafBuilder) readFromOneEnd(items []sql.Expr) {
	var first, last bool
	var notNull []int
	for i, c := range b.Aggregation.Calls {
		switch name := c.Function.Name; {
		case kindOf(items[i]) != expr.KindAggregate: // a column beside the selector
		case name == "first" || name == "last":
			first, last, notNull = first || name == "first", last || name == "last", append(notNull, c.Inputs[0])
		case name == "last_row":
			last = true
		default:
			return
		}
	}
	if first != last && len(b.Aggregation.Keys) == 0 {
		b.FirstValues, b.Descending, b.NotNull = true, last, notNull
	}
}

// Where compiles a client's condition on a table, for a statement other than SELECT. It sets the
// range and the filters of the leaf. check is called first, with the resolved condition and a scope
// that gives the types of its names.
//
// If isNew is set, the bounds of time must follow the rule in bounds.go. A stored statement is exempt, because
// some vgroups may have applied it already.
func Where(condition sql.Expr, env *expr.Env, t *Table, isNew bool, check func(sql.Expr, expr.Scope) error) (*exec.Leaf, error) {
	// A mistake could match every table, so single quotes are suspect too.
	if err := checkNamed(errcode.DeleteWhere, isString, condition); err != nil {
		return nil, err
	}
	full := sql.TableName{Database: cmp.Or(t.Name.Database, env.Database), Name: t.Name.Name}
	statement := &sql.Select{Where: condition}
	src := tableSource(env.Memory, t, statement, []sql.TableName{{Name: t.Name.Name}, full}, "")
	q, err := (&planner{env: env}).resolve(statement, src)
	if err == nil {
		err = check(and(q.where), src.scope)
	}
	if err == nil && isNew {
		err = boundChecker{env, src}.checkComparisons(and(q.where))
	}
	if err != nil {
		return nil, err
	}
	b := newLeafBuilder(env, src)
	return b.Leaf, b.compileWhere(q.where)
}

// Filter keeps the rows of a system table that meet the conditions, whose names are those of its
// columns. It ignores a condition that names anything else, or that is random.
func Filter(in *exec.Node, env *expr.Env, conditions ...sql.Expr) (*exec.Node, error) {
	names := listOf(env.Memory)
	for _, c := range in.Columns {
		names.add(&sql.Ref{Name: c.Name})
	}
	unknown := func(e sql.Expr) bool {
		_, isName := e.(*sql.Ref)
		return isName && names.index(e) < 0 || isRandom(e)
	}
	usable := slices.DeleteFunc(conjuncts(nil, and(conditions)), func(e sql.Expr) bool { return contains(unknown, e) })
	out, err := (&planner{env: env}).filter(stage{in, names}, usable)
	return out.Node, err
}

// SystemFragment returns the fragment that reads the matching rows of a system table in one vgroup.
func SystemFragment(name sql.TableName, conditions []sql.Expr) *sql.Select {
	return fragmentOf(&Table{Name: name}, []sql.Expr{&sql.Star{}}, conditions)
}
