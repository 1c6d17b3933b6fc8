package query

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file implements ORDER BY, DISTINCT and LIMIT on rows that are in memory, in a route.Part.
// The functions modify the Part, which the caller must own and must have reserved memory for.

// sortKey is one item of ORDER BY. column is an index into Part.Columns.
type sortKey struct {
	column int
	order  sql.Order
}

// sortPart sorts the rows of r. The sort is stable.
func sortPart(r *route.Part, keys []sortKey) {
	order := make([]int, r.Rows)
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return compareRows(r, keys, a, b) })
	r.Pick(order)
}

// compareRows compares rows a and b by keys.
func compareRows(p *route.Part, keys []sortKey, a, b int) int {
	for _, k := range keys {
		v := &p.Columns[k.column]
		if c := compareOrdered(v.Value(a), v.Value(b), k.order); c != 0 {
			return c
		}
	}
	return 0
}

// compareOrdered compares for ORDER BY. Without NULLS FIRST or LAST a NULL
// counts as the smallest value.
func compareOrdered(a, b sql.Value, o sql.Order) int {
	if a.IsNull() || b.IsNull() {
		if a.IsNull() && b.IsNull() {
			return 0
		}
		first := o.Nulls == sql.NullsFirst || (o.Nulls == sql.NullsDefault && !o.Desc)
		if a.IsNull() == first {
			return -1
		}
		return 1
	}
	c := expr.Compare(a, b)
	if o.Desc {
		return -c
	}
	return c
}

// distinct removes duplicate rows, keeping the first of each.
func distinct(p *route.Part) { distinctFrom(p, make(map[string]bool, p.Rows)) }

// distinctFrom removes the rows that are in seen or are duplicates, and adds the rest to seen.
// It returns the approximate number of bytes by which seen has grown.
func distinctFrom(p *route.Part, seen map[string]bool) (added int64) {
	const entry = 48 // bytes per map entry, excluding the key
	var kept []int
	for i, row := range p.AllRows() {
		if key := keyOf(row); !seen[key] {
			seen[key] = true
			added += int64(len(key)) + entry
			kept = append(kept, i)
		}
	}
	if len(kept) < p.Rows {
		p.Pick(kept)
	}
	return added
}

// keyOf encodes values as a map key. Different values have different keys.
func keyOf(values []sql.Value) string {
	var b []byte
	for _, v := range values {
		if v.Type == sql.TypeJSON {
			v = expr.CanonicalJSON(v)
		}
		b = append(b, byte(v.Type))
		b = binary.LittleEndian.AppendUint64(b, uint64(v.Int))
		b = binary.LittleEndian.AppendUint64(b, math.Float64bits(v.Float))
		b = binary.AppendUvarint(b, uint64(len(v.Text)))
		b = append(b, v.Text...)
	}
	return string(b)
}

// limitPart keeps the rows that LIMIT and OFFSET select. A nil l keeps all rows.
func limitPart(p *route.Part, l *sql.Limit) {
	from, to := bounds(l, p.Rows)
	if from > 0 || to < p.Rows {
		sliceRows(p, from, to)
	}
}

// bounds returns the range of n rows that l selects.
func bounds(l *sql.Limit, n int) (from, to int) {
	if l == nil {
		return 0, n
	}
	from = int(min(l.Offset, uint64(n)))
	return from, from + int(min(l.Count, uint64(n-from)))
}

// sliceRows keeps rows [from, to).
func sliceRows(r *route.Part, from, to int) {
	for i := range r.Columns {
		cut := sql.Values{Column: r.Columns[i].Column}
		cut.Append(&r.Columns[i], from, to)
		r.Columns[i] = cut
	}
	r.Rows = to - from
}
