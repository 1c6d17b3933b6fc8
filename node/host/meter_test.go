package host

import (
	"testing"
	"time"
)

func TestMeter(t *testing.T) {
	var m meter
	r := sample{at: time.Unix(1, 0)}
	for _, step := range []struct {
		name        string
		seconds     int
		perSecond   uint64
		upToDate    bool
		least, most uint64
	}{
		{"replay is not counted", 10, 1 << 30, false, 0, 0},
		{"the end of replay is not counted", 1, 1 << 30, true, 0, 0},
		{"the first second sets the rate", 1, 1000, true, 1000, 1000},
		{"a constant rate is stable", 3600, 1000, true, 1000, 1000},
		{"a tenfold burst of ten seconds has little effect", 10, 10_000, true, 1050, 1150},
		{"a tenfold rate for half an hour dominates", 1800, 10_000, true, 8500, 9000},
		{"the rate decays", 3600, 0, true, 100, 200},
	} {
		for range step.seconds {
			r = sample{at: r.at.Add(time.Second), applied: r.applied + step.perSecond, upToDate: step.upToDate}
			m = m.update(r, 30*time.Minute)
		}
		if got := m.usage().WrittenPerSecond; got < step.least || got > step.most {
			t.Errorf("%s: got %d bytes/s, want %d to %d", step.name, got, step.least, step.most)
		}
	}
}
