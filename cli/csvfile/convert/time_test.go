package convert

import (
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func timesOf(format string, zone *time.Location) TimeReader {
	now := time.Date(2026, 12, 30, 0, 0, 0, 0, time.UTC)
	return TimeReader{Format: format, Zone: zone, Precision: col.Millisecond, DefaultUnit: time.Millisecond, Now: now}
}

func TestReadTime(t *testing.T) {
	berlin, _ := ParseZone("Europe/Berlin")
	for _, c := range []struct{ format, text, want string }{ // want is the time, or the end of the error
		{"", "1796112000000", "2026-12-01T08:00:00Z"},
		{"", "1796112000", "needs --time-format 's' (1 December 2026)"},
		{"", "+1796112000", "needs --time-format 's' (1 December 2026)"},
		{"", "1796112000.25", "needs --time-format 's' (1 December 2026)"},
		{"", "1796112000000000", "needs --time-format 'us' (1 December 2026)"},
		{"", "1796112000000000000", "needs --time-format 'ns' (1 December 2026)"},
		{"", "20261201080000", "needs --time-format '%Y%m%d%H%M%S' (1 December 2026)"},
		{"", "202612010800", "needs --time-format '%Y%m%d%H%M' (1 December 2026)"},
		{"", "2026120108", "'s' (16 March 2034) or '%Y%m%d%H' (1 December 2026)"},
		{"", "01/12/2026", "'%d/%m/%Y' (1 December 2026) or '%m/%d/%Y' (12 January 2026)"},
		{"", "1.79611E+12", "describe other forms with --time-format"},
		{"", "'2026-12-01 08:00:00.000'", "use --format taos"},
		{"", "2026-12-01T08:00:00.0009Z", "2026-12-01T08:00:00Z truncated"},
		{"", "2026-03-29 02:30", "such as --timezone +01:00"},
		{"", "2026-10-25 02:30", "--timezone +02:00 for the first time, or --timezone +01:00 for the second"},
		{"", "46093.25", "format the column as a date, and save the file again"},
		{"", "2026-12-31 24:00", "2026-12-31T23:00:00Z"},
		{"", "2026-02-28T24:00:00.000Z", "2026-03-01T00:00:00Z"},
		{"", "2026-12-31 24:01", "describe other forms with --time-format"},
		{"", "01.12.26 08:00", "needs --time-format '%d.%m.%y %H:%M' (1 December 2026) or '%y.%m.%d %H:%M' (26 December 2001)"},
		{"%d.%m.%Y %H:%M", "01.12.2026", "2026-11-30T23:00:00Z"},
		{"%d.%m.%Y %H:%M", "01.12.2026 24:00", "2026-12-01T23:00:00Z"},
		{"s", "1796112000,251", "2026-12-01T08:00:00.251Z"},
		{"s", "-1.5", "1969-12-31T23:59:58.5Z"},
		{"s", "1796112000000", errRange.Error()},
		{"s", "9223372036854775807", errRange.Error()},
		{"ms", "5", "1970-01-01T00:00:00.005Z"},
		{"ms", "1796112000", "as 'ms' is 21 January 1970: use --time-format 's' (1 December 2026), or confirm it with --allow-unlikely-times"},
		{"ns", "1796112000000", "use --time-format 'ms' (1 December 2026), or confirm it with --allow-unlikely-times"},
		{"ms", "20261201080000", "use --time-format '%Y%m%d%H%M%S' (1 December 2026), or confirm it with --allow-unlikely-times"},
		{"s", "157766400", "1975-01-01T00:00:00Z"},
		{"us", "1796112000001000", "2026-12-01T08:00:00.001Z"},
		{"ns", "1796112000001000001", "2026-12-01T08:00:00.001Z truncated"},
		{"%Y%m%d%H%M%S", "20261201080000", "2026-12-01T07:00:00Z"},
		{"%Y%m%d", "2026111", "of the format '%Y%m%d'"},
		{"%d.%m.%Y %H:%M:%S", "1.12.2026  8:00:00,5", "2026-12-01T07:00:00.5Z"},
		{"%d.%m.%Y %H:%M", "25.10.2026 02:30", "--timezone +02:00 for the first time, or --timezone +01:00 for the second"},
		{"%d.%m.%Y", "31.11.2026", "of the format '%d.%m.%Y'"},
		{"%d/%m/%Y", "12/13/2026", "use --time-format '%m/%d/%Y'"},
		{"%d/%m/%Y", "01/12/26", "'%d/%m/%y' (1 December 2026) or '%m/%d/%y' (12 January 2026) or '%y/%m/%d' (26 December 2001)"},
		{"%m/%d/%y %I:%M %p", "12/1/26 12:05 am", "2026-11-30T23:05:00Z"},
		{"%m/%d/%y %I:%M %p", "12/1/99 12:05 PM", "1999-12-01T11:05:00Z"},
		{"%m/%d/%y %I:%M %p", "12/1/99 13:05 PM", "of the format '%m/%d/%y %I:%M %p'"},
		{"%d/%b/%Y:%H:%M:%S %z", "25/Oct/2026:02:30:00 +0100", "2026-10-25T01:30:00Z"},
	} {
		ts, err := timesOf(c.format, berlin).Read(c.text)
		got := col.Millisecond.Time(ts.Ticks).Format(time.RFC3339Nano)
		if ts.truncated {
			got += " truncated"
		}
		if err != nil {
			got = err.Error()
		}
		if !strings.HasSuffix(got, c.want) {
			t.Errorf("%q in format %q: got %s, want %s", c.text, c.format, got, c.want)
		}
	}
}

func TestTimeBeyondNanoseconds(t *testing.T) {
	times := timesOf("", time.UTC)
	times.Precision = col.Nanosecond
	if ts, err := times.Read("9999-12-31"); err == nil {
		t.Errorf("got %+v, want an error", ts)
	}
}

func TestCheckPattern(t *testing.T) {
	for _, pattern := range []string{"yyyy-MM-dd", "%Y-%m", "%Y-%m-%d %H:%m", "%Y-%m-%d %I:%M", "%Y-%m-%d %H %p", "%Y-%m-%d %M", "%Y-%m-%d %", "%Y-%m-%d %Z"} {
		if checkPattern(pattern) == nil {
			t.Errorf("%q was accepted", pattern)
		}
	}
	for _, pattern := range commonFormats[len(Units):] {
		if err := checkPattern(pattern); err != nil {
			t.Errorf("%q: %v", pattern, err)
		}
	}
}

// A pattern reads the same time as the standard library, wherever both accept a text.
func FuzzTime(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("%d.%m.%Y %H:%M:%S", "01.12.2026 08:00:00")
	f.Add("%y%m%d %I%p%z", "261201 8pm-01")
	f.Add("s", "-1.5")
	f.Fuzz(func(t *testing.T, format, text string) {
		ParseZone(text)
		if CheckFormat(format) == nil {
			timesOf(format, time.FixedZone("", 3600)).readValue(text)
		}
		for pattern, layout := range map[string]string{"%d.%m.%Y %H:%M:%S": "2.1.2006 15:04:05", "%b %d %y %I:%M %p": "Jan 2 06 3:04 PM"} {
			got, err := timesOf(pattern, time.UTC).Read(text)
			want, wantErr := time.Parse(layout, text)
			if err == nil && wantErr == nil && got.Ticks != want.UnixMilli() {
				t.Errorf("%q: got %d, want %s", text, got.Ticks, want)
			}
		}
	})
}
