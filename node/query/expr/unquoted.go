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
		if sql.SpellsDate(b) {
			return unquotedDateError(b)
		}
	}
	return nil
}

func unquotedDateError(e sql.Expr) error {
	return invalid(e, errcode.ValueType, "a date without quotes is arithmetic: write a date in single quotes, as in '2027-01-07'")
}

// checkSubtractedDate returns an error for ts - 2027-01-07. The result of e must be a timestamp.
func checkSubtractedDate(e sql.Expr) error {
	if sql.SubtractsDate(e) {
		return unquotedDateError(e)
	}
	return nil
}
