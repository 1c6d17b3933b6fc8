package mnode

import (
	"testing"
	"time"
)

// The View has the times of earlier masters. One whose clock was ahead of this master's must not
// keep a dead arbitrator from counting as silent, or no database could be created without it.
func TestArbitratorSilenceIgnoresFutureTimes(t *testing.T) {
	began := time.Date(2026, 12, 26, 0, 0, 0, 0, time.UTC)
	now, f := began.Add(time.Minute), Facts{Began: began, Interval: time.Second}
	for _, c := range []struct {
		name          string
		since, needed time.Time
		want          bool
	}{
		{"needed long ago", began, began, true},
		{"needed just now", began, now, false},
		{"needed while the plan was being made", began, now.Add(time.Millisecond), false},
		{"set just now", now, began, false},
		{"set by a clock that was ahead", now.Add(9 * time.Hour), began, true},
		{"needed by a clock that was ahead", began, now.Add(9 * time.Hour), true},
	} {
		if got := f.arbitratorSilent(now, &View{Arbitrator: Arbitrator{EndPoint: "w:6042", Since: c.since}}, c.needed); got != c.want {
			t.Errorf("%s: silent = %v, want %v", c.name, got, c.want)
		}
	}
}
