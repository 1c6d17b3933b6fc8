package csvfile

import (
	"errors"
	"regexp"
	"strconv"
	"strings"
)

// This file reads dates as people write them, without --time-format. The year must have four digits.
// Whether the day or the month comes first is decided once for the whole file.

// dateOrder says which dates a file has besides ISO 8601.
type dateOrder int

const (
	isoOnly  dateOrder = iota
	anyOrder           // only those that are the same date in both orders, such as 27 Aug 2026
	dayFirst
	monthFirst
)

var errDateOrder = errors.New("no line shows whether the day or the month comes first")

// writtenDate is a time whose day and month may have to be swapped.
type writtenDate struct {
	timeParts
	separator byte // between day and month, if both are numbers before the year; otherwise 0
}

const weekdayName = `(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)(?:(?:s|nes|rs|ur)?day)?,? +`

var weekday = regexp.MustCompile(`^` + weekdayName)

// scanDate splits a time such as 14.03.2026 23:45, 2026/03/14, 27 Aug 2026 or Thursday, Aug 27, 2026 8:00 PM.
func scanDate(s string) (d writtenDate, ok bool) {
	if leadingDigits(s, 1) == "" {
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
			d.separator, s = s[0], rest
		}
		parts[i] = leadingDigits(s, 4)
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
		d.year, d.day, d.separator = d.day, d.year, 0
	case named == 0:
		d.day, d.month, d.separator = d.month, d.day, 0
	case named == 1:
		d.separator = 0
	}
	isNumber := d.separator == ' ' || d.separator == ','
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
	return ok && p.minute != "" && strings.Trim(clock, "+-:ZUTC"+digits) == ""
}

// provenOrder returns the only order in which d can be a date. It returns anyOrder if the order does
// not matter, and isoOnly if d is two different dates.
func (d writtenDate) provenOrder() dateOrder {
	first, _ := strconv.Atoi(d.day) // both have one or two digits
	second, _ := strconv.Atoi(d.month)
	switch {
	case d.separator == 0, first == second, min(first, second) > 12, min(first, second) == 0, max(first, second) > 31:
		return anyOrder
	case first > 12:
		return dayFirst
	case second > 12:
		return monthFirst
	}
	return isoOnly
}

// convertWritten converts a time that is not in ISO 8601.
func (t timeReader) convertWritten(s string) (timestamp, error) {
	d, ok := scanDate(s)
	switch {
	case !ok:
		return timestamp{}, errNotTime
	case t.order == anyOrder && d.provenOrder() != anyOrder:
		return timestamp{}, errDateOrder
	case t.order == monthFirst && d.separator != 0:
		d.day, d.month = d.month, d.day
	}
	iso, ok := d.iso()
	if !ok {
		return timestamp{}, errNotTime
	}
	ts, err := t.convertISO(iso)
	ts.written = true
	return ts, err
}
