package sql

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

func loadZone(t testing.TB, name string) *time.Location {
	t.Helper()
	zone, err := time.LoadLocation(name)
	if err != nil {
		t.Fatal(err)
	}
	return zone
}

// TestWritersThroughTheNight sends the local times of generated writers while the clocks go back.
func TestWritersThroughTheNight(t *testing.T) {
	random := rand.New(rand.NewPCG(seeds.For(t), 0))
	for name, change := range map[string]time.Time{
		"Europe/Berlin":       time.Date(2026, time.October, 25, 1, 0, 0, 0, time.UTC),
		"America/Havana":      time.Date(2026, time.November, 1, 5, 0, 0, 0, time.UTC),
		"Australia/Lord_Howe": time.Date(2026, time.April, 4, 15, 0, 0, 0, time.UTC), // by 30 minutes
	} {
		zone := loadZone(t, name)
		for range 100 {
			period := []time.Duration{20 * time.Second, time.Minute, 5 * time.Minute, 15 * time.Minute}[random.IntN(4)]
			ahead := time.Duration(random.IntN(7)-2) * time.Minute // the writer's clock
			onChange := random.IntN(2) == 0

			// The row is sent at once, at the end of its period, or with the others of a quarter of an hour.
			sentAt := []func(time.Time) time.Time{
				func(at time.Time) time.Time { return at },
				func(at time.Time) time.Time { return at.Add(period) },
				func(at time.Time) time.Time { return at.Truncate(15 * time.Minute).Add(15 * time.Minute) },
			}[random.IntN(3)]

			for at := change.Add(-90 * time.Minute); at.Before(change.Add(90 * time.Minute)); at = at.Add(period) {
				if onChange {
					at = at.Add(time.Duration(random.ExpFloat64() * float64(period)).Truncate(time.Second))
				}
				text := at.In(zone).Format(time.DateTime)
				tc := TimeContext{Now: sentAt(at).Add(-ahead), Zone: zone, Reading: ReadLive}
				if ts, err := tc.ParseTime(text, col.Millisecond); err != nil || ts != at.UnixMilli() {
					t.Fatalf("%s in %s at %s: got %s, %v", text, name, tc.Now, col.Millisecond.Time(ts), err)
				}
			}
		}
	}
}

func TestOnlyLiveRowsMayRepeat(t *testing.T) {
	zone, first := loadZone(t, "Europe/Berlin"), time.Date(2026, time.October, 25, 0, 30, 0, 0, time.UTC)
	for minutes := -120; minutes <= 180; minutes++ {
		tc := TimeContext{Now: first.Add(time.Duration(minutes) * time.Minute), Zone: zone}
		if _, err := tc.ParseTime("2026-10-25 02:30", col.Millisecond); err == nil {
			t.Errorf("after %d minutes: a bound is accepted", minutes)
		}
		tc.Reading = ReadLive
		_, err := tc.ParseTime("2026-10-25 02:30", col.Millisecond)
		if isLive := minutes >= -5 && minutes <= 20 || minutes >= 55 && minutes <= 80; isLive != (err == nil) {
			t.Errorf("after %d minutes: got %v", minutes, err)
		}
	}
}
