package sql

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func loadZone(t testing.TB, name string) *time.Location {
	t.Helper()
	zone, err := time.LoadLocation(name)
	if err != nil {
		t.Fatal(err)
	}
	return zone
}

// settle returns the stamps of the texts after Settle, for a table that has the stored timestamps.
func settle(t *testing.T, tc TimeContext, texts []string, stored ...int64) (stamps []Stamp) {
	t.Helper()
	var parser stampParser
	for _, s := range texts {
		stamp, err := parser.parse(s, tc.Zone, Millisecond)
		if err != nil {
			t.Fatal(err)
		}
		stamps = append(stamps, stamp)
	}
	history := func(from, to int64) ([]int64, error) {
		times := slices.DeleteFunc(slices.Clone(stored), func(ts int64) bool { return ts < from || ts >= to })
		slices.Sort(times)
		times = slices.Compact(times)
		slices.Reverse(times)
		return times[:min(2, len(times))], nil
	}
	if err := tc.Settle(stamps, Millisecond, history); err != nil {
		t.Fatal(err)
	}
	return stamps
}

// In Berlin, the clocks go back from 03:00 to 02:00 at 01:00 UTC. The results are S for summer time, W for
// winter time, and ? for a refusal.
func TestSettle(t *testing.T) {
	zone := loadZone(t, "Europe/Berlin")
	for _, c := range []struct{ nowUTC, rows, want string }{
		// The order decides at any time.
		{"12:00", "01:30 02:00 02:30 02:00 02:30 03:00", "SSSWWW"},
		{"12:00", "03:00 02:30 02:00 02:30 02:00 01:30", "WWWSSS"},
		{"12:00", "01:00 02:00 02:00 03:00", "SSWW"},
		{"00:30", "01:30 02:00 02:30 02:00 02:30 03:00", "SSSWWW"},
		{"01:01", "02:58 02:59 02:00 02:01", "SSWW"},
		{"12:00", "01:30 02:30 03:30", "S?W"},
		{"12:00", "02:10 02:20", "??"},

		// The limits of the clock, from both sides.
		{"00:24", "02:30", "?"},
		{"00:25", "02:30", "S"},
		{"01:15", "02:30", "S"},
		{"01:16", "02:30", "?"},
		{"01:24", "02:30", "?"},
		{"01:25", "02:30", "W"},
		{"01:45", "02:30", "W"},
		{"01:46", "02:30", "?"},

		// A backlog that has just caught up.
		{"00:58", "01:50 02:00 02:30 02:57", "SSSS"},
		{"00:56", "02:00 02:55", "SS"},
		{"01:58", "02:00 02:30 02:57", "WWW"},
		{"02:01", "02:00 02:30 03:00", "WWW"},
		{"01:00", "02:59 02:00", "SW"},

		// Disorder in a live batch is no change of the clocks.
		{"00:12", "02:09 02:11 02:10 02:12", "SSSS"},
		{"01:12", "02:09 02:11 02:10 02:12", "WWWW"},

		// The clock must not merge two rows, or move the first hour of a backlog.
		{"01:00", "02:00 02:00", "??"},
		{"01:10", "01:50 02:00 02:10", "SSS"},
		{"00:56", "02:55 02:05 02:00", "S??"},
	} {
		now, err := time.Parse(time.DateTime, "2026-10-25 "+c.nowUTC+":00")
		if err != nil {
			t.Fatal(err)
		}
		clocks := strings.Fields(c.rows)
		var texts []string
		for _, clock := range clocks {
			texts = append(texts, "2026-10-25 "+clock)
		}
		got := ""
		for i, s := range settle(t, TimeContext{Now: now, Zone: zone}, texts) {
			switch at := Millisecond.Time(s.Time).In(zone); {
			case s.ShiftSeconds != 0:
				got += "?"
			case at.Format("15:04") != clocks[i]:
				got += at.Format("(15:04)")
			case at.IsDST():
				got += "S"
			default:
				got += "W"
			}
		}
		if got != c.want {
			t.Errorf("%s at %s UTC: got %s, want %s", c.rows, c.nowUTC, got, c.want)
		}
	}
}

// A writer that sends its local time must lose no row, whatever its batches, and also if it repeats them.
func TestLiveWriterWorksThroughTheNight(t *testing.T) {
	for name, change := range map[string]time.Time{
		"Europe/Berlin":       time.Date(2026, 10, 25, 1, 0, 0, 0, time.UTC),
		"America/Havana":      time.Date(2026, 11, 1, 5, 0, 0, 0, time.UTC), // repeats midnight
		"Australia/Lord_Howe": time.Date(2026, 4, 4, 15, 0, 0, 0, time.UTC), // by 30 minutes
	} {
		zone := loadZone(t, name)
		for _, size := range []int{1, 2, 3, 7, 20, 500} {
			for _, delay := range []time.Duration{-time.Minute, 0, time.Second, 5 * time.Minute} {
				const period = 47 * time.Second
				for first := change.Add(-2 * time.Hour); first.Before(change.Add(2 * time.Hour)); first = first.Add(time.Duration(size) * period) {
					var times []time.Time
					var texts []string
					for i := range size {
						times = append(times, first.Add(time.Duration(i)*period).In(zone))
						texts = append(texts, times[i].Format(time.DateTime))
					}
					for i, s := range settle(t, TimeContext{Now: times[size-1].Add(delay), Zone: zone}, texts) {
						if s != (Stamp{Time: times[i].UnixMilli()}) {
							t.Fatalf("%s, %d rows, %v late: %v became %+v", name, size, delay, times[i], s)
						}
					}
				}
			}
		}
	}
}

func TestStampExplainsItsShift(t *testing.T) {
	for _, c := range []struct{ zone, text, want string }{
		{"Europe/Berlin", "2026-10-25 02:30", "repeats '2026-10-25 02:30:00', and neither"},
		{"Europe/Berlin", "2026-10-25 02:00", "add the offset +02:00 or +01:00"},
		{"Europe/Berlin", "2026-03-29 02:00:00.5", "skips '2026-03-29 02:00:00.5': give all rows of this sender"},
		{"America/Santiago", "2026-09-06 00:00", "the offset of its clock, -04:00 or -03:00"},
		{"America/Santiago", "2026-09-06", ""},
		{"America/Havana", "2026-11-01", ""},
		{"Europe/Berlin", "2026-10-25 02:30 +01", ""},
		{"Europe/Berlin", "2026-10-25 01:59:59.999", ""},
		{"Europe/Berlin", "2026-10-25 03:00", ""},
		{"Europe/Berlin", "2026-03-29 03:00", ""},
	} {
		zone := loadZone(t, c.zone)
		s, err := ParseStamp(c.text, zone, Millisecond)
		plain, _ := ParseTime(c.text, zone, Millisecond)
		switch {
		case err != nil, c.want == "" && s != Stamp{Time: plain}:
			t.Errorf("%s in %s: got %+v, %v; want %d", c.text, c.zone, s, err, plain)
		case c.want != "" && (s.ShiftSeconds == 0 || !strings.Contains(s.Explain(zone, Millisecond), c.want)):
			t.Errorf("%s in %s: got %+v: %s; want %s", c.text, c.zone, s, s.Explain(zone, Millisecond), c.want)
		}
	}
}

// FuzzParseStamp checks that a stamp differs from the result of ParseTime by no more than its shift.
func FuzzParseStamp(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, s := range []string{"2026-10-25 02:30:00.1234", "2026-03-29T02:00", "2026-10-25 02:30+01", "1893-04-01 00:03", "1798761600000"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		zone := loadZone(t, "Europe/Berlin")
		stamp, err := ParseStamp(s, zone, Millisecond)
		want, wantErr := ParseTime(s, zone, Millisecond)
		shift := 1000 * int64(max(stamp.ShiftSeconds, -stamp.ShiftSeconds))
		if (err == nil) != (wantErr == nil) || want < stamp.Time || want > stamp.Time+shift {
			t.Errorf("%q: got %+v, %v; want %d, %v", s, stamp, err, want, wantErr)
		}
	})
}
