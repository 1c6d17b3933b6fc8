package plan

import (
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// This file plans aggregates across tables, such as SUM(HELD_TOTAL(kw, 2d)). It stacks two aggregations with the same
// windows. The inner one computes the held functions for each table. The outer one combines the tables of a partition.

// combinesTables reports whether e is an aggregate of the results that held functions have for each table.
func combinesTables(e sql.Expr) bool {
	return isCallOf(e, "sum", "avg", "min", "max", "count") && contains(isHeld, e.(*sql.Call).Args...)
}

// acrossTables is like overRows, for aggregates of which at least one combines tables.
func (p *planner) acrossTables(q *query, keys, values *exprList, names []sql.Expr) (stage, *exec.Aggregation, error) {
	if hasHeldState(q.Window) {
		return stage{}, nil, sql.UnsupportedUse("an aggregate across tables with STATE_WINDOW",
			"each table has its own windows. Write PARTITION BY tbname, "+
				"or for the total of each state PARTITION BY "+sql.Brief(q.windowInputs[0]))
	}
	inner, tags, err := p.innerCalls(q, values.exprs)
	if err != nil {
		return stage{}, nil, err
	}
	names = q.addImpliedKeys(keys, names)
	selectsTable := len(values.exprs) == 1 && isCallOf(values.exprs[0], "min", "max")
	for _, e := range names {
		if !selectsTable || !q.src.perTable(e) {
			return stage{}, nil, notGrouped(e)
		}
	}

	// With the table's name as the first key, a leader returns its tables in their stored order.
	tableKeys := listOf(p.env.Memory, q.src.tableIdentity(), keys.exprs, tags, names)
	tables, perTable, err := p.overRows(q, tableKeys, inner, nil, nil)
	if err != nil {
		return stage{}, nil, err
	}

	var bound []*expr.Aggregate
	for _, e := range values.exprs {
		a, err := p.env.BindAggregate(e.(*sql.Call), tables.scope)
		if err != nil {
			return stage{}, nil, err
		}
		bound = append(bound, a)
	}
	for _, e := range names { // the tags of the table that MIN or MAX has picked
		values.add(e)
		bound = append(bound, bound[0].Companion(e, q.src.fieldOf(e).Column))
	}

	inputs := listOf(p.env.Memory)
	a := aggregationOver(inputs, keys.exprs, windowColumns[0], bound)
	a.Grid = perTable.Grid
	if q.emptyGroups(values.exprs) == wholeSource {
		if a.Required, err = q.readKeys(wholeSource, keys.exprs); err != nil {
			return stage{}, nil, err
		}
	}
	if tables, err = p.project(tables, inputs); err != nil {
		return stage{}, nil, err
	}
	return p.aggregated(tables.Node, a, keys, values), a, nil
}

// innerCalls checks that all aggregates combine tables. It returns the held functions within them, and the tags beside those.
func (p *planner) innerCalls(q *query, aggregates []sql.Expr) (inner *exprList, tags []sql.Expr, err error) {
	inner = listOf(p.env.Memory)
	for _, e := range aggregates {
		c := e.(*sql.Call)
		if !combinesTables(c) {
			return nil, nil, sql.UnsupportedUse(strings.ToUpper(c.Name)+" beside an aggregate across tables",
				"each aggregate must then be SUM, AVG, MIN, MAX or COUNT of a held function or INCREASE; select "+
					sql.Brief(c)+" in a query of its own")
		}

		found, names := dissect(p.env, c.Args, expr.KindAggregate, listOf(p.env.Memory))
		if slices.ContainsFunc(found.exprs, func(e sql.Expr) bool { return !isHeld(e) }) {
			return nil, nil, nested(c)
		}
		for _, name := range names.exprs {
			if q.src.table != nil && !q.src.perTable(name) {
				return nil, nil, sql.UnsupportedUse("the column "+sql.Brief(name)+" in "+sql.Brief(c),
					"an aggregate across tables takes held functions, INCREASE and tags; move the column into the inner function")
			}
		}
		inner.addAll(found.exprs)
		tags = append(tags, names.exprs...)
	}
	return inner, tags, p.env.Err()
}

// tableIdentity returns the keys that make each stored table a partition.
func (s *source) tableIdentity() (keys []sql.Expr) {
	if s.table == nil { // overTime refuses such a source
		return nil
	}
	for i := range s.fields {
		f := &s.fields[i]
		if f.Kind == exec.FieldDatabaseName || f.Kind == exec.FieldTableName && s.table.Super {
			keys = append(keys, f.expr())
		}
	}
	return keys
}

// identityAmong returns the indexes of the keys that are the name of a table or of its database.
func (s *source) identityAmong(keys []sql.Expr) (indexes []int) {
	for i, key := range keys {
		if s.isTableName(key) || s.isDatabaseName(key) {
			indexes = append(indexes, i)
		}
	}
	return indexes
}
