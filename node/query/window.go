package query

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file computes the time windows of INTERVAL. A window is a range [start, end) of timestamps
// in the precision of the database. The windows of a query cover time without gaps or overlaps,
// even across daylight saving changes. The functions are pure, so all vgroups compute the same
// windows.

// windows returns a function that maps a timestamp to its window, or nil without INTERVAL.
// Windows start at multiples of their width since the Unix epoch, plus the offset. Windows
// in days or larger units start at midnight in the session's time zone.
func (pl *planner) windows(w *sql.Window) (func(ts int64) (start, end int64), error) {
	if w == nil {
		return nil, nil
	}
	if !w.Sliding.IsZero() && w.Sliding != w.Width {
		return nil, sql.Unsupported("SLIDING other than by the width of the window")
	}
	if w.Fill != sql.FillNone {
		return nil, sql.Unsupported("FILL")
	}
	var offset int64
	if !w.Offset.IsZero() {
		var ok bool
		if offset, ok = w.Offset.Ticks(pl.Precision); !ok {
			return nil, sql.Unsupported("an offset of months or years")
		}
	}
	if months, ok := w.Width.Months(); ok {
		return pl.monthWindows(months, offset)
	}
	width, _ := w.Width.Ticks(pl.Precision)
	if width <= 0 {
		return nil, &sql.Error{Code: sql.CodeOutOfRange, Text: "Value out of range: INTERVAL of " + w.Width.String() + " is finer than the database's precision"}
	}
	if w.Width.Unit == 'd' || w.Width.Unit == 'w' {
		return pl.dayWindows(width, offset), nil
	}
	return func(ts int64) (int64, int64) {
		start := floor(ts-offset, width) + offset
		return start, start + width
	}, nil
}

// floor rounds n down to a multiple of width.
func floor(n, width int64) int64 {
	rest := n % width
	if rest < 0 {
		rest += width
	}
	return n - rest
}

// dayWindows aligns windows to local days, which need not be 24 hours long. It rounds in wall-clock
// time (the timestamp plus the zone's UTC offset), where all days are equally long. It then converts
// each boundary back to the first instant at which the local clock reaches it.
func (pl *planner) dayWindows(width, offset int64) func(int64) (int64, int64) {
	return func(ts int64) (int64, int64) {
		return localWindow(ts, floor(ts-offset+pl.zoneShift(ts), width), width, func(wall int64) int64 {
			return pl.Precision.Of(sql.FirstInstant(pl.Precision.Time(wall+offset), pl.Time.Zone))
		})
	}
}

// localWindow returns the window that contains ts. n is the local calendar position of ts, rounded
// down to a window start, and step is the window's width. Both are in months or in wall-clock time.
// boundary converts such a position to a timestamp.
//
// The result is normally [boundary(n), boundary(n+step)). But if clocks go back from 00:01 to 23:01,
// the repeated hour shows the old date after the new day has begun. It belongs to the next window.
func localWindow(ts, n, step int64, boundary func(int64) int64) (start, end int64) {
	start, end = boundary(n), boundary(n+step)
	if ts >= end { // the clocks were set back across the boundary
		return end, boundary(n + 2*step)
	}
	return start, end
}

// zoneShift returns the zone's UTC offset at ts, in the database's precision.
func (pl *planner) zoneShift(ts int64) int64 {
	_, seconds := pl.Precision.Time(ts).In(pl.Time.Zone).Zone()
	return int64(time.Duration(seconds) * time.Second / pl.Precision.Unit())
}

// monthWindows aligns windows to local calendar months, which it numbers from 0 for January 1970.
// A window starts at a multiple of months, so a width of 3 yields the quarters of the year.
func (pl *planner) monthWindows(months, offset int64) (func(int64) (int64, int64), error) {
	if months <= 0 {
		return nil, &sql.Error{Code: sql.CodeOutOfRange, Text: "Value out of range: INTERVAL must be at least one month"}
	}
	start := func(month int64) int64 {
		return pl.Precision.Of(sql.FirstInstant(time.Date(1970, time.Month(1+month), 1, 0, 0, 0, 0, time.UTC), pl.Time.Zone)) + offset
	}
	return func(ts int64) (int64, int64) {
		at := pl.Precision.Time(ts - offset).In(pl.Time.Zone)
		month := floor(int64(at.Year()-1970)*12+int64(at.Month())-1, months)
		return localWindow(ts, month, months, start)
	}, nil
}
