package expr

import (
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// Without quotes, 2027-01-07 is a subtraction, whose result is a time in January 1970. This file
// refuses such a date where a time is expected.

// CheckQuotedDate returns an error if e, which stands for a time, is a date without quotes, or begins
// with one as in 2027-01-07 + 1d.
func CheckQuotedDate(e sql.Expr) error {
	for b, ok := e.(*sql.Binary); ok; b, ok = b.X.(*sql.Binary) {
		if spellsDate(b) {
			return unquotedDateError(b)
		}
	}
	return nil
}

func unquotedDateError(e sql.Expr) error {
	return invalid(e, errcode.ValueType, "a date without quotes is arithmetic: write a date in single quotes, as in '2027-01-07'")
}

// spellsDate reports whether b has a form such as 2027-01-07, 7/1/27 or 2027-01.
func spellsDate(b *sql.Binary) bool {
	last, ok := datePartOf(b.Y)
	if !ok || b.Op != sql.OpSub && b.Op != sql.OpDiv {
		return false
	}
	if year, ok := datePartOf(b.X); ok {
		return isYear(year) && last >= 1 && last <= 12
	}
	start, ok := b.X.(*sql.Binary)
	if !ok || start.Op != b.Op {
		return false
	}
	_, hasFirst := datePartOf(start.X)
	middle, hasMiddle := datePartOf(start.Y)
	return hasFirst && hasMiddle && middle >= 1 && middle <= 31
}

// checkSubtractedDate returns an error for ts - 2027-01-07, which the parser reads as ((ts - 2027) - 1) - 7.
// The result of e must be a timestamp.
func checkSubtractedDate(e sql.Expr) error {
	rest := e
	var parts [3]int64 // the day, the month and the year
	for i := range parts {
		b, ok := rest.(*sql.Binary)
		if !ok || b.Op != sql.OpSub {
			return nil
		}
		parts[i], ok = datePartOf(b.Y)
		if !ok {
			return nil
		}
		rest = b.X
	}
	if parts[0] <= 31 && parts[1] <= 12 && isYear(parts[2]) {
		return unquotedDateError(e)
	}
	return nil
}

// datePartOf returns the value of e if that is a literal of up to four digits.
func datePartOf(e sql.Expr) (n int64, ok bool) {
	l, ok := e.(*sql.Literal)
	if !ok || l.Value.Type != sql.TypeBigInt {
		return 0, false
	}
	return l.Value.Int, l.Value.Int >= 0 && l.Value.Int <= 9999
}

func isYear(n int64) bool { return n >= 1970 && n < 2200 }
