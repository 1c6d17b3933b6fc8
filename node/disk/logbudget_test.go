package disk

import (
	"log/slog"
	"testing"
)

func TestLogBudget(t *testing.T) {
	const gib, size = 1 << 30, 1 << 40
	m := NewMonitor(t.TempDir(), 64<<20, func(SpaceLevel) {}, slog.New(slog.DiscardHandler))
	m.record(size, size)
	tight := m.state().marks.below[SpaceTight]
	for name, c := range map[string]struct{ free, retained, setting, want uint64 }{
		"empty disk":            {size, 0, gib, maxRetainedLogBytes},
		"larger setting":        {size, 0, 100 * gib, 100 * gib},
		"little space":          {tight + 4*gib, 0, gib, 2 * gib},
		"the WAL has used half": {tight + 2*gib, 2 * gib, gib, 2 * gib},
		"rows have grown":       {tight + gib, 2 * gib, gib, 3 * gib / 2},
		"no space":              {tight / 2, 0, gib, 0},
	} {
		m.record(c.free, size)
		if got := (LogBudget{Monitor: m, GroupBytes: c.setting}).limitBytes(c.retained); got != c.want {
			t.Errorf("%s: got %s, want %s", name, mib(got), mib(c.want))
		}
	}
}
