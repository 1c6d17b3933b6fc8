package detect

import (
	"cmp"
	"errors"
	"strings"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// This file holds what a survey collects about the rows of a file, and the decisions that follow from it.

// Sample counts some values, and holds the first with its line.
type Sample struct {
	Count int64
	Text  string
	Line  scan.Line
}

func (s *Sample) add(text string, line scan.Line) {
	if s.Count == 0 {
		s.Text, s.Line = strings.Clone(printable.Truncate(text, 48)), line
	}
	s.Count++
}

// Merge adds the values of other to s.
func (s *Sample) Merge(other Sample) {
	if s.Count == 0 || other.Count > 0 && other.Line.Order() < s.Line.Order() {
		s.Text, s.Line = other.Text, other.Line
	}
	s.Count += other.Count
}

// Reading holds the decisions about how the rows are written.
type Reading struct {
	Trailing     bool // rows end with a delimiter that the header lacks
	Order        convert.DateOrder
	Unit         string // of Unix times, as in units; empty for the precision of the database
	DecimalComma bool
	Grouped      bool // numbers have thousands separators
}

// Describe returns a phrase for each decision that a plain file does not need, except the decimal separator.
func (r Reading) Describe() (phrases []string) {
	add := func(holds bool, text string) {
		if holds {
			phrases = append(phrases, text)
		}
	}
	add(r.Trailing, "a delimiter at the end of each row")
	add(r.Order == convert.DayFirst, "the day before the month")
	add(r.Order == convert.MonthFirst, "the month before the day")
	add(r.Unit != "", "Unix time in "+r.Unit)
	add(r.Grouped, "thousands separators")
	return phrases
}

// Evidence is what one survey collects about the rows.
type Evidence struct {
	Profiles []Profile // by field
	Devices  deviceEvidence

	validTimes int64
	dates      dateEvidence
	periods    periodEvidence
	formats    formatEvidence
}

// TimeForm is what the text of one time shows about its file.
type TimeForm struct {
	isValid  bool
	isISO    bool // or Unix time
	date     dateForm
	period   period
	IsPeriod bool
}

// FormOfTime returns the form of a text for which TimeReader.read has returned ts and err.
func FormOfTime(text string, ts convert.Timestamp, err error) (f TimeForm) {
	f.isValid = err == nil || errors.Is(err, convert.ErrRepeated)
	f.isISO = f.isValid && !ts.Written
	if ts.Written || err != nil && !errors.Is(err, convert.ErrSkipped) {
		f.date = formOf(text)
	}
	f.period, f.IsPeriod = periodOf(text)
	return f
}

// AddTime adds the time of a row. times must have no format.
func (e *Evidence) AddTime(f *TimeForm, text string, line scan.Line, times *convert.TimeReader) {
	switch {
	case f.isISO:
		e.dates.iso++
	case f.date.isDate:
		e.dates.add(f.date, text, line)
	}
	if f.IsPeriod {
		e.periods.add(f.period, text, line)
	}

	if f.isValid {
		e.validTimes++
	} else {
		e.formats.add(text, line, times)
	}
}

// Given holds what is known about a file before its rows are surveyed.
type Given struct {
	Delimiter     byte
	DelimiterFlag bool // a flag has named the delimiter
	DecimalFlag   bool // a flag has set reading.DecimalComma
	Times         convert.TimeReader
}

// Revise returns the reading that e asks for. r is the reading with which e and p were collected, and numeric lists the
// fields with numbers. With a question, the result is only good enough to read on.
func (e *Evidence) Revise(r Reading, g Given, p *Parts, numeric []int) (_ Reading, question error) {
	var dateQuestion, formatQuestion, numberQuestion error
	r.Trailing = p.trailing > p.exact
	r.Order, dateQuestion = e.dates.decide(e.formats.explain(g.Times))
	if e.validTimes == 0 && r.Unit == "" {
		r.Unit, formatQuestion = e.formats.decide(g.Times)
	}

	var numbers numberEvidence
	trustsPoint := g.Delimiter == ',' || g.DelimiterFlag
	for _, field := range numeric {
		own := &e.Profiles[field].numbers
		for n := range numbers {
			numbers[n].Merge(own[n])
		}
		trustsPoint = trustsPoint && !own.provesGroups()
	}
	if !g.DecimalFlag {
		expectsComma := g.Delimiter == ';' || e.dates.dotted.Count > 0 || e.dates.proven['.']
		r.DecimalComma, numberQuestion = numbers.decideComma(trustsPoint, expectsComma)
	}
	r.Grouped = numbers.hasGroups(r.DecimalComma)
	return r, cmp.Or(e.periods.check(), dateQuestion, formatQuestion, numberQuestion)
}

// count returns 1 if condition holds, and otherwise 0.
func count(condition bool) int {
	if condition {
		return 1
	}
	return 0
}
