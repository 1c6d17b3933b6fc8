package alarm

import (
	"cmp"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/rate"
)

// A Ledger records which alarms have been notified, and selects the next notification.
// Operators get one notification when an alarm is raised and one when it clears. The owner
// (internal/notify) calls Next, sends the result, and then calls Done or Failed.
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
	// MaxElectionTime is the longest expected duration of an election; see Board.
	MaxElectionTime time.Duration

	entries map[alarmKey]*ledgerEntry
}

// ledgerEntry is the notification state of one alarm.
type ledgerEntry struct {
	Alarm                   // Description and Action are emptied after the notification
	notified  bool          // the last notification said that the alarm is raised
	clearedAt time.Time     // when the alarm cleared; zero while it is active
	due       time.Time     // earliest time for the next attempt
	backoff   time.Duration // the current retry delay; zero unless the last attempt failed
}

// Notified is an alarm that has been notified. It is passed from one master to the next.
type Notified struct {
	Code   Code
	Object string
	Since  time.Time
	Title  string `json:",omitempty"` // see Finding
}

// Alarm returns the alarm that n stands for, without a description or an action.
func (n Notified) Alarm() Alarm {
	return Alarm{Finding: Finding{Code: n.Code.current(), Object: n.Object, Title: n.Title}, Level: n.Code.Level(), Since: n.Since}
}

// IsSame reports whether n and other have the same code and object.
func (n Notified) IsSame(other Notified) bool {
	return n.Code == other.Code && n.Object == other.Object
}

// The initial and the maximum backoff after a failed notification.
const (
	minBackoff = 10 * time.Second
	maxBackoff = 5 * time.Minute
)

// RetryBackoff is the backoff after a failed notification.
var RetryBackoff = rate.Backoff{Min: minBackoff, Max: maxBackoff}

// clearDelay returns how long an alarm must stay cleared before that is notified. It is longer than a
// new Board needs to raise the alarm again.
func (l *Ledger) clearDelay() time.Duration { return 2*sustainedDelay + l.MaxElectionTime }

// Next returns the changes for the next notification, or none if nothing is due. Changes with the
// same code and texts are returned together. raised holds the active alarms that need attention,
// the most urgent first. Alarms of level Notice are ignored, and an effect is not notified while its cause is.
func (l *Ledger) Next(now time.Time, raised []Alarm) []Change {
	l.update(now, raised)
	codes := map[Code]bool{} // a cause counts until its end has been notified
	for key := range l.entries {
		if mayBeCause(key.object) {
			codes[key.code] = true
		}
	}

	var list []Change
	for _, entry := range l.entries {
		// The text of an absent alarm would be false. It is notified if its finding returns.
		withheld := entry.Absent || entry.Code.hasCauseIn(codes) || entry.AwaitsCause(now)
		if !entry.notified && withheld {
			continue
		}
		active := entry.clearedAt.IsZero()
		upToDate := entry.notified == active
		clearedRecently := entry.notified && now.Sub(entry.clearedAt) < l.clearDelay()
		inBackoff := now.Before(entry.due)
		if upToDate || clearedRecently || inBackoff {
			continue
		}
		list = append(list, Change{entry.Alarm, !entry.notified})
	}

	slices.SortFunc(list, func(a, b Change) int {
		if a.Raised != b.Raised {
			return map[bool]int{true: -1, false: 1}[a.Raised]
		}
		return compare(a.Alarm, b.Alarm)
	})
	return slices.DeleteFunc(list, func(c Change) bool { return !c.HasTextOf(list[0]) })
}

// AwaitsCause reports whether the alarm is so new that its cause may not be raised yet. A group
// continues without a host seconds before that host counts as offline, or its disk as hung.
func (a Alarm) AwaitsCause(now time.Time) bool {
	hasLateCause := a.Code.hasCauseIn(map[Code]bool{HostOffline: true, DiskHung: true})
	return hasLateCause && now.Sub(a.Since) < sustainedDelay+resyncDelay
}

// HasTextOf reports whether c and other can share a message, which lists both objects.
func (c Change) HasTextOf(other Change) bool {
	return c.Raised == other.Raised && c.Code == other.Code && c.Description == other.Description && c.Action == other.Action
}

// update brings the entries in line with the active alarms.
func (l *Ledger) update(now time.Time, raised []Alarm) {
	if l.entries == nil {
		l.entries = map[alarmKey]*ledgerEntry{}
	}

	active := map[alarmKey]bool{}
	for _, a := range raised {
		if a.Level == Notice {
			continue
		}
		key := alarmKey{a.Code, a.Object}
		active[key] = true
		entry := l.entries[key]
		if entry == nil {
			entry = &ledgerEntry{}
			l.entries[key] = entry
		}
		if !entry.clearedAt.IsZero() { // raised again, so cancel the pending notification that it cleared
			entry.clearedAt, entry.due, entry.backoff = time.Time{}, time.Time{}, 0
		}
		if !entry.notified { // the end of an alarm repeats the title that was sent
			entry.Alarm = a
		}
	}

	for key, entry := range l.entries {
		switch {
		case active[key]:
		case !entry.notified, Past.In(entry.Finding):
			// No notification has said that the alarm is active, so its end needs none either.
			delete(l.entries, key)
		case entry.clearedAt.IsZero():
			entry.clearedAt, entry.due, entry.backoff = now, time.Time{}, 0
		}
	}
}

// Done records that changes were notified.
func (l *Ledger) Done(changes []Change) {
	for _, c := range changes {
		if entry := l.entries[alarmKey{c.Code, c.Object}]; entry != nil {
			entry.notified, entry.due, entry.backoff = c.Raised, time.Time{}, 0
			entry.Description, entry.Action = "", ""
		}
	}
}

// Failed records that the notification of changes failed, and schedules a retry.
func (l *Ledger) Failed(now time.Time, changes []Change) {
	for _, c := range changes {
		if entry := l.entries[alarmKey{c.Code, c.Object}]; entry != nil {
			entry.backoff = RetryBackoff.Next(entry.backoff)
			entry.due = now.Add(entry.backoff)
		}
	}
}

// HasFailed reports whether the last attempt to notify c has failed.
func (l *Ledger) HasFailed(c Change) bool {
	entry := l.entries[alarmKey{c.Code, c.Object}]
	return entry != nil && entry.backoff > 0
}

// RetryAt moves the retries of all failed notifications to t.
func (l *Ledger) RetryAt(t time.Time) {
	for _, entry := range l.entries {
		if entry.backoff > 0 {
			entry.due = t
		}
	}
}

// RetryPending reports whether a failed notification is waiting for a retry.
func (l *Ledger) RetryPending() bool {
	for _, entry := range l.entries {
		if entry.backoff > 0 {
			return true
		}
	}
	return false
}

// IsNotified reports whether the last notification about a said that it is raised.
func (l *Ledger) IsNotified(a Alarm) bool {
	entry := l.entries[alarmKey{a.Code, a.Object}]
	return entry != nil && entry.notified
}

// Forget removes a, so that its end is not notified.
func (l *Ledger) Forget(a Alarm) { delete(l.entries, alarmKey{a.Code, a.Object}) }

// Notified returns the notified alarms, ordered by code and object. The result is never nil.
func (l *Ledger) Notified() []Notified {
	list := []Notified{}
	for _, entry := range l.entries {
		if entry.notified {
			list = append(list, Notified{entry.Code, entry.Object, entry.Since, entry.Title})
		}
	}
	slices.SortFunc(list, func(a, b Notified) int { return cmp.Or(cmp.Compare(a.Code, b.Code), cmp.Compare(a.Object, b.Object)) })
	return list
}

// Adopt replaces the state of l with the alarms that another master or an earlier process has notified.
func (l *Ledger) Adopt(notified []Notified) {
	l.entries = make(map[alarmKey]*ledgerEntry, len(notified))
	for _, t := range notified {
		a := t.Alarm()
		l.entries[alarmKey{a.Code, a.Object}] = &ledgerEntry{Alarm: a, notified: true}
	}
}
