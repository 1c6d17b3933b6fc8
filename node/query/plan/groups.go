package plan

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
)

// This file decides which groups exist. Rows that match WHERE always form groups. The rules for
// groups without rows are TDengine's. They depend on the client's query alone, and never on the keys
// and aggregates that the planner adds, or on where the aggregates are computed.

// emptyGroups says which groups of an aggregation exist even without rows.
type emptyGroups uint8

const (
	noEmptyGroups emptyGroups = iota
	wholeSource               // the only group of a query without keys
	eachTable                 // the group of each table that the conditions on tags select
)

// emptyGroups applies the rules to q, which calls the given aggregates.
func (q *query) emptyGroups(aggregates []sql.Expr) emptyGroups {
	keys := slices.Concat(q.partitionBy, q.groupBy)
	counts := slices.ContainsFunc(aggregates, isCount)
	listsTables := len(aggregates) == 0 && slices.ContainsFunc(keys, q.src.isTableName) && q.src.perTable(q.where...)
	switch {
	case q.Window != nil:
		return noEmptyGroups
	case counts && len(keys) == 0:
		return wholeSource
	case !q.src.perTable(keys...):
		return noEmptyGroups
	case counts, listsTables:
		return eachTable
	}
	return noEmptyGroups
}

// isCount reports whether e is an aggregate whose result for no rows is 0.
func isCount(e sql.Expr) bool { return isCallOf(e, "count", "hyperloglog") }

// omitsNullRow reports whether q returns no row if all its aggregates are NULL. That is so for FIRST
// and LAST without keys or windows. A NULL from LAST_ROW is a stored value, and keeps the row.
func (q *query) omitsNullRow(aggregates []sql.Expr) bool {
	if q.Window != nil || len(q.partitionBy)+len(q.groupBy) > 0 {
		return false
	}
	has := func(names ...string) bool {
		return slices.ContainsFunc(aggregates, func(e sql.Expr) bool { return isCallOf(e, names...) })
	}
	return has("first", "last") && !has("last_row")
}

// emptyPartitions is like emptyGroups for the partitions that FILL or INTERP fills.
func (q *query) emptyPartitions() emptyGroups {
	if len(q.partitionBy) > 0 {
		return noEmptyGroups
	}
	if q.Interp != nil || q.Window.Fill == sql.FillNullForced || q.Window.Fill == sql.FillValueForced {
		return wholeSource
	}
	return noEmptyGroups
}

// readKeys returns the keys of the given groups, possibly with duplicates, or nil for noEmptyGroups.
// keys includes the implied keys.
func (q *query) readKeys(groups emptyGroups, keys []sql.Expr) (*exec.Node, error) {
	if groups == noEmptyGroups {
		return nil, nil
	}
	if len(keys) == 0 {
		return exec.Values(&exec.Batch{Rows: 1}), nil
	}
	r := request{columns: listOf(q.src.memory, keys), tags: true, distinct: true}
	for _, c := range q.where {
		if groups == eachTable && q.src.perTable(c) {
			r.where = append(r.where, c)
		}
	}
	return q.src.read(r)
}
