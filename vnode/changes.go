package vnode

import (
	"cmp"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
)

// changes says where rows were written since a Shipper's last pass, by table. It is kept in
// memory only, and is nil while nobody ships.
type changes map[objectID]*changed

// changed covers some rows of a table, and may cover more.
type changed struct {
	spans  []Range   // in order, and apart
	oldest hlc.Stamp // none of the rows has a smaller stamp
	erased bool      // the table has erasures to be shipped
}

// maxSpans bounds the memory of a change. With a single span one late row would have a pass
// read the whole table.
const maxSpans = 4

// note adds rows with at least this stamp.
func (c changes) note(table objectID, span Range, stamp hlc.Stamp) {
	if c == nil {
		return
	}
	x := c[table]
	if x == nil {
		x = &changed{oldest: stamp}
		c[table] = x
	}
	x.oldest = min(x.oldest, stamp)
	at, _ := slices.BinarySearchFunc(x.spans, span, func(a, b Range) int { return cmp.Compare(a.From, b.From) })
	x.spans = slices.Insert(x.spans, at, span)
	for len(x.spans) > 1 {
		nearest := 0
		for i := range len(x.spans) - 1 {
			if x.gap(i) < x.gap(nearest) {
				nearest = i
			}
		}
		if len(x.spans) <= maxSpans && x.gap(nearest) > 0 {
			return
		}
		x.spans[nearest].To = max(x.spans[nearest].To, x.spans[nearest+1].To)
		x.spans = slices.Delete(x.spans, nearest+1, nearest+2)
	}
}

// noteErasure says that a table has a new erasure.
func (c changes) noteErasure(table objectID) {
	if c == nil {
		return
	}
	if c[table] == nil {
		c[table] = &changed{oldest: math.MaxUint64}
	}
	c[table].erased = true
}

// gap is the time between a span and the next; zero if they touch or overlap.
func (x *changed) gap(i int) uint64 {
	end := x.spans[i].To
	return uint64(max(x.spans[i+1].From, end)) - uint64(end)
}
