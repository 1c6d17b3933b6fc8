package csvfile

import (
	"fmt"
	"regexp"
	"strconv"
)

// This file decides whether the day or the month comes first, and tells periods from times with an offset.

// dateEvidence describes the times of a file's rows.
type dateEvidence struct {
	iso     int64
	byOrder [monthFirst + 1]sample // by provenOrder
	dotted  sample                 // ambiguous, but for the custom that dots follow the day
	proven  [256]bool              // the separators of the dates that prove an order
	unclear byte                   // the separator of byOrder[isoOnly]
}

// dateForm is what one time shows about the dates of its file.
type dateForm struct {
	isDate    bool      // scanDate accepts it
	separator byte      // as in writtenDate
	order     dateOrder // its provenOrder
}

func formOf(text string) dateForm {
	d, ok := scanDate(text)
	return dateForm{isDate: ok, separator: d.separator, order: d.provenOrder()}
}

func (e *dateEvidence) add(d dateForm, text string, line Line) {
	order := d.order
	switch {
	case order == isoOnly && d.separator == '.':
		e.dotted.add(text, line)
		return
	case order == isoOnly:
		e.unclear = d.separator
	case order != anyOrder:
		e.proven[d.separator] = true
	}
	e.byOrder[order].add(text, line)
}

// decide returns the order of the file's dates. With an error, the order is only good enough to read on. explain names
// the formats that fit a time.
func (e *dateEvidence) decide(explain func(text string) error) (dateOrder, error) {
	days, months, unclear := e.byOrder[dayFirst], e.byOrder[monthFirst], e.byOrder[isoOnly]
	switch {
	case days.count > 0 && months.count > 0:
		return anyOrder, fmt.Errorf("line %v has the day first (%q), and line %v the month (%q): correct the file, or use --time-format",
			days.line, days.text, months.line, months.text)
	case months.count > 0 && e.dotted.count > 0 && !e.proven['.']:
		unclear = e.dotted
	case unclear.count > 0 && !e.proven[e.unclear]:
	case months.count > 0:
		return monthFirst, nil
	case days.count+e.dotted.count > 0:
		return dayFirst, nil
	case e.byOrder[anyOrder].count > 0:
		return anyOrder, nil
	default:
		return isoOnly, nil
	}

	if unclear.count < e.iso { // only those lines are rejected
		return anyOrder, nil
	}
	return anyOrder, fmt.Errorf("line %v: %w: %w", unclear.line, errDateOrder, explain(unclear.text))
}

// clockRange matches the end of 2026-03-14 08:00-08:15. That may be a period, or a time with an offset.
var clockRange = regexp.MustCompile(`[ T](\d\d?):(\d\d)-(\d\d):(\d\d)$`)

// A period holds the two parts of a clockRange, in minutes.
type period struct{ start, end int }

func periodOf(text string) (p period, ok bool) {
	const tail = len("00:00-00:00")
	if len(text) <= tail || text[len(text)-len("-00:00")] != '-' { // most times need no regular expression
		return p, false
	}
	match := clockRange.FindStringSubmatch(text[len(text)-tail-1:])
	if match == nil {
		return p, false
	}
	number := func(i int) int {
		n, _ := strconv.Atoi(match[i]) // digits
		return n
	}
	return period{60*number(1) + number(2), 60*number(3) + number(4)}, true
}

// periodEvidence tells periods from times with an offset.
type periodEvidence struct {
	first   sample
	bounds  period // of first
	noZone  bool   // an end is the offset of no zone
	moves   bool   // an end differs from the first
	unequal bool   // a length differs from the first
}

func (e *periodEvidence) add(p period, text string, line Line) {
	if e.first.count == 0 {
		e.bounds = p
	}
	e.first.add(text, line)
	e.noZone = e.noZone || p.end > 12*60 || p.end%30 != 0
	e.moves = e.moves || p.end != e.bounds.end
	e.unequal = e.unequal || (p.end-p.start-e.bounds.end+e.bounds.start)%(24*60) != 0
}

// check returns an error if the times are periods.
func (e *periodEvidence) check() error {
	if !e.noZone && (!e.moves || e.unequal) {
		return nil
	}
	return fmt.Errorf("line %v has %q, which seems to be a period: keep only its start or its end; "+
		"if it ends with an offset, use --time-format with %%z", e.first.line, e.first.text)
}
