package sql

import "slices"

// A row of the first repeated hour that arrives an hour late looks like a live row of the second hour. This
// file tells them apart by the rows that the table already has: a backlog continues where they end.
//
//	stored           sent at 02:20 winter time   meaning
//	02:18S  02:19S   02:20                       summer time: a backlog
//	02:18W  02:19W   02:20                       winter time
//	01:20S  02:20S   02:20                       winter time: an hourly writer
//	02:09S  02:10S   02:20                       refused: a backlog with a gap, or a writer after an outage
//
// The minutes in the comments are for a shift of one hour.

// History returns the two newest timestamps of a table in [from, to), newest first, or as many as exist.
// It must see every acknowledged row.
type History func(from, to int64) ([]int64, error)

// historyShifts is how far from a change stored rows count as evidence, in multiples of its shift.
const historyShifts = 6

// A tail is the end of a table's rows.
type tail struct {
	exists bool
	newest int64
	step   int64 // from the row before the newest, or zero if there is none
	shift  int64 // of the clocks
}

// tailBefore returns the end of the rows before to. These are the known rows, newest first, and older stored ones.
func (n *night) tailBefore(history History, to int64, known ...int64) (tail, error) {
	if len(known) < 2 {
		stored, err := history(n.change.At-historyShifts*n.change.Shift, to)
		if err != nil {
			return tail{}, err
		}
		known = append(known, stored...)
	}
	t := tail{exists: len(known) > 0, shift: n.change.Shift}
	if t.exists {
		t.newest = known[0]
	}
	if len(known) > 1 {
		t.step = known[0] - known[1]
	}
	return t, nil
}

// storedTail returns the end of the table's rows in this night. Rows in the future are no evidence.
func (n *night) storedTail(history History) (tail, error) {
	return n.tailBefore(history, min(n.horizon()+1, n.change.At+historyShifts*n.change.Shift))
}

// isNext reports whether ts lies one step after the newest row, within 5% of the step.
func (t tail) isNext(ts int64) bool {
	deviation := ts - t.newest - t.step
	return t.step > 0 && max(deviation, -deviation) <= t.step/20
}

// continues reports whether ts is the next row, or at most 15 minutes after the newest one.
func (t tail) continues(ts int64) bool {
	return t.isNext(ts) || ts > t.newest && ts-t.newest <= t.shift/4
}

// continuedHour decides repeated rows that all lie in one hour. looksLive is true if the clock suggests the later one.
func (n *night) continuedHour(history History, looksLive bool) (instant, error) {
	if n.hasBefore {
		return n.afterOwnRows(history)
	}
	t, err := n.storedTail(history)
	switch {
	case err != nil:
		return undecided, err
	case !t.exists:
		return laterIf(looksLive), nil
	case t.newest < n.change.At:
		return n.afterFirstHour(t, looksLive), nil
	}
	return n.afterSecondHour(history, t, looksLive)
}

// horizon returns the latest time that a writer can have measured, if its clock is ahead.
func (n *night) horizon() int64 { return n.now + n.change.Shift/12 }

func laterIf(condition bool) instant {
	if condition {
		return later
	}
	return undecided
}

// pairCrossesChange reports whether two repeated rows continue the table if the clocks went back between them.
func (n *night) pairCrossesChange(history History) (bool, error) {
	first, second := n.rows[0].Time, n.rows[1].Time+n.change.Shift
	t, err := n.storedTail(history)
	if err != nil || !t.exists || !t.continues(first) {
		return false, err
	}
	t.newest, t.step = first, first-t.newest
	return t.continues(second) && second <= n.horizon(), nil
}

// afterOwnRows decides an ascending statement that begins before the repeated hour.
func (n *night) afterOwnRows(history History) (instant, error) {
	if n.hasAfter {
		return undecided, nil // it lacks one of the two hours
	}
	firstRepeated := slices.IndexFunc(n.rows, func(s *Stamp) bool { return s.ShiftSeconds > 0 })
	known := []int64{n.rows[0].Time}
	if firstRepeated > 1 {
		known = []int64{n.rows[firstRepeated-1].Time, n.rows[firstRepeated-2].Time}
	}
	t, err := n.tailBefore(history, known[0], known...)
	if err != nil || !t.continues(n.repeated[0]) {
		return undecided, err
	}
	return earlier, nil
}

// afterFirstHour decides the rows of a table that ends before the clocks go back.
func (n *night) afterFirstHour(t tail, looksLive bool) instant {
	shift := n.change.Shift
	first, last := n.repeated[0], n.repeated[len(n.repeated)-1]
	gap := first - t.newest

	if t.continues(first + shift) {
		return laterIf(last+shift <= n.horizon())
	}
	if t.continues(first) {
		// A live writer looks the same after a pause of about an hour, so only an unbroken series overrules the clock.
		isUnbroken := t.isNext(first) || gap <= 2*t.step && t.step <= shift/4
		if n.hasAfter || looksLive && !isUnbroken {
			return undecided
		}
		return earlier
	}

	// A table that ends 55 to 90 minutes ago may be getting the retry of a backlog, or the rows after refused ones.
	// For a sparse writer, such a pause is normal.
	endsAnHourAgo := t.newest > n.now-shift-shift/2 && t.newest <= last+shift/12
	isSparse := t.step == 0 || t.step >= shift-shift/4
	return laterIf(looksLive && (isSparse || !endsAnHourAgo))
}

// afterSecondHour decides the rows of a table that has a row from after the clocks went back.
func (n *night) afterSecondHour(history History, t tail, looksLive bool) (instant, error) {
	first, last := n.repeated[0]+n.change.Shift, n.repeated[len(n.repeated)-1]+n.change.Shift
	if looksLive && last >= t.newest {
		return later, nil
	}
	isRetry := last == t.newest
	continues := t.continues(first) && last <= n.horizon()
	if !looksLive && !isRetry && !continues {
		return undecided, nil
	}

	// If the first hour lacks these rows, the sender may be filling that gap.
	firstHour, err := n.tailBefore(history, n.change.At)
	if err != nil {
		return undecided, err
	}
	reachesChange := firstHour.continues(n.change.At) || n.change.At-firstHour.newest <= firstHour.step
	hasGap := firstHour.exists && firstHour.newest < n.repeated[0] && !reachesChange
	return laterIf(!hasGap), nil
}
