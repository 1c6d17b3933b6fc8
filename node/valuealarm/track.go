package valuealarm

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/rate"
)

// This file compares the result of a replay with the history.

// A track follows one alarm of one series. A series that is normal and has no recent event needs none.
type track struct {
	machine
	label   string      // of the series, as the history last had it
	chatter rate.Bucket // limits its urgent alerts

	// These fields belong to the current pass.
	rule     *rule
	series   *series  // nil if the series has no rows
	before   phase    // at the start of the replay
	recorded []change // what the history has for the replayed time, in time order
}

// corrections returns the changes that make the history equal to the replay (A1).
func (t *track) corrections(child string) (changes []change) {
	unmatched := map[int64]change{}
	for _, c := range t.recorded {
		unmatched[c.since] = c
	}

	for _, e := range t.events {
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

// news returns the changes that no alert has reported yet: a start, an end, or both in this order. It omits an event
// whose time a late row has merely shifted.
func (t *track) news(child string, now int64) (changes []change) {
	wasRaised, isRaised := t.before == raised, t.phase == raised
	newStarts := 0
	for _, c := range t.recorded {
		wasRaised = c.phase == raised
		if wasRaised {
			newStarts--
		}
	}
	for _, e := range t.events {
		if e.phase == raised {
			newStarts++
		}
	}

	starts := newStarts > 0 || isRaised && !wasRaised
	if starts {
		changes = append(changes, t.describeLast(child, raised, now))
	}
	if !isRaised && (wasRaised || starts) {
		changes = append(changes, t.describeLast(child, normal, now))
	}
	return changes
}

// describeLast describes the last event that enters p. There is none if late rows have withdrawn the opposite one.
func (t *track) describeLast(child string, p phase, now int64) change {
	for _, e := range slices.Backward(t.events) {
		if e.phase == p {
			return t.describe(child, e)
		}
	}
	c := t.describe(child, event{state{p, now}, t.last})
	c.reading += " (this corrects the last alert)"
	return c
}

func (t *track) describe(child string, e event) change {
	u := t.rule
	if t.series != nil {
		t.label = u.reader.label(t.series)
	}
	return change{
		state:   e.state,
		alarm:   u.Name,
		source:  u.Table.String(),
		child:   child,
		created: u.Created.UnixNano(),
		series:  t.label,
		reading: u.reading(e.cause),
		trend:   u.trend(child, e.since),
	}
}

// isIdle reports whether a new track would do as well in the next pass.
func (t *track) isIdle() bool { return t.settled.phase == normal && t.chatter.Debt(time.Now()) == 0 }
