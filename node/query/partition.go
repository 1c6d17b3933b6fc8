package query

import "github.com/tarbitrator/tarbitrator/internal/sql"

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
