// Package calendar reads times from text, and counts days and months in a time zone. A timestamp is an int64
// count of units since 1970-01-01 UTC; the database's Precision gives the unit.
//
// The package has no access to the clock. Its errors have type *errcode.Error.
package calendar

import (
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// ParseTime parses s and returns a timestamp in precision p.
//
// It accepts a date alone, or a date and time such as '2024-05-01 08:00:00.000', '2024-5-1 8:00' or
// '20240501T080000'. The separator is T or a space. The time may end in Z, UTC or an offset such as
// +08, +0800 or +08:00, also after a space. A time without an offset is interpreted in zone. Decimals
// beyond the precision are truncated, and surrounding spaces are ignored. An integer of at least
// minEpochDigits characters is taken as a timestamp in precision p.
//
// A local time that zone repeats or skips is an error. A date alone means the first instant of its day.
func ParseTime(s string, zone *time.Location, p col.Precision) (int64, error) {
	stamp, err := ParseStamp(s, zone, p)
	if err != nil || stamp.ShiftSeconds == 0 {
		return stamp.Time, err
	}
	return 0, stamp.Refusal(zone, p)
}

// ParseAnyTime is like ParseTime, but reads a repeated or skipped time as time.Date does.
func ParseAnyTime(s string, zone *time.Location, p col.Precision) (int64, error) {
	s = strings.TrimSpace(s)
	t, _, ok := parseTime(s, zone)
	if !ok {
		if ts, err := strconv.ParseInt(s, 10, 64); err == nil && len(s) >= minEpochDigits {
			return ts, nil
		}
		return 0, errcode.Errorf(errcode.ValueType, "Invalid value type: '%s' is not a time", printable.Clip(s))
	}
	return ToTimestamp(t, p)
}

// minEpochDigits keeps '2026' and '20260301' from being read as times in January 1970.
const minEpochDigits = 10

// ToTimestamp converts t to a timestamp in precision p. It returns an error if the result overflows an
// int64.
func ToTimestamp(t time.Time, p col.Precision) (int64, error) {
	if p == col.Nanosecond && (t.Before(firstNano) || t.After(lastNano)) {
		return 0, errcode.Errorf(errcode.OutOfRange, "Value out of range: %s does not fit into a 64-bit nanosecond timestamp",
			t.Format(time.RFC3339))
	}
	return p.Of(t), nil
}

var firstNano, lastNano = time.Unix(0, math.MinInt64), time.Unix(0, math.MaxInt64)

// parseTime parses the date and time formats of ParseTime without allocating. local means that s has
// a time of day, but no offset.
func parseTime(s string, zone *time.Location) (_ time.Time, local, ok bool) {
	const basicDate = len("20240501")
	sc := timeScanner{rest: s}
	sc.basic = len(s) > basicDate && s[basicDate] == 'T' && isDigit(s[4])
	year := sc.number(4, 4)
	month := sc.field("-")
	day := sc.field("-")
	var hour, minute, second, nanos int
	if sc.accept("T") || sc.accept("t") || sc.acceptSpaces() {
		hour = sc.number(1, 2)
		minute = sc.field(":")
		if sc.basic || strings.HasPrefix(sc.rest, ":") {
			second = sc.field(":")
			nanos = sc.fraction()
		}
		local = strings.TrimLeft(sc.rest, " ") == ""
		zone = sc.zone(zone)
	}
	if sc.bad || len(sc.rest) > 0 || month < 1 || month > 12 || day < 1 || hour > 23 || minute > 59 || second > 59 {
		return time.Time{}, false, false
	}
	if last := time.Date(year, time.Month(month)+1, 0, 0, 0, 0, 0, time.UTC).Day(); day > last {
		return time.Time{}, false, false
	}
	return date(year, time.Month(month), day, hour, minute, second, nanos, zone), local, true
}

// ParseClock parses a time of day such as '06:00', and returns the minutes since midnight.
func ParseClock(s string) (minutes int, ok bool) {
	sc := timeScanner{rest: s}
	hour, minute := sc.number(1, 2), 0
	if sc.accept(":") {
		minute = sc.number(2, 2)
	}
	sc.accept(":00")
	return 60*hour + minute, !sc.bad && sc.rest == "" && hour <= 23 && minute <= 59
}

// timeScanner scans the fields of a time string from left to right.
type timeScanner struct {
	rest  string // the remaining input
	basic bool   // ISO 8601's basic format, which has no separators between fields
	bad   bool   // the input did not match
}

// accept consumes text if it comes next.
func (sc *timeScanner) accept(text string) (found bool) {
	sc.rest, found = strings.CutPrefix(sc.rest, text)
	return found
}

func (sc *timeScanner) acceptSpaces() (found bool) {
	for sc.accept(" ") {
		found = true
	}
	return found
}

// number consumes between minDigits and maxDigits digits.
func (sc *timeScanner) number(minDigits, maxDigits int) int {
	v, n := 0, 0
	for n < maxDigits && n < len(sc.rest) && isDigit(sc.rest[n]) {
		v = v*10 + int(sc.rest[n]-'0')
		n++
	}
	sc.bad = sc.bad || n < minDigits
	sc.rest = sc.rest[n:]
	return v
}

// field consumes a month, day, minute or second, with the separator before it.
func (sc *timeScanner) field(separator string) int {
	if sc.basic {
		return sc.number(2, 2)
	}
	if !sc.accept(separator) {
		sc.bad = true
	}
	return sc.number(1, 2)
}

// fraction consumes an optional decimal point or comma with its digits, and returns nanoseconds.
func (sc *timeScanner) fraction() (nanos int) {
	if !sc.accept(".") && !sc.accept(",") {
		return 0
	}
	before := len(sc.rest)
	nanos = sc.number(1, 9)
	for decimals := before - len(sc.rest); decimals < 9; decimals++ {
		nanos *= 10
	}
	sc.number(0, 9) // finer than any precision
	return nanos
}

// zone consumes an optional UTC offset and returns its zone, or local if there is no offset.
func (sc *timeScanner) zone(local *time.Location) *time.Location {
	sc.acceptSpaces()
	sign := 1
	switch {
	case sc.accept("Z"), sc.accept("z"), sc.accept("UTC"):
		return time.UTC
	case sc.accept("-"):
		sign = -1
	case !sc.accept("+"):
		return local
	}
	hours := sc.number(1, 2)
	var minutes, seconds int
	if sc.accept(":") || sc.rest != "" {
		minutes = sc.number(2, 2)
	}
	if sc.accept(":") { // PostgreSQL prints historical offsets with seconds
		seconds = sc.number(2, 2)
	}
	if hours > 14 || minutes > 59 || seconds > 59 {
		sc.bad = true
		return local
	}
	return fixedZone(sign * (hours*3600 + minutes*60 + seconds))
}

// fixedZone returns the zone for a UTC offset in seconds. Zones for multiples of 15 minutes, which
// cover all offsets in use, are preallocated.
func fixedZone(offset int) *time.Location {
	const quarter = 15 * 60
	if offset%quarter == 0 {
		return quarterHourZones[offset/quarter+4*15]
	}
	return time.FixedZone("", offset)
}

// quarterHourZones holds the zones from -15:00 to +15:00, four for each hour.
var quarterHourZones = func() (zones [2*4*15 + 1]*time.Location) {
	for i := range zones {
		zones[i] = time.FixedZone("", (i-4*15)*15*60)
	}
	return zones
}()

func isDigit(b byte) bool { return b-'0' < 10 }
