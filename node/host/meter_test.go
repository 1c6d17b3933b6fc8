package host

import (
	"testing"
	"time"
)

func TestMeter(t *testing.T) {
	var m meter
	r := reading{at: time.Unix(1, 0)}
	for _, step := range []struct {
		name        string
		seconds     int
		perSecond   uint64
		upToDate    bool
		least, most uint64
	}{
		{"a replay is no load", 10, 1 << 30, false, 0, 0},
		{"nor is its end", 1, 1 << 30, true, 0, 0},
		{"the first second tells the rate", 1, 1000, true, 1000, 1000},
		{"which stays", 3600, 1000, true, 1000, 1000},
		{"ten times as much for ten seconds is no heat", 10, 10_000, true, 1050, 1150},
		{"for half an hour it is", 1800, 10_000, true, 8500, 9000},
		{"and fades", 3600, 0, true, 100, 200},
	} {
		for range step.seconds {
			r = reading{at: r.at.Add(time.Second), applied: r.applied + step.perSecond, upToDate: step.upToDate}
			m = m.read(r, 30*time.Minute)
		}
		if got := m.usage().WrittenPerSecond; got < step.least || got > step.most {
			t.Errorf("%s: got %d bytes/s, want %d to %d", step.name, got, step.least, step.most)
		}
	}
}
