package sql

import (
	"errors"
	"math"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

func TestTimeContextTime(t *testing.T) {
	tests := []struct {
		sql  string
		p    col.Precision
		want int64
		code Code
	}{
		{"now", col.Nanosecond, 1714552200123456789, 0},
		{"now()", col.Microsecond, 1714552200123456, 0},
		{"now - 1h + 1s", col.Millisecond, 1714548601123, 0},
		{"today()", col.Millisecond, 1714514400000, 0},
		{"today + 1d", col.Millisecond, 1714600800000, 0},
		{"'2024-05-01' + 12h", col.Millisecond, 1714557600000, 0},
		{"1000 - 1u", col.Millisecond, 1000, 0},
		{"1000 - 1u", col.Nanosecond, 0, 0},
		{"-1000", col.Millisecond, -1000, 0},
		{"now + 1n", col.Millisecond, 1714552200123 + 31*86400_000, 0},
		{"now * 2", col.Millisecond, 0, errcode.ValueType},
		{"now + 1", col.Millisecond, 0, errcode.ValueType},
		{"1h + now", col.Millisecond, 0, errcode.ValueType},
		{"now(1)", col.Millisecond, 0, errcode.ValueType},
		{"ts", col.Millisecond, 0, errcode.ValueType},
		{"NULL", col.Millisecond, 0, errcode.ValueType},
		{"1.5", col.Millisecond, 0, errcode.ValueType},
		{"'x'", col.Millisecond, 0, errcode.ValueType},
		{"9223372036854775807 + 1a", col.Millisecond, 0, errcode.OutOfRange},
		{"-9223372036854775808 - 1a", col.Millisecond, 0, errcode.OutOfRange},
	}
	for _, tt := range tests {
		s, err := Parse("SELECT " + tt.sql)
		if err != nil {
			t.Errorf("%s: %v", tt.sql, err)
			continue
		}
		got, err := testTimeContext.Time(s.(*Select).Items[0].Expr, tt.p)
		if e := (*Error)(nil); errors.As(err, &e) != (tt.code != 0) || e != nil && e.Code != tt.code {
			t.Errorf("%s: got error %v, want code 0x%04X", tt.sql, err, uint16(tt.code))
		} else if tt.code == 0 && got != tt.want {
			t.Errorf("%s in %s: got %d, want %d", tt.sql, tt.p, got, tt.want)
		}
	}
}

func TestParseDuration(t *testing.T) {
	tests := []struct{ text, want string }{
		{"10s", "10s"}, {"0.5s", "500a"}, {"1.5h", "90m"}, {"1.0d", "1d"}, {"0.25w", "42h"}, {"3b", "3b"}, {"7N", "7n"},
		{"2y", "2y"}, {"0s", "0s"}, {"106751d", "106751d"}, {"106752d", ""}, {"9223372036854775807b", "9223372036854775807b"},
		{"9223372036854775808b", ""}, {"0.3b", ""}, {"1.1n", ""}, {"293y", ""}, {"3505n", ""}, {"0.0000000001w", ""},
		{"1.000000000s", "1s"}, {"1e3s", ""}, {".s", ""},
	}
	for _, tt := range tests {
		d, ok := parseDuration(tt.text)
		got := d.String()
		if !ok {
			got = ""
		}
		if got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.text, got, tt.want)
		}
	}
}

func TestPrecisionIsExact(t *testing.T) {
	for _, p := range []col.Precision{col.Millisecond, col.Microsecond, col.Nanosecond} {
		for _, ts := range []int64{0, 1, -1, 999, -999, 1714552200123, -62135596800000, math.MaxInt64 / 2, math.MinInt64 / 2} {
			if got := p.Of(p.Time(ts)); got != ts {
				t.Errorf("%s: %d becomes %d", p, ts, got)
			}
		}
	}
}
