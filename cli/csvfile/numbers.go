package csvfile

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file reads numbers as people write them. The decimal separator is decided once for the whole
// file, because 1,315 alone may be a fraction or a thousand times as much.

// notation classifies a text by what it shows about the decimal separator.
type notation int

const (
	notNumber    notation = iota
	noSeparator           // 15, 1e3
	spaced                // 1 315
	point                 // 1.5
	comma                 // 1,5
	groupedPoint          // 1,315.5
	groupedComma          // 1.315,5
	unclearPoint          // 1.315
	unclearComma          // 1,315
	notations
)

const groupSpaces = " '’\u00a0\u2009\u202f"

var (
	groupsWithPoint = groupedNumber(","+groupSpaces, ".")
	groupsWithComma = groupedNumber("."+groupSpaces, ",")
	ipAddress       = regexp.MustCompile(`^[12]?\d\d?(\.[0-2]\d\d){3}$`)
)

// groupedNumber matches a number that has one of the separators between all its groups of digits.
func groupedNumber(separators, decimal string) *regexp.Regexp {
	var groups []string
	for _, separator := range separators {
		groups = append(groups, fmt.Sprintf(`([%c]\d{3})+`, separator))
	}
	return regexp.MustCompile(`^[+-]?[1-9]\d{0,2}(` + strings.Join(groups, "|") + `)([` + decimal + `]\d+)?$`)
}

// plainMinus replaces a typographic minus at the start of s.
func plainMinus(s string) string {
	if rest, found := strings.CutPrefix(s, "−"); found {
		return "-" + rest
	}
	return s
}

func notationOf(s string) notation {
	s = plainMinus(s)
	unsigned := withoutSign(s)
	whole := leadingDigits(unsigned, 300) // more digits could overflow a DOUBLE
	rest := unsigned[len(whole):]
	switch {
	case whole == "" && strings.IndexAny(rest, ".,") != 0:
		return notNumber
	case rest == "":
		return noSeparator
	case (rest[0] == '.' || rest[0] == ',') && isDigits(rest[1:]):
		n := point + notation(count(rest[0] == ','))
		if len(rest) == len(",315") && whole != "" && len(whole) <= 3 && whole[0] != '0' {
			n += unclearPoint - point
		}
		return n
	}

	isFinite := func(decimalComma bool) bool {
		v, err := parseNumber(s, col.TypeDouble, decimalComma)
		return err == nil && math.Abs(v.Float) <= math.MaxFloat64
	}
	withPoint, withComma := groupsWithPoint.MatchString(s), groupsWithComma.MatchString(s) && !ipAddress.MatchString(s)
	switch {
	case withPoint && withComma:
		return spaced
	case withPoint:
		return groupedPoint
	case withComma:
		return groupedComma
	case isFinite(false) && isFinite(true):
		return noSeparator
	case isFinite(false):
		return point
	case isFinite(true):
		return comma
	}
	return notNumber
}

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
		return false, fmt.Errorf("line %d has %q, but line %d has %q: correct the file, or use --decimal-comma or --decimal-comma=false",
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
	return false, fmt.Errorf("line %d has %q, which may be two numbers: use %s if it has three decimals, or %s if it is %s",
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

// ungroup removes valid thousands separators from s.
func ungroup(s string, decimalComma bool) string {
	groups, separators := groupsWithPoint, ","+groupSpaces
	if decimalComma {
		groups, separators = groupsWithComma, "."+groupSpaces
	}
	if !strings.ContainsAny(s, separators) || !groups.MatchString(s) {
		return s
	}
	return strings.Map(func(r rune) rune {
		if strings.ContainsRune(separators, r) {
			return -1
		}
		return r
	}, s)
}

// swapSeparators makes a point invalid in a file with decimal commas, where it separates thousands.
var swapSeparators = strings.NewReplacer(",", ".", ".", ",")

// parseNumber parses a number or a boolean. Unlike INSERT, it never rounds a fraction to an integer.
func parseNumber(s string, t col.Type, decimalComma bool) (v col.Value, err error) {
	if decimalComma {
		s = swapSeparators.Replace(s)
	}
	if t.Integer() {
		s = strings.TrimSuffix(s, ".0") // pandas writes 7.0 in an integer column with missing values
	}
	switch v.Type = t; {
	case t == col.TypeBool:
		b, err := strconv.ParseBool(s)
		return col.Bool(b), err
	case t == col.TypeUBigInt:
		u, err := strconv.ParseUint(s, 10, 64)
		return col.Value{Type: t, Int: int64(u)}, err
	case t.Integer():
		v.Int, err = strconv.ParseInt(s, 10, 64)
	case hasGoSyntax(s):
		err = strconv.ErrSyntax
	default:
		v.Float, err = strconv.ParseFloat(s, 8*t.Width())
	}
	return v, err
}

// hasGoSyntax reports whether s may be a literal such as 0x1p2 or 1_000, which ParseFloat accepts.
func hasGoSyntax(s string) bool {
	for i := range len(s) {
		if s[i] == '_' || s[i]|0x20 == 'x' {
			return true
		}
	}
	return false
}
