package detect

import (
	"fmt"
	"strings"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
)

// This file decides the decimal separator once for the whole import, because 1,315 alone may be a fraction or a thousand
// times as much.

// numberEvidence counts the values of each notation.
type numberEvidence [convert.Notations]Sample

// of merges the samples of some notations.
func (e *numberEvidence) of(some ...convert.Notation) (all Sample) {
	for _, n := range some {
		all.Merge(e[n])
	}
	return all
}

// provesGroups reports whether the points in one column separate thousands. Alone, 1.200.300 may be a version, and so says
// nothing about 1.315 in another column.
func (e *numberEvidence) provesGroups() bool {
	grouped, others := e[convert.GroupedComma], e.of(convert.Comma, convert.UnclearPoint, convert.UnclearComma)
	return grouped.Count > 0 && (strings.Contains(grouped.Text, ",") || others.Count > 0)
}

// decideComma reports whether the file has decimal commas. trustsPoint means that 1.315 may be a fraction even beside
// a decimal comma. expectsComma means that the file has another custom of the countries with decimal commas.
func (e *numberEvidence) decideComma(trustsPoint, expectsComma bool) (bool, error) {
	points, commas := e.of(convert.Point, convert.GroupedPoint), e.of(convert.Comma, convert.GroupedComma)
	unclear := e[convert.UnclearComma]
	switch {
	case points.Count > commas.Count: // the lines with a decimal comma are rejected
		return false, nil
	case points.Count > 0:
		return false, fmt.Errorf("line %v has %q, but line %v has %q: correct the file, or use --decimal-comma or --decimal-comma=false",
			points.Line, points.Text, commas.Line, commas.Text)
	case commas.Count > 0 && trustsPoint && e[convert.UnclearPoint].Count > 0:
		unclear = e[convert.UnclearPoint]
	case commas.Count > 0:
		return true, nil
	case unclear.Count == 0 && expectsComma && !trustsPoint:
		unclear = e[convert.UnclearPoint]
	}

	if unclear.Count == 0 {
		return false, nil
	}
	isComma := strings.Contains(unclear.Text, ",")
	flags := map[bool]string{true: "--decimal-comma", false: "--decimal-comma=false"}
	return false, fmt.Errorf("line %v has %q, which may be two numbers: use %s if it has three decimals, or %s if it is %s",
		unclear.Line, unclear.Text, flags[isComma], flags[!isComma], convert.Ungroup(unclear.Text, !isComma))
}

// hasGroups reports whether the file has thousands separators. It has none if any number has the other
// decimal separator, because 1,315 could then be a fraction as well.
func (e *numberEvidence) hasGroups(decimalComma bool) bool {
	if decimalComma {
		return e.of(convert.Point, convert.GroupedPoint).Count == 0 &&
			e.of(convert.Spaced, convert.GroupedComma, convert.UnclearPoint).Count > 0
	}
	return e.of(convert.Comma, convert.GroupedComma).Count == 0 &&
		e.of(convert.Spaced, convert.GroupedPoint, convert.UnclearComma).Count > 0
}

// unreadable returns the numbers that c does not accept.
func (e *numberEvidence) unreadable(c *convert.CellReader) Sample {
	other, groups := e.of(convert.Comma, convert.GroupedComma), e.of(convert.Spaced, convert.GroupedPoint, convert.UnclearComma)
	if c.Format.DecimalComma {
		other, groups = e.of(convert.Point, convert.GroupedPoint), e.of(convert.Spaced, convert.GroupedComma, convert.UnclearPoint)
	}
	if other.Count > 0 || c.Grouped {
		return other
	}
	return groups
}
