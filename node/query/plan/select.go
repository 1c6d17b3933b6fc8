package plan

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// This file plans the clauses that all kinds of SELECT share, and UNION.
//
// SLIMIT selects partitions in the order of their keys. LIMIT counts the rows of each partition of
// PARTITION BY, or of the whole result if there is none. ORDER BY makes one partition of all rows.

// relation is a planned SELECT.
type relation struct {
	*exec.Node
	columns []col.Column // those of Node, with their names
	items   []sql.Expr   // the expression of each column
	rowTime              // for a query that uses this one in FROM
	// narrow plans the relation again, for a reader that needs only a part of it. It replaces Node.
	narrow func(demand) (narrowed, error)
}

// selected returns the columns without a hidden row time.
func (r *relation) selected() []col.Column {
	if r.hiddenTime {
		return r.columns[:r.time]
	}
	return r.columns
}

// output lists the columns that a query computes: its items, and the keys for SLIMIT, LIMIT and ORDER BY.
// The other fields hold indexes in that list.
type output struct {
	columns   *exprList // the items come first
	items     []int
	partition []int // set if the rows of each partition must be adjacent
	order     []exec.SortKey
	hidden    bool // there are columns other than items
}

// query plans a SELECT. nested allows a hidden column with the row time, for a query in FROM.
func (p *planner) query(s *sql.Select, nested bool) (*relation, error) {
	if len(s.Unions) > 0 {
		return p.union(s, nested)
	}
	src, err := p.source(s.From, false)
	if err != nil {
		return nil, err
	}
	r, err := p.selectFrom(s, src, nested)
	if err == nil && s.From == nil {
		r.rowTime = literalRowTime(r.columns)
	}
	return r, err
}

func (p *planner) selectFrom(s *sql.Select, src *source, nested bool) (*relation, error) {
	q, err := p.resolve(s, src)
	if err != nil {
		return nil, err
	}
	if q.kind, err = q.findKind(); err != nil {
		return nil, err
	}
	if q.Tags && !src.perTable(slices.Concat(q.results(), q.where, q.partitionBy)...) {
		q.Tags = false // as in TDengine, a query that uses a column ignores TAGS
	}
	r := &relation{rowTime: q.chooseRowTime(q.kind, nested)}
	r.items = q.items
	var out *output
	if r.Node, out, err = p.build(q); err != nil {
		return nil, err
	}
	r.narrow = func(d demand) (narrowed, error) { return p.narrow(q, r.Node, d) }
	r.columns = slices.Clone(r.Columns)
	for i := range r.columns {
		r.columns[i].Name = q.names[i]
	}
	if r.time >= 0 && len(out.order) > 0 {
		r.ordered = out.order[0] == exec.SortKey{Column: out.items[r.time]}
	}
	return r, checkWidth(r.columns)
}

// build returns the operators that compute the items of q.
func (p *planner) build(q *query) (*exec.Node, *output, error) {
	out := q.output(q.kind)
	n, err := p.compute(q, q.kind, out)
	if err != nil {
		return nil, nil, err
	}
	return q.finish(n, out, q.keepsRows()), out, nil
}

// keepsRows reports whether each row of the result comes from one row of the source, and from no other.
func (q *query) keepsRows() bool { return q.kind == expr.KindScalar }

// results returns the expressions that are evaluated for the rows of the result.
func (q *query) results() []sql.Expr {
	return listOf(q.src.memory, q.items, q.having, q.orderBy).exprs
}

// findKind returns the kind of function that determines how the query is computed.
func (q *query) findKind() (expr.Kind, error) {
	kind, all := expr.KindScalar, slices.Concat(q.items, q.having, q.orderBy)
	for _, k := range []expr.Kind{expr.KindAggregate, expr.KindSeries, expr.KindInterp} {
		implied := k == expr.KindAggregate && (q.Window != nil || len(q.groupBy) > 0) || k == expr.KindInterp && q.Interp != nil
		if !implied && !calls(k, all...) {
			continue
		}
		if kind != expr.KindScalar {
			return 0, errorf(errcode.MixedFunctions, "Illegal use of a function: "+
				"a SELECT can have only one of aggregation, series functions such as DIFF, and INTERP: move one into a subquery")
		}
		kind = k
	}
	if kind != expr.KindAggregate && contains(isHeldColumn, q.partitionBy...) {
		return 0, sql.MisplacedHeld(0)
	}
	if q.SLimit != nil && len(q.partitionBy)+len(q.groupBy) == 0 {
		return 0, errorf(errcode.SLimit, "SLIMIT needs PARTITION BY or GROUP BY")
	}
	if q.Tags && (kind != expr.KindScalar || q.src.table == nil) {
		return 0, sql.Unsupported("SELECT TAGS with aggregates, or from anything but one table,")
	}
	return kind, nil
}

func (q *query) limitsEachPartition() bool {
	return q.Limit != nil && len(q.partitionBy) > 0 && len(q.orderBy) == 0
}

func (q *query) output(kind expr.Kind) *output {
	out := &output{columns: listOf(q.src.memory)}
	out.items = out.columns.addAll(q.items)
	selected := len(out.columns.exprs)
	// Without limits, plain rows are arranged by partition only if that needs no sort.
	scanPartitions := kind == expr.KindScalar && !q.Distinct && !q.Tags && q.src.perTable(q.partitionBy...)
	switch {
	case len(q.orderBy) > 0: // all rows are one partition
	case q.SLimit != nil && len(q.partitionBy) == 0:
		out.partition = out.columns.addAll(q.groupBy)
	case q.SLimit != nil, q.limitsEachPartition(), scanPartitions:
		out.partition = out.columns.addAll(q.partitionBy)
	}
	for i, e := range q.orderBy {
		out.order = append(out.order, sortKey(out.columns.add(e), q.OrderBy[i]))
	}
	out.hidden = len(out.columns.exprs) > selected
	return out
}

// compute returns the columns of out, after WHERE and HAVING.
func (p *planner) compute(q *query, kind expr.Kind, out *output) (_ *exec.Node, err error) {
	var in stage
	switch kind {
	case expr.KindAggregate:
		in, err = p.aggregate(q)
	case expr.KindSeries:
		in, err = p.series(q)
	case expr.KindInterp:
		in, err = p.interp(q)
	default:
		return q.readRows(out)
	}
	if err == nil {
		in, err = p.filter(in, q.having)
	}
	if err == nil {
		in, err = p.project(in, out.columns)
	}
	return in.Node, err
}

// readRows reads a query that only selects rows. They are sorted by out.partition if it is set, and
// otherwise by out.order.
func (q *query) readRows(out *output) (*exec.Node, error) {
	r := request{columns: out.columns, where: slices.Concat(q.where, q.having), order: out.order, tags: q.Tags, distinct: q.Distinct}
	selectsField := contains(func(e sql.Expr) bool { return q.src.fieldOf(e) != nil }, q.items...)
	if q.Distinct && selectsField && q.src.perTable(slices.Concat(r.columns.exprs, r.where)...) && q.src.table.Super {
		r.tags = true // DISTINCT of tags includes the tables without rows
	}
	if len(out.partition) > 0 {
		r.order, r.partition = ascending(out.partition...), len(out.partition)
		if q.src.time != nil && !r.tags && !r.distinct {
			r.order = append(r.order, exec.SortKey{Column: r.columns.add(q.src.time), Desc: q.NewestFirst})
		}
	}
	// The source may stop at the limit unless the rows are sorted again, or deduplicated again.
	if (r.partition == 0 || q.limitsEachPartition()) && (!q.Distinct || !out.hidden) {
		r.limit = rowsNeeded(q.Limit)
	}
	return q.src.read(r)
}

// rowsNeeded returns how many rows suffice for a limit and its offset, or zero for all rows.
func rowsNeeded(l *sql.Limit) int {
	if l == nil || l.Count+l.Offset > math.MaxInt32 {
		return 0
	}
	return max(1, int(l.Count+l.Offset))
}

// finish applies DISTINCT, ORDER BY and the limits, and returns the items. sorted means that ORDER BY
// is already satisfied.
func (q *query) finish(n *exec.Node, out *output, sorted bool) *exec.Node {
	if q.Distinct {
		n = exec.Distinct(n)
	}

	overall := q.Limit
	if q.limitsEachPartition() {
		n, overall = limit(n, out.partition, q.SLimit, q.Limit), nil
	} else {
		n = limit(n, out.partition, q.SLimit, nil)
	}

	// Rows that differ only in hidden columns become duplicates when these are removed.
	needed, distinctAgain := rowsNeeded(overall), q.Distinct && out.hidden
	if distinctAgain {
		needed = 0
	}
	if !sorted {
		n = sortBy(n, out.columns.exprs, out.order, needed)
	}

	n = exec.Pick(n, out.items)
	if distinctAgain {
		n = exec.Distinct(n)
	}
	return limit(n, nil, nil, overall)
}

// limit applies SLIMIT and LIMIT, either of which may be nil.
func limit(in *exec.Node, keys []int, partitions, rows *sql.Limit) *exec.Node {
	if partitions == nil && rows == nil {
		return in
	}
	all := &sql.Limit{Count: math.MaxInt64}
	n := exec.Limit(in, keys, *cmp.Or(partitions, all), *cmp.Or(rows, all))
	n.Detail = func() string {
		switch {
		case rows == nil:
			return fmt.Sprint(partitions.Count, " partitions")
		case len(keys) > 0:
			return fmt.Sprint(rows.Count, " in each partition")
		}
		return fmt.Sprint(rows.Count)
	}
	return n
}

// union plans a UNION. Its columns have the names of the first query, and types that suit all.
func (p *planner) union(s *sql.Select, nested bool) (*relation, error) {
	distinct := 0 // the number of leading inputs among which duplicates are removed
	for i, u := range s.Unions {
		if i > 0 && !u.All {
			distinct = i + 1
		}
	}

	var columns []col.Column
	var queries []*relation
	for _, u := range s.Unions {
		r, err := p.query(u.Query, nested && distinct == 0) // a hidden time would make equal rows differ
		if err == nil {
			columns, err = commonColumns(columns, r.selected())
		}
		if err != nil {
			return nil, err
		}
		queries = append(queries, r)
	}

	p.narrowColumns(columns, queries)
	t := unionRowTime(queries)
	if t.hiddenTime {
		columns = append(columns, queries[0].columns[t.time])
	}

	src := p.derived(columns, nil, "", func(d demand) (narrowed, error) { return p.unite(queries, columns, distinct, d) })
	src.setRowTime(t)
	all := &sql.Select{Items: []sql.Item{{Expr: &sql.Star{}}}, OrderBy: s.OrderBy, SLimit: s.SLimit, Limit: s.Limit}
	return p.selectFrom(all, src, nested)
}

// commonColumns widens the columns of the earlier queries of a UNION for those of the next one.
func commonColumns(columns, next []col.Column) ([]col.Column, error) {
	if columns == nil {
		return next, nil
	}
	if len(next) != len(columns) {
		return nil, errorf(errcode.UnionColumns,
			"Query block has incorrect number of result columns: the queries of a UNION have %d and %d", len(columns), len(next))
	}
	for i, c := range columns {
		common, ok := expr.CommonType(c, next[i])
		if !ok {
			return nil, errorf(errcode.ValueType, "Invalid value type: column %d of a UNION is both %s and %s: use CAST",
				i+1, c.Type, next[i].Type)
		}
		columns[i], columns[i].Name = common, c.Name
	}
	return columns, nil
}

// narrowColumns applies expr.NarrowType to each column of a UNION.
func (p *planner) narrowColumns(columns []col.Column, queries []*relation) {
	alternatives := make([]expr.Alternative, len(queries))
	for i := range columns {
		for j, r := range queries {
			alternatives[j] = expr.Alternative{Type: r.Columns[i].Type}
			if l, ok := r.items[i].(*sql.Literal); ok {
				alternatives[j].Constant = l.Value
			}
		}
		columns[i] = expr.NarrowType(columns[i], alternatives)
	}
}
