package convert

import (
	"errors"
	"regexp"
	"strconv"
	"strings"
)

// This file reads dates as people write them, without --time-format. The year must have four digits.
// Whether the day or the month comes first is decided once for the whole file.

// DateOrder says which dates a file has besides ISO 8601.
type DateOrder int

const (
	IsoOnly  DateOrder = iota
	AnyOrder           // only those that are the same date in both orders, such as 27 Aug 2026
	DayFirst
	MonthFirst
)

// ErrDateOrder means that a date needs a DateOrder which the reader lacks.
var ErrDateOrder = errors.New("no line shows whether the day or the month comes first")

// writtenDate is a time whose day and month may have to be swapped.
type writtenDate struct {
	timeParts
	Separator byte // between day and month, if both are numbers before the year; otherwise 0
}

// WeekdayName is a regular expression for the English name of a day before a date.
const WeekdayName = `(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)(?:(?:s|nes|rs|ur)?day)?,? +`

var weekday = regexp.MustCompile(`^` + WeekdayName)

// ScanDate splits a time such as 14.03.2026 23:45, 2026/03/14, 27 Aug 2026 or Thursday, Aug 27, 2026 8:00 PM.
func ScanDate(s string) (d writtenDate, ok bool) {
	if LeadingDigits(s, 1) == "" {
		s = s[len(weekday.FindString(s)):]
	}

	var parts [3]string
	named := -1 // the part that is the name of a month
	for i := range parts {
		if i > 0 {
			rest := strings.TrimLeft(s, "./-, ")
			if rest == s {
				return d, false
			}
			d.Separator, s = s[0], rest
		}
		parts[i] = LeadingDigits(s, 4)
		s = s[len(parts[i]):]
		if parts[i] == "" {
			s, ok = d.scanMonthName(s)
			if !ok || named >= 0 || i == 2 {
				return d, false
			}
			parts[i], named = d.month, i
		}
	}

	d.day, d.month, d.year = parts[0], parts[1], parts[2]
	switch {
	case len(parts[0]) == 4:
		d.year, d.day, d.Separator = d.day, d.year, 0
	case named == 0:
		d.day, d.month, d.Separator = d.month, d.day, 0
	case named == 1:
		d.Separator = 0
	}
	isNumber := d.Separator == ' ' || d.Separator == ','
	return d, len(d.year) == 4 && len(d.day) <= 2 && len(d.month) <= 2 && !isNumber && d.scanClock(s)
}

// scanClock consumes all that follows a date: nothing, or a time of day with an optional AM, PM or offset.
func (p *timeParts) scanClock(s string) (ok bool) {
	if s == "" || s == "." {
		return true
	}
	clock := strings.TrimLeft(strings.TrimPrefix(s, " - "), "T,. \u00a0")
	p.second, p.fraction = "0", "0"
	ok = clock != s
	for i, directive := range []byte("HMSf") {
		separators := [...]string{"", ":", ":", ".,"}[i]
		if i > 0 && strings.IndexAny(clock, separators) != 0 {
			break
		}
		if ok {
			clock, ok = p.scan(directive, clock[min(i, 1):], false)
		}
	}

	clock = strings.TrimLeft(clock, " \u202f")
	if rest, isHalfDay := p.scan('p', clock, false); isHalfDay {
		clock = strings.TrimLeft(rest, " ")
	} else {
		p.halfDay = ""
	}
	clock = strings.Replace(clock, "GMT", "UTC", 1)
	p.offset = clock // convertISO checks it
	return ok && p.minute != "" && strings.Trim(clock, "+-:ZUTC"+Digits) == ""
}

// ProvenOrder returns the only order in which d can be a date. It returns AnyOrder if the order does
// not matter, and IsoOnly if d is two different dates.
func (d writtenDate) ProvenOrder() DateOrder {
	first, _ := strconv.Atoi(d.day) // both have one or two digits
	second, _ := strconv.Atoi(d.month)
	switch {
	case d.Separator == 0, first == second, min(first, second) > 12, min(first, second) == 0, max(first, second) > 31:
		return AnyOrder
	case first > 12:
		return DayFirst
	case second > 12:
		return MonthFirst
	}
	return IsoOnly
}

// convertWritten converts a time that is not in ISO 8601.
func (t TimeReader) convertWritten(s string) (Timestamp, error) {
	d, ok := ScanDate(s)
	switch {
	case !ok:
		return Timestamp{}, ErrNotTime
	case t.Order == AnyOrder && d.ProvenOrder() != AnyOrder:
		return Timestamp{}, ErrDateOrder
	case t.Order == MonthFirst && d.Separator != 0:
		d.day, d.month = d.month, d.day
	}
	iso, ok := d.iso()
	if !ok {
		return Timestamp{}, ErrNotTime
	}
	ts, err := t.convertISO(iso)
	ts.Written = true
	return ts, err
}
