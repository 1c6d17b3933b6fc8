package detect

import (
	"fmt"
	"regexp"
	"strconv"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
)

// This file decides whether the day or the month comes first, and tells periods from times with an offset.

// dateEvidence describes the times of a file's rows.
type dateEvidence struct {
	iso     int64
	byOrder [convert.MonthFirst + 1]Sample // by ProvenOrder
	dotted  Sample                         // ambiguous, but for the custom that dots follow the day
	proven  [256]bool                      // the separators of the dates that prove an order
	unclear byte                           // the separator of byOrder[IsoOnly]
}

// dateForm is what one time shows about the dates of its file.
type dateForm struct {
	isDate    bool              // ScanDate accepts it
	separator byte              // as in writtenDate
	order     convert.DateOrder // its ProvenOrder
}

func formOf(text string) dateForm {
	d, ok := convert.ScanDate(text)
	return dateForm{isDate: ok, separator: d.Separator, order: d.ProvenOrder()}
}

func (e *dateEvidence) add(d dateForm, text string, line scan.Line) {
	order := d.order
	switch {
	case order == convert.IsoOnly && d.separator == '.':
		e.dotted.add(text, line)
		return
	case order == convert.IsoOnly:
		e.unclear = d.separator
	case order != convert.AnyOrder:
		e.proven[d.separator] = true
	}
	e.byOrder[order].add(text, line)
}

// decide returns the order of the file's dates. With an error, the order is only good enough to read on. explain names
// the formats that fit a time.
func (e *dateEvidence) decide(explain func(text string) error) (convert.DateOrder, error) {
	days, months, unclear := e.byOrder[convert.DayFirst], e.byOrder[convert.MonthFirst], e.byOrder[convert.IsoOnly]
	switch {
	case days.Count > 0 && months.Count > 0:
		return convert.AnyOrder, fmt.Errorf("line %v has the day first (%q), and line %v the month (%q): "+
			"correct the file, or use --time-format",
			days.Line, days.Text, months.Line, months.Text)
	case months.Count > 0 && e.dotted.Count > 0 && !e.proven['.']:
		unclear = e.dotted
	case unclear.Count > 0 && !e.proven[e.unclear]:
	case months.Count > 0:
		return convert.MonthFirst, nil
	case days.Count+e.dotted.Count > 0:
		return convert.DayFirst, nil
	case e.byOrder[convert.AnyOrder].Count > 0:
		return convert.AnyOrder, nil
	default:
		return convert.IsoOnly, nil
	}

	if unclear.Count < e.iso { // only those lines are rejected
		return convert.AnyOrder, nil
	}
	return convert.AnyOrder, fmt.Errorf("line %v: %w: %w", unclear.Line, convert.ErrDateOrder, explain(unclear.Text))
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
	first   Sample
	bounds  period // of first
	noZone  bool   // an end is the offset of no zone
	moves   bool   // an end differs from the first
	unequal bool   // a length differs from the first
}

func (e *periodEvidence) add(p period, text string, line scan.Line) {
	if e.first.Count == 0 {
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
		"if it ends with an offset, use --time-format with %%z", e.first.Line, e.first.Text)
}
