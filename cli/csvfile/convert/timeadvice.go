package convert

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
func (t TimeReader) swappedFormat(s string) string {
	if !t.HasPattern() {
		return ""
	}
	t.Format = swapDayAndMonth.Replace(t.Format)
	if _, err := t.Convert(s); err != nil {
		return ""
	}
	return t.Format
}

// word matches what may be the name of a month or a zone, such as Mrz or CEST.
var word = regexp.MustCompile(`\pL{3}`)

// Explain returns the error for an s that does not have the format of t.
func (t TimeReader) Explain(s string) error {
	if format := t.swappedFormat(s); format != "" {
		return fmt.Errorf("%w in %.40q: use --time-format '%s'", ErrSwapped, s, format)
	}
	switch formats := t.FittingFormats(s); {
	case len(formats) > 0:
		return NeedsFormat(s, formats)
	case IsDecimal(s) && len(LeadingDigits(s, len(s))) == len("46093"):
		return fmt.Errorf("%.40q seems to be a spreadsheet's count of days: format the column as a date, and save the file again", s)
	case strings.HasPrefix(s, "'"):
		return fmt.Errorf("%.40q is in single quotes: for a file from TDengine, use --format taos", s)
	case !strings.ContainsAny(s, Digits): // such as Total, which no format can read
		return fmt.Errorf("%.40q is not a time", s)
	case t.HasPattern():
		return fmt.Errorf("%.40q is not a time of the format '%s'", s, t.Format)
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
func (t TimeReader) isLikely(at time.Time) bool {
	firstYear := 1900
	if !t.HasPattern() {
		firstYear = 1980 // a number in too small a unit is a time in the 1970s
	}
	return at.Year() >= firstYear && at.Year() < t.Now.Year()+100
}

// A FormatFit is a format, and the range of the times that it has read.
type FormatFit struct {
	Times       TimeReader
	First, Last time.Time
}

// Extend adds s to the range, if it is a likely time in the format.
func (f *FormatFit) Extend(s string) bool {
	if !f.Times.HasPattern() && !IsDecimal(s) {
		return false
	}
	ts, err := f.Times.Convert(s)
	at := f.Times.Precision.Time(ts.Ticks)
	if err != nil || !f.Times.isLikely(at) {
		return false
	}
	if f.First.IsZero() || at.Before(f.First) {
		f.First = at
	}
	if at.After(f.Last) {
		f.Last = at
	}
	return true
}

// FittingFormats returns the common formats in which s is a likely time.
func (t TimeReader) FittingFormats(s string) (found []FormatFit) {
	if !strings.ContainsAny(s, Digits) {
		return nil
	}

	for _, format := range commonFormats {
		f := FormatFit{Times: TimeReader{Format: format, Zone: time.UTC, Precision: col.Millisecond, Now: t.Now}}
		if !f.Extend(s) {
			continue
		}
		if n := len(found); n > 0 && strings.HasPrefix(format, found[n-1].Times.Format) && f.First.Equal(found[n-1].First) {
			continue // a date alone fits any clock
		}
		found = append(found, f)
	}
	return found
}

// describeFormats returns the values of --time-format, each with the days that it gives.
func describeFormats(fits []FormatFit) string {
	texts := make([]string, len(fits))
	for i, f := range fits {
		days := slices.Compact([]string{f.First.Format(longDate), f.Last.Format(longDate)})
		texts[i] = fmt.Sprintf("'%s' (%s)", f.Times.Format, strings.Join(days, " to "))
	}
	return strings.Join(texts, " or ")
}

// NeedsFormat returns the error for a time s that has a meaning only with one of the formats.
func NeedsFormat(s string, fits []FormatFit) error {
	return fmt.Errorf("%.40q needs --time-format %s", s, describeFormats(fits))
}
