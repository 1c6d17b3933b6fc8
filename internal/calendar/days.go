package calendar

import "time"

// This file has the arithmetic of days and months, in zones whose clocks change.

// date is time.Date, except that midnight is always the first instant of its day.
// Where clocks skip midnight, time.Date may return a time on the day before.
func date(year int, month time.Month, day, hour, minute, second, nanos int, zone *time.Location) time.Time {
	if hour|minute|second|nanos == 0 {
		return FirstInstant(time.Date(year, month, day, 0, 0, 0, 0, time.UTC), zone)
	}
	return time.Date(year, month, day, hour, minute, second, nanos, zone)
}

// FirstInstant returns the first instant at which the clocks of zone show wall or a
// later time. wall is a clock reading, given as a time in UTC. If the clocks skip the
// reading, the result is the instant of the change; if they show it twice, it is the
// first of the two.
func FirstInstant(wall time.Time, zone *time.Location) time.Time {
	// Try the UTC offset of the day before. If the offset has changed by then, use the new one. For
	// example, if clocks go from 00:00 to 01:00, then 00:30 by the new offset precedes the change, so
	// that reading was skipped.
	_, oldOffset := wall.Add(-24 * time.Hour).In(zone).Zone()
	t := wall.Add(-time.Duration(oldOffset) * time.Second).In(zone)
	_, newOffset := t.Zone()
	if newOffset == oldOffset {
		return t
	}
	change, _ := t.ZoneBounds()
	t = t.Add(time.Duration(oldOffset-newOffset) * time.Second)
	if t.Before(change) {
		return change
	}
	return t
}

// StartOfDay returns the first instant of the day of t in its zone.
func StartOfDay(t time.Time) time.Time {
	year, month, day := t.Date()
	return date(year, month, day, 0, 0, 0, 0, t.Location())
}

// StartsDay reports whether t is the first instant of a day in its zone.
func StartsDay(t time.Time) bool { return t.Equal(StartOfDay(t)) }

// AddDays returns the time of day of t, some days later in its zone. The start of a day yields the start
// of a day, even where the clocks skip midnight. Skipped and repeated times follow FirstInstant.
func AddDays(t time.Time, days int64) time.Time {
	year, month, day := t.Date()
	wall := time.Date(year, month, day+int(days), 0, 0, 0, 0, time.UTC)
	if !StartsDay(t) {
		wall = time.Date(year, month, day+int(days), t.Hour(), t.Minute(), t.Second(), t.Nanosecond(), time.UTC)
	}
	return FirstInstant(wall, t.Location())
}

// AddMonths keeps the time of day and the day of the month. If the target month is too
// short, it uses the last day: January 31 plus one month is the end of February.
func AddMonths(t time.Time, months int) time.Time {
	year, month, day := t.Date()
	month += time.Month(months)
	last := time.Date(year, month+1, 0, 0, 0, 0, 0, time.UTC).Day()
	return date(year, month, min(day, last), t.Hour(), t.Minute(), t.Second(), t.Nanosecond(), t.Location())
}
