package convert

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// This file reads times by a pattern in the syntax of strptime. It only rearranges a text into ISO 8601,
// so the rules for valid dates, offsets and clock changes are the same with and without a pattern.

// directives maps each letter that may follow % to the part of a time that it sets.
var directives = map[byte]string{
	'Y': "year", 'y': "year", 'm': "month", 'b': "month", 'B': "month", 'd': "day", 'H': "hour", 'I': "hour",
	'M': "minute", 'S': "second", 'f': "fraction", 'p': "AM or PM", 'z': "offset",
}

// CheckFormat returns an error unless format is a valid value of --time-format, or empty.
func CheckFormat(format string) error {
	if !(TimeReader{Format: format}).HasPattern() {
		return nil
	}
	return checkPattern(format)
}

// checkPattern returns an error unless pattern describes a complete date, and at most one time of day.
func checkPattern(pattern string) error {
	has := map[string]bool{}
	for _, after := range strings.Split(pattern, "%")[1:] {
		if after == "" || directives[after[0]] == "" {
			return fmt.Errorf("%%%.1s is unknown: use %%Y %%y %%m %%b %%d %%H %%I %%p %%M %%S %%f or %%z", after)
		}
		part := directives[after[0]]
		if has[part] {
			return fmt.Errorf("the %s appears twice: %%m is the month, and %%M the minute", part)
		}
		has[part] = true
	}
	if !has["year"] || !has["month"] || !has["day"] {
		return errors.New("expected s, ms, us, ns, or a pattern with year, month and day, such as '%d.%m.%Y %H:%M:%S'")
	}
	if strings.Contains(pattern, "%I") != has["AM or PM"] {
		return errors.New("%I and %p must be used together")
	}
	for _, pair := range [][2]string{{"minute", "hour"}, {"second", "minute"}, {"fraction", "second"}, {"offset", "hour"}} {
		if has[pair[0]] && !has[pair[1]] {
			return fmt.Errorf("the pattern has the %s without the %s", pair[0], pair[1])
		}
	}
	return nil
}

// timeParts holds the parts of a time as text.
type timeParts struct {
	year, month, day, hour, minute, second, fraction, offset string

	halfDay string // AM, PM or empty
}

// ParsePattern returns s in ISO 8601, or false if s does not match. pattern must pass checkPattern.
func ParsePattern(pattern, s string) (iso string, ok bool) {
	p := timeParts{minute: "0", second: "0", fraction: "0"}
	hasFraction := strings.Contains(pattern, "%f")
	followsDirective := false
	for ok = true; ok && pattern != ""; {
		isDateAlone := s == "" && p.hour == "" && p.year != "" && p.month != "" && p.day != ""
		if isDateAlone && !strings.Contains(pattern, "%z") { // spreadsheets omit midnight
			break
		}
		if pattern[0] != '%' {
			s, ok = strings.CutPrefix(s, pattern[:1])
			if pattern[0] == ' ' {
				s = strings.TrimLeft(s, " ")
			}
			pattern = pattern[1:]
			followsDirective = false
			continue
		}

		directive := pattern[1]
		pattern = pattern[2:]
		// Without a separator, 2026111 could be in January or November.
		padded := followsDirective || startsWithNumber(pattern)
		s, ok = p.scan(directive, s, padded)
		if directive == 'S' && !hasFraction && strings.IndexAny(s, ".,") == 0 {
			s, ok = p.scan('f', s[1:], false)
		}
		followsDirective = directive != 'b' && directive != 'B'
	}

	if !ok || s != "" {
		return "", false
	}
	return p.iso()
}

func startsWithNumber(pattern string) bool {
	return len(pattern) > 1 && pattern[0] == '%' && !strings.Contains("bBpz", pattern[1:2])
}

// scan consumes the text of one directive. If padded is set, a number must have all its digits.
func (p *timeParts) scan(directive byte, s string, padded bool) (rest string, ok bool) {
	number := func(part *string, minDigits, maxDigits int) (string, bool) {
		*part = LeadingDigits(s, maxDigits)
		return s[len(*part):], len(*part) >= minDigits
	}
	minDigits := 1
	if padded {
		minDigits = 2
	}

	switch directive {
	case 'Y':
		return number(&p.year, 4, 4)
	case 'y':
		return number(&p.year, 2, 2)
	case 'm':
		return number(&p.month, minDigits, 2)
	case 'd':
		return number(&p.day, minDigits, 2)
	case 'H', 'I':
		return number(&p.hour, minDigits, 2)
	case 'M':
		return number(&p.minute, minDigits, 2)
	case 'S':
		return number(&p.second, minDigits, 2)
	case 'f':
		return number(&p.fraction, 1, 9)
	case 'p':
		p.halfDay = strings.ToUpper(s[:min(len("AM"), len(s))])
		return s[min(len("AM"), len(s)):], p.halfDay == "AM" || p.halfDay == "PM"
	case 'z':
		rest = strings.TrimLeft(s, "+-:ZUTC"+Digits)
		p.offset = s[:len(s)-len(rest)]
		return rest, p.offset != ""
	}
	return p.scanMonthName(s)
}

// scanMonthName consumes the English name of a month, its first three letters, or Sept.
func (p *timeParts) scanMonthName(s string) (rest string, ok bool) {
	for month := time.January; month <= time.December; month++ {
		for _, name := range []string{month.String(), month.String()[:3+count(month == time.September)], month.String()[:3]} {
			if len(s) >= len(name) && strings.EqualFold(s[:len(name)], name) {
				p.month = strconv.Itoa(int(month))
				return s[len(name):], true
			}
		}
	}
	return s, false
}

// iso joins the parts. As in POSIX, a year of two digits lies between 1969 and 2068.
func (p *timeParts) iso() (string, bool) {
	switch {
	case len(p.year) == 4:
	case p.year >= "69":
		p.year = "19" + p.year
	default:
		p.year = "20" + p.year
	}

	if p.hour == "" {
		return p.year + "-" + p.month + "-" + p.day, true
	}
	if p.halfDay != "" {
		hour, _ := strconv.Atoi(p.hour) // it has one or two digits
		if hour < 1 || hour > 12 {
			return "", false
		}
		hour %= 12
		if p.halfDay == "PM" {
			hour += 12
		}
		p.hour = strconv.Itoa(hour)
	}

	iso := p.year + "-" + p.month + "-" + p.day + " " + p.hour + ":" + p.minute + ":" + p.second + "." + p.fraction
	if p.offset != "" {
		iso += " " + p.offset
	}
	return iso, true
}
