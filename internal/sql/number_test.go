package sql

import (
	"math"
	"strconv"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// FuzzNumber checks that fastInt and fastFloat either agree with strconv or consume nothing.
func FuzzNumber(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, s := range []string{"0", "-0", "-0.0", "1.", ".5", "123456789012345678", "-1234567890.12345", "1234567890123456789", "12e3", "0.000000000000001"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if got, stop := fastInt(s, 0); stop > 0 {
			if want, err := strconv.ParseInt(s[:stop], 10, 64); err != nil || got != want {
				t.Errorf("%q: got %d, want %d, %v", s[:stop], got, want, err)
			}
		}
		if got, stop := fastFloat(s, 0); stop > 0 {
			if want, err := strconv.ParseFloat(s[:stop], 64); err != nil || math.Float64bits(got) != math.Float64bits(want) {
				t.Errorf("%q: got %v, want %v, %v", s[:stop], got, want, err)
			}
		}
	})
}

// FuzzDuration checks that an accepted duration survives a round trip through String, and has the
// same length as in package time if that package supports its unit.
func FuzzDuration(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, s := range []string{"10s", "0.5s", "1.5h", "1n", "2y", "0w", "9223372036854775807b", "0.000000001s", "0.1b"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if s == "" || !isUnit(s[len(s)-1]) {
			return // the lexer would not produce a duration token
		}
		d, ok := parseDuration(s)
		if !ok {
			return
		}
		if again, ok := parseDuration(d.String()); !ok || again != d {
			t.Errorf("%q is written as %q, which is %+v, %v, not %+v", s, d, again, ok, d)
		}
		if want, err := time.ParseDuration(s); err == nil {
			if got, fixed := d.Fixed(); !fixed || got != want {
				t.Errorf("%q: got %v, %v, want %v", s, got, fixed, want)
			}
		}
	})
}

// FuzzEndPoint checks that an accepted endpoint survives a round trip through String.
func FuzzEndPoint(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, s := range []string{"host", "Host.example:6030", "[::1]:6030", "::1", "10.0.0.1:0", "a:", "[a", " b:1 "} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		ep, err := parseEndPoint(s)
		if err != nil {
			return
		}
		if again, err := parseEndPoint(ep.String()); err != nil || again != ep {
			t.Errorf("%q is written as %q, which is %+v, %v", s, ep, again, err)
		}
	})
}

// fastInt stops at the first byte that is not a digit, wherever it is among the first eight.
func TestFastIntStopsAtAnyByte(t *testing.T) {
	const digits = "9081726354"
	for at := range len(digits) {
		for b := range 256 {
			text, end := digits[:at]+string([]byte{byte(b)})+digits[at+1:], at
			if isDigit(byte(b)) || b == '-' && at == 0 {
				end = len(text)
			}
			want, _ := strconv.ParseInt(text[:end], 10, 64)
			if got, stop := fastInt(text, 0); got != want || stop != end {
				t.Fatalf("%q: got %d up to offset %d, want %d up to %d", text, got, stop, want, end)
			}
		}
	}
}
