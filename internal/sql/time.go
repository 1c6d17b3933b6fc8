package sql

import (
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/calendar"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file parses durations, and evaluates constant time expressions such as NOW - 1h.

// TimeContext holds the value of NOW, and the zone for times that have no UTC offset. All parts of
// a statement share one TimeContext.
type TimeContext struct {
	Now  time.Time
	Zone *time.Location // never nil
	// FixedDays makes Add count every day as 24 hours. It applies to the fragments of a query, in which the
	// coordinator has evaluated the other days. So leaders of any release agree with it on the time range.
	FixedDays bool
	Reading   Reading
}

// today returns the start of the current day in tc's zone.
func (tc TimeContext) today() time.Time { return calendar.StartOfDay(tc.Now.In(tc.Zone)) }

// Time evaluates a constant expression as a timestamp in precision p. The expression is an integer,
// a time string, NOW or TODAY, optionally plus or minus durations.
func (tc TimeContext) Time(e Expr, p col.Precision) (int64, error) {
	switch e := e.(type) {
	case *Literal:
		switch e.Value.Type {
		case col.TypeBigInt:
			return e.Value.Int, nil
		case col.TypeVarchar:
			return tc.For(e).ParseTime(e.Value.Text, p)
		}
	case *Call:
		if len(e.Args) == 0 && e.Name == "now" {
			return calendar.ToTimestamp(tc.Now, p)
		}
		if len(e.Args) == 0 && e.Name == "today" {
			return calendar.ToTimestamp(tc.today(), p)
		}
	case *Binary:
		d, ok := e.Y.(Duration)
		if !ok || e.Op != OpAdd && e.Op != OpSub {
			break
		}
		base, err := tc.Time(e.X, p)
		if err != nil {
			return 0, err
		}
		return tc.Add(base, d, e.Op == OpSub, p)
	}
	return 0, errorf(errcode.ValueType, "Invalid value type: %s is not a time", clip(e.String()))
}

// Add adds d to the timestamp base, or subtracts d if minus is set. base and the result are in
// precision p. Overflow is an error.
//
// Months and years follow the calendar of tc's zone. So do days and weeks if base is the start of a day: the
// result is then the start of a day, although a day may have 23 or 25 hours.
func (tc TimeContext) Add(base int64, d Duration, minus bool, p col.Precision) (int64, error) {
	signed := d
	if minus {
		signed.N = -d.N
	}
	ticks, _ := signed.Ticks(p)
	if months, ok := signed.Months(); ok {
		from := p.Time(base).In(tc.Zone)
		ticks = (calendar.AddMonths(from, int(months)).Unix() - from.Unix()) * int64(time.Second/p.Unit())
	}
	if days, ok := signed.Days(); ok && !tc.FixedDays {
		if from := p.Time(base).In(tc.Zone); calendar.StartsDay(from) {
			ticks = (calendar.AddDays(from, days).Unix() - from.Unix()) * int64(time.Second/p.Unit())
		}
	}

	sum := base + ticks
	if (sum > base) != (ticks > 0) && ticks != 0 { // the sum has wrapped around
		return 0, errorf(errcode.OutOfRange, "Value out of range: timestamp %d shifted by %s", base, d)
	}
	return sum, nil
}

// Duration is a count of time units, such as 10s or 1n. It keeps its unit because windows of a day
// or longer follow the calendar of a time zone. The zero value means that no duration was given.
type Duration struct {
	N    int64
	Unit byte // one of b u a s m h d w n y, from nanosecond to year, UnitTicks or UnitClock
}

// UnitTicks is the unit of a bare number in a window clause, as in INTERVAL(1000). It stands for the
// precision of the database, so only Duration.Ticks can convert it.
const UnitTicks = 't'

// UnitClock is the unit of a time of day, as in INTERVAL(8h, '06:00'). N counts the minutes since midnight on
// the local clock. Only the offset of a window has it.
const UnitClock = 'c'

// fixedUnits lists the units of fixed length, from fine to coarse.
const fixedUnits = "buasmhdw"

// unitLengths holds the length of each unit. It is zero for months and years.
var unitLengths = [256]time.Duration{
	'b': time.Nanosecond, 'u': time.Microsecond, 'a': time.Millisecond, 's': time.Second,
	'm': time.Minute, 'h': time.Hour, 'd': 24 * time.Hour, 'w': 7 * 24 * time.Hour, UnitClock: time.Minute,
}

func isUnit(b byte) bool { return strings.IndexByte("buasmhdwny", b|0x20) >= 0 }

// IsZero reports whether d was not given.
func (d Duration) IsZero() bool { return d.Unit == 0 }

// Fixed returns the length of d, counting a day as 24 hours. It returns false for months, years
// and UnitTicks.
func (d Duration) Fixed() (time.Duration, bool) {
	length := unitLengths[d.Unit]
	return time.Duration(d.N) * length, length != 0
}

// Days returns the length of d in days. It returns false unless the unit is days or weeks.
func (d Duration) Days() (int64, bool) {
	switch d.Unit {
	case 'd':
		return d.N, true
	case 'w':
		return 7 * d.N, true
	}
	return 0, false
}

// Months returns the length of d in months. It returns false unless the unit is months or years.
func (d Duration) Months() (int64, bool) {
	switch d.Unit {
	case 'n':
		return d.N, true
	case 'y':
		return 12 * d.N, true
	}
	return 0, false
}

// Ticks returns the length of d in units of precision p, truncated. It returns false for months
// and years.
func (d Duration) Ticks(p col.Precision) (int64, bool) {
	if d.Unit == UnitTicks {
		return d.N, true
	}
	fixed, ok := d.Fixed()
	return int64(fixed / p.Unit()), ok
}

// cutNanos returns the part of d, or of -d, that Ticks truncates.
func (d Duration) cutNanos(minus bool, p col.Precision) int32 {
	fixed, _ := d.Fixed()
	if minus {
		fixed = -fixed
	}
	return int32(fixed % p.Unit())
}

// duration parses a number with a unit of time, such as 10s.
func (p *parser) duration() Duration {
	if p.tok.kind != span {
		p.unexpected()
		return Duration{}
	}
	d, ok := parseDuration(p.tok.text)
	p.refuseCapitalM()
	if !ok {
		p.fail(errorf(errcode.Syntax, "syntax error near \"%s\": not a duration of at most 292 years", clip(p.tok.text)))
		return Duration{}
	}
	p.advance()
	return d
}

// refuseCapitalM fails if the current token is a duration such as 6M, which many programs read as months.
func (p *parser) refuseCapitalM() {
	if n, found := strings.CutSuffix(p.tok.text, "M"); found && !p.stored {
		p.fail(errorf(errcode.Syntax, "syntax error near \"%[1]sM\": the unit M is ambiguous: "+
			"write %[1]sm for minutes, or %[1]sn for months", clip(n)))
	}
}

// parseDuration parses a duration such as 10s. It converts a fraction to an integer count of a finer
// unit, so 0.5s becomes 500a. It returns false if the duration overflows 64 bits of nanoseconds or
// has no such integer form.
func parseDuration(s string) (Duration, bool) {
	last := len(s) - 1
	unit := s[last] | 0x20
	whole, fraction, _ := strings.Cut(s[:last], ".")
	n, err := strconv.ParseUint(whole+fraction, 10, 63)
	if err != nil {
		return Duration{}, false
	}

	d := Duration{N: int64(n), Unit: unit}
	length := unitLengths[unit]
	if length == 0 {
		months, _ := d.Months()
		return d, fraction == "" && d.N <= 12*292 && months <= 12*292 // an int64 holds 292 years of nanoseconds
	}

	// d.N holds the digits without the decimal point. For 1.5h it is 15 and the divisor is 10. The
	// result is not a whole number of hours, so it becomes 90m.
	divisor := int64(1)
	for range fraction {
		divisor *= 10
		if divisor > 1e9 {
			return d, false
		}
	}
	if d.N > math.MaxInt64/int64(length) {
		return d, false
	}
	nanos := d.N * int64(length)
	if nanos%divisor != 0 {
		return d, false
	}
	nanos /= divisor

	for nanos%int64(unitLengths[d.Unit]) != 0 {
		d.Unit = fixedUnits[strings.IndexByte(fixedUnits, d.Unit)-1] // the next finer unit
	}
	d.N = nanos / int64(unitLengths[d.Unit])
	return d, true
}
