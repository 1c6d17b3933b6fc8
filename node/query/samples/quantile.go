package samples

import (
	"math"
	"slices"

	"github.com/prometheus/prometheus/promql"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// quantile computes quantile_over_time in linear time. Prometheus's function sorts each window, although
// it needs only two of the values.
type quantile struct {
	fraction float64 // from 0 to 1
	memory   *alloc.Allocator
	values   []float64 // a buffer
}

// of returns the quantile of a window, which is not empty. ok is false if the window has a NaN or a negative zero.
// Such a value sorts as equal to others with different bits, so the result depends on the sorting algorithm.
func (q *quantile) of(window []promql.FPoint) (value float64, ok bool) {
	q.values = alloc.Grow(q.memory, q.values[:0], len(window))
	values := q.values[:len(window)]
	for i, p := range window {
		isNegativeZero := p.F == 0 && math.Signbit(p.F)
		if isNegativeZero || math.IsNaN(p.F) {
			return 0, false
		}
		values[i] = p.F
	}

	rank := q.fraction * float64(len(values)-1)
	lower := int(rank)
	expr.SelectRank(values, lower, func() bool { return false })

	// The arithmetic is written as in Prometheus, so that it rounds in the same way.
	weight := rank - math.Floor(rank)
	if weight == 0 {
		return values[lower], true
	}
	upper := slices.Min(values[min(lower+1, len(values)-1):])
	if upper == values[lower] {
		return upper, true
	}
	return values[lower]*(1-weight) + upper*weight, true
}
