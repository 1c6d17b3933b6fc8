package csvfile

import (
	"math"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/detect"
)

// This file avoids parsing the time of most rows. Parsing a written date in a zone costs more than all
// other work for a line, and an import reads each line at least twice.

// maxKnownTimes bounds csvCodec.knownTimes. A full map is kept, because each device begins with those times.
const maxKnownTimes = 1 << 16

// parsedTime is a text and the result of TimeReader.read.
type parsedTime struct {
	text string
	convert.Timestamp
	err  error
	form detect.TimeForm // if the survey needs it as evidence

	minutes int // the index of the minutes in text; 0 if the other times of its hour need to be parsed
}

// ParseTime reads the text of a row's time, or finds it in c.knownTimes.
func (c *csvCodec) parseTime(text string) parsedTime {
	p, isKnown := c.knownTimes[text]
	if isKnown {
		return p
	}

	p.text = text
	p.Timestamp, p.err = c.times.Read(text)
	if c.surveying && c.TimeFormat == "" {
		p.form = detect.FormOfTime(text, p.Timestamp, p.err)
	}
	if p.err == nil && !p.form.IsPeriod && !c.times.HasPattern() {
		p.minutes = findMinutes(c.times, text, p.Ticks)
	}

	// A lookup costs as much as parsing ISO 8601 without a zone's rules.
	isSlow := p.Written || p.Local && c.times.Zone != time.UTC || c.times.HasPattern()
	if isSlow && p.err == nil && len(c.knownTimes) < maxKnownTimes && len(text) < 64 {
		p.text = strings.Clone(text)
		c.knownTimes[p.text] = p
	}
	return p
}

// findMinutes returns parsedTime.minutes for a valid text. That is 0 on a day around a clock change, and for 24:00.
func findMinutes(t convert.TimeReader, text string, ticks int64) int {
	const day = 24 * time.Hour
	before, _, found := strings.Cut(text, ":")
	date := strings.TrimRight(before, convert.Digits)
	followsDate := strings.HasSuffix(date, " ") || strings.HasSuffix(date, "T") // otherwise the colon is in an offset
	mayOverflow := ticks > math.MaxInt64/2 || ticks < math.MinInt64/2
	if !found || !followsDate || strings.HasSuffix(before, "24") || mayOverflow {
		return 0
	}

	if t.Zone != time.UTC {
		at := t.Precision.Time(ticks)
		if _, change := at.Add(-day).In(t.Zone).ZoneBounds(); !change.IsZero() && change.Before(at.Add(day)) {
			return 0
		}
	}
	return len(before) + 1
}

// moveWithinHour changes p to text, if that differs from p.text only in its minutes and seconds.
func (p *parsedTime) moveWithinHour(text string, t convert.TimeReader) bool {
	if p.minutes == 0 || len(text) != len(p.text) || text[:p.minutes] != p.text[:p.minutes] {
		return false
	}
	from, fromRest, fromOK := cutSeconds(p.text[p.minutes:])
	to, toRest, toOK := cutSeconds(text[p.minutes:])
	if !fromOK || !toOK || fromRest != toRest {
		return false
	}
	p.text = text
	p.Ticks += (to - from) * int64(time.Second/t.Precision.Unit())
	return true
}

// cutSeconds converts the MM or MM:SS at the start of s.
func cutSeconds(s string) (seconds int64, rest string, ok bool) {
	twoDigits := func(s string) (int64, bool) {
		if len(convert.LeadingDigits(s, 3)) != 2 || s[0] > '5' {
			return 0, false
		}
		return 10*int64(s[0]-'0') + int64(s[1]-'0'), true
	}

	minutes, ok := twoDigits(s)
	if !ok {
		return 0, s, false
	}
	rest, hasSeconds := strings.CutPrefix(s[2:], ":")
	if !hasSeconds {
		return 60 * minutes, rest, true
	}
	seconds, ok = twoDigits(rest)
	return 60*minutes + seconds, rest[min(2, len(rest)):], ok
}
