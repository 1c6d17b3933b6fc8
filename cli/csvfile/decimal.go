package csvfile

import (
	"fmt"
	"strings"
)

// This file decides the decimal separator once for the whole import, because 1,315 alone may be a fraction or a thousand
// times as much.

// numberEvidence counts the values of each notation.
type numberEvidence [notations]sample

// of merges the samples of some notations.
func (e *numberEvidence) of(some ...notation) (all sample) {
	for _, n := range some {
		all.merge(e[n])
	}
	return all
}

// provesGroups reports whether the points in one column separate thousands. Alone, 1.200.300 may be a version, and so says
// nothing about 1.315 in another column.
func (e *numberEvidence) provesGroups() bool {
	return e[groupedComma].count > 0 && (strings.Contains(e[groupedComma].text, ",") || e.of(comma, unclearPoint, unclearComma).count > 0)
}

// decideComma reports whether the file has decimal commas. trustsPoint means that 1.315 may be a fraction even beside
// a decimal comma. expectsComma means that the file has another custom of the countries with decimal commas.
func (e *numberEvidence) decideComma(trustsPoint, expectsComma bool) (bool, error) {
	points, commas := e.of(point, groupedPoint), e.of(comma, groupedComma)
	unclear := e[unclearComma]
	switch {
	case points.count > commas.count: // the lines with a decimal comma are rejected
		return false, nil
	case points.count > 0:
		return false, fmt.Errorf("line %v has %q, but line %v has %q: correct the file, or use --decimal-comma or --decimal-comma=false",
			points.line, points.text, commas.line, commas.text)
	case commas.count > 0 && trustsPoint && e[unclearPoint].count > 0:
		unclear = e[unclearPoint]
	case commas.count > 0:
		return true, nil
	case unclear.count == 0 && expectsComma && !trustsPoint:
		unclear = e[unclearPoint]
	}

	if unclear.count == 0 {
		return false, nil
	}
	isComma := strings.Contains(unclear.text, ",")
	flags := map[bool]string{true: "--decimal-comma", false: "--decimal-comma=false"}
	return false, fmt.Errorf("line %v has %q, which may be two numbers: use %s if it has three decimals, or %s if it is %s",
		unclear.line, unclear.text, flags[isComma], flags[!isComma], ungroup(unclear.text, !isComma))
}

// hasGroups reports whether the file has thousands separators. It has none if any number has the other
// decimal separator, because 1,315 could then be a fraction as well.
func (e *numberEvidence) hasGroups(decimalComma bool) bool {
	if decimalComma {
		return e.of(point, groupedPoint).count == 0 && e.of(spaced, groupedComma, unclearPoint).count > 0
	}
	return e.of(comma, groupedComma).count == 0 && e.of(spaced, groupedPoint, unclearComma).count > 0
}

// unreadable returns the numbers that c does not accept.
func (e *numberEvidence) unreadable(c *cellReader) sample {
	other, groups := e.of(comma, groupedComma), e.of(spaced, groupedPoint, unclearComma)
	if c.format.DecimalComma {
		other, groups = e.of(point, groupedPoint), e.of(spaced, groupedComma, unclearPoint)
	}
	if other.count > 0 || c.grouped {
		return other
	}
	return groups
}
