package query

import (
	"context"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/memory"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file buffers the rows of a non-aggregate query that cannot return any row until it has read
// them all. It runs on the coordinator, the host that received the statement. A collection belongs
// to one goroutine, and reserves memory for its rows after every page. A page is one batch of rows
// from a vgroup. Both a page and the buffer are a route.Part, which stores rows by column:
//
//	selected columns | PARTITION BY keys, if a limit needs them | ORDER BY keys
//
// The keys are hidden columns, which finish removes. The limits are LIMIT, on rows, and SLIMIT, on
// partitions. To save memory, add drops rows early, but only those that cannot be in the result
// whatever later pages contain.

// collection buffers the rows of a query that cannot be streamed because it sorts,
// deduplicates or limits by partition.
type collection struct {
	query      *sql.Select
	memory     memory.Reservation // released when the statement releases its memory
	all        *route.Part        // the rows so far; nil before the first page
	partitions *partitionLimits   // nil if there are no per-partition limits
	pruneAt    int                // row count above which the partition limits are applied again
	seen       map[string]bool    // keys of the rows so far, for DISTINCT
	seenBytes  int64              // size of seen in bytes
}

// newCollection returns a collection for pages with the columns of layout.
func newCollection(q *sql.Select, layout *route.Part, from *memory.Share) (*collection, error) {
	c := &collection{query: q, memory: memory.Reservation{Share: from}}
	if hasPartitionColumns(q) {
		keys := len(layout.Columns) - layout.SortKeys - len(q.PartitionBy) // index of the first partition key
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
			c.pruneAt = 2*c.all.Rows + scan.BatchRows // pruning sorts, so wait until the rows have doubled
		}
	} else if limit := pushdownRowLimit(c.query); limit >= 0 && c.all.SortKeys > 0 && c.all.Rows/2 > limit {
		c.sort()
		// Only the first rows can be in the result. Waiting for twice the limit amortizes the sort.
		sliceRows(c.all, 0, limit)
	}
	// The values count twice, to cover spare slice capacity and sorting, which copies one column at
	// a time. The 16 bytes per row leave space for two lists of row indexes, to sort and to prune.
	return c.memory.GrowTo(ctx, int64(2*c.all.Bytes()+16*c.all.Rows)+c.seenBytes)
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

// finish sorts the rows, applies the limits and returns them without hidden columns. Call it once,
// after at least one add.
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
