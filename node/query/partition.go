package query

import (
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file applies LIMIT and SLIMIT to the rows of a query with PARTITION BY. Each vgroup drops
// only rows that cannot be in the result; the exact limits are applied once all rows are merged.
//
// With PARTITION BY, SLIMIT selects partitions in key order. LIMIT applies to each partition,
// or to the whole result if there is an ORDER BY. If such a limit needs them, the rows of a
// non-aggregate query carry their partition keys in hidden columns after the selected ones.
//
// For example, PARTITION BY city SLIMIT 2 LIMIT 3 OFFSET 1 returns rows 2 to 4 of each of the first
// two cities. Each vgroup keeps 3+1 rows of its own first two cities (prune). The coordinator, the
// host that merges the rows, then picks the two cities and skips the offset (finish). Both steps
// modify the caller's batch of rows, a route.Part, in place.

// limitsPerPartition reports whether LIMIT applies to each partition.
func limitsPerPartition(q *sql.Select) bool { return len(q.PartitionBy) > 0 && len(q.OrderBy) == 0 }

// hasPartitionColumns reports whether the rows of a non-aggregate query carry partition keys.
func hasPartitionColumns(q *sql.Select) bool {
	return len(q.PartitionBy) > 0 && (q.SLimit != nil || q.Limit != nil && limitsPerPartition(q))
}

// partitionLimits drops rows that LIMIT and SLIMIT exclude regardless of later rows. Both the
// vgroups and the coordinator use it.
type partitionLimits struct {
	firstKey      int       // index of the first partition key column
	numKeys       int       // number of partition key columns
	maxRows       sql.Limit // rows to keep in each partition, from LIMIT
	maxPartitions sql.Limit // partitions to keep, from SLIMIT
}

// newPartitionLimits returns the limits of q for rows whose keys start at column firstKey.
func newPartitionLimits(q *sql.Select, firstKey int) *partitionLimits {
	l := &partitionLimits{firstKey: firstKey, numKeys: len(q.PartitionBy), maxRows: pushdownLimit(nil), maxPartitions: pushdownLimit(q.SLimit)}
	if limitsPerPartition(q) && !q.Distinct { // duplicates must not count towards LIMIT
		l.maxRows = pushdownLimit(q.Limit)
	}
	return l
}

// pushdownLimit returns the limit to push down to a vgroup: count plus offset, because the rows
// that the offset skips may be in any vgroup.
func pushdownLimit(l *sql.Limit) sql.Limit {
	const all = 1 << 62 // stands for no limit; the sum below cannot overflow
	if l == nil || l.Count > all || l.Offset > all {
		return sql.Limit{Count: all}
	}
	return sql.Limit{Count: l.Count + l.Offset}
}

// limitPartitions appends q's partition keys to the output of p as hidden columns, and replaces p's
// overall row limit with limits for each partition.
func (pl *planner) limitPartitions(p *rowPlan, q *sql.Select) error {
	l := newPartitionLimits(q, len(p.out))
	outputsPerRow := p.scope.perRow
	p.scope.perRow = false // Compile sets it if a key varies between the rows of a table
	for _, e := range q.PartitionBy {
		key, err := pl.Compile(e)
		if err != nil {
			return err
		}
		p.out = append(p.out, output{Operand: key, copyFrom: copyNever})
	}
	// If no key varies between the rows of a table, each table lies in one partition, so its scan can
	// stop at the row limit. A limit of 2^30 or more is treated as none.
	if !p.scope.perRow && l.maxRows.Count < 1<<30 {
		p.perTableLimit = int(l.maxRows.Count)
	}
	p.scope.perRow = p.scope.perRow || outputsPerRow // checkTags needs both
	p.partitions, p.limit = l, -1                    // -1 means no overall limit
	if l.maxRows.Count == 0 || l.maxPartitions.Count == 0 {
		p.limit = 0
	}
	return nil
}

// prune drops the rows that cannot be in the final result.
func (l *partitionLimits) prune(p *route.Part) {
	applyPartitionLimits(p, l.firstKey, l.numKeys, &l.maxRows, &l.maxPartitions)
}

// finish applies the limits of q to the complete result and removes the partition keys.
func (l *partitionLimits) finish(q *sql.Select, p *route.Part) {
	rowLimit := q.Limit
	if !limitsPerPartition(q) {
		rowLimit = nil
	}
	applyPartitionLimits(p, l.firstKey, l.numKeys, rowLimit, q.SLimit)
	p.Columns = append(p.Columns[:l.firstKey:l.firstKey], p.Columns[l.firstKey+l.numKeys:]...)
}

// applyPartitionLimits sorts p by the partition keys in the numKeys columns that start at firstKey.
// It keeps the partitions that partitionLimit selects, and in each the rows that rowLimit selects.
// A nil limit keeps all.
func applyPartitionLimits(p *route.Part, firstKey, numKeys int, rowLimit, partitionLimit *sql.Limit) {
	by := make([]sortKey, numKeys)
	for i := range by {
		by[i].column = firstKey + i
	}
	sortPart(p, by)
	var starts []int // first row of each partition
	for i := range p.Rows {
		if i == 0 || compareRows(p, by, i-1, i) != 0 {
			starts = append(starts, i)
		}
	}
	first, last := bounds(partitionLimit, len(starts))
	starts = append(starts, p.Rows)
	var kept []int
	for i := first; i < last; i++ {
		lo, hi := bounds(rowLimit, starts[i+1]-starts[i])
		for row := starts[i] + lo; row < starts[i]+hi; row++ {
			kept = append(kept, row)
		}
	}
	if len(kept) < p.Rows {
		p.Pick(kept)
	}
}
