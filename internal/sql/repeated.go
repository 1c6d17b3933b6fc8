package sql

import "slices"

// This file decides which instant a statement means by a local time that occurs twice. The evidence is
// the order of the rows (clockorder.go), the table's stored rows (backlog.go), and the host's clock: a live
// writer sends a time that has just passed. For a shift of one hour, the clock reads the age
// of the earlier instant as follows:
//
//	-5 to 45 minutes   the earlier instant; the later one is well in the future
//	55 to 75 minutes   the later instant, which is at most 15 minutes old
//
// The five minutes allow for a writer's clock that is ahead. The gap between the ranges keeps a clock
// that is further ahead from overwriting the first hour.

// instant is one of the two meanings of a repeated time.
type instant uint8

const (
	undecided instant = iota
	earlier
	later
)

// Settle decides the repeated times among the stamps of one table, which are in the order of the statement.
// It sets the Time of each decided stamp, and clears its shift. A skipped time is never decided: its writer
// ignores the change, so its later times are wrong as well.
//
// Settle calls history only for repeated times that the statement leaves open. It returns the errors of history.
func (tc TimeContext) Settle(stamps []Stamp, p Precision, history History) error {
	nights := map[ClockChange][]*Stamp{}
	for i := range stamps {
		if c, ok := ChangeNear(stamps[i].Time, tc.Zone, p); ok {
			nights[c] = append(nights[c], &stamps[i])
		}
	}
	for change, rows := range nights {
		decide, err := newNight(change, p.Of(tc.Now), rows).rule(history)
		if err != nil {
			return err
		}
		for i, s := range rows {
			if s.ShiftSeconds <= 0 {
				continue
			}
			switch decide(i) {
			case later:
				s.Time, s.ShiftSeconds = s.Time+change.Shift, 0
			case earlier:
				s.ShiftSeconds = 0
			case undecided:
			}
		}
	}
	return nil
}

// A night is the evidence of one table's rows near one change.
type night struct {
	change ClockChange
	now    int64
	rows   []*Stamp
	order  ClockOrder

	repeated []int64 // the earlier instants of the repeated rows, ascending

	byClock             [later + 1]int // counts the repeated rows by the verdict of the clock
	hasBefore, hasAfter bool           // some row lies before or after the repeated hour
	hasDuplicates       bool           // two repeated rows have the same local time
}

func newNight(change ClockChange, now int64, rows []*Stamp) *night {
	n := &night{change: change, now: now, rows: rows}
	var repeated []int64
	for i, s := range rows {
		n.order.Add(change, int64(i+1), s.Time, s.ShiftSeconds > 0)
		switch {
		case s.ShiftSeconds > 0:
			n.byClock[n.liveInstant(i)]++
			repeated = append(repeated, s.Time)
		case s.Time < change.At:
			n.hasBefore = true
		default:
			n.hasAfter = true
		}
	}
	slices.Sort(repeated)
	n.repeated = slices.Compact(repeated)
	n.hasDuplicates = len(n.repeated) < len(repeated)
	return n
}

// liveInstant returns the meaning of a repeated row if a live writer has sent it.
func (n *night) liveInstant(row int) instant {
	shift := n.change.Shift
	switch age := n.now - n.rows[row].Time; {
	case age >= -shift/12 && age <= shift-shift/4:
		return earlier
	case n.isLive(n.rows[row].Time + shift):
		return later
	}
	return undecided
}

func (n *night) isLive(ts int64) bool {
	age := n.now - ts
	return age >= -n.change.Shift/12 && age <= n.change.Shift/4
}

// rule returns the function that decides each repeated row.
func (n *night) rule(history History) (func(row int) instant, error) {
	// Rows that continue from before the repeated hour without a turn are more likely a backlog of the first
	// hour, even if they arrive exactly one hour late.
	mayBeLater := !n.hasBefore
	allLive := n.byClock[undecided] == 0 && !n.hasDuplicates
	allEarlier := allLive && n.byClock[later] == 0 && !n.hasAfter
	allLater := allLive && n.byClock[earlier] == 0 && mayBeLater
	_, turns := n.order.IsLater(1)
	ascends := n.order.down.count == 0 && n.order.tie.count == 0

	// Ascending rows are all in one hour, which is that of the last row.
	last := len(n.rows) - 1
	endsLater := n.liveInstant(last) == later
	if n.hasAfter {
		endsLater = n.isLive(n.rows[last].Time)
	}

	// A step back among rows that are all live is disorder, and not the change.
	switch {
	case allEarlier, len(n.repeated) == 0:
		return n.liveInstant, nil
	case turns && !allLater:
		return n.orderedInstant, nil
	case ascends && n.liveInstant(last) == earlier && !n.hasAfter:
		return func(int) instant { return earlier }, nil
	case ascends, allLater:
		looksLive := allLater || endsLater && mayBeLater
		hour, err := n.continuedHour(history, looksLive)
		if hour == undecided {
			return n.pastInstant, err
		}
		return func(int) instant { return hour }, err
	case allLive && mayBeLater:
		return n.liveInstant, nil
	case len(n.rows) == 2 && !n.hasBefore && !n.hasAfter: // too few to show a direction
		if crosses, err := n.pairCrossesChange(history); crosses || err != nil {
			return func(row int) instant { return [2]instant{earlier, later}[row] }, err
		}
	}
	return n.pastInstant, nil
}

func (n *night) orderedInstant(row int) instant {
	if isLater, _ := n.order.IsLater(int64(row + 1)); isLater {
		return later
	}
	return earlier
}

// pastInstant decides a row only if its later instant has not come yet.
func (n *night) pastInstant(row int) instant {
	if n.liveInstant(row) == earlier {
		return earlier
	}
	return undecided
}
