package convert

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file reads numbers as people write them.

// Notation classifies a text by what it shows about the decimal separator.
type Notation int

const (
	NotNumber    Notation = iota
	NoSeparator           // 15, 1e3
	Spaced                // 1 315
	Point                 // 1.5
	Comma                 // 1,5
	GroupedPoint          // 1,315.5
	GroupedComma          // 1.315,5
	UnclearPoint          // 1.315
	UnclearComma          // 1,315
	Notations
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

// PlainSign replaces a typographic minus at the start of s, and removes the spaces after a sign.
func PlainSign(s string) string {
	if rest, found := strings.CutPrefix(s, "−"); found {
		s = "-" + rest
	}
	if len(s) > 2 && s[1] == ' ' && (s[0] == '+' || s[0] == '-') {
		return s[:1] + strings.TrimLeft(s[1:], " ")
	}
	return s
}

// NotationOf returns the notation of s, which has no outer spaces.
func NotationOf(s string) Notation {
	s = PlainSign(s)
	unsigned := WithoutSign(s)
	whole := LeadingDigits(unsigned, 300) // more digits could overflow a DOUBLE
	rest := unsigned[len(whole):]
	switch {
	case whole == "" && strings.IndexAny(rest, ".,") != 0:
		return NotNumber
	case rest == "":
		return NoSeparator
	case (rest[0] == '.' || rest[0] == ',') && IsDigits(rest[1:]):
		n := Point + Notation(count(rest[0] == ','))
		if len(rest) == len(",315") && whole != "" && len(whole) <= 3 && whole[0] != '0' {
			n += UnclearPoint - Point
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
		return Spaced
	case withPoint:
		return GroupedPoint
	case withComma:
		return GroupedComma
	case isFinite(false) && isFinite(true):
		return NoSeparator
	case isFinite(false):
		return Point
	case isFinite(true):
		return Comma
	}
	return NotNumber
}

// Ungroup removes valid thousands separators from s.
func Ungroup(s string, decimalComma bool) string {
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

func count(condition bool) int {
	if condition {
		return 1
	}
	return 0
}
