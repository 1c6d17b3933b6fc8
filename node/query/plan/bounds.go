package plan

import (
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// A number of milliseconds is a time in 1970 to a database of nanoseconds, so ts > 1798451561000 would
// delete all its rows. This file refuses the numbers in a DELETE that evidently mean another time. The
// verdict depends only on the statement and its NOW, so all vgroups decide alike.

// checkNumericBounds checks each number that a condition compares with a timestamp.
func checkNumericBounds(env *expr.Env, src *source, condition sql.Expr) (err error) {
	check := func(subject sql.Expr, bounds ...sql.Expr) {
		if f := src.fieldOf(subject); f == nil || f.Type != sql.TypeTimestamp {
			return
		}
		for i := 0; i < len(bounds) && err == nil; i++ {
			err = checkNumericBound(env, bounds[i])
		}
	}
	sql.Walk(condition, func(e sql.Expr) bool {
		switch e := e.(type) {
		case *sql.Between:
			check(e.X, e.Low, e.High)
		case *sql.In:
			check(e.X, e.List...)
		case *sql.Binary:
			if expr.IsComparison(e.Op) {
				check(e.X, e.Y)
				check(e.Y, e.X)
			}
		}
		return err == nil
	})
	return err
}

func checkNumericBound(env *expr.Env, bound sql.Expr) error {
	if contains(namesTime, bound) {
		return checkShifts(env, bound)
	}

	// A duration counts in the database's unit, so 1798451561000 - 1h is no recent time in any unit.
	if start := shiftedOperand(bound); start != nil {
		if err := checkNumericBound(env, start); err != nil {
			return err
		}
	}

	n, ok, err := constantTime(env, bound)
	if !ok {
		return err
	}
	meant, how := otherReading(n, env.Precision, env.Time.Now)
	if how == "" {
		return nil
	}
	return errorf(errcode.DeleteWhere, "DELETE: %s is %s in this database, whose PRECISION is '%s', but %s as %s: "+
		"write the time that you mean in single quotes", sql.Brief(bound), describeTime(env.Precision.Time(n)), env.Precision,
		describeTime(meant), how)
}

// checkShifts refuses a bound such as NOW - 30 or NOW - 30 * 86400. The number counts in the database's unit, so
// a DELETE that is meant to keep 30 days would keep almost nothing. Whole hours, and a day or more, are evidently meant.
func checkShifts(env *expr.Env, bound sql.Expr) (err error) {
	isDuration := func(e sql.Expr) bool { _, ok := e.(sql.Duration); return ok }
	hour := int64(time.Hour / env.Precision.Unit())
	sql.Walk(bound, func(e sql.Expr) bool {
		b, ok := e.(*sql.Binary)
		shiftsTime := ok && (b.Op == sql.OpAdd || b.Op == sql.OpSub) && contains(namesPresent, b.X)
		if !shiftsTime || contains(isDuration, b.Y) || contains(namesTime, b.Y) {
			return err == nil
		}
		if n, ok, _ := constantTime(env, b.Y); ok && n%hour != 0 && max(n, -n) < 24*hour {
			err = errorf(errcode.DeleteWhere, "DELETE: the number %s counts as %s in this database, whose PRECISION is '%s': "+
				"write a duration with its unit, such as 30d", sql.Brief(b.Y), time.Duration(n)*env.Precision.Unit(), env.Precision)
		}
		return err == nil
	})
	return err
}

// shiftedOperand returns x if e is x plus or minus a duration, and otherwise nil.
func shiftedOperand(e sql.Expr) sql.Expr {
	b, ok := e.(*sql.Binary)
	if !ok || b.Op != sql.OpAdd && b.Op != sql.OpSub {
		return nil
	}
	_, startsWithDuration := b.X.(sql.Duration)
	_, endsWithDuration := b.Y.(sql.Duration)
	switch {
	case endsWithDuration && !startsWithDuration:
		return b.X
	case startsWithDuration && !endsWithDuration:
		return b.Y
	}
	return nil
}

func describeTime(t time.Time) string {
	if t.Year() > 9999 {
		return "after the year 9999"
	}
	return "'" + t.Format(time.RFC3339Nano) + "'"
}

// namesPresent reports whether e is NOW or TODAY.
func namesPresent(e sql.Expr) bool {
	c, isCall := e.(*sql.Call)
	return isCall && (c.Name == "now" || c.Name == "today")
}

// namesTime reports whether e is NOW, TODAY or a text other than a number. These do not depend on a unit.
func namesTime(e sql.Expr) bool {
	l, isLiteral := e.(*sql.Literal)
	return namesPresent(e) || isLiteral && isString(l) && strings.TrimLeft(strings.TrimSpace(l.Value.Text), "+0123456789") != ""
}

// timeUnits lists the units in which programs count time.
var timeUnits = []struct {
	name   string
	length time.Duration
}{
	{"seconds", time.Second}, {"milliseconds", time.Millisecond}, {"microseconds", time.Microsecond}, {"nanoseconds", time.Nanosecond},
}

// A number in this range around the present year is taken for a year.
const yearsBack, yearsAhead = 20, 10

// otherReading returns the recent time that n is in another unit than p, as the digits of a date or as a year, and
// names that reading. The name is empty if there is none, or if n is a recent time in p.
//
// Recent times are those from the year 2000 until a century from now. So 0 and the largest BIGINT remain
// valid as open ends.
func otherReading(n int64, p sql.Precision, now time.Time) (meant time.Time, name string) {
	const year2000 = 946_684_800
	isRecent := func(seconds int64) bool { return seconds >= year2000 && seconds < now.AddDate(100, 0, 0).Unix() }
	for _, unit := range timeUnits {
		seconds := n / int64(time.Second/unit.length)
		if isRecent(seconds) && unit.length == p.Unit() {
			return time.Time{}, ""
		}
		if isRecent(seconds) {
			meant, name = time.Unix(seconds, 0).UTC(), unit.name
		}
	}
	for _, layout := range []string{"200601", "20060102", "200601021504", "20060102150405"} {
		if t, err := time.Parse(layout, strconv.FormatInt(n, 10)); err == nil && isRecent(t.Unix()) {
			meant, name = t, "a date"
		}
	}
	if year := int64(now.Year()); n >= year-yearsBack && n <= year+yearsAhead {
		meant, name = time.Date(int(n), time.January, 1, 0, 0, 0, 0, time.UTC), "a year"
	}
	return meant, name
}
