package plan

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// Any number is some time, so a bound that was meant as a date, or in another unit, could make a DELETE remove
// every row. This file accepts only what is certainly a time:
//
//	time     = NOW | TODAY() | text | timestamp column or tag | number | converter(time, ...) | time ± duration
//	duration = 30d | -duration | duration ± duration | duration * number | duration / number
//
// A number is 0, the largest BIGINT, or a time from 2000 to 2261. Any other bound lies between 1900 and 2261.
// The verdict depends only on the statement and its NOW, so all vgroups decide alike.

// The limits of a bound, as years in UTC. Nanoseconds in an int64 end in April 2262.
const (
	firstYear         = 1900
	firstYearOfNumber = 2000
	lastYear          = 2261
)

// converters are the functions whose result stands for the time in their first argument.
var converters = []string{"cast", "timetruncate", "to_char", "to_iso8601", "to_timestamp", "to_unixtimestamp"}

// A boundChecker applies the rule to the conditions on one table.
type boundChecker struct {
	env *expr.Env
	src *source
}

// checkComparisons checks both sides of each comparison of a timestamp column or tag.
func (c boundChecker) checkComparisons(condition sql.Expr) (err error) {
	sql.Walk(condition, func(e sql.Expr) bool {
		sides := comparedSides(e)
		if err != nil || !slices.ContainsFunc(sides, c.isTimeOfRow) {
			return err == nil
		}
		for i := 0; i < len(sides) && err == nil; i++ {
			err = c.checkBound(sides[i])
		}
		return false
	})
	return err
}

// comparedSides returns the operands of e if it is a comparison, and otherwise nil.
func comparedSides(e sql.Expr) []sql.Expr {
	switch e := e.(type) {
	case *sql.Between:
		return []sql.Expr{e.X, e.Low, e.High}
	case *sql.In:
		return append([]sql.Expr{e.X}, e.List...)
	case *sql.Binary:
		if expr.IsComparison(e.Op) {
			return []sql.Expr{e.X, e.Y}
		}
	}
	return nil
}

func (c boundChecker) isTimeField(e sql.Expr) bool {
	f := c.src.fieldOf(e)
	return f != nil && f.Type == col.TypeTimestamp
}

// isTimeOfRow reports whether e is a timestamp that depends on a timestamp column or tag.
func (c boundChecker) isTimeOfRow(e sql.Expr) bool {
	if !contains(c.isTimeField, e) {
		return false
	}
	compiled, err := c.env.Compile(e, c.src.scope)
	return err == nil && compiled.Column.Type == col.TypeTimestamp // the caller's compilation reports an error
}

// checkBound checks the form and the value of one side of a comparison.
func (c boundChecker) checkBound(bound sql.Expr) error {
	if err := c.checkTime(bound); err != nil {
		return err
	}
	ts, isConstant, err := constantTime(c.env, bound)
	if !isConstant || ts == math.MaxInt64 || c.isInYears(ts, firstYear) {
		return err
	}
	return errorf(errcode.DeleteWhere, "DELETE: %s is %s, but a bound must lie in the years %d to %d: correct it, or omit it",
		sql.Brief(bound), c.describe(ts), firstYear, lastYear)
}

// checkTime returns an error unless e has the form of a time.
func (c boundChecker) checkTime(e sql.Expr) error {
	if start := shiftedOperand(e); start != nil {
		return c.checkTime(start)
	}
	call, isCall := e.(*sql.Call)
	switch {
	case isCall && call.Name == "to_timestamp" && len(call.Args) == 2 && !hasYear(call.Args[1]): // it would be 1970
	case c.namesTime(e):
		return nil
	case isCall && slices.Contains(converters, call.Name):
		if v, _ := constant(c.env, e); v.Type.Numeric() { // it may be the digits of a date
			return cmp.Or(c.checkTime(call.Args[0]), c.checkNumber(e))
		}
		return c.checkTime(call.Args[0])
	case !contains(c.namesTime, e):
		return c.checkNumber(e)
	}
	return errorf(errcode.DeleteWhere, "DELETE: %s is not certainly a time: "+
		"write a time in single quotes, or NOW with a duration that has a unit, as in NOW - 30d", sql.Brief(e))
}

// checkNumber checks a bound that names no time, and therefore counts in the database's unit.
func (c boundChecker) checkNumber(e sql.Expr) error {
	ts, ok, err := constantTime(c.env, e)
	if err != nil {
		return err
	}
	if ok && (ts == 0 || ts == math.MaxInt64 || c.isInYears(ts, firstYearOfNumber)) {
		return nil
	}

	meaning := "no time"
	if ok {
		meaning = c.describe(ts)
	}
	return errorf(errcode.DeleteWhere, "DELETE: %s is %s in this database, whose PRECISION is '%s', but a number must be "+
		"a time in the years %d to %d: write the time in single quotes, as in '2027-01-31 08:00:00'",
		sql.Brief(e), meaning, c.env.Precision, firstYearOfNumber, lastYear)
}

// isInYears reports whether ts lies between the start of a year and the end of lastYear.
func (c boundChecker) isInYears(ts int64, first int) bool {
	start := func(year int) int64 {
		return c.env.Precision.Of(time.Date(year, time.January, 1, 0, 0, 0, 0, time.UTC))
	}
	return ts >= start(first) && ts < start(lastYear+1)
}

func (c boundChecker) describe(ts int64) string {
	t := c.env.Precision.Time(ts)
	if t.Year() > 9999 {
		return "after the year 9999"
	}
	return "'" + t.Format(time.RFC3339Nano) + "'"
}

// namesTime reports whether e is a time that does not depend on a unit: NOW, TODAY(), a timestamp column or tag,
// a text other than a number, or a text with its format.
func (c boundChecker) namesTime(e sql.Expr) bool {
	switch e := e.(type) {
	case *sql.Call:
		return e.Name == "now" || e.Name == "today" || e.Name == "to_timestamp" && len(e.Args) == 2 && isString(e.Args[0])
	case *sql.Literal:
		return isString(e) && !isNumeral(e.Value.Text)
	}
	return c.isTimeField(e)
}

// hasYear reports whether e is a format of TO_TIMESTAMP that reads a year.
func hasYear(e sql.Expr) bool {
	format, ok := e.(*sql.Literal)
	return ok && strings.Contains(strings.ToLower(format.Value.Text), "yy")
}

func isNumeral(text string) bool {
	_, err := strconv.ParseFloat(strings.TrimSpace(text), 64)
	return err == nil
}

// shiftedOperand returns x if e is x plus or minus a duration, and otherwise nil.
func shiftedOperand(e sql.Expr) sql.Expr {
	b, ok := e.(*sql.Binary)
	switch {
	case !ok || b.Op != sql.OpAdd && b.Op != sql.OpSub || isDuration(b):
		return nil
	case isDuration(b.Y):
		return b.X
	case isDuration(b.X) && b.Op == sql.OpAdd:
		return b.Y
	}
	return nil
}

// isDuration reports whether e is a length of time with a unit.
func isDuration(e sql.Expr) bool {
	isFactor := func(e sql.Expr) bool { return !contains(isNoArithmetic, e) }
	switch e := e.(type) {
	case sql.Duration:
		return true
	case *sql.Unary:
		return e.Op == sql.OpNeg && isDuration(e.X)
	case *sql.Binary:
		switch e.Op {
		case sql.OpAdd, sql.OpSub:
			return isDuration(e.Y) && isDuration(e.X)
		case sql.OpMul:
			return isDuration(e.X) && isFactor(e.Y) || isFactor(e.X) && isDuration(e.Y)
		case sql.OpDiv:
			return isDuration(e.X) && isFactor(e.Y)
		}
	}
	return false
}

// isNoArithmetic reports whether e is anything but a number or an operator.
func isNoArithmetic(e sql.Expr) bool {
	switch e := e.(type) {
	case *sql.Literal:
		return !e.Value.Type.Numeric()
	case *sql.Unary, *sql.Binary:
		return false
	}
	return true
}
