package query

import (
	"context"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/memory"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// collection is rows that can't be given to the client before all are there: they are
// to be sorted, or to lose their repetitions. Behind the columns that the client wants
// stand those to sort by.
type collection struct {
	query      *sql.Select
	memory     memory.Account // given back with the share
	all        *part
	partitions *partitionLimits // nil: no limit counts by partition
	next       int              // rows at which it has something to drop
	seen       map[string]bool  // rows, if they are to be distinct
	names      int64            // bytes of those
}

// newCollection is for pages of this shape.
func newCollection(q *sql.Select, shape *part, from *memory.Share) (*collection, error) {
	c := &collection{query: q, memory: memory.Account{Share: from}}
	if partitioned(q) {
		keys := len(shape.columns) - shape.keys - len(q.PartitionBy)
		if keys < 0 {
			return nil, errPart
		}
		c.partitions = newPartitionLimits(q, keys)
	}
	return c, nil
}

// add takes the rows of a page.
func (c *collection) add(ctx context.Context, p *part) error {
	if c.query.Distinct {
		c.unseen(p)
	}
	if c.all == nil {
		c.all = p
	} else {
		for i := range c.all.columns {
			c.all.columns[i].Append(&p.columns[i], 0, p.rows)
		}
		c.all.rows += p.rows
	}
	if c.partitions != nil {
		if c.all.rows > c.next {
			c.partitions.thin(c.all)
			c.next = 2*c.all.rows + vnode.BatchRows
		}
	} else if most := wantedRows(c.query); most >= 0 && c.all.keys > 0 && c.all.rows/2 > most {
		c.sort()
		cutPart(c.all, 0, most)
	}
	// Sorting copies a column at a time; slices have room to grow.
	return c.memory.Need(ctx, int64(2*c.all.bytes()+16*c.all.rows)+c.names)
}

// unseen removes the rows of a page that came before.
func (c *collection) unseen(p *part) {
	if c.seen == nil {
		c.seen = map[string]bool{}
	}
	c.names += distinctFrom(p, c.seen)
}

// sort orders the rows by the columns at the end.
func (c *collection) sort() {
	keys := make([]sortKey, c.all.keys)
	for i := range keys {
		keys[i] = sortKey{column: len(c.all.columns) - len(keys) + i, order: c.query.OrderBy[i]}
	}
	sortPart(c.all, keys)
}

// finish is the rows as the client gets them.
func (c *collection) finish() *part {
	if c.partitions != nil {
		c.partitions.finish(c.query, c.all)
	}
	if c.all.keys > 0 {
		c.sort()
		c.all.columns = c.all.columns[:len(c.all.columns)-c.all.keys]
	}
	if c.query.Distinct && (c.partitions != nil || c.all.keys > 0) { // some differed by their keys only
		distinct(c.all)
	}
	if !limitsEach(c.query) {
		limitPart(c.all, c.query.Limit)
	}
	return c.all
}

// buffered is rows that are all there. They are given in pages all the same, so that it can
// be seen whether somebody reads them.
type buffered struct {
	all *part
	at  int
}

func (b *buffered) next(context.Context) (*part, error) {
	if b.at == b.all.rows {
		return nil, nil
	}
	to := min(b.all.rows, b.at+max(1, pageBytes*b.all.rows/max(1, b.all.bytes())))
	p := b.all.shape()
	p.rows = to - b.at
	for i := range p.columns {
		p.columns[i].Append(&b.all.columns[i], b.at, to)
	}
	b.at = to
	return p, nil
}

// paged is a result of which a handler sees a page at a time.
func (r *Result) paged(ctx context.Context) *Result {
	all := &part{columns: r.Columns, rows: r.Rows}
	if all.bytes() <= pageBytes {
		return r
	}
	b := &buffered{all: all}
	first, _ := b.next(ctx) // it can't fail
	r.Columns, r.Rows, r.rest = first.columns, first.rows, b
	return r
}
