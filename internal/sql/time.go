package sql

import (
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file parses times and durations, and evaluates constant time expressions such as NOW - 1h. A
// timestamp is an int64 count of units since 1970-01-01 UTC; the database's Precision gives the
// unit.

// TimeContext holds the value of NOW, and the zone for times that have no UTC offset. All parts of
// a statement share one TimeContext.
type TimeContext struct {
	Now  time.Time
	Zone *time.Location // never nil
	// FixedDays makes Add count every day as 24 hours. It applies to the fragments of a query, in which the
	// coordinator has evaluated the other days. So leaders of any release agree with it on the time range.
	FixedDays bool
	Reading   Reading
}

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
	return TimeContext{Zone: zone}.ParseTime(s, p)
}

// parseAnyTime is like ParseTime, but reads a repeated or skipped time as time.Date does.
func parseAnyTime(s string, zone *time.Location, p col.Precision) (int64, error) {
	s = strings.TrimSpace(s)
	t, _, ok := parseTime(s, zone)
	if !ok {
		if ts, err := strconv.ParseInt(s, 10, 64); err == nil && len(s) >= minEpochDigits {
			return ts, nil
		}
		return 0, errorf(errcode.ValueType, "Invalid value type: '%s' is not a time", clip(s))
	}
	return toTimestamp(t, p)
}

// minEpochDigits keeps '2026' and '20260301' from being read as times in January 1970.
const minEpochDigits = 10

// toTimestamp converts t to a timestamp in precision p. It returns an error if the result overflows an
// int64.
func toTimestamp(t time.Time, p col.Precision) (int64, error) {
	if p == col.Nanosecond && (t.Before(firstNano) || t.After(lastNano)) {
		return 0, errorf(errcode.OutOfRange, "Value out of range: %s does not fit into a 64-bit nanosecond timestamp",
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

// date is time.Date, except that midnight is always the first instant of its day.
// Where clocks skip midnight, time.Date may return a time on the day before.
func date(year int, month time.Month, day, hour, minute, second, nanos int, zone *time.Location) time.Time {
	if hour|minute|second|nanos == 0 {
		return FirstInstant(time.Date(year, month, day, 0, 0, 0, 0, time.UTC), zone)
	}
	return time.Date(year, month, day, hour, minute, second, nanos, zone)
}

// FirstInstant returns the first instant at which the clocks of zone show wall or a
// later time. wall is a clock reading, given as a time in UTC. If the clocks skip the
// reading, the result is the instant of the change; if they show it twice, it is the
// first of the two.
func FirstInstant(wall time.Time, zone *time.Location) time.Time {
	// Try the UTC offset of the day before. If the offset has changed by then, use the new one. For
	// example, if clocks go from 00:00 to 01:00, then 00:30 by the new offset precedes the change, so
	// that reading was skipped.
	_, oldOffset := wall.Add(-24 * time.Hour).In(zone).Zone()
	t := wall.Add(-time.Duration(oldOffset) * time.Second).In(zone)
	_, newOffset := t.Zone()
	if newOffset == oldOffset {
		return t
	}
	change, _ := t.ZoneBounds()
	t = t.Add(time.Duration(oldOffset-newOffset) * time.Second)
	if t.Before(change) {
		return change
	}
	return t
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

// today returns the start of the current day in tc's zone.
func (tc TimeContext) today() time.Time {
	year, month, day := tc.Now.In(tc.Zone).Date()
	return date(year, month, day, 0, 0, 0, 0, tc.Zone)
}

// Time evaluates a constant expression as a timestamp in precision p. The expression is an integer,
// a time string, NOW or TODAY, optionally plus or minus durations.
func (tc TimeContext) Time(e Expr, p col.Precision) (int64, error) {
	switch e := e.(type) {
	case *Literal:
		switch e.Value.Type {
		case col.TypeBigInt:
			return e.Value.Int, nil
		case col.TypeVarchar:
			return tc.For(e).ParseTime(e.Value.Text, p)
		}
	case *Call:
		if len(e.Args) == 0 && e.Name == "now" {
			return toTimestamp(tc.Now, p)
		}
		if len(e.Args) == 0 && e.Name == "today" {
			return toTimestamp(tc.today(), p)
		}
	case *Binary:
		d, ok := e.Y.(Duration)
		if !ok || e.Op != OpAdd && e.Op != OpSub {
			break
		}
		base, err := tc.Time(e.X, p)
		if err != nil {
			return 0, err
		}
		return tc.Add(base, d, e.Op == OpSub, p)
	}
	return 0, errorf(errcode.ValueType, "Invalid value type: %s is not a time", clip(e.String()))
}

// Add adds d to the timestamp base, or subtracts d if minus is set. base and the result are in
// precision p. Overflow is an error.
//
// Months and years follow the calendar of tc's zone. So do days and weeks if base is the start of a day: the
// result is then the start of a day, although a day may have 23 or 25 hours.
func (tc TimeContext) Add(base int64, d Duration, minus bool, p col.Precision) (int64, error) {
	signed := d
	if minus {
		signed.N = -d.N
	}
	ticks, _ := signed.Ticks(p)
	if months, ok := signed.Months(); ok {
		from := p.Time(base).In(tc.Zone)
		ticks = (addMonths(from, int(months)).Unix() - from.Unix()) * int64(time.Second/p.Unit())
	}
	if days, ok := signed.Days(); ok && !tc.FixedDays {
		if from := p.Time(base).In(tc.Zone); startsDay(from) {
			ticks = (AddDays(from, days).Unix() - from.Unix()) * int64(time.Second/p.Unit())
		}
	}

	sum := base + ticks
	if (sum > base) != (ticks > 0) && ticks != 0 { // the sum has wrapped around
		return 0, errorf(errcode.OutOfRange, "Value out of range: timestamp %d shifted by %s", base, d)
	}
	return sum, nil
}

// startsDay reports whether t is the first instant of a day in its zone.
func startsDay(t time.Time) bool {
	year, month, day := t.Date()
	return t.Equal(date(year, month, day, 0, 0, 0, 0, t.Location()))
}

// AddDays returns the time of day of t, some days later in its zone. The start of a day yields the start
// of a day, even where the clocks skip midnight. Skipped and repeated times follow FirstInstant.
func AddDays(t time.Time, days int64) time.Time {
	year, month, day := t.Date()
	wall := time.Date(year, month, day+int(days), 0, 0, 0, 0, time.UTC)
	if !startsDay(t) {
		wall = time.Date(year, month, day+int(days), t.Hour(), t.Minute(), t.Second(), t.Nanosecond(), time.UTC)
	}
	return FirstInstant(wall, t.Location())
}

// addMonths keeps the time of day and the day of the month. If the target month is too
// short, it uses the last day: January 31 plus one month is the end of February.
func addMonths(t time.Time, months int) time.Time {
	year, month, day := t.Date()
	month += time.Month(months)
	last := time.Date(year, month+1, 0, 0, 0, 0, 0, time.UTC).Day()
	return date(year, month, min(day, last), t.Hour(), t.Minute(), t.Second(), t.Nanosecond(), t.Location())
}

// Duration is a count of time units, such as 10s or 1n. It keeps its unit because windows of a day
// or longer follow the calendar of a time zone. The zero value means that no duration was given.
type Duration struct {
	N    int64
	Unit byte // one of b u a s m h d w n y, from nanosecond to year, UnitTicks or UnitClock
}

// UnitTicks is the unit of a bare number in a window clause, as in INTERVAL(1000). It stands for the
// precision of the database, so only Duration.Ticks can convert it.
const UnitTicks = 't'

// UnitClock is the unit of a time of day, as in INTERVAL(8h, '06:00'). N counts the minutes since midnight on
// the local clock. Only the offset of a window has it.
const UnitClock = 'c'

// fixedUnits lists the units of fixed length, from fine to coarse.
const fixedUnits = "buasmhdw"

// unitLengths holds the length of each unit. It is zero for months and years.
var unitLengths = [256]time.Duration{
	'b': time.Nanosecond, 'u': time.Microsecond, 'a': time.Millisecond, 's': time.Second,
	'm': time.Minute, 'h': time.Hour, 'd': 24 * time.Hour, 'w': 7 * 24 * time.Hour, UnitClock: time.Minute,
}

func isUnit(b byte) bool { return strings.IndexByte("buasmhdwny", b|0x20) >= 0 }

// IsZero reports whether d was not given.
func (d Duration) IsZero() bool { return d.Unit == 0 }

// Fixed returns the length of d, counting a day as 24 hours. It returns false for months, years
// and UnitTicks.
func (d Duration) Fixed() (time.Duration, bool) {
	length := unitLengths[d.Unit]
	return time.Duration(d.N) * length, length != 0
}

// Days returns the length of d in days. It returns false unless the unit is days or weeks.
func (d Duration) Days() (int64, bool) {
	switch d.Unit {
	case 'd':
		return d.N, true
	case 'w':
		return 7 * d.N, true
	}
	return 0, false
}

// Months returns the length of d in months. It returns false unless the unit is months or years.
func (d Duration) Months() (int64, bool) {
	switch d.Unit {
	case 'n':
		return d.N, true
	case 'y':
		return 12 * d.N, true
	}
	return 0, false
}

// Ticks returns the length of d in units of precision p, truncated. It returns false for months
// and years.
func (d Duration) Ticks(p col.Precision) (int64, bool) {
	if d.Unit == UnitTicks {
		return d.N, true
	}
	fixed, ok := d.Fixed()
	return int64(fixed / p.Unit()), ok
}

// cutNanos returns the part of d, or of -d, that Ticks truncates.
func (d Duration) cutNanos(minus bool, p col.Precision) int32 {
	fixed, _ := d.Fixed()
	if minus {
		fixed = -fixed
	}
	return int32(fixed % p.Unit())
}

// duration parses a number with a unit of time, such as 10s.
func (p *parser) duration() Duration {
	if p.tok.kind != span {
		p.unexpected()
		return Duration{}
	}
	d, ok := parseDuration(p.tok.text)
	p.refuseCapitalM()
	if !ok {
		p.fail(errorf(errcode.Syntax, "syntax error near \"%s\": not a duration of at most 292 years", clip(p.tok.text)))
		return Duration{}
	}
	p.advance()
	return d
}

// refuseCapitalM fails if the current token is a duration such as 6M, which many programs read as months.
func (p *parser) refuseCapitalM() {
	if n, found := strings.CutSuffix(p.tok.text, "M"); found && !p.stored {
		p.fail(errorf(errcode.Syntax, "syntax error near \"%[1]sM\": the unit M is ambiguous: "+
			"write %[1]sm for minutes, or %[1]sn for months", clip(n)))
	}
}

// parseDuration parses a duration such as 10s. It converts a fraction to an integer count of a finer
// unit, so 0.5s becomes 500a. It returns false if the duration overflows 64 bits of nanoseconds or
// has no such integer form.
func parseDuration(s string) (Duration, bool) {
	last := len(s) - 1
	unit := s[last] | 0x20
	whole, fraction, _ := strings.Cut(s[:last], ".")
	n, err := strconv.ParseUint(whole+fraction, 10, 63)
	if err != nil {
		return Duration{}, false
	}

	d := Duration{N: int64(n), Unit: unit}
	length := unitLengths[unit]
	if length == 0 {
		months, _ := d.Months()
		return d, fraction == "" && d.N <= 12*292 && months <= 12*292 // an int64 holds 292 years of nanoseconds
	}

	// d.N holds the digits without the decimal point. For 1.5h it is 15 and the divisor is 10. The
	// result is not a whole number of hours, so it becomes 90m.
	divisor := int64(1)
	for range fraction {
		divisor *= 10
		if divisor > 1e9 {
			return d, false
		}
	}
	if d.N > math.MaxInt64/int64(length) {
		return d, false
	}
	nanos := d.N * int64(length)
	if nanos%divisor != 0 {
		return d, false
	}
	nanos /= divisor

	for nanos%int64(unitLengths[d.Unit]) != 0 {
		d.Unit = fixedUnits[strings.IndexByte(fixedUnits, d.Unit)-1] // the next finer unit
	}
	d.N = nanos / int64(unitLengths[d.Unit])
	return d, true
}
