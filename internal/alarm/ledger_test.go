package alarm

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// fakeNotifier drives a Ledger and records the notifications instead of sending them.
type fakeNotifier struct {
	Ledger
	now   time.Time
	fails bool
	sent  []string
}

// advance moves the clock by seconds, sends all notifications that are due, and returns them.
func (t *fakeNotifier) advance(seconds int, raised ...Alarm) string {
	t.now = t.now.Add(time.Duration(seconds) * time.Second)
	t.sent = nil
	for range 10 {
		next := t.Next(t.now, raised)
		if len(next) == 0 {
			return strings.Join(t.sent, "; ")
		}
		var objects []string
		for _, c := range next {
			objects = append(objects, c.Object)
		}
		t.sent = append(t.sent, fmt.Sprintf("%v %s %s", next[0].Raised, next[0].Code, strings.Join(objects, ", ")))
		if t.fails {
			t.Failed(t.now, next)
		} else {
			t.Done(next)
		}
	}
	return "Next keeps returning changes"
}

func raisedAlarm(code Code, object, what string) Alarm {
	return Alarm{Finding: Finding{Code: code, Object: object, Description: what}, Level: code.kind().level, Since: time.Unix(1, 0)}
}

func want(t *testing.T, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("notified %q, want %q", got, want)
	}
}

// Each alarm is notified once when it is raised, and once when it has stayed cleared.
func TestLedger(t *testing.T) {
	off, full := raisedAlarm(HostOffline, "dnode 2", "x"), raisedAlarm(DiskFull, "dnode 1", "y")
	p := fakeNotifier{now: time.Unix(1000, 0)}
	want(t, p.advance(0, off), "true HOST_OFFLINE dnode 2")
	want(t, p.advance(1, full, off), "true DISK_FULL dnode 1")
	want(t, p.advance(1, full), "")
	want(t, p.advance(19, full, off), "") // raised again within clearDelay
	want(t, p.advance(1, full), "")
	want(t, p.advance(19, full), "")
	want(t, p.advance(1, full), "false HOST_OFFLINE dnode 2")
	want(t, p.advance(3600, full, raisedAlarm(SyncRecover, "metadata", "heals")), "")
	want(t, p.advance(1, full, off), "true HOST_OFFLINE dnode 2")
}

// Alarms with the same code and text, such as ASYNC for many databases, share one notification.
func TestSameTextIsNotifiedTogether(t *testing.T) {
	p := fakeNotifier{now: time.Unix(1000, 0)}
	want(t, p.advance(0, raisedAlarm(Async, "database a", "x"), raisedAlarm(Async, "database b", "x"), raisedAlarm(Async, "database c", "y")),
		"true ASYNC database a, database b; true ASYNC database c")
}

// A failed notification is retried with a growing backoff, and does not delay the others.
func TestFailedNotificationIsRetried(t *testing.T) {
	off, full := raisedAlarm(HostOffline, "dnode 2", "x"), raisedAlarm(DiskFull, "dnode 1", "y")
	p := fakeNotifier{now: time.Unix(1000, 0), fails: true}
	want(t, p.advance(0, off), "true HOST_OFFLINE dnode 2")
	want(t, p.advance(9, off), "")
	if !p.RetryPending() {
		t.Error("no retry is pending after a failure")
	}
	want(t, p.advance(0, full, off), "true DISK_FULL dnode 1")
	want(t, p.advance(1, full, off), "true HOST_OFFLINE dnode 2")
	want(t, p.advance(10, full, off), "true DISK_FULL dnode 1")
	want(t, p.advance(9, full, off), "")
	tries := 0
	for range 3600 {
		if p.advance(1, off) != "" {
			tries++
		}
	}
	if tries < 12 || tries > 20 {
		t.Errorf("%d tries in an hour, want one in five minutes and a few at first", tries)
	}
	want(t, p.advance(1), "") // cleared before any notification succeeded
	if p.RetryPending() {
		t.Error("a retry is pending for an alarm that has cleared")
	}
}

// If an alarm is raised again after the notification that it cleared has failed, no retry remains:
// the last successful notification is correct again.
func TestRaisedAgainBeforeClearIsNotified(t *testing.T) {
	off := raisedAlarm(HostOffline, "dnode 2", "x")
	p := fakeNotifier{now: time.Unix(1000, 0)}
	want(t, p.advance(0, off), "true HOST_OFFLINE dnode 2")
	want(t, p.advance(1), "")
	p.fails = true
	want(t, p.advance(20), "false HOST_OFFLINE dnode 2")
	p.fails = false
	want(t, p.advance(1, off), "")
	if p.RetryPending() {
		t.Error("a retry is still pending, so ALERT_FAILS would last as long as the alarm")
	}
}

// The next master adopts the notified alarms and does not notify them again.
func TestNextMasterDoesNotNotifyAgain(t *testing.T) {
	off, full := raisedAlarm(HostOffline, "dnode 2", "x"), raisedAlarm(DiskFull, "dnode 1", "y")
	a, b := fakeNotifier{now: time.Unix(1000, 0)}, fakeNotifier{now: time.Unix(1000, 0)}
	a.advance(0, full, off)
	b.Adopt(a.Notified())
	want(t, b.advance(1, full, off), "")
	want(t, b.advance(1, off), "")
	want(t, b.advance(20, off), "false DISK_FULL dnode 1")
}

// A host that returns may look cut off for a moment. The end of its alarm must not name that as the cause.
func TestClearedAlarmKeepsItsTitle(t *testing.T) {
	var l Ledger
	now := time.Unix(1_800_000_000, 0)
	offline := func(title string) []Alarm {
		return []Alarm{{Finding: Finding{Code: HostOffline, Object: "dnode 1", Title: title}, Level: Warning}}
	}
	l.Done(l.Next(now, offline("dnode 1 unexpectedly")))
	l.Next(now, offline("dnode 1 behind a cut link"))
	l.Next(now, nil)

	got := l.Next(now.Add(time.Hour), nil)
	if len(got) != 1 || got[0].Raised || got[0].Title != "dnode 1 unexpectedly" {
		t.Errorf("got %+v, want the end of the alarm that was sent", got)
	}
}
