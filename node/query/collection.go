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

// With PARTITION BY, SLIMIT picks among the partitions, in the order of their
// keys, and LIMIT counts the rows of each; but with ORDER BY it counts those of
// the whole answer. Rows of a query without aggregates carry the keys of their
// partition behind what is visible, where one of these limits needs them.

// limitsEach reports whether LIMIT is one of each partition.
func limitsEach(q *sql.Select) bool { return len(q.PartitionBy) > 0 && len(q.OrderBy) == 0 }

// partitioned reports whether the rows of a query without aggregates carry keys.
func partitioned(q *sql.Select) bool {
	return len(q.PartitionBy) > 0 && (q.SLimit != nil || q.Limit != nil && limitsEach(q))
}

// partitionLimits drops rows that the limits of partitions leave out, whatever else
// comes: each group does so, and who puts their rows together.
type partitionLimits struct {
	from, keys  int       // where the keys of partitions are
	rows, count sql.Limit // that may be wanted: of each partition, and of partitions
}

// newPartitionLimits is that of a query whose rows have the keys of their partition in
// columns from on.
func newPartitionLimits(q *sql.Select, from int) *partitionLimits {
	c := &partitionLimits{from: from, keys: len(q.PartitionBy), rows: wantedOf(nil), count: wantedOf(q.SLimit)}
	if limitsEach(q) && !q.Distinct {
		c.rows = wantedOf(q.Limit)
	}
	return c
}

// wantedOf is what a limit may want of one group, as the others may have what it
// leaves out.
func wantedOf(l *sql.Limit) sql.Limit {
	const all = 1 << 62
	if l == nil || l.Count > all || l.Offset > all {
		return sql.Limit{Count: all}
	}
	return sql.Limit{Count: l.Count + l.Offset}
}

// limitPartitions adds the keys of q's partitions to the output.
func (k *compiler) limitPartitions(p *rowPlan, q *sql.Select) error {
	c := newPartitionLimits(q, len(p.out))
	p.scope.perRow = false
	for _, e := range q.PartitionBy {
		key, err := k.compile(e)
		if err != nil {
			return err
		}
		p.out = append(p.out, output{operand: key, copied: copyNever})
	}
	if !p.scope.perRow && c.rows.Count < 1<<30 { // a table is in one partition
		p.each = int(c.rows.Count)
	}
	p.partitions, p.limit = c, -1
	if c.rows.Count == 0 || c.count.Count == 0 {
		p.limit = 0
	}
	return nil
}

// thin drops what nobody can want.
func (l *partitionLimits) thin(p *part) { cutPartitions(p, l.from, l.keys, &l.rows, &l.count) }

// finish applies the limits of q to all its rows, and takes the keys of the partitions
// away.
func (l *partitionLimits) finish(q *sql.Select, p *part) {
	rows := q.Limit
	if !limitsEach(q) {
		rows = nil
	}
	cutPartitions(p, l.from, l.keys, rows, q.SLimit)
	p.columns = append(p.columns[:l.from:l.from], p.columns[l.from+l.keys:]...)
}

// cutPartitions orders rows by partition and leaves of each, and of the
// partitions, what the limits say. The keys are in columns [from, from+keys).
func cutPartitions(p *part, from, keys int, rows, partitions *sql.Limit) {
	by := make([]sortKey, keys)
	for i := range by {
		by[i].column = from + i
	}
	sortPart(p, by)
	var starts []int
	for i := range p.rows {
		if i == 0 || p.compareRows(by, i-1, i) != 0 {
			starts = append(starts, i)
		}
	}
	first, last := bounds(partitions, len(starts))
	starts = append(starts, p.rows)
	var kept []int
	for i := first; i < last; i++ {
		lo, hi := bounds(rows, starts[i+1]-starts[i])
		for row := starts[i] + lo; row < starts[i]+hi; row++ {
			kept = append(kept, row)
		}
	}
	if len(kept) < p.rows {
		p.pick(kept)
	}
}
