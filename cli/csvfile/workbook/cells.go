package workbook

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/xuri/nfp"

	"github.com/tarbitrator/tarbitrator/internal/csvformat"
)

// This file converts cells. A workbook stores a time as a number of days, so only its style tells it from a number.

// A kind says what the value of a cell means.
type kind uint8

const (
	text kind = iota
	boolean
	number
	date
	clock    // a time of day, with or without a date
	duration // hours beyond 24
)

type cell struct {
	value string
	kind  kind
}

// kindOfStyle returns the kind of a number with the style that an attribute names.
func (b *Book) kindOfStyle(attribute string) kind {
	id, _ := strconv.Atoi(attribute) // a cell without one has the first
	if k, known := b.kinds[id]; known {
		return k
	}

	k := number
	if style, err := b.file.GetStyle(id); err == nil && style.CustomNumFmt != nil {
		k = kindOfCode(*style.CustomNumFmt)
	} else if err == nil {
		k = builtInKind(style.NumFmt)
	}
	b.kinds[id] = k
	return k
}

// builtInKind returns the kind for a format of ECMA-376, part 1, section 18.8.30.
func builtInKind(id int) kind {
	switch {
	case id == 46, id == 79:
		return duration
	case 18 <= id && id <= 22, id == 32, id == 33, id == 45, id == 47, 75 <= id && id <= 80:
		return clock
	case 14 <= id && id <= 17, 27 <= id && id <= 36, 50 <= id && id <= 58, 71 <= id && id <= 81:
		return date
	}
	return number
}

var numberStart = regexp.MustCompile(`^[0#]`)

// kindOfCode returns the kind for a format such as dd.mm.yyyy hh:mm. One such as 0.0 m/h is no time.
func kindOfCode(code string) kind {
	if numberStart.MatchString(code) {
		return number
	}
	k := number
	parser := nfp.NumberFormatParser()
	for _, section := range parser.Parse(code) {
		for _, token := range section.Items {
			switch {
			case token.TType == nfp.TokenTypeElapsedDateTimes:
				return duration
			case token.TType != nfp.TokenTypeDateTimes:
			case strings.ContainsAny(token.TValue, "hHsS"):
				k = clock
			case k == number:
				k = date
			}
		}
	}
	return k
}

// writeRow appends the record for some cells.
func (b *Book) writeRow(w *csvformat.Writer, cells []cell) {
	// Beside a time of day, a date must not bring its own midnight.
	hasTimeOfDay := slices.ContainsFunc(cells, func(c cell) bool {
		days, err := strconv.ParseFloat(c.value, 64)
		return c.kind == clock && err == nil && days <= 1
	})

	for _, c := range cells {
		days, err := strconv.ParseFloat(c.value, 64)
		switch {
		case c.kind == text || err != nil:
			writeText(w, c.value)
		case c.kind == boolean:
			w.Plain(strconv.FormatBool(days != 0))
		case c.kind == number:
			w.Number(c.value)
		case c.kind == clock && hasTimeOfDay:
			w.Plain(b.formatTime(days, date))
		default:
			w.Plain(b.formatTime(days, c.kind))
		}
	}
	w.EndRecord()
}

// writeText appends a text as Excel saves it: spaces around it get no quotes, so that they make no second device.
func writeText(w *csvformat.Writer, value string) {
	format := w.Format
	defer func() { w.Format = format }()

	// Import removes the apostrophes that guard against formulas, so only a text that seems to have one needs the guard.
	_, seemsGuarded := format.Unguard(value)
	w.RawText = format.RawText || !seemsGuarded
	if w.RawText && !strings.ContainsAny(value, "\"\r\n"+string(format.Delimiter)) {
		w.Plain(value)
	} else {
		w.Text(value)
	}
}

// formatTime returns the text for a number of days, rounded to milliseconds as in Excel.
func (b *Book) formatTime(days float64, k kind) string {
	const (
		day      = 24 * time.Hour
		lastDay  = 2958465 // 31 December 9999
		fraction = ".999"
	)
	if !(days >= 0 && days <= lastDay) { // also NaN
		return strconv.FormatFloat(days, 'g', -1, 64)
	}
	millis := int64(math.Round(days * float64(day.Milliseconds())))
	if k == duration || days <= 1 {
		return fmt.Sprintf("%02d", millis/time.Hour.Milliseconds()) + time.UnixMilli(millis).UTC().Format(":04:05"+fraction)
	}

	epoch := time.Date(1899, time.December, 30, 0, 0, 0, 0, time.UTC)
	if b.date1904 {
		epoch = time.Date(1904, time.January, 1, 0, 0, 0, 0, time.UTC)
	} else if days < 60 { // Excel counts a 29 February 1900
		epoch = epoch.Add(day)
	}
	at := time.UnixMilli(epoch.UnixMilli() + millis).UTC()
	if k == date && millis%day.Milliseconds() == 0 {
		return at.Format(time.DateOnly)
	}
	return at.Format(time.DateTime + fraction)
}
