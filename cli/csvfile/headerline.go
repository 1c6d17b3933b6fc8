package csvfile

import (
	"slices"
	"strings"
)

// This file tells the line that names the columns from titles, metadata and units.

// headerFinder tells the header from titles, metadata and units.
type headerFinder struct {
	layoutFinder
	records []record // of the head; none is blank
}

func (f *headerFinder) looksLikeTime(field Field) bool {
	text := field.trim().Text
	if f.times.hasPattern() {
		if _, ok := parsePattern(f.times.format, text); ok {
			return true
		}
	}
	return len(text) < 64 && wholeTime.MatchString(text)
}

// timeField returns the first field of rec that seems to be a time, or -1. Beside the name of a time
// column, a text such as 1.8.0 or 40712345 is rather the name of a register or a meter.
func (f *headerFinder) timeField(rec record) int {
	isCertain := func(field Field) bool {
		return (strings.Contains(field.Text, ":") || dateStart.MatchString(field.trim().Text)) && f.looksLikeTime(field)
	}
	if i := slices.IndexFunc(rec.fields, isCertain); i >= 0 {
		return i
	}
	i := slices.IndexFunc(rec.fields, f.looksLikeTime)
	if i > 0 && (f.namesTime(rec) || timeWord.MatchString(rec.fields[0].Text)) {
		return -1
	}
	return i
}

// namesTime reports whether rec has the very name of a time column.
func (f *headerFinder) namesTime(rec record) bool {
	return slices.ContainsFunc(rec.fields, func(field Field) bool {
		name := plainName(field.Text, -1)
		isNamed := func(column string) bool { return plainName(column, 0) == name }
		return slices.Contains(timeNames, name) || isNamed(f.key) || slices.ContainsFunc(f.TimeColumns, isNamed)
	})
}

func hasNumber(field Field) bool { return notationOf(field.trim().Text) != notNumber }

// findRow returns the first row, and the indexes of the records above it that have no time. A record with
// a time may be metadata instead, but never if a possible header precedes it.
func (f *headerFinder) findRow() (row record, above []int) {
	widest, widestNamed := 0, 0 // among above, and among those that name a time column
	for i, rec := range f.records {
		field, width := f.timeField(rec), usedWidth(rec.fields)
		if field < 0 {
			above = append(above, i)
			widest = max(widest, width)
			widestNamed = max(widestNamed, len(rec.fields)*count(width > 1 && f.namesTime(rec)))
			continue
		}

		row = rec
		isLabelled := width == 2 && field == 1 && !hasNumber(rec.fields[0]) // as in Exported,2026-03-01
		isRepeated := i+1 < len(f.records) && f.timeField(f.records[i+1]) == field
		if width <= widestNamed || width > 1 && !isLabelled && (width <= widest || isRepeated) {
			break
		}
	}
	return row, slices.DeleteFunc(above, func(i int) bool { return f.records[i].line.Number > row.line.Number })
}

// rank compares the lines that could be the header of row. The greatest wins.
func (f *headerFinder) rank(rec, row record) []int {
	timeField, names := f.timeField(row), 0
	for i, field := range rec.fields {
		names += count(i != timeField && !field.isBlank())
	}
	fits := names > 0 && usedWidth(row.fields) <= len(rec.fields)
	hasTimeWord := fits && timeWord.MatchString(rec.fields[timeField].Text)
	return []int{count(fits), count(f.namesTime(rec)), min(names, len(row.fields)-1), count(hasTimeWord)}
}

// choose returns the best line above the first row, and the number of a line that is as good, if any.
func (f *headerFinder) choose() (best record, rival int64) {
	row, above := f.findRow()
	if len(above) == 0 { // the times have an unknown form, or checkNames will miss the header
		return f.records[max(0, slices.IndexFunc(f.records, func(rec record) bool { return usedWidth(rec.fields) > 1 }))], 0
	}

	var bestRank []int
	for _, i := range above {
		rec := f.records[i]
		rank := f.rank(rec, row)
		switch order := slices.Compare(rank, bestRank); {
		case order > 0:
			best, bestRank, rival = rec, rank, 0
		case order < 0, rec.text == best.text, f.namesTime(best):
		case slices.ContainsFunc(rec.fields, hasNumber): // a row with an invalid time
		case rec.line.Number > f.records[i-1].line.Number+1 && rec.line.Number+1 == row.line.Number:
			best, rival = rec, 0 // an empty line ends the metadata
		default:
			rival = rec.line.Number
		}
	}
	return best, rival
}

// lineAbove returns the record directly above header, unless that is blank.
func (f *headerFinder) lineAbove(header record) (_ record, found bool) {
	i := slices.IndexFunc(f.records, func(rec record) bool { return rec.line.Number == header.line.Number-1 })
	if i < 0 {
		return record{}, false
	}
	return f.records[i], true
}

// mayNameColumns reports whether above has a text of its own over each column of header but those of the time. header
// may then hold only units, which would not tell the sensors of this file from those of the next.
func (f *headerFinder) mayNameColumns(above, header record) bool {
	row, _ := f.findRow()
	width := usedWidth(header.fields)
	if usedWidth(above.fields) > width || len(above.fields) < width || len(row.fields) < width {
		return false
	}

	names, hasLabel := map[string]bool{}, false
	for i, field := range above.fields[:width] {
		switch {
		case f.looksLikeTime(row.fields[i]) && !hasNumber(header.fields[i]) && (i == f.timeField(row) || field.isBlank()):
			hasLabel = hasLabel || !field.isBlank()
		case field.isBlank(), names[field.Text], f.looksLikeTime(field) && !hasNumber(field):
			return false
		default:
			names[field.Text] = true
		}
	}
	return len(names) > count(hasLabel) // one label with one text, as in Meter,A12, is metadata
}

// findUnits returns the records between header and the first row, if they have no time, no number and no name of a column.
// That row must have a number. Otherwise they could be rows with an invalid time.
func (f *headerFinder) findUnits(header record) []record {
	const maxLines = 3
	below := f.records[1+slices.IndexFunc(f.records, func(rec record) bool { return rec.line == header.line }):]
	n := slices.IndexFunc(below, func(rec record) bool { return rec.fault != nil || f.timeField(rec) >= 0 })
	if n < 1 || n > maxLines || !slices.ContainsFunc(below[n].fields, hasNumber) {
		return nil
	}

	names := map[string]bool{}
	for _, field := range header.fields {
		names[field.trim().Text] = !field.isBlank()
	}
	isData := func(field Field) bool {
		return hasNumber(field) || names[field.trim().Text] || containsTime.MatchString(field.Text)
	}
	for _, rec := range below[:n] {
		others := slices.DeleteFunc(slices.Clone(rec.fields), func(field Field) bool { return zoneIn(field.Text).name != "" })
		if slices.ContainsFunc(others, isData) {
			return nil
		}
	}
	return below[:n]
}

// continuesNames reports whether two fields of header are equal, and the fields directly above them differ.
// Spreadsheets put the devices in one line, and what each of them measures in the next.
func continuesNames(line, header record) bool {
	above := line.fields
	groups, group := map[string]string{}, "" // by name, the text above its first field
	for n, field := range header.fields {
		if n < len(above) && !above[n].isBlank() { // a merged cell has its text only in the first field
			group = above[n].Text
		}
		if first, found := groups[field.Text]; found && first != group && !field.isBlank() {
			return true
		}
		groups[field.Text] = group
	}
	return false
}
