package exec

import (
	"fmt"
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/calendar"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// Grid is the set of time windows of an INTERVAL clause. Windows are numbered, and window 0 starts
// at the Unix epoch plus the offset. A window is a range [start, end) of timestamps. Windows of days
// or larger units follow the calendar of the session's time zone. So do shifts, whose offset is a time of day.
//
// With SLIDING, windows overlap. Their bounds then divide time into panes, so that all rows of a pane
// are in the same windows. Leaders aggregate by pane, and the coordinator merges panes into windows:
//
//	INTERVAL(3s) SLIDING(2s)   window 0   [0     3)
//	                           window 1       [2     5)
//	                           panes      [0|1|2|3|4|5
//
// A Grid is immutable.
type Grid struct {
	// width, step and offset are positions: timestamps, or else what instant converts to timestamps.
	width, step, offset int64
	instant             func(position int64) int64 // nil for windows of a fixed length
	position            func(ts int64) int64       // the inverse of instant, except around clock changes
}

// MaxOverlap bounds the number of windows that contain one row.
const MaxOverlap = 1000

func outOfRange(code sql.Code, format string, args ...any) error {
	return &sql.Error{Code: code, Text: "Value out of range: " + fmt.Sprintf(format, args...)}
}

// FollowsZone reports whether the windows depend on the rules of the time zone.
func (g *Grid) FollowsZone() bool { return g.instant != nil }

// NewGrid returns the windows of w. from is the start of the query's time range, at which a window
// starts if the offset is AUTO.
func NewGrid(w *sql.Window, env *expr.Env, from int64) (*Grid, error) {
	isShift := w.Offset.Unit == sql.UnitClock
	if isShift && !fitsShifts(w) {
		return nil, outOfRange(errcode.IntervalOffset,
			"windows that start at %s need an INTERVAL of 2h, 3h, 4h, 6h, 8h, 12h or 1d, and SLIDING must be one of these too", w.Offset)
	}

	auto := w.AutoOffset && from != math.MinInt64
	if months, ok := w.Width.Months(); ok {
		slides := !w.Sliding.IsZero() && w.Sliding != w.Width
		if auto || slides {
			return nil, sql.Unsupported("SLIDING or AUTO with an INTERVAL of months or years")
		}
		return monthGrid(months, w.Offset, env), nil
	}

	if _, ok := w.Offset.Months(); ok {
		return nil, outOfRange(errcode.IntervalOffset, "an offset of %s needs an INTERVAL of months or years", w.Offset)
	}
	g, p, zone := &Grid{}, env.Precision, env.Time.Zone
	g.width, _ = w.Width.Ticks(p)
	g.offset, _ = w.Offset.Ticks(p)
	g.step = g.width
	if !w.Sliding.IsZero() {
		g.step, _ = w.Sliding.Ticks(p)
	}
	switch {
	case g.width <= 0:
		return nil, outOfRange(errcode.IntervalWidth, "INTERVAL of %s is finer than the database's precision", w.Width)
	case g.offset >= g.width && !isShift:
		return nil, outOfRange(errcode.IntervalOffset, "the offset %s must be shorter than INTERVAL(%s)", w.Offset, w.Width)
	case g.step <= 0 || g.step > g.width || g.width/g.step > MaxOverlap:
		return nil, outOfRange(errcode.SlidingStep, "SLIDING(%s) must be between 1/%d of INTERVAL(%s) and all of it",
			w.Sliding, MaxOverlap, w.Width)
	}

	if _, inDays := w.Width.Days(); inDays || isShift {
		// A position is a wall-clock time, in which all days are equally long.
		g.instant = func(wall int64) int64 { return p.Of(calendar.FirstInstant(p.Time(wall), zone)) }
		g.position = func(ts int64) int64 {
			_, seconds := p.Time(ts).In(zone).Zone()
			return ts + int64(time.Duration(seconds)*time.Second/p.Unit())
		}
		from = g.position(from)
	}

	if auto {
		g.offset = from % g.step
	}
	return g, nil
}

// fitsShifts reports whether the windows of w repeat each day, and are longer than a change of the clocks.
func fitsShifts(w *sql.Window) bool {
	fits := func(d sql.Duration) bool {
		length, _ := d.Fixed()
		return length > time.Hour && length%time.Hour == 0 && 24*time.Hour%length == 0
	}
	return fits(w.Width) && (w.Sliding.IsZero() || fits(w.Sliding))
}

// monthGrid returns a grid whose positions are months, counted from January 1970.
func monthGrid(months int64, offset sql.Duration, env *expr.Env) *Grid {
	g, p, zone := &Grid{width: months, step: months}, env.Precision, env.Time.Zone
	g.offset, _ = offset.Months()
	shift, _ := offset.Ticks(p)
	g.instant = func(month int64) int64 {
		return p.Of(calendar.FirstInstant(time.Date(1970, time.Month(1+month), 1, 0, 0, 0, 0, time.UTC), zone)) + shift
	}
	g.position = func(ts int64) int64 {
		at := p.Time(ts - shift).In(zone)
		return int64(at.Year()-1970)*12 + int64(at.Month()) - 1
	}
	return g
}

// Overlaps reports whether a row can be in more than one window.
func (g *Grid) Overlaps() bool { return g.step < g.width }

// Bounds returns the start and the end of the last window that starts at or before ts.
func (g *Grid) Bounds(ts int64) (start, end int64) {
	window := g.lastWindow(ts)
	return g.start(window), g.end(window)
}

func (g *Grid) start(window int64) int64 { return g.at(window*g.step + g.offset) }
func (g *Grid) end(window int64) int64   { return g.at(window*g.step + g.offset + g.width) }

// omits reports whether a window does not exist, because the clocks skip from before its start to
// that of the next window. The next window has all its rows.
func (g *Grid) omits(window int64) bool {
	return g.instant != nil && g.start(window) == g.start(window+1)
}

func (g *Grid) at(position int64) int64 {
	if g.instant == nil {
		return position
	}
	return g.instant(position)
}

// pane is a range [start, end) of timestamps that lies in the windows first to last.
type pane struct{ start, end, first, last int64 }

func (p pane) contains(ts int64) bool { return p.start <= ts && ts < p.end }

// paneOf returns the pane that contains ts. It fails if the bounds of its windows overflow.
func (g *Grid) paneOf(ts int64) (pane, error) {
	last := g.lastWindow(ts)
	p := pane{start: g.start(last), end: g.start(last + 1), first: last, last: last}
	if g.Overlaps() {
		p.first = g.firstWindow(ts, last)
		p.start, p.end = max(p.start, g.end(p.first-1)), min(p.end, g.end(p.first))
	}
	if !p.contains(ts) {
		return pane{}, outOfRange(errcode.OutOfRange, "the window around timestamp %d exceeds the range of TIMESTAMP", ts)
	}
	return p, nil
}

// Cover returns a range that contains all windows that start within starts.
func (g *Grid) Cover(starts block.Range) block.Range {
	if starts.From >= starts.To || starts.To == math.MaxInt64 {
		return starts
	}
	p, err := g.paneOf(starts.To - 1)
	if err != nil || g.end(p.last) < starts.To { // an overflow
		return block.Range{From: starts.From, To: math.MaxInt64}
	}
	return block.Range{From: starts.From, To: g.end(p.last)}
}

// CoverEnds returns a range that contains all windows that end within ends.
func (g *Grid) CoverEnds(ends block.Range) block.Range {
	if ends.From >= ends.To || ends.From == math.MinInt64 {
		return ends
	}
	p, err := g.paneOf(ends.From - 1)
	if err != nil || g.start(p.first) >= ends.From { // an overflow
		return block.Range{From: math.MinInt64, To: ends.To}
	}
	return block.Range{From: g.start(p.first), To: ends.To}
}

// advance moves p to the next pane if that contains ts and can be found without a division.
func (g *Grid) advance(p *pane, ts int64) bool {
	next := pane{p.end, p.end + g.width, p.last + 1, p.last + 1}
	if g.instant != nil || g.Overlaps() || p.start == p.end || !next.contains(ts) {
		return false
	}
	*p = next
	return true
}

// firstWindow returns the first of the overlapping windows that contain ts, given the last one.
func (g *Grid) firstWindow(ts, last int64) int64 {
	if g.end(last-1) <= ts { // which is also true if that end overflows
		return last
	}

	// Each step of the search may convert a local time, so it starts with the usual number of windows.
	// The estimate is off by at most one, or by the windows within a change of the clocks.
	first := last - g.width/g.step
	for g.end(first) <= ts {
		first++
	}
	for last-first < 2*MaxOverlap && g.end(first-1) > ts {
		first--
	}
	return first
}

// lastWindow returns the last window that starts at or before ts.
func (g *Grid) lastWindow(ts int64) int64 {
	if g.instant == nil {
		return floorDiv(ts-g.offset, g.step)
	}
	// If clocks go back from 00:01 to 23:01, the repeated hour shows the old date after the new day
	// has begun. It belongs to the later window.
	window := floorDiv(g.position(ts)-g.offset, g.step)
	for limit := window + MaxOverlap; window < limit && g.start(window+1) <= ts; {
		window++
	}
	return window
}

// floorDiv divides n by a positive d, and rounds down.
func floorDiv(n, d int64) int64 {
	if n%d < 0 {
		return n/d - 1
	}
	return n / d
}
