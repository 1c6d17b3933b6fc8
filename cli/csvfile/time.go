package csvfile

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/calendar"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/timezone"
)

// This file converts the times of a file to timestamps. Without --time-format, it accepts only text
// that has one plausible meaning. For other text, the error lists the formats that would fit.

// units holds the values of --time-format that mean Unix time.
var units = map[string]time.Duration{"s": time.Second, "ms": time.Millisecond, "us": time.Microsecond, "ns": time.Nanosecond}

// A number needs no --time-format if it lies between firstPlausible and a year from now, in the default
// unit. Within that range, the number of digits rules out every other unit, and dates such as
// 20261201080000.
var firstPlausible = time.Unix(1e9, 0) // 2001-09-09

var (
	errNotTime  = errors.New("not a time")
	errSwapped  = errors.New("day and month seem to be swapped")
	errRange    = errors.New("the time is outside the range of the database: check --time-format")
	errSkipped  = errors.New("the time zone skips this time")
	errRepeated = errors.New("the time zone repeats this time, and the order of the lines does not tell which is meant")
)

// ParseZone parses the value of --timezone: a name such as Europe/Berlin, or an offset such as +01:00.
func ParseZone(s string) (*time.Location, error) {
	if t, err := time.Parse("-07:00", s); err == nil {
		_, offset := t.Zone()
		return time.FixedZone(s, offset), nil
	}
	return timezone.Load(s)
}

// timestamp is a time in the precision of the database.
type timestamp struct {
	ticks     int64
	truncated bool // the text was more precise
	local     bool // the text had no offset
	shifted   bool // the text would be another moment in timeReader.rival
	written   bool // the text was read by convertWritten
}

// timeReader converts times. All its fields except format, order, rival and allowUnlikely are required.
type timeReader struct {
	format      string    // empty, a key of units, or a pattern
	order       dateOrder // if format is empty
	zone        *time.Location
	precision   col.Precision
	defaultUnit time.Duration // of a number, if format is empty
	now         time.Time
	rival       *time.Location // another zone that the times may have, if any

	allowUnlikely bool // skip checkUnit
}

func (t timeReader) hasPattern() bool { return t.format != "" && units[t.format] == 0 }

// isPlausible reports whether a number that gives the time at needs no --time-format.
func (t timeReader) isPlausible(at time.Time) bool {
	return !at.Before(firstPlausible) && !at.After(t.now.AddDate(1, 0, 0))
}

// read converts the time of a row. s has no outer spaces. With errRepeated, it returns the earlier instant.
func (t timeReader) read(s string) (timestamp, error) {
	ts, err := t.convert(s)
	if errors.Is(err, errNotTime) || errors.Is(err, errDateOrder) {
		return ts, formatError{t, s}
	}
	if err == nil && units[t.format] != 0 && !t.allowUnlikely {
		err = t.checkUnit(s, t.precision.Time(ts.ticks))
	}
	return ts, err
}

// formatError is the result of explain. That is slow, so it runs only for the errors that are reported.
type formatError struct {
	times timeReader
	text  string
}

func (e formatError) Error() string { return e.times.explain(e.text).Error() }

func (e formatError) Is(target error) bool {
	return target == errSwapped && e.times.swappedFormat(e.text) != ""
}

// checkUnit returns an error if the unit of --time-format makes the number s the unlikely time at, while
// another format makes it a likely one. Seconds that are read as milliseconds lie in January 1970.
func (t timeReader) checkUnit(s string, at time.Time) error {
	if t.isLikely(at) || !isDecimal(s) {
		return nil
	}
	formats := t.fittingFormats(s)
	if len(formats) == 0 {
		return nil
	}
	return fmt.Errorf("%.40q as '%s' is %s: use --time-format %s, or confirm it with --allow-unlikely-times",
		s, t.format, at.Format(longDate), describeFormats(formats))
}

// readValue converts a value of any other TIMESTAMP column. It also accepts all that Export writes.
func (t timeReader) readValue(s string) (timestamp, error) {
	ts, err := t.read(s)
	if err == nil {
		return ts, nil
	}
	if !isDecimal(s) {
		if ts, isoErr := t.convertISO(s); isoErr == nil {
			return ts, nil
		}
		return ts, err
	}
	ticks, numberErr := strconv.ParseInt(s, 10, 64)
	isExtreme := numberErr == nil && !hasFourDigitYear(t.precision.Time(ticks))
	switch {
	case isExtreme && t.format == t.precision.String():
	case isExtreme && t.format == "" && len(t.fittingFormats(s)) == 0:
	default:
		return ts, err
	}
	return timestamp{ticks: ticks}, nil
}

func hasFourDigitYear(at time.Time) bool { return at.Year() >= 0 && at.Year() <= 9999 }

// convert is read without the cost of an explanation: it returns errNotTime if s has another format.
func (t timeReader) convert(s string) (timestamp, error) {
	if t.hasPattern() {
		iso, ok := parsePattern(t.format, s)
		if !ok {
			return timestamp{}, errNotTime
		}
		return t.convertISO(iso)
	}
	if !isDecimal(s) {
		ts, err := t.convertISO(s)
		if t.order != isoOnly && errors.Is(err, errNotTime) {
			return t.convertWritten(s)
		}
		return ts, err
	}
	if unit := units[t.format]; unit != 0 {
		at, ok := parseUnixTime(s, unit)
		if !ok {
			return timestamp{}, errRange
		}
		return t.timestampOf(at)
	}
	at, ok := parseUnixTime(s, t.defaultUnit)
	if !ok || !t.isPlausible(at) {
		return timestamp{}, errNotTime
	}
	return t.timestampOf(at)
}

// convertISO converts the forms of ISO 8601 that SQL accepts, and 24:00. s must not be a number.
func (t timeReader) convertISO(s string) (timestamp, error) {
	dateBytes := 0
	for dateBytes < len(s) && (s[dateBytes] == '-' || s[dateBytes] >= '0' && s[dateBytes] <= '9') {
		dateBytes++
	}
	if len(leadingDigits(s, 4)) < 4 {
		return timestamp{}, errNotTime
	}
	local := !strings.ContainsAny(s[dateBytes:], "Z+-zU")
	parse := parseTime
	if local && t.zone != time.UTC {
		parse = parseLocal
	}
	at, zoneErr := parse(s, t.zone)
	if zoneErr != nil && !errors.Is(zoneErr, errSkipped) && !errors.Is(zoneErr, errRepeated) {
		if next, ok := nextMidnight(s[:dateBytes], s[dateBytes:]); ok {
			return t.convertISO(next)
		}
		return timestamp{}, errNotTime
	}

	ts, err := t.timestampOf(at)
	ts.local = local
	if local && t.rival != nil {
		_, own := at.In(t.zone).Zone()
		_, other := at.In(t.rival).Zone()
		ts.shifted = own != other
	}
	return ts, cmp.Or(err, zoneErr)
}

var endOfDay = regexp.MustCompile(`^[T ]+24:0+(?::0+(?:[.,]0+)?)?( ?[-+ZU].*)?$`)

// nextMidnight rewrites 24:00 as the start of the next day.
func nextMidnight(date, clock string) (string, bool) {
	day, err := time.Parse("2006-1-2", date)
	match := endOfDay.FindStringSubmatch(clock)
	if err != nil || match == nil {
		return "", false
	}
	return day.AddDate(0, 0, 1).Format(time.DateTime) + match[1], true
}

func (t timeReader) timestampOf(at time.Time) (timestamp, error) {
	ticks := t.precision.Of(at)
	lost := at.Sub(t.precision.Time(ticks))
	if lost.Abs() >= t.precision.Unit() { // ticks has overflowed
		return timestamp{}, errRange
	}
	return timestamp{ticks: ticks, truncated: lost != 0}, nil
}

// parseTime parses s in the finest precision that can hold it, and returns a time in UTC.
func parseTime(s string, zone *time.Location) (time.Time, error) {
	if ts, err := calendar.ParseTime(s, zone, col.Nanosecond); err == nil {
		return col.Nanosecond.Time(ts), nil
	}
	ts, err := calendar.ParseTime(s, zone, col.Microsecond)
	return col.Microsecond.Time(ts), err
}

// parseLocal parses the local time s. It returns an error unless s names exactly one instant in
// the zone, and with errRepeated the earlier of the two.
func parseLocal(s string, zone *time.Location) (time.Time, error) {
	stamp, err := calendar.ParseStamp(s, zone, col.Microsecond)
	t := col.Microsecond.Time(stamp.Time).Add(time.Duration(stamp.CutNanos))
	if err != nil || stamp.ShiftSeconds == 0 {
		return t, err
	}

	before, after := t.Add(-24*time.Hour).In(zone).Format("-07:00"), t.Add(24*time.Hour).In(zone).Format("-07:00")
	if stamp.ShiftSeconds < 0 {
		return t, fmt.Errorf("%w: if the source ignores daylight saving time, use a fixed offset, such as --timezone %s",
			errSkipped, before)
	}
	return t, fmt.Errorf("%w: add its offset, or import the line with --timezone %s for the first time, or --timezone %s for the second",
		errRepeated, before, after)
}

const digits = "0123456789"

// leadingDigits returns the digits at the start of s, but at most limit.
func leadingDigits(s string, limit int) string {
	n := 0
	for n < min(limit, len(s)) && s[n] >= '0' && s[n] <= '9' {
		n++
	}
	return s[:n]
}

func isDigits(s string) bool { return s != "" && leadingDigits(s, len(s)) == s }

func withoutSign(s string) string {
	if strings.HasPrefix(s, "-") || strings.HasPrefix(s, "+") {
		return s[1:]
	}
	return s
}

// cutFraction splits a number at its decimal point or comma.
func cutFraction(s string) (whole, fraction string, found bool) {
	if i := strings.IndexAny(s, ".,"); i >= 0 {
		return s[:i], s[i+1:], true
	}
	return s, "", false
}

// isDecimal reports whether s is a number without an exponent.
func isDecimal(s string) bool {
	s = withoutSign(s)
	n := len(leadingDigits(s, len(s)))
	return n > 0 && (n == len(s) || (s[n] == '.' || s[n] == ',') && isDigits(s[n+1:]))
}

// parseUnixTime converts s, for which isDecimal holds, without rounding it to a float. It returns false
// if the year does not have four digits.
func parseUnixTime(s string, unit time.Duration) (time.Time, bool) {
	const maxSeconds = 1e12 // beyond the year 9999, and far from an overflow
	whole, fraction, _ := cutFraction(s)
	n, err := strconv.ParseInt(whole, 10, 64)
	perSecond := int64(time.Second / unit)
	seconds := n / perSecond
	if err != nil || seconds > maxSeconds || seconds < -maxSeconds {
		return time.Time{}, false
	}
	var nanos int64
	for _, digit := range fraction {
		unit /= 10
		nanos += int64(digit-'0') * int64(unit)
	}
	if s[0] == '-' {
		nanos = -nanos
	}
	at := time.Unix(seconds, n%perSecond*(1e9/perSecond)+nanos).UTC()
	return at, hasFourDigitYear(at)
}
