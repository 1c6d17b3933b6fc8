package samples

import (
	"math"

	"github.com/prometheus/prometheus/promql"
)

// change computes rate, increase and delta. Prometheus's function searches each window for resets, also
// the part that it has searched before. The order of the operations is Prometheus's, so that they round alike.
type change struct {
	isCounter   bool
	rangeMillis int64
	divisor     float64 // the range in seconds for rate, otherwise zero

	// The current series:
	searched  int64 // the time up to which resets are known
	lastReset int64 // the time of the latest sample that is less than the one before it
}

func (c *change) begin() { c.searched, c.lastReset = math.MinInt64, math.MinInt64 }

// of returns the result for a window of two or more samples. The windows of a series must ascend.
func (c *change) of(window []promql.FPoint, end int64) float64 {
	oldest, newest := window[0], window[len(window)-1]
	amount := newest.F - oldest.F
	if c.isCounter && c.hasReset(window) {
		for i, p := range window[1:] {
			if p.F < window[i].F {
				amount += window[i].F
			}
		}
	}

	// The amount is extended to each end of the window, or by half a gap if the series begins or ends within it.
	covered := seconds(newest.T - oldest.T)
	gap := covered / float64(len(window)-1)
	extension := func(millis int64) float64 {
		if distance := seconds(millis); distance < gap*1.1 {
			return distance
		}
		return gap / 2
	}
	before, after := extension(oldest.T-(end-c.rangeMillis)), extension(end-newest.T)
	if c.isCounter && amount > 0 && oldest.F >= 0 { // a counter was never negative
		if sinceZero := float64(covered * (oldest.F / amount)); sinceZero < before {
			before = sinceZero
		}
	}
	scale := (covered + before + after) / covered
	if c.divisor != 0 {
		scale /= c.divisor
	}
	return amount * scale
}

func seconds(millis int64) float64 { return float64(millis) / 1000 }

func (c *change) hasReset(window []promql.FPoint) bool {
	for i := len(window) - 1; i > 0 && window[i].T > c.searched; i-- {
		if window[i].F < window[i-1].F {
			c.lastReset = window[i].T
			break
		}
	}
	c.searched = window[len(window)-1].T
	return c.lastReset > window[0].T
}
