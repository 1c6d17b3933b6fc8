package csvfile

import (
	"cmp"
	"errors"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// This file holds what a survey collects about the rows of a file, and the decisions that follow from it.

// sample counts some values, and holds the first with its line.
type sample struct {
	count int64
	text  string
	line  Line
}

func (s *sample) add(text string, line Line) {
	if s.count == 0 {
		s.text, s.line = strings.Clone(printable.Truncate(text, 48)), line
	}
	s.count++
}

func (s *sample) merge(other sample) {
	if s.count == 0 || other.count > 0 && other.line.Order() < s.line.Order() {
		s.text, s.line = other.text, other.line
	}
	s.count += other.count
}

// reading holds the decisions about how the rows are written.
type reading struct {
	trailing     bool // rows end with a delimiter that the header lacks
	order        dateOrder
	unit         string // of Unix times, as in units; empty for the precision of the database
	decimalComma bool
	grouped      bool // numbers have thousands separators
}

// describe returns a phrase for each decision that a plain file does not need, except the decimal separator.
func (r reading) describe() (phrases []string) {
	add := func(holds bool, text string) {
		if holds {
			phrases = append(phrases, text)
		}
	}
	add(r.trailing, "a delimiter at the end of each row")
	add(r.order == dayFirst, "the day before the month")
	add(r.order == monthFirst, "the month before the day")
	add(r.unit != "", "Unix time in "+r.unit)
	add(r.grouped, "thousands separators")
	return phrases
}

// evidence is what one survey collects about the rows.
type evidence struct {
	profiles []profile // by field
	devices  deviceEvidence

	validTimes int64
	dates      dateEvidence
	periods    periodEvidence
	formats    formatEvidence
}

// timeForm is what the text of one time shows about its file.
type timeForm struct {
	isValid  bool
	isISO    bool // or Unix time
	date     dateForm
	period   period
	isPeriod bool
}

// formOfTime returns the form of a text for which timeReader.read has returned ts and err.
func formOfTime(text string, ts timestamp, err error) (f timeForm) {
	f.isValid = err == nil || errors.Is(err, errRepeated)
	f.isISO = f.isValid && !ts.written
	if ts.written || err != nil && !errors.Is(err, errSkipped) {
		f.date = formOf(text)
	}
	f.period, f.isPeriod = periodOf(text)
	return f
}

// addTime adds the time of a row. times must have no format.
func (e *evidence) addTime(f *timeForm, text string, line Line, times *timeReader) {
	switch {
	case f.isISO:
		e.dates.iso++
	case f.date.isDate:
		e.dates.add(f.date, text, line)
	}
	if f.isPeriod {
		e.periods.add(f.period, text, line)
	}

	if f.isValid {
		e.validTimes++
	} else {
		e.formats.add(text, line, times)
	}
}

// given holds what is known about a file before its rows are surveyed.
type given struct {
	delimiter     byte
	delimiterFlag bool // a flag has named the delimiter
	decimalFlag   bool // a flag has set reading.decimalComma
	times         timeReader
}

// revise returns the reading that e asks for. r is the reading with which e and p were collected, and numeric lists the
// fields with numbers. With a question, the result is only good enough to read on.
func (e *evidence) revise(r reading, g given, p *parts, numeric []int) (_ reading, question error) {
	var dateQuestion, formatQuestion, numberQuestion error
	r.trailing = p.trailing > p.exact
	r.order, dateQuestion = e.dates.decide(e.formats.explain(g.times))
	if e.validTimes == 0 && r.unit == "" {
		r.unit, formatQuestion = e.formats.decide(g.times)
	}

	var numbers numberEvidence
	trustsPoint := g.delimiter == ',' || g.delimiterFlag
	for _, field := range numeric {
		own := &e.profiles[field].numbers
		for n := range numbers {
			numbers[n].merge(own[n])
		}
		trustsPoint = trustsPoint && !own.provesGroups()
	}
	if !g.decimalFlag {
		expectsComma := g.delimiter == ';' || e.dates.dotted.count > 0 || e.dates.proven['.']
		r.decimalComma, numberQuestion = numbers.decideComma(trustsPoint, expectsComma)
	}
	r.grouped = numbers.hasGroups(r.decimalComma)
	return r, cmp.Or(e.periods.check(), dateQuestion, formatQuestion, numberQuestion)
}
