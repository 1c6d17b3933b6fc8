package disk

import (
	"math"
	"testing"
	"time"
)

func TestUsageTrend(t *testing.T) {
	var trend Trend
	now, used := time.Unix(0, 0), int64(1e12)
	for _, c := range []struct {
		name                      string
		minutes                   int
		bytesPerSecond, leftBytes int64
		days                      float64
		ok                        bool
	}{
		{"too early", 29, 1, 86400, 0, false},
		{"growing", 1, 1, 86400, 1, true},
		{"already full", 1, 1, -5, 0, true},
		{"old samples expire", 360, 4, 86400, 0.25, true},
		{"constant", 360, 0, 86400, 0, false},
		{"shrinking", 10, -1, 86400, 0, false},
	} {
		for range 60 * c.minutes {
			trend.Record(now, used)
			now, used = now.Add(time.Second), used+c.bytesPerSecond
		}
		if days, ok := trend.DaysToFill(c.leftBytes); ok != c.ok || math.Abs(days-c.days) > 1e-6 {
			t.Errorf("%s: got %v, %t, want %v, %t", c.name, days, ok, c.days, c.ok)
		}
	}
}
