package influxql

import (
	"cmp"
	"fmt"
	"iter"
	"math"
	"time"

	ql "github.com/influxdata/influxql"

	"github.com/tarbitrator/tarbitrator/internal/calendar"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// A span is a time range in nanoseconds, which includes both ends.
type span struct{ from, to int64 }

var allTime = span{ql.MinTime, ql.MaxTime}

func (s span) intersect(other span) span { return span{max(s.from, other.from), min(s.to, other.to)} }

func (s span) hasStart() bool { return s.from > allTime.from }

// start returns the time that InfluxDB gives to an aggregate of the whole span.
func (s span) start() int64 {
	if !s.hasStart() {
		return 0
	}
	return s.from
}

// during returns the condition for a span.
func (t *table) during(s span) sql.Expr {
	first := floorDiv(s.from-1, t.unit) + 1
	return &sql.Between{X: t.time, Low: literal(first), High: literal(floorDiv(s.to, t.unit))}
}

func floorDiv(n, d int64) int64 {
	if n%d < 0 {
		return n/d - 1
	}
	return n / d
}

func floorMod(n, d int64) int64 { return n - floorDiv(n, d)*d }

// maxWindow keeps the arithmetic of windows from overflowing, together with grid.safe.
const maxWindow = 100 * 366 * 24 * time.Hour

// A grid is the set of windows of GROUP BY time, in nanoseconds. With a width of zero, there is one window.
//
// Windows follow the clocks of the zone, so one that contains a clock change is shorter or longer. SQL
// does that only for days. A query therefore reads each run of equal windows with its own INTERVAL.
type grid struct {
	width, offset int64
	zone          *time.Location // nil if offset accounts for it
}

// safe returns the part of s in which the bounds of windows do not overflow.
func (g grid) safe(s span) span {
	margin := g.width + int64(48*time.Hour)
	return s.intersect(span{allTime.from + margin + g.offset, allTime.to - margin})
}

// within returns the grid for a query of s. Windows of up to an hour keep their width at a clock change.
func (g grid) within(s span) (grid, error) {
	if g.zone == nil || g.width == 0 || g.width > int64(time.Hour) {
		return g, nil
	}
	shift := floorMod(g.utcOffset(s.to), g.width)
	for at := s.start(); at < s.to; at = g.nextClockChange(at) {
		if floorMod(g.utcOffset(at), g.width) != shift {
			return g, sql.UnsupportedUse(fmt.Sprintf("GROUP BY time(%s) across a clock change", time.Duration(g.width)),
				"choose an interval that divides the change, or omit tz()")
		}
	}
	return grid{width: g.width, offset: floorMod(g.offset-shift, g.width)}, nil
}

func (g grid) utcOffset(at int64) int64 {
	_, seconds := time.Unix(0, at).In(g.zone).Zone()
	return int64(seconds) * int64(time.Second)
}

// nextClockChange returns a time after at, before which the clocks do not change.
func (g grid) nextClockChange(at int64) int64 {
	_, end := time.Unix(0, at).In(cmp.Or(g.zone, time.UTC)).ZoneBounds()
	if end.IsZero() || end.After(time.Unix(0, allTime.to)) {
		return allTime.to
	}
	if end.UnixNano() <= at { // ZoneBounds ends a leap year a day early
		return at + int64(24*time.Hour)
	}
	return end.UnixNano()
}

// bounds returns the window [start, end) that contains a safe time.
func (g grid) bounds(at int64) (start, end int64) {
	if g.width == 0 {
		return math.MinInt64, math.MaxInt64
	}
	if g.zone == nil {
		start = at - floorMod(at-g.offset, g.width)
		return start, start + g.width
	}
	instant := func(wall int64) int64 { return calendar.FirstInstant(time.Unix(0, wall).UTC(), g.zone).UnixNano() }
	wall := at + g.utcOffset(at)
	wall -= floorMod(wall-g.offset, g.width)
	for instant(wall+g.width) <= at { // a repeated hour belongs to the later window
		wall += g.width
	}
	return instant(wall), instant(wall + g.width)
}

// fixedParts divides s into parts, in ascending order. Each has a grid without a zone that equals g there.
func (g grid) fixedParts(s span) iter.Seq2[span, grid] {
	return func(yield func(span, grid) bool) {
		if g.zone == nil || g.width == 0 {
			yield(s, g)
			return
		}
		for s.from <= s.to {
			start, end := g.bounds(s.from)
			fixed := grid{width: end - start, offset: floorMod(start, end-start)}
			if fixed.width == g.width {
				lastStart, lastEnd := g.bounds(min(g.nextClockChange(start)-1, s.to))
				end = max(end, lastStart)
				if lastEnd-lastStart == g.width {
					end = lastEnd
				}
			}
			if !yield(span{s.from, min(end-1, s.to)}, fixed) {
				return
			}
			s.from = end
		}
	}
}

// interval returns the window clause for a grid without a zone, or nil if it has only one window.
func (t *table) interval(g grid) (*sql.Window, error) {
	if g.width == 0 {
		return nil, nil
	}
	if g.width%t.unit != 0 || g.offset%t.unit != 0 {
		return nil, fmt.Errorf("GROUP BY time must be a multiple of the database's precision, %s", time.Duration(t.unit))
	}
	w := &sql.Window{Width: sql.Duration{N: g.width / t.unit, Unit: sql.UnitTicks}}
	if g.offset != 0 {
		w.Offset = sql.Duration{N: g.offset / t.unit, Unit: sql.UnitTicks}
	}
	return w, nil
}
