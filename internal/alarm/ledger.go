package alarm

import (
	"slices"
	"time"
)

// A Ledger records which alarms have been notified, and selects the next notification.
//
//	not notified ── raised ──▶ notified ── cleared for clearDelay() ──▶ not notified
//
// A failed notification is retried with its own backoff, so it does not delay the others. An alarm
// that clears before it is notified is dropped. An alarm that returns within clearDelay() counts
// as the same alarm.
//
// A Ledger reads no clock and sends nothing. The zero value is ready to use. It is not safe for
// concurrent use.
type Ledger struct {
	// Election is the longest expected duration of an election; see Board.
	Election time.Duration

	lines map[name]*line
}

// line is the notification state of one alarm.
type line struct {
	Alarm // What and Next are cleared after the notification
	told  bool
	gone  time.Time // when the alarm cleared; zero while it is active
	due   time.Time // earliest time for the next attempt
	pause time.Duration
}

// Notified is an alarm that has been notified. It is passed from one master to the next.
type Notified struct {
	Code   Code
	Object string
	Since  time.Time
}

// The initial and the maximum backoff after a failed notification.
const (
	firstPause = 10 * time.Second
	longPause  = 5 * time.Minute
)

// clearDelay returns how long an alarm must stay cleared before that is notified. It is longer than a
// new Board needs to raise the alarm again.
func (l *Ledger) clearDelay() time.Duration { return 2*lasting + l.Election }

// Next returns the changes for the next notification, or none if nothing is due. Changes with the
// same code and texts are returned together. raised holds the active alarms that need attention,
// the most urgent first. Alarms of level Notice are ignored.
func (l *Ledger) Next(now time.Time, raised []Alarm) []Change {
	l.see(now, raised)
	var list []Change
	for _, x := range l.lines {
		if x.told == x.gone.IsZero() || x.told && now.Sub(x.gone) < l.clearDelay() || now.Before(x.due) {
			continue
		}
		list = append(list, Change{x.Alarm, !x.told})
	}
	slices.SortFunc(list, func(a, b Change) int {
		if a.Raised != b.Raised {
			return map[bool]int{true: -1, false: 1}[a.Raised]
		}
		return compare(a.Alarm, b.Alarm)
	})
	return slices.DeleteFunc(list, func(c Change) bool { return !sameText(c, list[0]) })
}

func sameText(a, b Change) bool {
	return a.Raised == b.Raised && a.Code == b.Code && a.What == b.What && a.Next == b.Next
}

// update brings the entries in line with the active alarms.
func (l *Ledger) see(now time.Time, raised []Alarm) {
	if l.lines == nil {
		l.lines = map[name]*line{}
	}
	holds := map[name]bool{}
	for _, a := range raised {
		if a.Level == Notice {
			continue
		}
		n := name{a.Code, a.Object}
		holds[n] = true
		x := l.lines[n]
		if x == nil {
			x = &line{}
			l.lines[n] = x
		}
		if !x.gone.IsZero() { // raised again, so cancel the pending notification that it cleared
			x.gone, x.due, x.pause = time.Time{}, time.Time{}, 0
		}
		if !x.told {
			x.Alarm = a
		}
	}
	for n, x := range l.lines {
		switch {
		case holds[n]:
		case !x.told:
			delete(l.lines, n)
		case x.gone.IsZero():
			x.gone, x.due, x.pause = now, time.Time{}, 0
		}
	}
}

// Done records that changes were notified.
func (l *Ledger) Done(changes []Change) {
	for _, c := range changes {
		if x := l.lines[name{c.Code, c.Object}]; x != nil {
			x.told, x.due, x.pause = c.Raised, time.Time{}, 0
			x.What, x.Next = "", ""
		}
	}
}

// Failed records that the notification of changes failed, and schedules a retry.
func (l *Ledger) Failed(now time.Time, changes []Change) {
	for _, c := range changes {
		if x := l.lines[name{c.Code, c.Object}]; x != nil {
			x.pause = min(max(2*x.pause, firstPause), longPause)
			x.due = now.Add(x.pause)
		}
	}
}

// RetryPending reports whether a failed notification is waiting for a retry.
func (l *Ledger) RetryPending() bool {
	for _, x := range l.lines {
		if x.pause > 0 {
			return true
		}
	}
	return false
}

// Notified returns the notified alarms, for the next master. The result is never nil.
func (l *Ledger) Notified() []Notified {
	list := []Notified{}
	for _, x := range l.lines {
		if x.told {
			list = append(list, Notified{x.Code, x.Object, x.Since})
		}
	}
	return list
}

// Adopt replaces the state of l with the alarms that another master has notified.
func (l *Ledger) Adopt(told []Notified) {
	l.lines = make(map[name]*line, len(told))
	for _, t := range told {
		a := Alarm{Finding{Code: t.Code, Object: t.Object}, t.Code.kind().level, t.Since}
		l.lines[name{t.Code, t.Object}] = &line{Alarm: a, told: true}
	}
}
