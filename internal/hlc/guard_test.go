package hlc

import (
	"testing"
	"time"
)

func TestGuard(t *testing.T) {
	const start, year = 50 * 365 * 24 * time.Hour, 365 * 24 * time.Hour
	var g Guard
	for _, step := range []struct {
		name   string
		now    time.Duration
		others []time.Duration
		excess time.Duration
	}{
		{"the first reading is trusted", 0, nil, 0},
		{"an unconfirmed jump", year, nil, year},
		{"a second clock disagrees", year, []time.Duration{0}, year},
		{"the clock is corrected", 0, nil, 0},
		{"the clock is behind", -year, nil, 0},
		{"its correction is no jump", 0, nil, 0},
		{"the largest jump without confirmation", MaxJump, nil, 0},
		{"one more second", 2*MaxJump + time.Second, nil, MaxJump + time.Second},
		{"a second clock agrees", year, []time.Duration{0, year + time.Minute}, 0},
		{"the confirmation lasts", year, nil, 0},
		{"two clocks go back", 0, []time.Duration{0}, 0},
		{"which lowers the trusted time", year, nil, year},
	} {
		var others []Reading
		for _, o := range step.others {
			others = append(others, Reading{start + o, start + o})
		}
		g = g.Step(start+step.now, others)
		if got := g.Excess(start + step.now); got != step.excess {
			t.Errorf("%s: excess %v, want %v", step.name, got, step.excess)
		}
	}
}
