package valuealarm

import (
	"slices"
	"time"
)

// This file compares the result of a replay with the history.

// lateAlert is the age of an event at which its alert says that it is late.
const lateAlert = time.Minute

// A track follows one alarm of one series. A series that is normal and has no recent event needs none.
type track struct {
	machine machine
	label   string  // of the series, as the history last had it
	chatter buckets // limits its urgent alerts

	// The other fields belong to the current replay. replay.rewind resets them.
	rule *rule
	// knownHeldSince is position.heldSince at the start of the replay, as an earlier pass has found it. It is zero if
	// WHEN did not hold then, or if that is not known. A known start saves replay.lookBack.
	knownHeldSince instant
	// recorded is what the history has for the replayed time, without the withdrawn events.
	// Invariant: it is in time order, and after machine.floor.
	recorded []change
	isOut    bool    // the tags of the series rule the condition out
	resumeAt instant // the start of the first trip that is left to a later pass, or zero
	// firstRowAt is the time of the first row after rule.endedBefore, or zero. Only a series for which rule.outlives needs it.
	firstRowAt instant
}

// A report is a change for an alert.
type report struct {
	change
	late    bool
	endedAt instant // the end of a trip that was over before its late start was found; otherwise zero
}

// news collects what one pass or statement must report of one alarm.
type news struct {
	reports []report
	urgent  bool // the alerts are within the rate limits
}

// with adds reports to n and returns n. If n is nil, it allocates a new value.
func (n *news) with(reports []report, urgent bool) *news {
	if n == nil {
		n = &news{}
	}
	n.urgent = n.urgent || urgent
	n.reports = append(n.reports, reports...)
	return n
}

// splitPast separates the reports of past trips from the others.
func splitPast(reports []report) (over, current []report) {
	for _, r := range reports {
		if r.endedAt != 0 {
			over = append(over, r)
		} else {
			current = append(current, r)
		}
	}
	return over, current
}

// corrections returns the changes that make the history equal to the replay (A1).
func (t *track) corrections(child string) (changes []change) {
	if len(t.machine.events)+len(t.recorded) == 0 {
		return nil
	}
	unmatched := map[instant]change{}
	for _, c := range t.recorded {
		unmatched[c.since] = c
	}

	for _, e := range t.machine.events {
		if unmatched[e.since].state != e.state {
			changes = append(changes, t.describe(child, e))
		}
		delete(unmatched, e.since)
	}
	for _, c := range unmatched {
		c.phase = withdrawn
		changes = append(changes, c)
	}
	return changes
}

// news returns what no alert has reported yet: the new trips, and then the present state if the last alert would
// otherwise give the wrong one. A late trip that is over changes no state.
func (t *track) news(child string, now instant) (reports []report) {
	toldRaised := t.machine.wasRaised
	add := func(c change) {
		reports = append(reports, report{change: c, late: now.sub(c.since) > lateAlert})
	}

	for _, i := range t.newTrips() {
		add(t.describe(child, t.machine.events[i]))
		r := &reports[len(reports)-1]
		if isOver := i+1 < len(t.machine.events); isOver && r.late {
			r.endedAt = t.machine.events[i+1].since
		} else {
			toldRaised = true
		}
	}

	if toldRaised != (t.machine.phase == raised) {
		add(t.describePresent(child, now))
	}
	return reports
}

// newTrips returns the indexes of the starts in t.events whose trips the history lacks. A recorded trip stands for the
// first one that it overlaps, because a late row may merely have shifted it.
func (t *track) newTrips() (starts []int) {
	var told []period
	for i, c := range t.recorded {
		if c.phase != raised {
			continue
		}
		told = append(told, period{c.since, never})
		if i+1 < len(t.recorded) {
			told[len(told)-1].to = t.recorded[i+1].since
		}
	}

	for i, e := range t.machine.events {
		if e.phase != raised {
			continue
		}
		for len(told) > 0 && told[0].to <= e.since {
			told = told[1:]
		}
		isLast := i+1 == len(t.machine.events)
		if len(told) > 0 && (isLast || told[0].from < t.machine.events[i+1].since) {
			told = told[1:]
		} else {
			starts = append(starts, i)
		}
	}
	return starts
}

// describePresent describes the event that has led to the present state. There is no new one if late rows have
// withdrawn the opposite event.
func (t *track) describePresent(child string, now instant) change {
	if n := len(t.machine.events); n > 0 {
		last := t.machine.events[n-1]
		if !slices.ContainsFunc(t.recorded, func(c change) bool { return c.state == last.state }) {
			return t.describe(child, last)
		}
	}

	c := t.describe(child, event{state{t.machine.phase, now}, t.machine.last})
	c.reading += " (this corrects the last alert)"
	return c
}

// describe returns the row of the history for an event.
func (t *track) describe(child string, e event) change {
	u := t.rule
	if s := u.reader.series[child]; s != nil {
		t.label = u.reader.label(s)
	}

	reading := u.reading(e.cause)
	switch {
	case e.phase == gone && t.isOut:
		reading = "the condition no longer applies to its tags"
	case e.phase == gone && e.cause.at != 0:
		reading = "the rows of its trip were deleted"
	}
	return change{
		state:     e.state,
		alarm:     u.alarm.Name,
		source:    u.alarm.Table.String(),
		child:     child,
		createdAt: instantOf(u.alarm.Created),
		series:    t.label,
		reading:   reading,
		trend:     u.trend(child, e.since),
	}
}

// isIdle reports whether a new track would do as well in the next pass.
func (t *track) isIdle() bool {
	isUnused := t.machine.settled.state == t.rule.initialState()
	isCalm := t.machine.settled.phase == normal && (t.machine.settled.heldSince == 0 || t.machine.last.at == 0)
	return (isUnused || isCalm) && t.chatter.areFull()
}
