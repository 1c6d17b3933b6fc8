package alarm

import (
	"strings"
	"testing"
	"time"
)

// The promise in docs/internals/quorum.md depends on this order.
func TestCausesAreMoreUrgent(t *testing.T) {
	for effect, list := range causes {
		for _, cause := range list {
			if compare(raisedAlarm(cause, "", ""), raisedAlarm(effect, "", "")) >= 0 {
				t.Errorf("%s hides %s, but is not more urgent", cause, effect)
			}
		}
	}
}

func TestEffectsAreNotNotified(t *testing.T) {
	offline, async := raisedAlarm(HostOffline, "dnode 2", "x"), raisedAlarm(Async, "database d", "y")
	t.Run("from the failure to the return", func(t *testing.T) {
		p := fakeNotifier{now: time.Unix(1000, 0)}
		early := async
		early.Since = p.now
		want(t, p.advance(3, early), "")
		want(t, p.advance(3, offline, early), "true HOST_OFFLINE dnode 2")
		want(t, p.advance(60, offline, early), "")
		want(t, p.advance(1, early), "")
		want(t, p.advance(1), "")
		want(t, p.advance(20), "false HOST_OFFLINE dnode 2")
	})
	t.Run("the effect outlasts the cause", func(t *testing.T) {
		p := fakeNotifier{now: time.Unix(1000, 0)}
		want(t, p.advance(0, offline, async), "true HOST_OFFLINE dnode 2")
		want(t, p.advance(1, async), "")
		want(t, p.advance(20, async), "false HOST_OFFLINE dnode 2; true ASYNC database d")
	})
	t.Run("a later cause does not clear the effect", func(t *testing.T) {
		p := fakeNotifier{now: time.Unix(1000, 0)}
		want(t, p.advance(0, async), "true ASYNC database d")
		want(t, p.advance(1, offline, async), "true HOST_OFFLINE dnode 2")
		want(t, p.advance(60, offline, async), "")
		want(t, p.advance(1), "")
		want(t, p.advance(20), "false HOST_OFFLINE dnode 2; false ASYNC database d")
	})
}

// The arbitrator stores no rows, so its problems never explain a missing copy.
func TestArbitratorHidesNoAlarm(t *testing.T) {
	stale, async := raisedAlarm(StaleDirectory, "arbitrator", "x"), raisedAlarm(Async, "database d", "y")
	if got := WithoutEffects([]Alarm{stale, async}); len(got) != 2 {
		t.Errorf("the status shows %v, want both alarms", got)
	}
	p := fakeNotifier{now: time.Unix(1000, 0)}
	want(t, p.advance(0, stale, async), "true STALE_DIRECTORY arbitrator; true ASYNC database d")
}

// A fault that ends within seconds sends no alert. One that lasts sends one, although its effects are raised first.
func TestOnlyLastingFaultsPage(t *testing.T) {
	for _, codes := range [][]Code{
		{DiskHung, Async, NoFailover}, {NoMaster, NoFailover}, {WritesBlocked, NoFailover}, {CutOff},
	} {
		for length, alerts := range map[int]string{2: "", 8: "", 20: "true " + string(codes[0]) + " x"} {
			var b Board
			p := fakeNotifier{now: time.Unix(1000, 0)}
			got := ""
			for second := range 30 {
				var found []Finding
				for _, code := range codes {
					if second < length {
						found = append(found, Finding{Code: code, Object: "x"})
					}
				}
				b.Step(p.now, found)
				got += p.advance(1, b.Raised()...)
			}
			if got != alerts {
				t.Errorf("%s for %d s: got alerts %q, want %q", codes[0], length, got, alerts)
			}
		}
	}
}

// A standby pauses for 6 s in every 12 s. ASYNC then stays raised for longer than its cause, but is no longer true.
func TestIntermittentAlarmIsNotifiedOnlyWhileTrue(t *testing.T) {
	for name, c := range map[string]struct {
		returnsAt int // the second in which ASYNC is found once more
		want      string
	}{
		"repaired":     {-1, "true HOST_OFFLINE x, false HOST_OFFLINE x"},
		"not repaired": {72, "true HOST_OFFLINE x, false HOST_OFFLINE x, true ASYNC x, false ASYNC x"},
	} {
		var b Board
		p := fakeNotifier{now: time.Unix(1000, 0)}
		var got []string
		for second := range 200 {
			var found []Finding
			paused := second < 48 && second%12 >= 6
			if paused {
				found = append(found, Finding{Code: HostOffline, Object: "x"})
			}
			if paused || second == c.returnsAt {
				found = append(found, Finding{Code: Async, Object: "x"})
			}

			b.Step(p.now, found)
			if sent := p.advance(1, b.Raised()...); sent != "" {
				got = append(got, sent)
			}
		}
		if strings.Join(got, ", ") != c.want {
			t.Errorf("%s: notified %q, want %q", name, got, c.want)
		}
	}
}

func TestFailingFeaturesNameTheFullDisk(t *testing.T) {
	full := Finding{Code: DiskFull, Object: "dnode 2", Action: "free space"}
	for _, code := range []Code{RollupFailing, ValueAlarmFailing} {
		failing := Finding{Code: code, Object: "x", Description: "it fails", Action: "see its error"}
		var b Board
		now := time.Unix(1000, 0)
		after := func(seconds int, found ...Finding) string {
			for range seconds {
				now = now.Add(time.Second)
				b.Step(now, append(found, failing))
			}
			raised := b.Raised()
			last := raised[len(raised)-1]
			return last.Description + ": " + last.Action
		}

		want(t, after(15), "it fails: see its error")
		want(t, after(2, full), "it fails; the disk of dnode 2 is full: on dnode 2, free space. If this alarm outlasts DISK_FULL, see its error")
		want(t, after(15), "it fails; the disk of dnode 2 was full until just now: wait a minute for its retry. If this alarm remains, see its error")
		want(t, after(30), "it fails: see its error")
	}
}

// SHOW STREAMS lists rollups, so no alarm may call a pipe a stream.
func TestPipeAlarmsNameThePipe(t *testing.T) {
	for _, k := range kinds {
		if strings.Contains(string(k.code), "STREAM") {
			t.Errorf("the alarm %s names a stream", k.code)
		}
	}
}
