package convert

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

// Units holds the values of --time-format that mean Unix time.
var Units = map[string]time.Duration{"s": time.Second, "ms": time.Millisecond, "us": time.Microsecond, "ns": time.Nanosecond}

// A number needs no --time-format if it lies between firstPlausible and a year from now, in the default
// unit. Within that range, the number of digits rules out every other unit, and dates such as
// 20261201080000.
var firstPlausible = time.Unix(1e9, 0) // 2001-09-09

var (
	ErrNotTime  = errors.New("not a time")
	ErrSwapped  = errors.New("day and month seem to be swapped")
	errRange    = errors.New("the time is outside the range of the database: check --time-format")
	ErrSkipped  = errors.New("the time zone skips this time")
	ErrRepeated = errors.New("the time zone repeats this time, and the order of the lines does not tell which is meant")
)

// ParseZone parses the value of --timezone: a name such as Europe/Berlin, or an offset such as +01:00.
func ParseZone(s string) (*time.Location, error) {
	if t, err := time.Parse("-07:00", s); err == nil {
		_, offset := t.Zone()
		return time.FixedZone(s, offset), nil
	}
	return timezone.Load(s)
}

// Timestamp is a time in the precision of the database.
type Timestamp struct {
	Ticks     int64
	truncated bool // the text was more precise
	Local     bool // the text had no offset
	shifted   bool // the text would be another moment in TimeReader.rival
	Written   bool // the text was read by convertWritten
}

// TimeReader converts times. All its fields except format, order, rival and AllowUnlikely are required.
type TimeReader struct {
	Format      string    // empty, a key of units, or a pattern
	Order       DateOrder // if format is empty
	Zone        *time.Location
	Precision   col.Precision
	DefaultUnit time.Duration // of a number, if format is empty
	Now         time.Time
	Rival       *time.Location // another zone that the times may have, if any

	AllowUnlikely bool // skip checkUnit
}

// HasPattern reports whether t.Format is a pattern, and not a unit.
func (t TimeReader) HasPattern() bool { return t.Format != "" && Units[t.Format] == 0 }

// IsPlausible reports whether a number that gives the time at needs no --time-format.
func (t TimeReader) IsPlausible(at time.Time) bool {
	return !at.Before(firstPlausible) && !at.After(t.Now.AddDate(1, 0, 0))
}

// Read converts the time of a row. s has no outer spaces. With ErrRepeated, it returns the earlier instant.
func (t TimeReader) Read(s string) (Timestamp, error) {
	ts, err := t.Convert(s)
	if errors.Is(err, ErrNotTime) || errors.Is(err, ErrDateOrder) {
		return ts, FormatError{t, s}
	}
	if err == nil && Units[t.Format] != 0 && !t.AllowUnlikely {
		err = t.checkUnit(s, t.Precision.Time(ts.Ticks))
	}
	return ts, err
}

// FormatError is the result of explain. That is slow, so it runs only for the errors that are reported.
type FormatError struct {
	times TimeReader
	text  string
}

func (e FormatError) Error() string { return e.times.Explain(e.text).Error() }

func (e FormatError) Is(target error) bool {
	return target == ErrSwapped && e.times.swappedFormat(e.text) != ""
}

// checkUnit returns an error if the unit of --time-format makes the number s the unlikely time at, while
// another format makes it a likely one. Seconds that are read as milliseconds lie in January 1970.
func (t TimeReader) checkUnit(s string, at time.Time) error {
	if t.isLikely(at) || !IsDecimal(s) {
		return nil
	}
	formats := t.FittingFormats(s)
	if len(formats) == 0 {
		return nil
	}
	return fmt.Errorf("%.40q as '%s' is %s: use --time-format %s, or confirm it with --allow-unlikely-times",
		s, t.Format, at.Format(longDate), describeFormats(formats))
}

// readValue converts a value of any other TIMESTAMP column. It also accepts all that Export writes.
func (t TimeReader) readValue(s string) (Timestamp, error) {
	ts, err := t.Read(s)
	if err == nil {
		return ts, nil
	}
	if !IsDecimal(s) {
		if ts, isoErr := t.convertISO(s); isoErr == nil {
			return ts, nil
		}
		return ts, err
	}
	ticks, numberErr := strconv.ParseInt(s, 10, 64)
	isExtreme := numberErr == nil && !hasFourDigitYear(t.Precision.Time(ticks))
	switch {
	case isExtreme && t.Format == t.Precision.String():
	case isExtreme && t.Format == "" && len(t.FittingFormats(s)) == 0:
	default:
		return ts, err
	}
	return Timestamp{Ticks: ticks}, nil
}

func hasFourDigitYear(at time.Time) bool { return at.Year() >= 0 && at.Year() <= 9999 }

// Convert is read without the cost of an explanation: it returns ErrNotTime if s has another format.
func (t TimeReader) Convert(s string) (Timestamp, error) {
	if t.HasPattern() {
		iso, ok := ParsePattern(t.Format, s)
		if !ok {
			return Timestamp{}, ErrNotTime
		}
		return t.convertISO(iso)
	}
	if !IsDecimal(s) {
		ts, err := t.convertISO(s)
		if t.Order != IsoOnly && errors.Is(err, ErrNotTime) {
			return t.convertWritten(s)
		}
		return ts, err
	}
	if unit := Units[t.Format]; unit != 0 {
		at, ok := parseUnixTime(s, unit)
		if !ok {
			return Timestamp{}, errRange
		}
		return t.timestampOf(at)
	}
	at, ok := parseUnixTime(s, t.DefaultUnit)
	if !ok || !t.IsPlausible(at) {
		return Timestamp{}, ErrNotTime
	}
	return t.timestampOf(at)
}

// convertISO converts the forms of ISO 8601 that SQL accepts, and 24:00. s must not be a number.
func (t TimeReader) convertISO(s string) (Timestamp, error) {
	dateBytes := 0
	for dateBytes < len(s) && (s[dateBytes] == '-' || s[dateBytes] >= '0' && s[dateBytes] <= '9') {
		dateBytes++
	}
	if len(LeadingDigits(s, 4)) < 4 {
		return Timestamp{}, ErrNotTime
	}
	local := !strings.ContainsAny(s[dateBytes:], "Z+-zU")
	parse := ParseTime
	if local && t.Zone != time.UTC {
		parse = parseLocal
	}
	at, zoneErr := parse(s, t.Zone)
	if zoneErr != nil && !errors.Is(zoneErr, ErrSkipped) && !errors.Is(zoneErr, ErrRepeated) {
		if next, ok := nextMidnight(s[:dateBytes], s[dateBytes:]); ok {
			return t.convertISO(next)
		}
		return Timestamp{}, ErrNotTime
	}

	ts, err := t.timestampOf(at)
	ts.Local = local
	if local && t.Rival != nil {
		_, own := at.In(t.Zone).Zone()
		_, other := at.In(t.Rival).Zone()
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

func (t TimeReader) timestampOf(at time.Time) (Timestamp, error) {
	ticks := t.Precision.Of(at)
	lost := at.Sub(t.Precision.Time(ticks))
	if lost.Abs() >= t.Precision.Unit() { // ticks has overflowed
		return Timestamp{}, errRange
	}
	return Timestamp{Ticks: ticks, truncated: lost != 0}, nil
}

// ParseTime parses s in the finest precision that can hold it, and returns a time in UTC.
func ParseTime(s string, zone *time.Location) (time.Time, error) {
	if ts, err := calendar.ParseTime(s, zone, col.Nanosecond); err == nil {
		return col.Nanosecond.Time(ts), nil
	}
	ts, err := calendar.ParseTime(s, zone, col.Microsecond)
	return col.Microsecond.Time(ts), err
}

// parseLocal parses the local time s. It returns an error unless s names exactly one instant in
// the zone, and with ErrRepeated the earlier of the two.
func parseLocal(s string, zone *time.Location) (time.Time, error) {
	stamp, err := calendar.ParseStamp(s, zone, col.Microsecond)
	t := col.Microsecond.Time(stamp.Time).Add(time.Duration(stamp.CutNanos))
	if err != nil || stamp.ShiftSeconds == 0 {
		return t, err
	}

	before, after := t.Add(-24*time.Hour).In(zone).Format("-07:00"), t.Add(24*time.Hour).In(zone).Format("-07:00")
	if stamp.ShiftSeconds < 0 {
		return t, fmt.Errorf("%w: if the source ignores daylight saving time, use a fixed offset, such as --timezone %s",
			ErrSkipped, before)
	}
	return t, fmt.Errorf("%w: add its offset, or import the line with --timezone %s for the first time, or --timezone %s for the second",
		ErrRepeated, before, after)
}

// Digits lists the decimal digits of ASCII.
const Digits = "0123456789"

// LeadingDigits returns the digits at the start of s, but at most limit.
func LeadingDigits(s string, limit int) string {
	n := 0
	for n < min(limit, len(s)) && s[n] >= '0' && s[n] <= '9' {
		n++
	}
	return s[:n]
}

// IsDigits reports whether s consists of one or more Digits.
func IsDigits(s string) bool { return s != "" && LeadingDigits(s, len(s)) == s }

// WithoutSign removes a leading + or -.
func WithoutSign(s string) string {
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

// IsDecimal reports whether s is a number without an exponent.
func IsDecimal(s string) bool {
	s = WithoutSign(s)
	n := len(LeadingDigits(s, len(s)))
	return n > 0 && (n == len(s) || (s[n] == '.' || s[n] == ',') && IsDigits(s[n+1:]))
}

// parseUnixTime converts s, for which IsDecimal holds, without rounding it to a float. It returns false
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
