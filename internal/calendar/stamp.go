package calendar

import (
	"fmt"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file reads the timestamp of a row from text. It is the row's key, so two texts that become one
// timestamp lose a row. That happens if the precision cuts off the digits in which they differ, and to
// local times at a change of the clocks. Package sql has the rule for the latter.

// A Stamp is the timestamp of a row, with what its text has left in doubt.
type Stamp struct {
	Time int64 // with a Shift, the earlier of its readings by the two offsets
	Doubt
}

// Doubt is what a timestamp does not keep of its text. It is zero for an exact time.
type Doubt struct {
	CutNanos int32 // what the precision has cut off
	// ShiftSeconds is how far the clocks go back if the zone repeats the time. It is negative if the zone skips it.
	ShiftSeconds int32
}

// ParseStamp is like ParseTime for the timestamp of a row. A date alone is never in doubt.
func ParseStamp(s string, zone *time.Location, p col.Precision) (Stamp, error) {
	return new(StampParser).Parse(s, zone, p)
}

// StampParser parses the times of one zone. It saves a lookup in the zone's rules for most of them.
type StampParser struct {
	steadyFrom, steadyTo int64 // a range of Unix seconds that is far from any change of the clocks
}

// maxShift bounds a change of the clocks. Zones that crossed the date line have skipped a day.
const maxShift = 24 * time.Hour

// Parse is like ParseStamp. All calls must have the same zone.
func (sp *StampParser) Parse(s string, zone *time.Location, p col.Precision) (Stamp, error) {
	s = strings.TrimSpace(s)
	t, local, ok := parseTime(s, zone)
	if !ok {
		ts, err := ParseAnyTime(s, zone, p)
		return Stamp{Time: ts}, err
	}

	var stamp Stamp
	if local && !sp.isSteady(t) {
		wall, _, _ := parseTime(s, time.UTC) // s is valid
		t, stamp.ShiftSeconds = earlierReading(wall, zone)
	}
	if t.Nanosecond() != 0 {
		stamp.CutNanos = int32(t.Nanosecond()) % int32(p.Unit())
	}
	var err error
	stamp.Time, err = ToTimestamp(t, p)
	return stamp, err
}

// isSteady reports whether the zone of t keeps its offset for maxShift before and after t.
func (sp *StampParser) isSteady(t time.Time) bool {
	if t.Unix() <= sp.steadyFrom || t.Unix() >= sp.steadyTo {
		start, end := t.ZoneBounds()
		sp.steadyFrom, sp.steadyTo = start.Add(maxShift).Unix(), end.Add(-maxShift).Unix()
		if end.IsZero() {
			sp.steadyTo = 1 << 62
		}
	}
	return t.Unix() > sp.steadyFrom && t.Unix() < sp.steadyTo
}

// earlierReading converts a clock reading, given as a time in UTC, and returns its Doubt.ShiftSeconds.
func earlierReading(wall time.Time, zone *time.Location) (t time.Time, shiftSeconds int32) {
	before, after := offsetAt(wall.Add(-maxShift), zone), offsetAt(wall.Add(maxShift), zone)
	byOld := wall.Add(-time.Duration(before) * time.Second)
	byNew := wall.Add(-time.Duration(after) * time.Second)
	existsBefore, existsAfter := offsetAt(byOld, zone) == before, offsetAt(byNew, zone) == after
	switch {
	case existsBefore && existsAfter:
		return byOld, int32(before - after)
	case existsBefore:
		return byOld, 0
	case existsAfter:
		return byNew, 0
	}
	return byNew, int32(before - after)
}

func offsetAt(t time.Time, zone *time.Location) (seconds int) {
	_, seconds = t.In(zone).Zone()
	return seconds
}

// Explain returns the reason and the remedy for refusing a stamp that has a shift.
func (s Stamp) Explain(zone *time.Location, p col.Precision) string {
	const layout, offsetLayout = "2006-01-02 15:04:05.999999999", "-07:00"
	byOld := p.Time(s.Time).In(zone)
	byNew := byOld.In(time.FixedZone("", offsetAt(byOld, zone)-int(s.ShiftSeconds)))
	offsets := byOld.Format(offsetLayout) + " or " + byNew.Format(offsetLayout)
	if s.ShiftSeconds < 0 {
		return fmt.Sprintf("the time zone %s skips '%s': add the offset %s; "+
			"if a sender ignores the change, add it to all its rows, or one would replace another", zone, byNew.Format(layout), offsets)
	}
	return fmt.Sprintf("the time zone %s repeats '%s': add the offset %s", zone, byOld.Format(layout), offsets)
}

// Refusal returns the error for a stamp that has a shift.
func (s Stamp) Refusal(zone *time.Location, p col.Precision) error {
	return errcode.Errorf(errcode.OutOfRange, "Value out of range: %s", s.Explain(zone, p))
}
