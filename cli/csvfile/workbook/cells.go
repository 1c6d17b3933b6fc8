package workbook

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/xuri/excelize/v2"
	"github.com/xuri/nfp"

	"github.com/tarbitrator/tarbitrator/internal/csvformat"
)

// This file converts cells. A workbook stores a time as a number of days, so only its style tells it from a number.

// After markTimeStyles, a number with the style of a time shows one of these texts, and any other number shows itself.
const (
	dateMark     = "date"
	clockMark    = "clock"    // a time of day, with or without a date
	durationMark = "duration" // hours beyond 24
)

// markTimeStyles replaces the number formats of file, in memory.
func markTimeStyles(file *excelize.File) error {
	styles := file.Styles
	if styles == nil || styles.CellXfs == nil {
		return nil
	}
	marks := map[int]string{}
	for id := range 164 { // higher ones are defined in the file
		marks[id] = builtInMark(id)
	}
	if styles.NumFmts != nil {
		for _, format := range styles.NumFmts.NumFmt {
			marks[format.NumFmtID] = markOf(format.FormatCode)
		}
	}

	cells := len(styles.CellXfs.Xf)
	undefined := -1
	formats := map[string]*int{"": &undefined}
	for _, mark := range []string{dateMark, clockMark, durationMark} {
		style, err := file.NewStyle(&excelize.Style{CustomNumFmt: new(strconv.Quote(mark))})
		if err != nil {
			return err
		}
		formats[mark] = styles.CellXfs.Xf[style].NumFmtID
	}
	for i := range cells {
		if id := &styles.CellXfs.Xf[i].NumFmtID; *id != nil {
			*id = formats[marks[**id]]
		}
	}
	return nil
}

// builtInMark returns the mark for a format of ECMA-376, part 1, section 18.8.30.
func builtInMark(id int) string {
	switch {
	case id == 46, id == 79:
		return durationMark
	case 18 <= id && id <= 22, id == 32, id == 33, id == 45, id == 47, 75 <= id && id <= 80:
		return clockMark
	case 14 <= id && id <= 17, 27 <= id && id <= 36, 50 <= id && id <= 58, 71 <= id && id <= 81:
		return dateMark
	}
	return ""
}

// markOf returns the mark for a format such as dd.mm.yyyy hh:mm.
func markOf(code string) (mark string) {
	parser := nfp.NumberFormatParser()
	for _, section := range parser.Parse(code) {
		for _, token := range section.Items {
			switch {
			case token.TType == nfp.TokenTypeElapsedDateTimes:
				return durationMark
			case token.TType != nfp.TokenTypeDateTimes:
			case strings.ContainsAny(token.TValue, "hHsS"):
				mark = clockMark
			case mark == "":
				mark = dateMark
			}
		}
	}
	return mark
}

// writeCell appends a cell that stores value, and shows another text.
func (b *Book) writeCell(w *csvformat.Writer, value, shown string) {
	number, err := strconv.ParseFloat(value, 64)
	switch {
	case err != nil:
		writeText(w, value)
	case shown == "TRUE", shown == "FALSE":
		w.Plain(shown)
	case shown == dateMark, shown == clockMark, shown == durationMark:
		w.Plain(b.formatTime(number, shown))
	default:
		// Beside a text such as "2,5", import could take the point of 1.315 for a thousands separator.
		if _, fraction, _ := strings.Cut(value, "."); len(fraction) == 3 && strings.Trim(fraction, "0123456789") == "" {
			value += "0"
		}
		w.Number(value)
	}
}

// writeText appends a text as Excel saves it: spaces around it get no quotes, so that they make no second device.
func writeText(w *csvformat.Writer, text string) {
	format := w.Format
	defer func() { w.Format = format }()

	// Import removes the apostrophes that guard against formulas, so only a text that seems to have one needs the guard.
	_, seemsGuarded := format.Unguard(text)
	w.RawText = format.RawText || !seemsGuarded
	if w.RawText && !strings.ContainsAny(text, "\"\r\n"+string(format.Delimiter)) {
		w.Plain(text)
	} else {
		w.Text(text)
	}
}

// formatTime returns the text for a number of days, rounded to milliseconds as in Excel.
func (b *Book) formatTime(days float64, mark string) string {
	const (
		day      = 24 * time.Hour
		lastDay  = 2958465 // 31 December 9999
		fraction = ".999"
	)
	if !(days >= 0 && days <= lastDay) { // also NaN
		return strconv.FormatFloat(days, 'g', -1, 64)
	}
	millis := int64(math.Round(days * float64(day.Milliseconds())))
	if mark == durationMark || days <= 1 {
		return fmt.Sprintf("%02d", millis/time.Hour.Milliseconds()) + time.UnixMilli(millis).UTC().Format(":04:05"+fraction)
	}

	epoch := time.Date(1899, time.December, 30, 0, 0, 0, 0, time.UTC)
	if b.date1904 {
		epoch = time.Date(1904, time.January, 1, 0, 0, 0, 0, time.UTC)
	} else if days < 60 { // Excel counts a 29 February 1900
		epoch = epoch.Add(day)
	}
	at := time.UnixMilli(epoch.UnixMilli() + millis).UTC()
	if mark == dateMark && millis%day.Milliseconds() == 0 {
		return at.Format(time.DateOnly)
	}
	return at.Format(time.DateTime + fraction)
}
