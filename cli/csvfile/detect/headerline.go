package detect

import (
	"regexp"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
)

// This file tells the line that names the columns from titles, metadata and units.

// headerFinder tells the header from titles, metadata and units.
type headerFinder struct {
	LayoutFinder
	records []scan.Record // of the head; none is blank
}

func (f *headerFinder) looksLikeTime(field scan.Field) bool {
	text := field.Trim().Text
	if f.Times.HasPattern() {
		if _, ok := convert.ParsePattern(f.Times.Format, text); ok {
			return true
		}
	}
	return len(text) < 64 && wholeTime.MatchString(text)
}

// timeField returns the first field of rec that seems to be a time, or -1. Beside the name of a time
// column, a text such as 1.8.0 or 40712345 is rather the name of a register or a meter.
func (f *headerFinder) timeField(rec scan.Record) int {
	isCertain := func(field scan.Field) bool {
		return (strings.Contains(field.Text, ":") || dateStart.MatchString(field.Trim().Text)) && f.looksLikeTime(field)
	}
	if i := slices.IndexFunc(rec.Fields, isCertain); i >= 0 {
		return i
	}
	i := slices.IndexFunc(rec.Fields, f.looksLikeTime)
	if i > 0 && (f.namesTime(rec) || timeWord.MatchString(rec.Fields[0].Text)) {
		return -1
	}
	return i
}

// namesTime reports whether rec has the very name of a time column.
func (f *headerFinder) namesTime(rec scan.Record) bool {
	return slices.ContainsFunc(rec.Fields, func(field scan.Field) bool {
		name := PlainName(field.Text, -1)
		isNamed := func(column string) bool { return PlainName(column, 0) == name }
		return slices.Contains(timeNames, name) || isNamed(f.Key) || slices.ContainsFunc(f.TimeColumns, isNamed)
	})
}

func hasNumber(field scan.Field) bool {
	return convert.NotationOf(field.Trim().Text) != convert.NotNumber
}

// findRow returns the first row, and the indexes of the records above it that have no time. A record with
// a time may be metadata instead, but never if a possible header precedes it.
func (f *headerFinder) findRow() (row scan.Record, above []int) {
	widest, widestNamed := 0, 0 // among above, and among those that name a time column
	for i, rec := range f.records {
		field, width := f.timeField(rec), scan.UsedWidth(rec.Fields)
		if field < 0 {
			above = append(above, i)
			widest = max(widest, width)
			widestNamed = max(widestNamed, len(rec.Fields)*count(width > 1 && f.namesTime(rec)))
			continue
		}

		row = rec
		isLabelled := width == 2 && field == 1 && !hasNumber(rec.Fields[0]) // as in Exported,2026-03-01
		isRepeated := i+1 < len(f.records) && f.timeField(f.records[i+1]) == field
		if width <= widestNamed || width > 1 && !isLabelled && (width <= widest || isRepeated) {
			break
		}
	}
	return row, slices.DeleteFunc(above, func(i int) bool { return f.records[i].Line.Number > row.Line.Number })
}

// rank compares the lines that could be the header of row. The greatest wins.
func (f *headerFinder) rank(rec, row scan.Record) []int {
	timeField, names := f.timeField(row), 0
	for i, field := range rec.Fields {
		names += count(i != timeField && !field.IsBlank())
	}
	fits := names > 0 && scan.UsedWidth(row.Fields) <= len(rec.Fields)
	hasTimeWord := fits && timeWord.MatchString(rec.Fields[timeField].Text)
	return []int{count(fits), count(f.namesTime(rec)), min(names, len(row.Fields)-1), count(hasTimeWord)}
}

// choose returns the best line above the first row, and the number of a line that is as good, if any.
func (f *headerFinder) choose() (best scan.Record, rival int64) {
	row, above := f.findRow()
	if len(above) == 0 { // the times have an unknown form, or checkNames will miss the header
		return f.records[max(0, slices.IndexFunc(f.records, func(rec scan.Record) bool { return scan.UsedWidth(rec.Fields) > 1 }))], 0
	}

	var bestRank []int
	for _, i := range above {
		rec := f.records[i]
		rank := f.rank(rec, row)
		switch order := slices.Compare(rank, bestRank); {
		case order > 0:
			best, bestRank, rival = rec, rank, 0
		case order < 0, rec.Text == best.Text, f.namesTime(best):
		case slices.ContainsFunc(rec.Fields, hasNumber): // a row with an invalid time
		case rec.Line.Number > f.records[i-1].Line.Number+1 && rec.Line.Number+1 == row.Line.Number:
			best, rival = rec, 0 // an empty line ends the metadata
		default:
			rival = rec.Line.Number
		}
	}
	return best, rival
}

// lineAbove returns the record directly above header, unless that is blank.
func (f *headerFinder) lineAbove(header scan.Record) (_ scan.Record, found bool) {
	i := slices.IndexFunc(f.records, func(rec scan.Record) bool { return rec.Line.Number == header.Line.Number-1 })
	if i < 0 {
		return scan.Record{}, false
	}
	return f.records[i], true
}

// unitOnly matches a text such as °C, % or [bar], which names no column.
var unitOnly = regexp.MustCompile(`^([°%‰℃℉]\pL?|[\[(].*[\])]|\pL{1,3}[23²³]?/\pL{1,3}[23²³]?)$`)

// mayNameColumns reports whether above has a text of its own over each column of header but those of the time. header
// may then hold only units, which would not tell the sensors of this file from those of the next.
func (f *headerFinder) mayNameColumns(above, header scan.Record) bool {
	row, _ := f.findRow()
	width := scan.UsedWidth(header.Fields)
	if scan.UsedWidth(above.Fields) > width || len(above.Fields) < width || len(row.Fields) < width {
		return false
	}

	names, hasLabel := map[string]bool{}, false
	for i, field := range above.Fields[:width] {
		switch {
		case f.looksLikeTime(row.Fields[i]) && !hasNumber(header.Fields[i]) && (i == f.timeField(row) || field.IsBlank()):
			hasLabel = hasLabel || !field.IsBlank()
		case !field.IsBlank() && unitOnly.MatchString(header.Fields[i].Trim().Text):
			return true
		case field.IsBlank(), names[field.Text], f.looksLikeTime(field) && !hasNumber(field):
			return false
		default:
			names[field.Text] = true
		}
	}
	return len(names) > count(hasLabel) // one label with one text, as in Meter,A12, is metadata
}

// findUnits returns the records between header and the first row, if they have a field for each column, no time and
// no number, and are no header. That row must have a number. Otherwise they could be damaged rows.
func (f *headerFinder) findUnits(header scan.Record) []scan.Record {
	const maxLines = 3
	below := f.records[1+slices.IndexFunc(f.records, func(rec scan.Record) bool { return rec.Line == header.Line }):]
	n := slices.IndexFunc(below, func(rec scan.Record) bool { return rec.Fault != nil || f.timeField(rec) >= 0 })
	if n < 1 || n > maxLines || !slices.ContainsFunc(below[n].Fields, hasNumber) {
		return nil
	}

	places, time := map[string]int{}, f.timeField(below[n])
	for i, field := range header.Fields {
		places[field.Trim().Text] = i
	}
	for _, rec := range below[:n] {
		if len(rec.Fields) < scan.UsedWidth(header.Fields) {
			return nil
		}
		for i, field := range rec.Fields {
			// A column may be named after its unit. Any other repeated name shows the header of a further file.
			place, isName := places[field.Trim().Text]
			isHeader := isName && !field.IsBlank() && (place != i || i == time)
			isData := hasNumber(field) || strings.EqualFold(field.Text, "NaN") ||
				containsTime.MatchString(field.Text) && zoneIn(field.Text).Name == ""
			if isHeader || isData {
				return nil
			}
		}
	}
	return below[:n]
}

// continuesNames reports whether two fields of header are equal, and the fields directly above them differ.
// Spreadsheets put the devices in one line, and what each of them measures in the next.
func continuesNames(line, header scan.Record) bool {
	above := line.Fields
	groups, group := map[string]string{}, "" // by name, the text above its first field
	for n, field := range header.Fields {
		if n < len(above) && !above[n].IsBlank() { // a merged cell has its text only in the first field
			group = above[n].Text
		}
		if first, found := groups[field.Text]; found && first != group && !field.IsBlank() {
			return true
		}
		groups[field.Text] = group
	}
	return false
}
