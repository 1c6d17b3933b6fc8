package schemaless

import (
	"errors"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/node/ingest"
)

// This file rejects the points that lose a value because the database rounds their time. It applies only to
// requests whose unit is finer than the precision. They are checked when all their points are stored, so a
// point that was rejected for another cause replaces nothing.

// roundedPoint identifies a stored point in a rejection.
type roundedPoint struct {
	series   *series
	position int32
	counted  bool
}

// addCut stores the part of its time that the next point has lost. It precedes the point's values, so that
// points of other requests need no space for it.
func (c *chunk) addCut(cut int64) {
	c.values = append(c.values, uint64(cut))
	c.memory.Charge(valueBytes)
}

func (c *chunk) cutOf(p *point) int32 { return int32(c.values[p.values-1]) }

// mayReplace is a quick test for the points of a whole request, which must be grouped by table.
func (c *chunk) mayReplace(points []point) bool {
	for i := 1; i < len(points); i++ {
		a, b := &points[i-1], &points[i]
		if a.tableIndex == b.tableIndex && !ingest.Follows(a.time, c.cutOf(a), b.time, c.cutOf(b)) {
			return true
		}
	}
	return false
}

// logRounded adds stored points to b.rounded.
func (b *Batch) logRounded(points []point) {
	keys := map[*layout][]string{} // copies, because the next chunk recycles the layouts
	for i := range points {
		p := &points[i]
		t := b.chunk.tables[p.tableIndex].series
		if i == 0 || !p.continues(&points[i-1]) {
			if keys[p.layout] == nil {
				b.rounded.Memory.Charge(alloc.Size[string](len(p.layout.keys)))
				keys[p.layout] = slices.Clone(p.layout.keys)
			}
			b.rounded.Begin(t.table, keys[p.layout])
		}
		b.rounded.Add(p.time, b.chunk.cutOf(p), roundedPoint{t, p.position, p.counted})
	}
}

// rejectReplaced counts the replaced points as rejected, and reports the first of them.
func (b *Batch) rejectReplaced() {
	var first ingest.Replacement[roundedPoint]
	var count int64
	for r := range b.rounded.Replaced {
		if r.Item.counted {
			continue
		}
		if count == 0 || r.Item.position < first.Item.position {
			first = r
		}
		count++
	}
	if count == 0 {
		return
	}
	b.rejected.dropList() // a point is replaced only by another of the same request
	b.reject(int(first.Item.position), first.Item.series, errors.New(first.Reason(b.precision)))
	b.rejected.Count += count - 1
	b.stored -= count
}
