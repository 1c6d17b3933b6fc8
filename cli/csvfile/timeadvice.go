package csvfile

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file explains why a text is no time, and lists the formats that would fit it.

var swapDayAndMonth = strings.NewReplacer("%d", "%m", "%m", "%d")

// swappedFormat returns the pattern of t with day and month swapped, if s matches that.
func (t timeReader) swappedFormat(s string) string {
	if !t.hasPattern() {
		return ""
	}
	t.format = swapDayAndMonth.Replace(t.format)
	if _, err := t.convert(s); err != nil {
		return ""
	}
	return t.format
}

// word matches what may be the name of a month or a zone, such as Mrz or CEST.
var word = regexp.MustCompile(`\pL{3}`)

// explain returns the error for an s that does not have the format of t.
func (t timeReader) explain(s string) error {
	if format := t.swappedFormat(s); format != "" {
		return fmt.Errorf("%w in %.40q: use --time-format '%s'", errSwapped, s, format)
	}
	switch formats := t.fittingFormats(s); {
	case len(formats) > 0:
		return needsFormat(s, formats)
	case isDecimal(s) && len(leadingDigits(s, len(s))) == len("46093"):
		return fmt.Errorf("%.40q seems to be a spreadsheet's count of days: format the column as a date, and save the file again", s)
	case strings.HasPrefix(s, "'"):
		return fmt.Errorf("%.40q is in single quotes: for a file from TDengine, use --format taos", s)
	case !strings.ContainsAny(s, digits): // such as Total, which no format can read
		return fmt.Errorf("%.40q is not a time", s)
	case t.hasPattern():
		return fmt.Errorf("%.40q is not a time of the format '%s'", s, t.format)
	case word.MatchString(s):
		return fmt.Errorf("%.40q is not a time such as 2026-03-01 08:00:00: a month must be a number or English, "+
			"and a zone an offset; describe other forms with --time-format", s)
	}
	return fmt.Errorf("%.40q is not a time such as 2026-03-01 08:00:00: describe other forms with --time-format", s)
}

// commonFormats lists the values of --time-format that errors suggest.
var commonFormats = func() []string {
	formats := []string{
		"s", "ms", "us", "ns", "%Y%m%d", "%Y%m%d%H", "%Y%m%d%H%M", "%Y%m%d%H%M%S", "%Y%m%d%H%M%S%f",
		"%y%m%d%H%M", "%d%m%y%H%M", "%m%d%y%H%M",
	}
	for _, date := range []string{
		"%d.%m.%Y", "%d/%m/%Y", "%m/%d/%Y", "%Y/%m/%d", "%d-%m-%Y", "%m-%d-%Y", "%d-%b-%Y",
		"%d.%m.%y", "%y.%m.%d", "%d/%m/%y", "%m/%d/%y", "%y/%m/%d", "%d-%m-%y", "%m-%d-%y", "%y-%m-%d", "%d-%b-%y", "%y-%b-%d",
	} {
		for _, clock := range []string{
			"", " %H:%M", " %H:%M:%S", " %H.%M.%S", " %I:%M %p", " %I:%M:%S %p", " %H:%M:%S%z", " %H:%M:%S %z", "T%H:%M:%S", "T%H:%M:%S%z",
		} {
			formats = append(formats, date+clock)
		}
	}
	return formats
}()

const longDate = "2 January 2006"

// isLikely reports whether the result at suggests that the format of t is the right one.
func (t timeReader) isLikely(at time.Time) bool {
	firstYear := 1900
	if !t.hasPattern() {
		firstYear = 1980 // a number in too small a unit is a time in the 1970s
	}
	return at.Year() >= firstYear && at.Year() < t.now.Year()+100
}

// A formatFit is a format, and the range of the times that it has read.
type formatFit struct {
	times       timeReader
	first, last time.Time
}

// extend adds s to the range, if it is a likely time in the format.
func (f *formatFit) extend(s string) bool {
	if !f.times.hasPattern() && !isDecimal(s) {
		return false
	}
	ts, err := f.times.convert(s)
	at := f.times.precision.Time(ts.ticks)
	if err != nil || !f.times.isLikely(at) {
		return false
	}
	if f.first.IsZero() || at.Before(f.first) {
		f.first = at
	}
	if at.After(f.last) {
		f.last = at
	}
	return true
}

// fittingFormats returns the common formats in which s is a likely time.
func (t timeReader) fittingFormats(s string) (found []formatFit) {
	if !strings.ContainsAny(s, digits) {
		return nil
	}

	for _, format := range commonFormats {
		f := formatFit{times: timeReader{format: format, zone: time.UTC, precision: col.Millisecond, now: t.now}}
		if !f.extend(s) {
			continue
		}
		if n := len(found); n > 0 && strings.HasPrefix(format, found[n-1].times.format) && f.first.Equal(found[n-1].first) {
			continue // a date alone fits any clock
		}
		found = append(found, f)
	}
	return found
}

// describeFormats returns the values of --time-format, each with the days that it gives.
func describeFormats(fits []formatFit) string {
	texts := make([]string, len(fits))
	for i, f := range fits {
		days := slices.Compact([]string{f.first.Format(longDate), f.last.Format(longDate)})
		texts[i] = fmt.Sprintf("'%s' (%s)", f.times.format, strings.Join(days, " to "))
	}
	return strings.Join(texts, " or ")
}

func needsFormat(s string, fits []formatFit) error {
	return fmt.Errorf("%.40q needs --time-format %s", s, describeFormats(fits))
}
