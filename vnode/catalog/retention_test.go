package catalog

import (
	"math"
	"testing"

	"github.com/tarbitrator/tarbitrator/vnode/block"
)

func TestDays(t *testing.T) {
	const day = 24 * 3600 * 1000
	var r Retention
	for ts, want := range map[int64]int64{-day - 1: -2, -day: -1, -1: -1, 0: 0, day - 1: 0, day: 1} {
		if got := r.DayOf(ts); got != want || r.Days(got, got) != (block.Range{From: want * day, To: (want + 1) * day}) {
			t.Errorf("%d is on day %d, which is %v; want day %d", ts, got, r.Days(got, got), want)
		}
	}
	first, last := r.DayOf(math.MinInt64), r.DayOf(math.MaxInt64)
	if all, whole := r.Days(first, last), r.Days(first+1, last-1); all != (block.Range{}).OrAllTime() || whole.From%day != 0 || whole.To%day != 0 {
		t.Errorf("all days are %v, and the whole ones %v", all, whole)
	}
}

func TestGraceEnds(t *testing.T) {
	running, none := Expiry{Keep: 1, KeepOnDisk: 2, GraceEnd: 5}, Expiry{Keep: 1, KeepOnDisk: 1}
	if running.GraceEnds(4, false) || !running.GraceEnds(5, false) || !running.GraceEnds(4, true) || none.GraceEnds(5, true) {
		t.Error("a running grace period must end at GraceEnd or on a low disk, and only then")
	}
}
