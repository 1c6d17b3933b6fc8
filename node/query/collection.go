package query

import (
	"context"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/memory"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file handles non-aggregate queries whose rows the coordinator must buffer before it can
// return any. It has three parts: collection, which buffers and sorts the rows; bufferedPages,
// which serves a finished result in pages; and the limits of PARTITION BY, which the vgroups also
// apply. Each value belongs to one statement and has no lock.

// collection buffers the rows of a query that cannot be streamed because it sorts,
// deduplicates or limits by partition. Hidden sort key columns follow the selected columns.
type collection struct {
	query      *sql.Select
	memory     memory.Reservation // released with the share
	all        *route.Part
	partitions *partitionLimits // nil if there are no per-partition limits
	pruneAt    int              // row count above which the partition limits are applied again
	seen       map[string]bool  // keys of the rows so far, for DISTINCT
	seenBytes  int64            // size of seen in bytes
}

// newCollection returns a collection for pages with the columns of layout.
func newCollection(q *sql.Select, layout *route.Part, from *memory.Share) (*collection, error) {
	c := &collection{query: q, memory: memory.Reservation{Share: from}}
	if hasPartitionColumns(q) {
		keys := len(layout.Columns) - layout.SortKeys - len(q.PartitionBy)
		if keys < 0 {
			return nil, route.ErrBadResponse
		}
		c.partitions = newPartitionLimits(q, keys)
	}
	return c, nil
}

// add appends a page, drops rows that the limits exclude, and reserves memory for the rest.
func (c *collection) add(ctx context.Context, p *route.Part) error {
	if c.query.Distinct {
		c.removeDuplicates(p)
	}
	if c.all == nil {
		c.all = p
	} else {
		for i := range c.all.Columns {
			c.all.Columns[i].Append(&p.Columns[i], 0, p.Rows)
		}
		c.all.Rows += p.Rows
	}
	if c.partitions != nil {
		if c.all.Rows > c.pruneAt {
			c.partitions.prune(c.all)
			c.pruneAt = 2*c.all.Rows + vnode.BatchRows
		}
	} else if limit := pushdownRowLimit(c.query); limit >= 0 && c.all.SortKeys > 0 && c.all.Rows/2 > limit {
		c.sort()
		sliceRows(c.all, 0, limit)
	}
	// The factor covers spare slice capacity and sorting, which copies one column at a time.
	return c.memory.Need(ctx, int64(2*c.all.Bytes()+16*c.all.Rows)+c.seenBytes)
}

// removeDuplicates removes duplicate rows from p, including duplicates of rows on earlier pages.
func (c *collection) removeDuplicates(p *route.Part) {
	if c.seen == nil {
		c.seen = map[string]bool{}
	}
	c.seenBytes += distinctFrom(p, c.seen)
}

// sort orders the rows by the hidden key columns.
func (c *collection) sort() {
	keys := make([]sortKey, c.all.SortKeys)
	for i := range keys {
		keys[i] = sortKey{column: len(c.all.Columns) - len(keys) + i, order: c.query.OrderBy[i]}
	}
	sortPart(c.all, keys)
}

// finish sorts the rows, applies the limits and returns them without hidden columns.
func (c *collection) finish() *route.Part {
	if c.partitions != nil {
		c.partitions.finish(c.query, c.all)
	}
	if c.all.SortKeys > 0 {
		c.sort()
		c.all.Columns = c.all.Columns[:len(c.all.Columns)-c.all.SortKeys]
	}
	if c.query.Distinct && (c.partitions != nil || c.all.SortKeys > 0) { // rows may have differed only in hidden columns
		distinct(c.all)
	}
	if !limitsPerPartition(c.query) {
		limitPart(c.all, c.query.Limit)
	}
	return c.all
}

// bufferedPages serves a fully materialized result in pages, so that the memory budget can observe
// whether the client is making progress.
type bufferedPages struct {
	all *route.Part
	at  int
}

func (b *bufferedPages) next(context.Context) (*route.Part, error) {
	if b.at == b.all.Rows {
		return nil, nil
	}
	to := min(b.all.Rows, b.at+max(1, pageBytes*b.all.Rows/max(1, b.all.Bytes())))
	p := b.all.EmptyClone()
	p.Rows = to - b.at
	for i := range p.Columns {
		p.Columns[i].Append(&b.all.Columns[i], b.at, to)
	}
	b.at = to
	return p, nil
}

// paged splits r into pages if it is larger than pageBytes.
func (r *Result) paged(ctx context.Context) *Result {
	all := &route.Part{Columns: r.Columns, Rows: r.Rows}
	if all.Bytes() <= pageBytes {
		return r
	}
	b := &bufferedPages{all: all}
	first, _ := b.next(ctx) // bufferedPages.next never fails
	r.Columns, r.Rows, r.rest = first.Columns, first.Rows, b
	return r
}

// With PARTITION BY, SLIMIT selects partitions in key order. LIMIT applies to each partition,
// or to the whole result if there is an ORDER BY. If such a limit needs them, the rows of a
// non-aggregate query carry their partition keys in hidden columns after the selected ones.

// limitsPerPartition reports whether LIMIT applies to each partition.
func limitsPerPartition(q *sql.Select) bool { return len(q.PartitionBy) > 0 && len(q.OrderBy) == 0 }

// hasPartitionColumns reports whether the rows of a non-aggregate query carry partition keys.
func hasPartitionColumns(q *sql.Select) bool {
	return len(q.PartitionBy) > 0 && (q.SLimit != nil || q.Limit != nil && limitsPerPartition(q))
}

// partitionLimits drops rows that LIMIT and SLIMIT exclude regardless of later rows. Both the
// vgroups and the coordinator use it.
type partitionLimits struct {
	from, keys  int       // index and number of the partition key columns
	rows, count sql.Limit // upper bounds on rows per partition and on partitions
}

// newPartitionLimits returns the limits of q for rows whose partition keys start at column from.
func newPartitionLimits(q *sql.Select, from int) *partitionLimits {
	c := &partitionLimits{from: from, keys: len(q.PartitionBy), rows: pushdownLimit(nil), count: pushdownLimit(q.SLimit)}
	if limitsPerPartition(q) && !q.Distinct {
		c.rows = pushdownLimit(q.Limit)
	}
	return c
}

// pushdownLimit returns the limit to push down to a vgroup: count plus offset, because the rows
// that the offset skips may be in any vgroup.
func pushdownLimit(l *sql.Limit) sql.Limit {
	const all = 1 << 62
	if l == nil || l.Count > all || l.Offset > all {
		return sql.Limit{Count: all}
	}
	return sql.Limit{Count: l.Count + l.Offset}
}

// limitPartitions adds the keys of q's partitions to the output.
func (k *planner) limitPartitions(p *rowPlan, q *sql.Select) error {
	c := newPartitionLimits(q, len(p.out))
	p.scope.perRow = false
	for _, e := range q.PartitionBy {
		key, err := k.Compile(e)
		if err != nil {
			return err
		}
		p.out = append(p.out, output{Operand: key, copyFrom: copyNever})
	}
	if !p.scope.perRow && c.rows.Count < 1<<30 { // each table belongs to a single partition
		p.perTableLimit = int(c.rows.Count)
	}
	p.partitions, p.limit = c, -1
	if c.rows.Count == 0 || c.count.Count == 0 {
		p.limit = 0
	}
	return nil
}

// prune drops the rows that cannot be in the final result.
func (l *partitionLimits) prune(p *route.Part) {
	applyPartitionLimits(p, l.from, l.keys, &l.rows, &l.count)
}

// finish applies the limits of q to the complete result and removes the partition keys.
func (l *partitionLimits) finish(q *sql.Select, p *route.Part) {
	rows := q.Limit
	if !limitsPerPartition(q) {
		rows = nil
	}
	applyPartitionLimits(p, l.from, l.keys, rows, q.SLimit)
	p.Columns = append(p.Columns[:l.from:l.from], p.Columns[l.from+l.keys:]...)
}

// applyPartitionLimits sorts p by partition, then applies the limit partitions to the partitions and
// the limit rows within each. The keys are in columns [from, from+keys).
func applyPartitionLimits(p *route.Part, from, keys int, rows, partitions *sql.Limit) {
	by := make([]sortKey, keys)
	for i := range by {
		by[i].column = from + i
	}
	sortPart(p, by)
	var starts []int
	for i := range p.Rows {
		if i == 0 || compareRows(p, by, i-1, i) != 0 {
			starts = append(starts, i)
		}
	}
	first, last := bounds(partitions, len(starts))
	starts = append(starts, p.Rows)
	var kept []int
	for i := first; i < last; i++ {
		lo, hi := bounds(rows, starts[i+1]-starts[i])
		for row := starts[i] + lo; row < starts[i]+hi; row++ {
			kept = append(kept, row)
		}
	}
	if len(kept) < p.Rows {
		p.Pick(kept)
	}
}
