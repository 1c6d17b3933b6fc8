package detect

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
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
	wholeTime     = regexp.MustCompile(`^(` + convert.WeekdayName + `)?` + timeStart + `(?i:[-+\d:., TZUCAPMG]*)$`)
	timeWord      = regexp.MustCompile(`(?i)(^|\PL)(time|date|zeit|uhrzeit|datum|fecha|tijd|epoch|unix)(\PL|$|time|stamp|stempel|punkt)`)
	separatorLine = regexp.MustCompile(`^"?sep=([,;|\t])"?[,;|\t]*\s*$`) // Excel's way to name the delimiter
)

// Flags holds the arguments of an import that say where the rows of a file are.
type Flags struct {
	Syntax         scan.Syntax
	Header         string   // the header of a file that has none
	SkipLines      int      // at the start of the file
	SkipLinesGiven bool     // the header is not searched, even if SkipLines is zero
	TimeColumns    []string // joined by spaces, their values are the time of a row
	SkipColumns    []string
}

// A Layout is the head of a file, split at one delimiter.
type Layout struct {
	file      *scan.File // as in Line
	Delimiter byte
	Header    scan.Record
	sample    []scan.Field  // the first row
	rival     int64         // another line that could as well be the header
	isSplit   bool          // the names begin in the line above the header
	Titles    int64         // the lines between those of --skip-lines and the header
	units     []scan.Record // the lines between the header and the first row

	// These fields rank the layout, in this order.
	timedRows int // rows that fit the header and have a time
	rows      int // rows that fit the header
	namesTime int // 1 if the header names a time column
}

func (l *Layout) rank() []int { return []int{l.timedRows, l.rows, l.namesTime, len(l.Header.Fields)} }

// Describe returns a phrase for each property that a plain file lacks, except the delimiter.
func (l *Layout) Describe() (phrases []string) {
	if l.Titles > 0 {
		phrases = append(phrases, screen.Count(l.Titles, "line")+" above the header")
	}
	if len(l.units) > 0 {
		phrases = append(phrases, screen.Count(len(l.units), "line")+" of units")
	}
	return phrases
}

// A LayoutFinder finds the layout of a file.
type LayoutFinder struct {
	Flags
	Delimiter byte // zero unless it is known
	Times     convert.TimeReader
	Key       string // the name of the table's timestamp
}

// Find returns the best layout that the flags allow, or a question. r must have skipped the lines of --skip-lines.
func (m LayoutFinder) Find(r *scan.Reader) (Layout, error) {
	head, err := readHead(r)
	if err != nil {
		return Layout{}, err
	}
	given := m.Delimiter
	firstLine, _ := scan.CutLine(strings.TrimPrefix(head, scan.ByteOrderMark))
	if match := separatorLine.FindStringSubmatch(firstLine); match != nil {
		given = cmp.Or(given, match[1][0])
	}

	var layouts []Layout
	for _, delimiter := range []byte(",;\t|") {
		layouts = append(layouts, m.splitHead(head, r.File, delimiter))
	}
	slices.SortStableFunc(layouts, func(a, b Layout) int { return slices.Compare(b.rank(), a.rank()) })
	best, second := layouts[0], layouts[1]

	if given != 0 {
		l := layouts[slices.IndexFunc(layouts, func(l Layout) bool { return l.Delimiter == given })]
		splitsNothing := len(l.Header.Fields) < 2 && len(best.Header.Fields) > 1
		if splitsNothing || l.rows == 0 && best.timedRows > 0 {
			return l, fmt.Errorf("the columns are not separated by %q: use --delimiter %s", given, DelimiterFlag(best.Delimiter))
		}
		best = l
	} else if best.timedRows > 0 && slices.Equal(best.rank()[:3], second.rank()[:3]) {
		return best, fmt.Errorf("two delimiters fit the file: use --delimiter %s or %s",
			DelimiterFlag(best.Delimiter), DelimiterFlag(second.Delimiter))
	}

	switch {
	case best.Header.Text == "":
		return best, errors.New("the file is empty")
	case best.isSplit:
		return best, fmt.Errorf("line %d repeats a name, and the line above it seems to tell those columns apart: "+
			"name the columns with --header and --skip-lines %[1]d", best.Header.Line.Number)
	case best.rival > 0:
		first, second := min(best.Header.Line.Number, best.rival), max(best.Header.Line.Number, best.rival)
		return best, fmt.Errorf("line %d or line %d may name the columns: use --skip-lines %d or --skip-lines %d",
			first, second, first-1, second-1)
	}
	return best, nil
}

// DelimiterFlag returns the value of --delimiter, in quotes for a shell.
func DelimiterFlag(delimiter byte) string {
	return "'" + strings.ReplaceAll(string(delimiter), "\t", "tab") + "'"
}

// readHead returns the next lines of r, up to the first rows.
func readHead(r *scan.Reader) (string, error) {
	var head strings.Builder
	for rows := 0; rows < headRows && head.Len() < headBytes; {
		rec, err := r.SkipLine(nil)
		if err != nil || rec.Text == "" {
			return head.String(), err
		}
		line, _ := scan.CutLine(rec.Text)
		head.WriteString(line + "\n")
		if containsTime.MatchString(line[:min(len(line), 1<<10)]) {
			rows++
		}
	}
	return head.String(), nil
}

// splitHead returns the layout of head for one delimiter.
func (m LayoutFinder) splitHead(head string, file *scan.File, delimiter byte) Layout {
	var records []scan.Record
	r := scan.NewReader(strings.NewReader(head), delimiter, m.Syntax)
	r.File, r.Lines = file, int64(m.SkipLines)
	for rec, err := r.Next(); err == nil; rec, err = r.Next() { // the only error is io.EOF
		if !rec.IsBlank() && !separatorLine.MatchString(rec.Text) {
			rec.Fields = slices.Clone(rec.Fields)
			records = append(records, rec)
		}
	}
	f := headerFinder{LayoutFinder: m, records: records}

	l := Layout{file: file, Delimiter: delimiter}
	switch {
	case m.Header != "":
		l.Header = ParseHeaderFlag(m.Header, delimiter)
	case len(records) == 0:
		return l
	case m.SkipLinesGiven || m.SkipLines > 0:
		l.Header = records[0]
	default:
		l.Header, l.rival = f.choose()
		if above, found := f.lineAbove(l.Header); found {
			l.isSplit = continuesNames(above, l.Header)
			if l.rival == 0 && f.mayNameColumns(above, l.Header) {
				l.rival = above.Line.Number
			}
		}
	}
	if m.Header == "" {
		l.Titles, l.units = l.Header.Line.Number-1-int64(m.SkipLines), f.findUnits(l.Header)
	}
	if len(l.Header.Fields) < 2 {
		return l
	}

	l.namesTime = count(f.namesTime(l.Header))
	for _, rec := range records {
		fits := scan.UsedWidth(rec.Fields) <= len(l.Header.Fields) && scan.UsedWidth(l.Header.Fields) <= len(rec.Fields)
		if rec.Line.Number <= l.Header.Line.Number+int64(len(l.units)) || !fits || len(rec.Fields) < 2 {
			continue
		}
		isTimed := f.timeField(rec) >= 0
		if l.rows == 0 || l.timedRows == 0 && isTimed {
			l.sample = rec.Fields
		}
		l.rows++
		l.timedRows += count(isTimed)
	}
	return l
}

// ParseHeaderFlag splits --header, which may have commas or the delimiter of the file.
func ParseHeaderFlag(names string, delimiter byte) scan.Record {
	if strings.IndexByte(names, delimiter) < 0 {
		delimiter = ','
	}
	fields, _, fault := scan.ParseRecord(nil, names, delimiter, scan.CSV)
	return scan.Record{Text: names, Fields: fields, Fault: fault}
}
