package csvfile

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/cli/screen"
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
	timeWord      = regexp.MustCompile(`(?i)(^|\PL)(time|date|zeit|uhrzeit|datum|fecha|tijd|epoch|unix)(\PL|$|time|stamp|stempel|punkt)`)
	separatorLine = regexp.MustCompile(`^"?sep=([,;|\t])"?[,;|\t]*\s*$`) // Excel's way to name the delimiter
)

// Flags holds the arguments of an import that say where the rows of a file are.
type Flags struct {
	Syntax         Syntax
	Header         string   // the header of a file that has none
	SkipLines      int      // at the start of the file
	SkipLinesGiven bool     // the header is not searched, even if SkipLines is zero
	TimeColumns    []string // joined by spaces, their values are the time of a row
	SkipColumns    []string
}

// A layout is the head of a file, split at one delimiter.
type layout struct {
	file      *File // as in Line
	delimiter byte
	header    record
	sample    []Field  // the first row
	rival     int64    // another line that could as well be the header
	isSplit   bool     // the names begin in the line above the header
	titles    int64    // the lines between those of --skip-lines and the header
	units     []record // the lines between the header and the first row

	// These fields rank the layout, in this order.
	timedRows int // rows that fit the header and have a time
	rows      int // rows that fit the header
	namesTime int // 1 if the header names a time column
}

func (l *layout) rank() []int { return []int{l.timedRows, l.rows, l.namesTime, len(l.header.fields)} }

// describe returns a phrase for each property that a plain file lacks, except the delimiter.
func (l *layout) describe() (phrases []string) {
	if l.titles > 0 {
		phrases = append(phrases, screen.Count(l.titles, "line")+" above the header")
	}
	if len(l.units) > 0 {
		phrases = append(phrases, screen.Count(len(l.units), "line")+" of units")
	}
	return phrases
}

// A layoutFinder finds the layout of a file.
type layoutFinder struct {
	Flags
	delimiter byte // zero unless it is known
	times     timeReader
	key       string // the name of the table's timestamp
}

// find returns the best layout that the flags allow, or a question. r must have skipped the lines of --skip-lines.
func (m layoutFinder) find(r *reader) (layout, error) {
	head, err := readHead(r)
	if err != nil {
		return layout{}, err
	}
	given := m.delimiter
	firstLine, _ := cutLine(strings.TrimPrefix(head, ByteOrderMark))
	if match := separatorLine.FindStringSubmatch(firstLine); match != nil {
		given = cmp.Or(given, match[1][0])
	}

	var layouts []layout
	for _, delimiter := range []byte(",;\t|") {
		layouts = append(layouts, m.splitHead(head, r.file, delimiter))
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
	case best.isSplit:
		return best, fmt.Errorf("line %d repeats a name, and the line above it seems to tell those columns apart: "+
			"name the columns with --header and --skip-lines %[1]d", best.header.line.Number)
	case best.rival > 0:
		first, second := min(best.header.line.Number, best.rival), max(best.header.line.Number, best.rival)
		return best, fmt.Errorf("line %d or line %d may name the columns: use --skip-lines %d or --skip-lines %d",
			first, second, first-1, second-1)
	}
	return best, nil
}

func delimiterFlag(delimiter byte) string {
	return "'" + strings.ReplaceAll(string(delimiter), "\t", "tab") + "'"
}

// readHead returns the next lines of r, up to the first rows.
func readHead(r *reader) (string, error) {
	var head strings.Builder
	for rows := 0; rows < headRows && head.Len() < headBytes; {
		rec, err := r.skipLine(nil)
		if err != nil || rec.text == "" {
			return head.String(), err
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
func (m layoutFinder) splitHead(head string, file *File, delimiter byte) layout {
	var records []record
	r := newReader(strings.NewReader(head), delimiter, m.Syntax)
	r.file, r.lines = file, int64(m.SkipLines)
	for rec, err := r.next(); err == nil; rec, err = r.next() { // the only error is io.EOF
		if !rec.isBlank() && !separatorLine.MatchString(rec.text) {
			rec.fields = slices.Clone(rec.fields)
			records = append(records, rec)
		}
	}
	f := headerFinder{layoutFinder: m, records: records}

	l := layout{file: file, delimiter: delimiter}
	switch {
	case m.Header != "":
		l.header = parseHeaderFlag(m.Header, delimiter)
	case len(records) == 0:
		return l
	case m.SkipLinesGiven || m.SkipLines > 0:
		l.header = records[0]
	default:
		l.header, l.rival = f.choose()
		if above, found := f.lineAbove(l.header); found {
			l.isSplit = continuesNames(above, l.header)
			if l.rival == 0 && f.mayNameColumns(above, l.header) {
				l.rival = above.line.Number
			}
		}
	}
	if m.Header == "" {
		l.titles, l.units = l.header.line.Number-1-int64(m.SkipLines), f.findUnits(l.header)
	}
	if len(l.header.fields) < 2 {
		return l
	}

	l.namesTime = count(f.namesTime(l.header))
	for _, rec := range records {
		fits := usedWidth(rec.fields) <= len(l.header.fields) && usedWidth(l.header.fields) <= len(rec.fields)
		if rec.line.Number <= l.header.line.Number+int64(len(l.units)) || !fits || len(rec.fields) < 2 {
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
