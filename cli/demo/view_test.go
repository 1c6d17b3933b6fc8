package demo

import (
	"fmt"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

// recoveredView returns the view after the master was killed and restarted.
func recoveredView() *view {
	now := time.Date(2026, 5, 1, 12, 0, 20, 0, time.UTC)
	v := &view{
		now: now, elapsed: 20 * time.Second, service: "degraded", mode: "sync-recover", arbitratorState: "releasing",
		rows: 31_800, stall: 131 * time.Millisecond, stallSinceKill: 131 * time.Millisecond, arbBytes: 412.4,
		processes: []shownProcess{
			{"dnode 1", "127.0.0.1:34567", 4712, "slave"}, {"dnode 2", "127.0.0.1:34569", 4713, "master"}, {"arbitrator", "127.0.0.1:34571", 0, ""},
		},
		processEvents: []processEvent{{now.Add(-6 * time.Second), "dnode 1", true}, {now.Add(-2 * time.Second), "dnode 1", false}, {now.Add(-time.Second), "arbitrator", true}, {now.Add(-250 * time.Millisecond), "arbitrator", false}, {now.Add(-time.Hour), "dnode 2", true}},
	}
	for i := range 48 {
		n := int64(400 + 10*(i%5))
		if i == 23 {
			n = 90
		}
		v.columns = append(v.columns, n)
	}
	for i := range 12 {
		v.events = append(v.events, event{time.Duration(i) * time.Second, fmt.Sprintf("CREATE TABLE demo.counted%d (ts TIMESTAMP, n BIGINT), as long as a line may become", i)})
	}
	return v
}

func TestFrame(t *testing.T) {
	for _, c := range []struct {
		name          string
		width, height int
		modify        func(*view)
	}{
		{"usual", 80, 24, func(*view) {}},
		{"large", 120, 50, func(*view) {}},
		{"low", 80, 16, func(*view) {}},
		{"narrow", 64, 24, func(*view) {}},
		{"too_small", 40, 6, func(*view) {}},
		{"tiny", 10, 1, func(*view) {}},
		{"begin", 80, 24, func(v *view) {
			*v = view{now: v.now, arbBytes: -1, stallSinceKill: -1, processes: []shownProcess{{"dnode 1", "127.0.0.1:34567", 4712, ""}}, events: v.events[:1]}
		}},
		{"no_master", 80, 24, func(v *view) { v.service, v.mode, v.arbitratorState = "none", "unknown", "" }},
	} {
		t.Run(c.name, func(t *testing.T) {
			v := recoveredView()
			c.modify(v)
			lines := frame(v, c.width, c.height, screen.Paint{})
			if len(lines) > c.height {
				t.Errorf("%d lines exceed the terminal height of %d", len(lines), c.height)
			}
			for _, l := range lines {
				if n := utf8.RuneCountInString(l); n > c.width {
					t.Errorf("line of %d characters exceeds the terminal width of %d: %q", n, c.width, l)
				}
			}
			got := strings.Join(lines, "\n") + "\n"
			golden.Check(t, c.name+".golden", []byte(got))
		})
	}
}

// The stall and the graph columns are computed from the times of acknowledgements.
func TestLoadIsMeasured(t *testing.T) {
	start := time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	after := func(ms int) time.Time { return start.Add(time.Duration(ms) * time.Millisecond) }
	l := &load{}
	if got := l.stall(start, after(500)); got != 0 {
		t.Errorf("a stall of %v before anything was acknowledged", got)
	}
	for _, ms := range []int{100, 150, 450, 500} {
		l.mu.acks = append(l.mu.acks, after(ms))
	}
	for _, c := range []struct {
		since, now int
		want       time.Duration
	}{
		{0, 510, 300 * time.Millisecond},   // 150 to 450
		{0, 900, 400 * time.Millisecond},   // ongoing since 500
		{420, 510, 50 * time.Millisecond},  // 450 to 500
		{200, 510, 250 * time.Millisecond}, // from the kill at 200 to 450
	} {
		if got := l.stall(after(c.since), after(c.now)); got != c.want {
			t.Errorf("from %d to %d: %v, want %v", c.since, c.now, got, c.want)
		}
	}
	got := fmt.Sprint(l.columns(after(520), 100*time.Millisecond, 4))
	if want := "[3 0 0 6]"; got != want { // 100 ms columns starting at 120, which excludes the first ack
		t.Errorf("columns %s, want %s", got, want)
	}
}
