package calendar

import (
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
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

func TestParseTime(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	tests := []struct {
		text string
		zone *time.Location
		p    col.Precision
		want string // RFC 3339, or an error
	}{
		{"2024-05-01 08:00:00", time.UTC, col.Millisecond, "2024-05-01T08:00:00Z"},
		{"2024-05-01T08:00:00", time.UTC, col.Millisecond, "2024-05-01T08:00:00Z"},
		{"2024-05-01", time.UTC, col.Millisecond, "2024-05-01T00:00:00Z"},
		{"2024-05-01", berlin, col.Millisecond, "2024-04-30T22:00:00Z"},
		{"2024-05-01 08:00:00.5", berlin, col.Millisecond, "2024-05-01T06:00:00.5Z"},
		{"2024-01-01 08:00:00", berlin, col.Millisecond, "2024-01-01T07:00:00Z"},
		{"2024-05-01T08:00:00Z", berlin, col.Millisecond, "2024-05-01T08:00:00Z"},
		{"2024-05-01 08:00:00z", berlin, col.Millisecond, "2024-05-01T08:00:00Z"},
		{"2024-05-01T08:00:00+08:00", berlin, col.Millisecond, "2024-05-01T00:00:00Z"},
		{"2024-05-01T08:00:00-0330", berlin, col.Millisecond, "2024-05-01T11:30:00Z"},
		{"2024-05-01T08:00:00.123456789Z", time.UTC, col.Nanosecond, "2024-05-01T08:00:00.123456789Z"},
		{"2024-05-01T08:00:00.123456789Z", time.UTC, col.Microsecond, "2024-05-01T08:00:00.123456Z"},
		{"2024-05-01T08:00:00.999999999Z", time.UTC, col.Millisecond, "2024-05-01T08:00:00.999Z"},
		{"1969-12-31T23:59:59.9999Z", time.UTC, col.Millisecond, "1969-12-31T23:59:59.999Z"},
		{"0001-01-01", time.UTC, col.Microsecond, "0001-01-01T00:00:00Z"},
		{"9999-12-31 23:59:59", time.UTC, col.Millisecond, "9999-12-31T23:59:59Z"},
		{"2024-02-29", time.UTC, col.Millisecond, "2024-02-29T00:00:00Z"},
		{"9999-12-31", time.UTC, col.Nanosecond, "out of range"},
		{"1600-01-01", time.UTC, col.Nanosecond, "out of range"},
		{"2023-02-29", time.UTC, col.Millisecond, "not a time"},
		{"2024-13-01", time.UTC, col.Millisecond, "not a time"},
		{"2024-00-01", time.UTC, col.Millisecond, "not a time"},
		{"2024-05-00", time.UTC, col.Millisecond, "not a time"},
		{"2024-05-01 24:00:00", time.UTC, col.Millisecond, "not a time"},
		{"2024-05-01 08:60:00", time.UTC, col.Millisecond, "not a time"},
		{"2024-05-01 08:00:60", time.UTC, col.Millisecond, "not a time"},
		{"2024-05-01 08:00", time.UTC, col.Millisecond, "2024-05-01T08:00:00Z"},
		{"2024-05-01 08:00:00.", time.UTC, col.Millisecond, "not a time"},
		{"2024-05-01 08:00:00.1234567890", time.UTC, col.Millisecond, "2024-05-01T08:00:00.123Z"},
		{"2024-05-01_08:00:00", time.UTC, col.Millisecond, "not a time"},
		{"2024-05-01T", time.UTC, col.Millisecond, "not a time"},
		{"2024-5-1", time.UTC, col.Millisecond, "2024-05-01T00:00:00Z"},
		{"2024-1-1 10:10:10", time.UTC, col.Millisecond, "2024-01-01T10:10:10Z"},
		{"2024-12-1T8:0:9.5Z", time.UTC, col.Millisecond, "2024-12-01T08:00:09.5Z"},
		{"24-12-1", time.UTC, col.Millisecond, "not a time"},
		{"2024-", time.UTC, col.Millisecond, "not a time"},
		{"2024-123-1", time.UTC, col.Millisecond, "not a time"},
		{"2024-05-01 08:00:00+15:00", time.UTC, col.Millisecond, "not a time"},
		{"2024-05-01 08:00:00*08:00", time.UTC, col.Millisecond, "not a time"},
		{"2024-05-01 08:00:00+08", time.UTC, col.Millisecond, "2024-05-01T00:00:00Z"},
		{"2024-05-01 08:00:00Zx", time.UTC, col.Millisecond, "not a time"},
		{"", time.UTC, col.Millisecond, "not a time"},
		{"20240501", time.UTC, col.Millisecond, "not a time"},
		{"1714550400000", time.UTC, col.Millisecond, "2024-05-01T08:00:00Z"},
	}
	for _, tt := range tests {
		ts, err := ParseTime(tt.text, tt.zone, tt.p)
		got := tt.p.Time(ts).Format(time.RFC3339Nano)
		if e := (*errcode.Error)(nil); errors.As(err, &e) {
			got = map[errcode.Code]string{errcode.ValueType: "not a time", errcode.OutOfRange: "out of range"}[e.Code]
		}
		if got != tt.want {
			t.Errorf("%q in %s: got %s, want %s", tt.text, tt.p, got, tt.want)
		}
	}
}

// FuzzParseTime checks that an accepted time equals the result of time.Parse for the layouts that
// both support, and that ParseTime returns that instant or an error.
func FuzzParseTime(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("2024-05-01T08:00:00.123456789+08:00")
	f.Add("2024-05-01 08:00:00")
	f.Add("2024-02-30")
	f.Fuzz(func(t *testing.T, s string) {
		trimmed := strings.TrimSpace(s) // ParseTime ignores surrounding spaces
		got, _, ok := parseTime(trimmed, time.UTC)
		for _, layout := range []string{time.DateOnly, time.DateTime, "2006-01-02T15:04:05", time.RFC3339Nano} {
			want, err := time.Parse(layout, s)
			if err == nil && ok && !got.Equal(want) {
				t.Errorf("%q: got %v, want %v", s, got, want)
			}
		}
		if n, err := strconv.ParseInt(trimmed, 10, 64); err == nil && len(trimmed) >= minEpochDigits {
			if ts, err := ParseTime(s, time.UTC, col.Microsecond); err != nil || ts != n {
				t.Errorf("%q: got %d, %v", s, ts, err)
			}
			return
		}
		if ts, err := ParseTime(s, time.UTC, col.Microsecond); err == nil && (!ok || !col.Microsecond.Time(ts).Equal(got.Truncate(time.Microsecond))) {
			t.Errorf("%q: stored as %v, want %v", s, col.Microsecond.Time(ts), got)
		}
		if ok {
			if year := got.Year(); year < -1 || year > 10000 {
				t.Errorf("%q: got year %d", s, year)
			}
		}
	})
}

func TestStampExplainsItsShift(t *testing.T) {
	for _, c := range []struct{ zone, text, want string }{
		{"Europe/Berlin", "2026-10-25 02:30", "repeats '2026-10-25 02:30:00': add"},
		{"Europe/Berlin", "2026-10-25 02:00", "add the offset +02:00 or +01:00"},
		{"Europe/Berlin", "2026-03-29 02:00:00.5", "skips '2026-03-29 02:00:00.5': add the offset"},
		{"America/Santiago", "2026-09-06 00:00", "the offset -04:00 or -03:00"},
		{"America/Santiago", "2026-09-06", ""},
		{"America/Havana", "2026-11-01", ""},
		{"Europe/Berlin", "2026-10-25 02:30 +01", ""},
		{"Europe/Berlin", "2026-10-25 01:59:59.999", ""},
		{"Europe/Berlin", "2026-10-25 03:00", ""},
		{"Europe/Berlin", "2026-03-29 03:00", ""},
	} {
		zone := loadZone(t, c.zone)
		s, err := ParseStamp(c.text, zone, col.Millisecond)
		plain, _ := ParseTime(c.text, zone, col.Millisecond)
		switch {
		case err != nil, c.want == "" && s != Stamp{Time: plain}:
			t.Errorf("%s in %s: got %+v, %v; want %d", c.text, c.zone, s, err, plain)
		case c.want != "" && (s.ShiftSeconds == 0 || !strings.Contains(s.Explain(zone, col.Millisecond), c.want)):
			t.Errorf("%s in %s: got %+v: %s; want %s", c.text, c.zone, s, s.Explain(zone, col.Millisecond), c.want)
		}
	}
}

// FuzzParseStamp checks that a stamp differs from the result of ParseAnyTime by no more than its shift.
func FuzzParseStamp(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, s := range []string{"2026-10-25 02:30:00.1234", "2026-03-29T02:00", "2026-10-25 02:30+01", "1893-04-01 00:03", "1798761600000"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		zone := loadZone(t, "Europe/Berlin")
		stamp, err := ParseStamp(s, zone, col.Millisecond)
		want, wantErr := ParseAnyTime(s, zone, col.Millisecond)
		shift := 1000 * int64(max(stamp.ShiftSeconds, -stamp.ShiftSeconds))
		if (err == nil) != (wantErr == nil) || want < stamp.Time || want > stamp.Time+shift {
			t.Errorf("%q: got %+v, %v; want %d, %v", s, stamp, err, want, wantErr)
		}
	})
}

// FuzzParseClock checks that an accepted time of day has the meaning that package time gives it.
func FuzzParseClock(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, s := range []string{"06:00", "6:30", "23:59:00", "24:00", "6"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		minutes, ok := ParseClock(s)
		if want, err := time.Parse("15:04", s); err == nil && (!ok || minutes != 60*want.Hour()+want.Minute()) {
			t.Errorf("%q: got %d, %t", s, minutes, ok)
		}
		if ok && (minutes < 0 || minutes >= 24*60) {
			t.Errorf("%q: got %d minutes", s, minutes)
		}
	})
}
