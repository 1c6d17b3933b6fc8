package detect

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// When daylight saving time ends, an hour of local times occurs twice. This file tells the two hours
// apart by the order of a table's rows:
//
//	01:30  02:00  02:30 | 02:00  02:30  03:00
//	        summer time | winter time
//
// The rows may ascend or descend. They must turn back exactly once, within the repeated hour. Any other
// order proves nothing.

// changeMargin is the distance from a clock change within which rows show the order.
const changeMargin = 3 * time.Hour

// A clockChange is an instant at which the clocks go back. Its fields are in the precision of the database.
type clockChange struct{ At, Shift int64 }

// ChangeNear returns the change of zone whose order a row at ts helps to show, or false if there is none.
func ChangeNear(ts int64, zone *time.Location, p col.Precision) (clockChange, bool) {
	at := p.Time(ts).In(zone)
	early := at.Add(-changeMargin)
	_, before := early.Zone()
	_, after := at.Add(changeMargin).Zone()
	shift := before - after
	if shift <= 0 {
		return clockChange{}, false
	}
	_, change := early.ZoneBounds()
	return clockChange{At: p.Of(change), Shift: int64(shift) * int64(time.Second/p.Unit())}, true
}

// A ClockOrder describes the order of one table's rows near one clockChange. The zero value has no rows.
type ClockOrder struct {
	lastTime      int64
	started       bool
	lastRepeated  bool
	irregular     bool // some step is no multiple of the shift of the clocks
	up, down, tie steps
}

// steps counts the pairs of consecutive rows whose time changes in one direction.
type steps struct {
	count int64
	turn  int64 // the second row of a pair within the repeated hour, or zero
}

// fitOneTurn reports whether a clock change explains all these steps against the order.
func (s steps) fitOneTurn() bool {
	if s.turn == 0 {
		return s.count == 0
	}
	return s.count == 1
}

// Add appends a row. Row numbers must be positive and ascend. For a repeated time, ts is the earlier instant.
func (o *ClockOrder) Add(c clockChange, row, ts int64, repeated bool) {
	if o.started {
		if (ts-o.lastTime)%c.Shift != 0 {
			o.irregular = true
		}
		direction := &o.tie
		if ts > o.lastTime {
			direction = &o.up
		} else if ts < o.lastTime {
			direction = &o.down
		}
		direction.count++
		if repeated && o.lastRepeated {
			direction.turn = row
		}
	}
	o.started, o.lastTime, o.lastRepeated = true, ts, repeated
}

// IsLater reports whether a row with a repeated time means the later instant. known is false if the order
// does not show where the clocks went back.
func (o *ClockOrder) IsLater(row int64) (later, known bool) {
	turn, ascending := o.turn()
	afterTurn := row >= turn
	return afterTurn == ascending, turn != 0
}

// turn returns the first row after the turn, or zero if the order does not show it.
func (o *ClockOrder) turn() (row int64, ascending bool) {
	ascending = o.down.fitOneTurn()
	descending := o.up.fitOneTurn()
	hourly := !o.irregular && o.tie.count == 1 // the turn is a step of zero
	switch {
	case ascending == descending:
		return 0, false
	case hourly:
		return o.tie.turn, ascending
	case ascending:
		return o.down.turn, true
	}
	return o.up.turn, false
}
