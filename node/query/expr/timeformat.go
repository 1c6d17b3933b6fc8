package expr

import (
	"cmp"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file implements TO_CHAR and TO_TIMESTAMP, which share one table of patterns.

// timeField identifies a component of a time.
type timeField uint8

const (
	fieldYear timeField = iota
	fieldMonth
	fieldDay
	fieldYearDay
	fieldWeekday // 1 is Sunday
	fieldHour
	fieldHour12
	fieldMeridiem // 1 is AM, 2 is PM
	fieldMinute
	fieldSecond
	fieldMilli
	fieldMicro
	fieldNano
	fieldZoneHours
	fieldCount
)

// timePattern is an element of a format that stands for a field.
type timePattern struct {
	spelling string
	field    timeField
	width    int
	names    []string // of the values from 1 on; nil for a number
}

var (
	monthNames                 = strings.Fields("January February March April May June July August September October November December")
	dayNames                   = strings.Fields("Sunday Monday Tuesday Wednesday Thursday Friday Saturday")
	meridiems, dottedMeridiems = []string{"AM", "PM"}, []string{"A.M.", "P.M."}
)

// timePatterns lists each pattern before the patterns that are its prefixes.
var timePatterns = []timePattern{
	{"yyyy", fieldYear, 4, nil}, {"yyy", fieldYear, 3, nil}, {"yy", fieldYear, 2, nil}, {"y", fieldYear, 1, nil},
	{"month", fieldMonth, 9, monthNames}, {"mon", fieldMonth, 3, monthNames}, {"mm", fieldMonth, 2, nil},
	{"day", fieldWeekday, 9, dayNames}, {"dy", fieldWeekday, 3, dayNames},
	{"ddd", fieldYearDay, 3, nil}, {"dd", fieldDay, 2, nil}, {"d", fieldWeekday, 1, nil},
	{"hh24", fieldHour, 2, nil}, {"hh12", fieldHour12, 2, nil}, {"hh", fieldHour12, 2, nil},
	{"am", fieldMeridiem, 2, meridiems}, {"a.m.", fieldMeridiem, 4, dottedMeridiems},
	{"pm", fieldMeridiem, 2, meridiems}, {"p.m.", fieldMeridiem, 4, dottedMeridiems},
	{"mi", fieldMinute, 2, nil}, {"ss", fieldSecond, 2, nil},
	{"ms", fieldMilli, 3, nil}, {"us", fieldMicro, 6, nil}, {"ns", fieldNano, 9, nil},
	{"tzh", fieldZoneHours, 3, nil},
}

func hasPrefixFold(s, prefix string) bool {
	return len(s) >= len(prefix) && strings.EqualFold(s[:len(prefix)], prefix)
}

// nextElement splits the first element from a format that is not empty. p is nil for literal text.
func nextElement(format string) (p *timePattern, element, rest string) {
	if rest, ok := strings.CutPrefix(format, `\"`); ok {
		return nil, `"`, rest
	}
	if format[0] == '"' {
		element, rest, _ = strings.Cut(format[1:], `"`)
		return nil, element, rest
	}
	for i := range timePatterns {
		if s := timePatterns[i].spelling; s[0] == format[0]|0x20 && hasPrefixFold(format, s) {
			return &timePatterns[i], format[:len(s)], format[len(s):]
		}
	}
	n := charOffset(format, 1)
	return nil, format[:n], format[n:]
}

func compileToChar(c *call) (*Expr, error) {
	const expansion = 5 // at most: "ns" prints nine digits
	column := varcharType(min(expansion*c.args[1].Column.Length, maxTextBytes))
	return c.apply(column, func(v []col.Value) col.Value { return text(formatTime(c.localTime(v[0].Int), v[1].Text)) })
}

func formatTime(t time.Time, format string) string {
	_, offset := t.Zone()
	fields := [fieldCount]int{
		fieldYear: t.Year(), fieldMonth: int(t.Month()), fieldDay: t.Day(), fieldYearDay: t.YearDay(), fieldWeekday: dayOfWeek(t),
		fieldHour: t.Hour(), fieldHour12: (t.Hour()+11)%12 + 1, fieldMeridiem: t.Hour()/12 + 1,
		fieldMinute: t.Minute(), fieldSecond: t.Second(), fieldZoneHours: offset / 3600,
		fieldMilli: t.Nanosecond() / 1e6, fieldMicro: t.Nanosecond() / 1e3, fieldNano: t.Nanosecond(),
	}

	var b strings.Builder
	for format != "" && b.Len() <= maxTextBytes {
		p, element, rest := nextElement(format)
		format = rest
		if p != nil {
			element = p.format(fields[p.field], element)
		}
		b.WriteString(element)
	}
	return b.String()
}

// format prints the value n. A name follows the case in which the pattern was written.
func (p *timePattern) format(n int, written string) string {
	switch {
	case p.field == fieldZoneHours:
		return fmt.Sprintf("%+03d", n)
	case p.field == fieldYear && p.width < 4:
		return fmt.Sprintf("%0*d", p.width, n%int(math.Pow10(p.width)))
	case p.names == nil:
		return fmt.Sprintf("%0*d", p.width, n)
	}
	name := fmt.Sprintf("%-*.*s", p.width, p.width, p.names[n-1])
	switch written {
	case p.spelling:
		return strings.ToLower(name)
	case strings.ToUpper(written):
		return strings.ToUpper(name)
	}
	return name
}

// read consumes the value of p from the start of s.
func (p *timePattern) read(s string) (n int, rest string, ok bool) {
	for i, name := range p.names {
		name = name[:min(len(name), p.width)]
		if hasPrefixFold(s, name) {
			return i + 1, s[len(name):], true
		}
	}

	accepted := "0123456789"
	if p.field == fieldZoneHours {
		accepted = "+-0123456789"
	}
	head := s[:min(len(s), p.width)]
	digits := len(head) - len(strings.TrimLeft(head, accepted))
	n, err := strconv.Atoi(s[:digits])

	switch {
	case p.field >= fieldMilli && p.field <= fieldNano: // a decimal fraction, returned as nanoseconds
		n *= int(math.Pow10(9 - digits))
	case p.field == fieldYear && p.width < 4: // the year nearest to 2020, as in PostgreSQL
		period := int(math.Pow10(max(p.width, 2)))
		n += 2000
		if n >= 2020+period/2 {
			n -= period
		}
	}
	return n, s[digits:], err == nil && p.names == nil
}

func compileToTimestamp(c *call) (*Expr, error) {
	return c.readTimes(c.source, timestampType, c.args, func(v []col.Value) string {
		fields, ok := readTimeFields(v[0].Text, v[1].Text)
		if !ok {
			return ""
		}
		return formatTimeFields(fields)
	})
}

// noZone is the value of fieldZoneHours if the format has no zone.
const noZone = math.MaxInt

// readTimeFields reads s according to a format. It ignores spaces, and accepts any punctuation or
// nothing in place of literal text. The format must cover all of s, because the rest could be an offset.
func readTimeFields(s, format string) (fields [fieldCount]int, ok bool) {
	fields = [fieldCount]int{fieldYear: 1970, fieldMonth: 1, fieldDay: 1, fieldZoneHours: noZone}
	for format != "" {
		s = strings.TrimSpace(s)
		if s == "" {
			break
		}
		p, element, rest := nextElement(format)
		format, element = rest, strings.TrimSpace(element)
		switch {
		case p != nil:
			fields[p.field], s, ok = p.read(s)
			if !ok {
				return fields, false
			}
		case hasPrefixFold(s, element):
			s = s[len(element):]
		case strings.ContainsAny(s[:1], "-/.,:;_"):
			s = s[1:]
		}
	}
	if fields[fieldZoneHours] != noZone {
		s = strings.TrimPrefix(strings.TrimPrefix(s, ":"), "00")
	}
	return fields, ok && strings.TrimSpace(s) == ""
}

// formatTimeFields returns the fields as a text for calendar.ParseTime, which rejects it if one is out of range.
// Midnight becomes a date alone, which is the start of its day in every zone.
func formatTimeFields(f [fieldCount]int) string {
	hour := cmp.Or(f[fieldHour12], f[fieldHour])
	if f[fieldMeridiem] != 0 || f[fieldHour12] != 0 {
		if hour < 1 || hour > 12 {
			return ""
		}
		hour = hour%12 + 12*int(bit(f[fieldMeridiem] == 2))
	}

	if f[fieldYearDay] != 0 {
		t := time.Date(f[fieldYear], time.January, f[fieldYearDay], 0, 0, 0, 0, time.UTC)
		f[fieldMonth], f[fieldDay] = int(t.Month()), t.Day()
		if t.Year() != f[fieldYear] {
			return ""
		}
	}

	s := fmt.Sprintf("%04d-%d-%d %d:%d:%d.%09d", f[fieldYear], f[fieldMonth], f[fieldDay],
		hour, f[fieldMinute], f[fieldSecond], f[fieldMilli]+f[fieldMicro]+f[fieldNano])
	if f[fieldZoneHours] != noZone {
		return s + fmt.Sprintf("%+03d00", f[fieldZoneHours])
	}
	return strings.TrimSuffix(s, " 0:0:0.000000000")
}
