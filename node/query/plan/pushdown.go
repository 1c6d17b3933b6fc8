package plan

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
)

// This file pushes conditions, a limit and the choice of columns into a subquery or the queries of a UNION.
//
// A subquery is first planned by itself, because the outer query needs its names and types. When the
// outer query reads it, it is planned again from its resolved form, with further conditions and fewer items.
// So its names, _qstart and the range of FILL keep their meaning.
//
// Invariant: the reader still tests all of its conditions. A narrowed relation must have the same rows
// that pass them, in the same order, and any other rows do not matter.

// demand is what a query needs of a relation.
type demand struct {
	src     *source    // has a field for each column of the relation
	where   []sql.Expr // conditions on those fields
	columns []int      // in ascending order, and at least one
	rows    int        // if positive, the reader needs only so many of the first rows
	order   []int      // the column in whose ascending order those rows are the first, if any
}

// narrowed is a relation that was planned for a demand.
type narrowed struct {
	*exec.Node
	columns []int // those of the relation that Node returns; they include the demanded ones
}

// whole returns n with all its columns.
func whole(n *exec.Node) narrowed { return narrowed{n, exec.Indexes(0, len(n.Columns))} }

// only returns the given columns of the relation.
func (n narrowed) only(columns []int) *exec.Node {
	indexes := make([]int, len(columns))
	for i, c := range columns {
		indexes[i], _ = slices.BinarySearch(n.columns, c)
	}
	return exec.Pick(n.Node, indexes)
}

// demandOf returns what r needs of a source whose fields are the columns of a relation.
func (s *source) demandOf(r request) demand {
	d := demand{src: s, where: r.where, columns: s.fieldsIn(slices.Concat(r.columns.exprs, r.where)...)}
	if len(d.columns) == 0 {
		d.columns = []int{0}
	}
	switch {
	case len(r.where) > 0 || r.distinct || r.partition > 0:
	case len(r.order) == 0:
		d.rows = r.limit
	case len(r.order) == 1 && !r.order[0].Desc:
		if column := s.indexOf(r.columns.exprs[r.order[0].Column]); column >= 0 {
			d.rows, d.order = r.limit, []int{column}
		}
	}
	return d
}

// fieldsIn returns the indexes of the fields that the expressions use, in ascending order.
func (s *source) fieldsIn(exprs ...sql.Expr) (indexes []int) {
	used := map[int]bool{}
	for _, e := range exprs {
		sql.Walk(e, func(e sql.Expr) bool {
			if i := s.indexOf(e); i >= 0 && !used[i] {
				used[i] = true
				indexes = append(indexes, i)
			}
			return true
		})
	}
	slices.Sort(indexes)
	return indexes
}

// restrictedTo returns d without the conditions that use no column, or one for which allowed is false.
func (d demand) restrictedTo(allowed func(column int) bool) demand {
	d.where = slices.DeleteFunc(slices.Clone(d.where), func(c sql.Expr) bool {
		columns := d.src.fieldsIn(c)
		return len(columns) == 0 || slices.ContainsFunc(columns, func(column int) bool { return !allowed(column) })
	})
	return d
}

// maxReplannedBytes bounds the SQL that is planned again for one statement. Beyond it, subqueries keep
// their first plan. Each level of nesting plans all levels below it again.
const maxReplannedBytes = 256 << 10

// mayReplan counts q and the conditions that it receives towards maxReplannedBytes.
func (p *planner) mayReplan(q *query, conditions []sql.Expr) bool {
	if p.replannedBytes > maxReplannedBytes {
		return false
	}
	p.replannedBytes += len(q.Select.String())
	for _, e := range slices.Concat(q.items, conditions) {
		p.replannedBytes += len(e.String())
	}
	return p.replannedBytes <= maxReplannedBytes
}

// narrow plans q again for a demand. It returns first, the plan without one, if that gains nothing.
func (p *planner) narrow(q *query, first *exec.Node, d demand) (narrowed, error) {
	limitsAll := q.SLimit != nil || q.Limit != nil && !q.limitsEachPartition()
	// With a seed, the values of RAND depend on the rows that it sees.
	random := contains(isRandom, slices.Concat(d.where, q.items, q.having, q.orderBy, q.where, q.partitionBy, q.groupBy, q.windowInputs)...)
	if limitsAll || random {
		return whole(first), nil
	}
	conditions := p.appendWindowRange(q, q.innerConditions(d), d)
	prunes := q.keepsRows() && !q.Distinct && len(d.columns) < len(q.items)
	readsWindows := q.Window != nil || q.keepsRows() && q.src.table == nil // such as a view of a view
	hasOrder := d.order == nil || q.separateWindows != nil && len(q.orderBy) == 0 && sql.Equal(q.items[d.order[0]], windowColumns[0])
	limitsWindows := d.rows > 0 && readsWindows && hasOrder && q.Limit == nil
	if len(conditions) == 0 && !prunes && !limitsWindows || !p.mayReplan(q, conditions) {
		return whole(first), nil
	}
	again, result := *q, whole(first)
	again.where = slices.Concat(q.where, conditions)
	if limitsWindows { // with PARTITION BY, that counts for each partition, and so keeps further rows
		again.Select = new(*q.Select)
		again.Limit = &sql.Limit{Count: uint64(d.rows)}
	}
	if prunes {
		again.items, result.columns = nil, d.columns
		for _, column := range d.columns {
			again.items = append(again.items, q.items[column])
		}
	}
	var err error
	result.Node, _, err = p.build(&again)
	return result, err
}

// innerConditions returns the conditions of d that q can apply to its source, in terms of that source.
func (q *query) innerConditions(d demand) (conditions []sql.Expr) {
	for _, c := range d.restrictedTo(func(column int) bool { return q.mayFilterBy(q.items[column]) }).where {
		c = sql.Rewrite(c, func(e sql.Expr) sql.Expr {
			q.src.memory.Charge(copyBytes(e))
			if column := d.src.indexOf(e); column >= 0 {
				return q.items[column]
			}
			return nil
		})
		test, isTest := c.(*sql.IsNull)
		alwaysTrue := isTest && test.Not && q.src.table != nil && q.src.isTime(test.X)
		if !alwaysTrue {
			conditions = append(conditions, c)
		}
	}
	return conditions
}

// mayFilterBy reports whether a condition on an item has the same effect before q as after it.
func (q *query) mayFilterBy(item sql.Expr) bool {
	f := q.src.fieldOf(item)
	switch {
	case f == nil:
		return false
	case q.keepsRows() && q.Limit == nil:
		return !q.Distinct || hasOneForm(f.Type)
	case q.Window != nil && q.src.isTime(item): // the time range could move the windows
		return false
	}
	// The condition must keep or remove whole partitions.
	keys := q.partitionBy
	if q.Limit == nil {
		keys = slices.Concat(keys, q.groupBy)
	}
	isKey := slices.ContainsFunc(keys, func(key sql.Expr) bool { return sql.Equal(key, item) })
	isImplied := f.perTable() && slices.ContainsFunc(keys, q.src.isTableName) && q.src.identifiesTable(keys)
	return (isKey || isImplied) && hasOneForm(f.Type)
}

// hasOneForm reports whether equal values of a type are identical. A condition can tell -0 from 0, and the
// JSON number 1.0 from 1, although they fall into one group.
func hasOneForm(t col.Type) bool { return t.Storage() != col.StoreFloats && t != col.TypeJSON }

// appendWindowRange appends the time range of the rows in the windows whose _wstart and _wend may pass d.
func (p *planner) appendWindowRange(q *query, conditions []sql.Expr, d demand) []sql.Expr {
	if q.separateWindows == nil || q.Limit != nil {
		return conditions
	}
	for _, column := range d.columns {
		isStart, isEnd := sql.Equal(q.items[column], windowColumns[0]), sql.Equal(q.items[column], windowColumns[1])
		if !isStart && !isEnd {
			continue
		}
		bounds := impliedRange(p.env, d.src.fields[column].expr(), d.where)
		if isStart {
			conditions = appendWithin(conditions, q.src.time, q.separateWindows.Cover(bounds))
		} else {
			conditions = appendWithin(conditions, q.src.time, q.separateWindows.CoverEnds(bounds))
		}
	}
	return conditions
}

// unite returns the rows of a UNION for a demand. Duplicates are removed among the first distinct queries.
func (p *planner) unite(queries []*relation, columns []col.Column, distinct int, d demand) (narrowed, error) {
	if distinct > 0 {
		d.columns = exec.Indexes(0, len(columns))
	}
	if distinct > 0 || d.order != nil { // a conversion to the common type could change the order
		d.rows = 0
	}
	var inputs []*exec.Node
	for i, r := range queries {
		n, err := r.narrow(d.restrictedTo(func(column int) bool {
			t := columns[column].Type
			return r.Columns[column].Type == t && (i >= distinct || hasOneForm(t))
		}))
		if err != nil {
			return narrowed{}, err
		}
		inputs = append(inputs, n.only(d.columns))
	}
	var kept []col.Column
	for _, column := range d.columns {
		kept = append(kept, columns[column])
	}
	if distinct > 0 {
		inputs = append([]*exec.Node{exec.Distinct(exec.Union(p.env, kept, inputs[:distinct]...))}, inputs[distinct:]...)
	}
	if len(inputs) == 1 {
		return narrowed{inputs[0], d.columns}, nil
	}
	return narrowed{exec.Union(p.env, kept, inputs...), d.columns}, nil
}
