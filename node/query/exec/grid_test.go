package exec

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/calendar"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

func gridIn(t *testing.T, zone, clause string) *Grid {
	t.Helper()
	location, err := time.LoadLocation(zone)
	if err != nil {
		t.Fatal(err)
	}
	parsed, err := sql.Parse("SELECT COUNT(*) FROM t " + clause)
	if err != nil {
		t.Fatal(err)
	}
	grid, err := NewGrid(parsed.(*sql.Select).Window, &expr.Env{Time: sql.TimeContext{Zone: location}}, 0)
	if err != nil {
		t.Fatal(err)
	}
	return grid
}

func windowsIn(t *testing.T, zone, interval string) func(int64) (int64, int64) {
	t.Helper()
	grid := gridIn(t, zone, "INTERVAL("+interval+")")
	return func(ts int64) (start, end int64) {
		p, err := grid.paneOf(ts)
		if err != nil {
			t.Fatal(err)
		}
		return p.start, p.end
	}
}

// Windows must cover time without gaps or overlaps, whatever the clocks do. Apia skipped
// a whole day in 2011, and St. John's set its clocks back from 00:01 to 23:01.
func TestWindowsTileTime(t *testing.T) {
	for zone, year := range map[string]int{
		"Africa/Cairo": 2026, "America/Asuncion": 2023, "America/Havana": 2026, "America/Santiago": 2040,
		"Europe/Berlin": 2026, "Australia/Lord_Howe": 2026, "Pacific/Apia": 2011, "America/St_Johns": 2009,
	} {
		from := time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC)
		for _, interval := range []string{"1d", "1d, 2h", "1d, 150m", "2d", "1w", "1w, 3d", "1n", "1n, 2h", "1y"} {
			window := windowsIn(t, zone, interval)
			start, end := window(from.UnixMilli())
			for at := from; at.Before(from.AddDate(1, 0, 2)); at = at.Add(30 * time.Minute) {
				ts := at.UnixMilli()
				s, e := window(ts)
				if ts < s || ts >= e || s != end && (s != start || e != end) {
					t.Fatalf("%s, INTERVAL(%s): %s is in [%d, %d), after [%d, %d)", zone, interval, at, s, e, start, end)
				}
				start, end = s, e
			}
		}
	}
}

// The search for the first overlapping window starts with an estimate. It must agree with testing each window.
func TestFirstWindowAroundClockChanges(t *testing.T) {
	for zone, date := range map[string]string{
		"Europe/Berlin": "2026-03-29", "America/Chicago": "2026-11-01", "Pacific/Apia": "2011-12-30", "America/St_Johns": "2009-11-01",
	} {
		change, err := time.Parse(time.DateOnly, date)
		if err != nil {
			t.Fatal(err)
		}
		for _, clause := range []string{
			"INTERVAL(1d) SLIDING(10m)", "INTERVAL(1d, 150m) SLIDING(7h)", "INTERVAL(1w) SLIDING(1d)",
			"INTERVAL(8h, '06:00') SLIDING(2h)", "INTERVAL(3h) SLIDING(2h)", "INTERVAL(1h) SLIDING(1m)",
		} {
			grid := gridIn(t, zone, clause)
			for at := change.AddDate(0, 0, -2); at.Before(change.AddDate(0, 0, 3)); at = at.Add(25 * time.Minute) {
				ts := at.UnixMilli()
				last := grid.lastWindow(ts)
				want := last
				for grid.end(want-1) > ts {
					want--
				}
				if got := grid.firstWindow(ts, last); got != want {
					t.Fatalf("%s, %s at %s: got window %d, want %d", zone, clause, at, got, want)
				}
			}
		}
	}
}

func TestDayStartsWhenClocksSkipMidnight(t *testing.T) {
	for _, c := range []struct{ zone, interval, day, start string }{
		{"Africa/Cairo", "1d", "2026-04-24", "2026-04-23T22:00:00Z"},
		{"America/Asuncion", "1d", "2023-10-01", "2023-10-01T04:00:00Z"},
		{"America/Asuncion", "1n", "2023-10-01", "2023-10-01T04:00:00Z"},
	} {
		want, _ := time.Parse(time.RFC3339, c.start)
		noon := want.Add(12 * time.Hour)
		zone, _ := time.LoadLocation(c.zone)
		start, _ := windowsIn(t, c.zone, c.interval)(noon.UnixMilli())
		day, _ := calendar.ParseTime(c.day, zone, col.Millisecond)
		today, _ := sql.TimeContext{Now: noon, Zone: zone}.Time(&sql.Call{Name: "today"}, col.Millisecond)
		if ms := want.UnixMilli(); start != ms || day != ms || today != ms {
			t.Errorf("%+v: window %d, date %d, TODAY() %d; want %d", c, start, day, today, ms)
		}
	}
}

func TestWindows(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	at := func(s string) int64 {
		ts, err := calendar.ParseTime(s, berlin, col.Millisecond)
		if err != nil {
			t.Fatal(err)
		}
		return ts
	}
	for _, c := range []struct{ interval, time, start, end string }{
		{"10s", "2024-05-01 08:00:17", "2024-05-01 08:00:10", "2024-05-01 08:00:20"},
		{"1m, 5s", "2024-05-01 08:00:03", "2024-05-01 07:59:05", "2024-05-01 08:00:05"},
		{"1d", "2024-05-01 08:00:17", "2024-05-01", "2024-05-02"},
		{"1d", "2024-03-31 12:00:00", "2024-03-31", "2024-04-01"}, // a day of 23 hours
		{"1n", "2024-02-29 23:59:59", "2024-02-01", "2024-03-01"},
		{"1y", "2024-02-29 23:59:59", "2024-01-01", "2025-01-01"},
		{"1s", "1969-12-31 23:59:59.5", "1969-12-31 23:59:59", "1970-01-01 00:00:00"},
	} {
		if start, end := windowsIn(t, "Europe/Berlin", c.interval)(at(c.time)); start != at(c.start) || end != at(c.end) {
			t.Errorf("%s of %s: got %s to %s, want %s to %s", c.interval, c.time,
				time.UnixMilli(start).In(berlin), time.UnixMilli(end).In(berlin), c.start, c.end)
		}
	}
}
