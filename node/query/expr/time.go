package expr

import (
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/calendar"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file implements the date and time functions, except those with a format (timeformat.go).

// localTime converts a timestamp to a time in the connection's zone.
func (env *Env) localTime(ts int64) time.Time { return env.Precision.Time(ts).In(env.Time.Zone) }

// textToTime returns the timestamp that s denotes, or NULL.
func (env *Env) textToTime(s string) col.Value {
	ts, err := calendar.ParseTime(s, env.Time.Zone, env.Precision)
	if err != nil {
		return col.Value{}
	}
	return timestamp(ts)
}

// readTimes returns a node that reads a time from the text that textOf makes of args, which were compiled from e.
// A text that is no time gives NULL. So does a local time that occurs twice or never, but as a constant it is an error.
func (env *Env) readTimes(e sql.Expr, column col.Column, args []*Expr, textOf func([]col.Value) string) (*Expr, error) {
	if slices.ContainsFunc(args, func(x *Expr) bool { return !x.isConstant }) {
		return env.strict(column, args, func(v []col.Value) col.Value { return env.textToTime(textOf(v)) }), nil
	}

	var refusal error
	result := env.strict(column, args, func(v []col.Value) col.Value {
		s := textOf(v)
		if _, err := calendar.ParseStamp(s, env.Time.Zone, env.Precision); err != nil {
			return col.Value{}
		}
		var ts int64
		ts, refusal = env.Time.For(e).ParseTime(s, env.Precision)
		return timestamp(ts)
	})
	return result, refusal
}

func firstText(v []col.Value) string { return v[0].Text }

// compileShift compiles e, which is base plus or minus d. A literal base is converted to a timestamp.
func (c *compiler) compileShift(e *sql.Binary, base sql.Expr, d sql.Duration) (*Expr, error) {
	x, err := c.compile(base)
	if l, ok := base.(*sql.Literal); ok {
		x, err = c.constantTime(l)
	}
	if err != nil {
		return nil, err
	}

	if x.Column.Type.Numeric() {
		y, err := c.durationAsNumber(d)
		if err != nil {
			return nil, err
		}
		return c.arithmetic(e, e.Op, x, y)
	}
	if x.Column.Type != col.TypeTimestamp {
		return nil, invalid(e, errcode.ValueType, "a duration can only be added to or subtracted from a time or a number")
	}

	if x.isConstant && !x.isNull() {
		ts, err := c.Time.Add(x.value.Int, d, e.Op == sql.OpSub, c.Precision)
		return c.literal(timestamp(ts)), err
	}
	if ticks, ok := d.Ticks(c.Precision); ok {
		return c.intArithmetic(timestampType, e.Op, x, c.literal(integer(ticks))), nil
	}

	// Months and years have no fixed length, so each row needs the calendar.
	return c.strict(timestampType, []*Expr{x}, func(v []col.Value) col.Value {
		ts, err := c.Time.Add(v[0].Int, d, e.Op == sql.OpSub, c.Precision)
		if err != nil {
			return col.Value{}
		}
		return timestamp(ts)
	}), nil
}

// durationAsNumber returns the length of d in the precision of the database.
func (env *Env) durationAsNumber(d sql.Duration) (*Expr, error) {
	ticks, fixed := d.Ticks(env.Precision)
	if !fixed || env.StrictText { // DELETE ... WHERE ts > 1h would delete all rows
		return nil, invalid(d, errcode.ValueType, "this duration must be added to or subtracted from a time, as in NOW - %s", d)
	}
	return env.literal(integer(ticks)), nil
}

func (env *Env) constantTime(e sql.Expr) (*Expr, error) {
	ts, err := env.Time.Time(e, env.Precision)
	return env.literal(timestamp(ts)), err
}

// compileClock implements NOW and TODAY.
func compileClock(c *call) (*Expr, error) { return c.constantTime(c.source) }

func compileTimezone(c *call) (*Expr, error) {
	return c.literal(text(c.Time.Zone.String() + c.Time.Now.In(c.Time.Zone).Format(" (MST, -0700)"))), nil
}

func compileTimeDiff(c *call) (*Expr, error) {
	unit, difference := c.option(2, 1), c.intArithmetic(bigintType, sql.OpSub, c.args[0], c.args[1])
	return c.strict(bigintType, []*Expr{difference}, func(v []col.Value) col.Value { return integer(v[0].Int / unit) }), nil
}

func compileTimeTruncate(c *call) (*Expr, error) {
	p, unit := c.Precision, c.option(1, 1)
	floor := func(ts int64) int64 { return ts - ts%unit - unit*bit(ts%unit < 0) }
	if c.option(2, 1) == 0 || unit%int64(24*time.Hour/p.Unit()) != 0 {
		return c.apply(timestampType, func(v []col.Value) col.Value { return timestamp(floor(v[0].Int)) })
	}
	return c.apply(timestampType, func(v []col.Value) col.Value {
		_, offset := c.localTime(v[0].Int).Zone()
		wall := floor(v[0].Int + int64(offset)*int64(time.Second/p.Unit()))
		return timestamp(p.Of(calendar.FirstInstant(p.Time(wall), c.Time.Zone)))
	})
}

func compileToISO8601(c *call) (*Expr, error) {
	layout := "2006-01-02T15:04:05." + strings.Repeat("000", int(c.Precision)+1)
	zone, suffix := c.Time.Zone, ""
	if len(c.args) == 1 {
		layout += "-0700"
	} else {
		suffix = c.args[1].value.Text
		zone = offsetZone(suffix)
		if zone == nil {
			return nil, c.invalidValue("the zone must be Z, ±hh, ±hhmm or ±hh:mm")
		}
	}
	return c.apply(varcharType(64), func(v []col.Value) col.Value {
		return text(c.Precision.Time(v[0].Int).In(zone).Format(layout) + suffix)
	})
}

// offsetZone returns the zone for an ISO 8601 offset, or nil if s is not one.
func offsetZone(s string) *time.Location {
	for _, layout := range []string{"Z07", "Z0700", "Z07:00"} {
		if t, err := time.ParseInLocation(layout, strings.ToUpper(s), time.UTC); err == nil {
			return t.Location()
		}
	}
	return nil
}

func compileToUnixTimestamp(c *call) (*Expr, error) {
	column := bigintType
	if c.option(1, 0) == 1 {
		column = timestampType
	}
	return c.readTimes(c.source, column, c.args, firstText)
}

func compileDate(c *call) (*Expr, error) {
	return c.apply(varcharType(16), func(v []col.Value) col.Value { return text(c.localTime(v[0].Int).Format(time.DateOnly)) })
}

// datePart implements a function that returns a number for a local time.
func datePart(f func(time.Time) int) scalarFunc {
	return func(c *call) (*Expr, error) {
		return c.apply(bigintType, func(v []col.Value) col.Value { return integer(int64(f(c.localTime(v[0].Int)))) })
	}
}

func weekday(t time.Time) int   { return (int(t.Weekday()) + 6) % 7 }
func dayOfWeek(t time.Time) int { return int(t.Weekday()) + 1 }
func isoWeek(t time.Time) int   { return week(t, 3) }

func compileWeek(c *call) (*Expr, error) {
	return datePart(func(t time.Time) int { return week(t, int(c.option(1, 0))) })(c)
}

// week returns the week number in one of MySQL's eight modes. A week belongs to the year that
// contains its anchor, which is its first or its fourth day.
func week(t time.Time, mode int) int {
	firstWeekday := mode & 1 // Sunday or Monday
	toAnchor := -(int(t.Weekday()) + 7 - firstWeekday) % 7
	if mode == 1 || mode == 3 || mode == 4 || mode == 6 {
		toAnchor += 3
	}
	anchor := t.YearDay() + toAnchor
	if mode&2 != 0 { // count in the year of the anchor, not in the year of t
		anchor = time.Date(t.Year(), time.January, anchor, 0, 0, 0, 0, time.UTC).YearDay()
	}
	return (anchor + 6) / 7
}
