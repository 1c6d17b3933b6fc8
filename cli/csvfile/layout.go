package csvfile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// This file finds the delimiter and the header of a CSV file. Both follow from the place where the rows
// begin, which may be below any number of other lines. The survey then holds every line against them.

const (
	headRows  = 200     // the head of a file ends after so many lines that may have a time,
	headBytes = 4 << 20 // or at this size
)

const timeStart = `(\d{1,4}[-/. ]+(\d\d?|\pL{3,9})[-/., ]+\d{1,4}|\pL{3,9} \d\d?,? \d{4}|\d{8,}|\d\d?:\d\d)`

var (
	containsTime  = regexp.MustCompile(timeStart)
	wholeTime     = regexp.MustCompile(`^(` + weekdayName + `)?` + timeStart + `(?i:[-+\d:., TZUCAPMG]*)$`)
	timeWord      = regexp.MustCompile(`(?i)(^|\PL)(time|date|zeit|uhrzeit|datum|fecha|tijd)(\PL|$|time|stamp|stempel|punkt)`)
	separatorLine = regexp.MustCompile(`^"?sep=([,;|\t])"?[,;|\t]*\s*$`) // Excel's way to name the delimiter
)

// A layout is the head of a file, split at one delimiter.
type layout struct {
	delimiter byte
	header    record
	sample    []Field // the first row
	rival     int64   // another line that could as well be the header
	isSplit   bool    // the names begin in the line above the header

	// These fields rank the layout, in this order.
	timedRows int // rows that fit the header and have a time
	rows      int // rows that fit the header
	namesTime int // 1 if the header names a time column
}

func (l *layout) rank() []int { return []int{l.timedRows, l.rows, l.namesTime, len(l.header.fields)} }

// findLayout returns the best layout that the flags allow. key is the name of the table's timestamp.
func (m *importer) findLayout(ctx context.Context, key string) (layout, error) {
	head, err := m.readHead(ctx)
	if err != nil {
		return layout{}, err
	}
	given := m.Format.Delimiter
	firstLine, _ := cutLine(strings.TrimPrefix(head, ByteOrderMark))
	if match := separatorLine.FindStringSubmatch(firstLine); match != nil {
		given = cmp.Or(given, match[1][0])
	}

	var layouts []layout
	for _, delimiter := range []byte(",;\t|") {
		layouts = append(layouts, m.splitHead(head, delimiter, key))
	}
	slices.SortStableFunc(layouts, func(a, b layout) int { return slices.Compare(b.rank(), a.rank()) })
	best, second := layouts[0], layouts[1]

	if given != 0 {
		l := layouts[slices.IndexFunc(layouts, func(l layout) bool { return l.delimiter == given })]
		splitsNothing := len(l.header.fields) < 2 && len(best.header.fields) > 1
		if splitsNothing || l.rows == 0 && best.timedRows > 0 {
			return l, fmt.Errorf("the columns are not separated by %q: use --delimiter %s", given, delimiterFlag(best.delimiter))
		}
		best = l
	} else if best.timedRows > 0 && slices.Equal(best.rank()[:3], second.rank()[:3]) {
		return best, fmt.Errorf("two delimiters fit the file: use --delimiter %s or %s",
			delimiterFlag(best.delimiter), delimiterFlag(second.delimiter))
	}

	switch {
	case best.header.text == "":
		return best, errors.New("the file is empty")
	case best.rival > 0:
		return best, fmt.Errorf("line %d or line %d may name the columns: use --skip-lines %d or --skip-lines %d",
			best.header.line, best.rival, best.header.line-1, best.rival-1)
	case best.isSplit:
		return best, fmt.Errorf("line %d repeats a name, and the line above it seems to tell those columns apart: "+
			"name the columns with --header and --skip-lines %[1]d", best.header.line)
	}
	return best, nil
}

func delimiterFlag(delimiter byte) string {
	return "'" + strings.ReplaceAll(string(delimiter), "\t", "tab") + "'"
}

// readHead returns the lines after --skip-lines, up to the first rows.
func (m *importer) readHead(ctx context.Context) (string, error) {
	r, err := m.openReader(ctx, int64(m.SkipLines), nil)
	if err != nil {
		return "", err
	}

	var head strings.Builder
	for rows := 0; rows < headRows && head.Len() < headBytes && r.offset < m.in.size; {
		rec, err := r.skipLine(nil)
		if err != nil {
			return "", err
		}
		line, _ := cutLine(rec.text)
		head.WriteString(line + "\n")
		if containsTime.MatchString(line[:min(len(line), 1<<10)]) {
			rows++
		}
	}
	return head.String(), nil
}

// splitHead returns the layout of head for one delimiter.
func (m *importer) splitHead(head string, delimiter byte, key string) layout {
	var records []record
	r := newReader(strings.NewReader(head), delimiter, m.Syntax)
	r.lines = int64(m.SkipLines)
	for rec, err := r.next(); err == nil; rec, err = r.next() { // the only error is io.EOF
		if !rec.isBlank() && !separatorLine.MatchString(rec.text) {
			rec.fields = slices.Clone(rec.fields)
			records = append(records, rec)
		}
	}
	f := headerFinder{importer: m, key: key, records: records}

	l := layout{delimiter: delimiter}
	switch {
	case m.Header != "":
		l.header = parseHeaderFlag(m.Header, delimiter)
	case len(records) == 0:
		return l
	case m.SkipLinesGiven || m.SkipLines > 0:
		l.header = records[0]
	default:
		l.header, l.rival = f.choose()
		l.isSplit = f.continuesNames(l.header)
	}
	if len(l.header.fields) < 2 {
		return l
	}

	l.namesTime = count(f.namesTime(l.header))
	for _, rec := range records {
		fits := usedWidth(rec.fields) <= len(l.header.fields) && usedWidth(l.header.fields) <= len(rec.fields)
		if rec.line <= l.header.line || !fits || len(rec.fields) < 2 {
			continue
		}
		isTimed := f.timeField(rec) >= 0
		if l.rows == 0 || l.timedRows == 0 && isTimed {
			l.sample = rec.fields
		}
		l.rows++
		l.timedRows += count(isTimed)
	}
	return l
}

// parseHeaderFlag splits --header, which may have commas or the delimiter of the file.
func parseHeaderFlag(names string, delimiter byte) record {
	if strings.IndexByte(names, delimiter) < 0 {
		delimiter = ','
	}
	fields, _, fault := parseRecord(nil, names, delimiter, CSV)
	return record{text: names, fields: fields, fault: fault}
}

// usedWidth returns the number of fields, without the empty ones at the end.
func usedWidth(fields []Field) int {
	n := len(fields)
	for n > 0 && fields[n-1].isBlank() {
		n--
	}
	return n
}

func count(condition bool) int {
	if condition {
		return 1
	}
	return 0
}

// headerFinder tells the header from titles, metadata and units.
type headerFinder struct {
	*importer
	key     string
	records []record // of the head; none is blank
}

func (f *headerFinder) looksLikeTime(field Field) bool {
	text := field.trim().Text
	if f.times.hasPattern() {
		if _, ok := parsePattern(f.TimeFormat, text); ok {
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
	return row, slices.DeleteFunc(above, func(i int) bool { return f.records[i].line > row.line })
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
		case rec.line > f.records[i-1].line+1 && rec.line+1 == row.line:
			best, rival = rec, 0 // an empty line ends the metadata
		default:
			rival = rec.line
		}
	}
	return best, rival
}

// continuesNames reports whether two fields of header are equal, and the fields directly above them differ.
// Spreadsheets put the devices in one line, and what each of them measures in the next.
func (f *headerFinder) continuesNames(header record) bool {
	i := slices.IndexFunc(f.records, func(rec record) bool { return rec.line == header.line-1 })
	if i < 0 {
		return false
	}

	above := f.records[i].fields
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
