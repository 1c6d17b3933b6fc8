package detect

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file finds the fields with the time of a row.

var (
	timeNames = []string{"ts", "time", "timestamp", "date", "datetime", "date_time"}
	timeOfDay = regexp.MustCompile(`^\d\d?:\d\d`)
	dateStart = regexp.MustCompile(`^(\d{4}[-/.]\d\d?[-/.]\d\d?|\d\d?[-/.]\d\d?[-/.]\d{4})`)
)

// selectTime sets h.time unless --time-column has. It takes the field that is named like the timestamp
// of the table. Otherwise it takes the only field that looks like a time by its name or by its value in
// sample, or the only date and time of day. columns starts with the timestamp.
func (h *Header) selectTime(columns []col.Column, sample []scan.Field) error {
	if len(h.Time) > 0 {
		return nil
	}
	value := func(i int) string {
		if i >= len(sample) {
			return ""
		}
		return sample[i].Trim().Text
	}
	isClock := func(i int) bool { return timeOfDay.MatchString(value(i)) }
	isDate := func(i int) bool { return wholeTime.MatchString(value(i)) && !strings.Contains(value(i), ":") }

	var candidates, written []int
	for _, i := range h.Kept {
		column := FindColumn(columns, h.Texts[i])
		if column < 0 {
			column = FindColumn(columns, h.Names[i])
		}
		if column == 0 && !isClock(i) {
			candidates = slices.DeleteFunc(slices.Clone(h.Kept), func(other int) bool { return h.Texts[other] != h.Texts[i] })
			break
		}

		_, isWritten := convert.ScanDate(value(i))
		switch {
		case column > 0:
		case slices.Contains(timeNames, h.Names[i]) || isClock(i) || dateStart.MatchString(value(i)):
			candidates = append(candidates, i)
		case isWritten || timeWord.MatchString(h.Texts[i]) && wholeTime.MatchString(value(i)):
			written = append(written, i)
		}
	}
	if !slices.ContainsFunc(candidates, func(i int) bool { return !isClock(i) }) {
		candidates = append(written, candidates...)
	}

	date, clock := slices.IndexFunc(candidates, isDate), slices.IndexFunc(candidates, isClock)
	isSplit := date >= 0 && clock >= 0
	dated := slices.DeleteFunc(slices.Clone(candidates), isClock)
	switch {
	case len(candidates) == 0:
		return fmt.Errorf("column %q is missing: name the column with the time in --time-column; "+
			"if no line names the columns, use --header", columns[0].Name)
	case len(candidates) == 1:
		h.Time = candidates
	case len(candidates) == 2 && isSplit:
		h.Time = []int{candidates[date], candidates[clock]}
	case len(h.curves(candidates)) > 1:
		return h.curveQuestion(candidates)
	case isSplit:
		return fmt.Errorf("several columns may hold the time: name a date and a time of day, as in --time-column %s,%s",
			h.Names[candidates[date]], h.Names[candidates[clock]])
	case len(dated) == 0:
		return fmt.Errorf("%s and %s have only a time of day: name the column with the date too, as in --time-column DATE,%[1]s",
			h.Names[candidates[0]], h.Names[candidates[1]])
	case len(dated) == 1:
		return fmt.Errorf("several columns may hold the time: "+
			"use --time-column %s if it has the whole time, or else --time-column %[1]s,%s",
			h.Names[dated[0]], h.Names[candidates[clock]])
	default:
		return fmt.Errorf("several columns may hold the time: use --time-column %s or --time-column %s",
			h.Names[dated[0]], h.Names[dated[1]])
	}
	h.Kept = slices.DeleteFunc(h.Kept, func(i int) bool { return slices.Contains(h.Time, i) })
	return nil
}

// curves divides the kept fields into groups, each with its own times and values. times are the fields that may hold a time.
func (h *Header) curves(times []int) (groups [][]int) {
	isTime := func(i int) bool { return slices.Contains(times, h.Kept[i]) }
	startsWithTime := !isTime(len(h.Kept) - 1) // otherwise the values precede their time
	for i, field := range h.Kept {
		startsGroup := i > 0 && isTime(i) == startsWithTime && isTime(i-1) != startsWithTime
		if i == 0 || startsGroup {
			groups = append(groups, nil)
		}
		groups[len(groups)-1] = append(groups[len(groups)-1], field)
	}

	// A group without both kinds of fields, such as a number of the line, is no curve.
	return slices.DeleteFunc(groups, func(group []int) bool {
		own := slices.DeleteFunc(slices.Clone(group), func(field int) bool { return !slices.Contains(times, field) })
		return len(own) == 0 || len(own) == len(group)
	})
}

// curveQuestion returns the error for a file in which each group of values has its own time.
func (h *Header) curveQuestion(times []int) error {
	var own, others []string
	for n, group := range h.curves(times) {
		for _, field := range group {
			if n > 0 {
				others = append(others, h.Names[field])
			} else if slices.Contains(times, field) {
				own = append(own, h.Names[field])
			}
		}
	}
	return fmt.Errorf("several columns may hold the time: if each belongs to the values beside it, import the file once for each, "+
		"starting with --time-column %s --skip-columns %s; omit --skip-columns only if all values of a line have that one time",
		strings.Join(own, ","), strings.Join(others, ","))
}

// checkNames returns an error if the header is a row of data, which would otherwise be lost.
func (h *Header) checkNames() error {
	if text := h.Texts[h.Time[0]]; wholeTime.MatchString(text) || dateStart.MatchString(text) {
		return fmt.Errorf("%.40q is not the name of a column: if the file has no header, supply one with --header", text)
	}
	return nil
}
