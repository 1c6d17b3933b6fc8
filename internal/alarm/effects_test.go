package alarm

import (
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
