package scan_test

import (
	"math"
	"testing"

	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

func TestRotation(t *testing.T) {
	for days, want := range map[int]int{1: 1, 30: 1, 31: 2, 210: 7, 211: 7} {
		if got := scan.RotationDays(days); got != want {
			t.Errorf("%d stored days: got a share of %d, want %d", days, got, want)
		}
	}
	for _, c := range []struct {
		stored block.Ranges
		shares int
		firsts []int64 // of the first shares
	}{
		{nil, 1, []int64{math.MinInt64}},
		{block.Ranges{{From: 1, To: 3}, {From: 7, To: 8}}, 3, []int64{3, 2, math.MinInt64}},
		{block.Ranges{{From: 0, To: 29}, {From: 40, To: 43}}, 16, []int64{41, 28, 26}},
		{block.Ranges{{From: 0, To: 31}}, 16, []int64{29}},
	} {
		end := int64(math.MaxInt64)
		for _, want := range c.firsts {
			first, shares := scan.Rotate(c.stored, end)
			if first != want || shares != c.shares {
				t.Errorf("%v before day %d: got day %d and %d shares, want %d and %d", c.stored, end, first, shares, want, c.shares)
			}
			end = first
		}
	}
}
